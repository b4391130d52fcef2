//! The secrets of links between regions. Both clusters keep a link's secret under the same name. It is generated only if both are in one
//! inventory: otherwise each operator would generate a different one.

use super::{SecretKind, SecretStore, encrypt};
use crate::{args::ProjectArgs, commands::cluster::project::Project};
use anyhow::{Context, ensure};
use std::path::PathBuf;

impl SecretStore {
    /// Copies each missing secret from the peer's store. Generates one that exists nowhere: not there, not in the flake, and not at a path
    /// for which `is_on_a_host` is true. Returns the paths of the new files.
    pub(in crate::commands::cluster) fn create_for_federation(
        &self,
        project: &Project,
        args: &ProjectArgs,
        is_on_a_host: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let mut created = Vec::new();
        for (region, peer) in project.declared.cluster.peers() {
            let Some((name, cluster)) = peer.secret_name.as_deref().zip(peer.cluster.as_deref()) else { continue };
            let (kind, other) = (SecretKind::Federation(name), Self::of_cluster(cluster, project, args)?);
            let (path, other_path) = (self.path(kind, ""), other.path(kind, ""));
            match (self.read(kind, "")?, other.read(kind, "")?) {
                (Some(ours), Some(theirs)) => ensure!(
                    ours.trim_ascii() == theirs.trim_ascii(),
                    "{} differs from {}, but the link to {region} needs one secret: remove the wrong file",
                    path.display(),
                    other_path.display()
                ),
                (None, Some(theirs)) => {
                    self.write(kind, "", std::str::from_utf8(&theirs).with_context(|| format!("read {}", other_path.display()))?.trim())?;
                    created.push(path);
                }
                (None, None) if self.dir.is_dir() && !is_on_a_host(&peer.secret_file) && !encrypt::has(project, kind) => {
                    self.write(kind, "", &floe_keyring::generate_key_file().context("generate random numbers")?)?;
                    created.push(path);
                }
                (_, None) => {}
            }
        }
        Ok(created)
    }
}
