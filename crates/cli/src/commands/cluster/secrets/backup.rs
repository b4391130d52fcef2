//! The generated secrets of `cluster.backup`: the passwords of the repository and the archive and, for SFTP, their SSH keys.

use super::{SecretKind, SecretStore, encrypt, host_secrets};
use crate::{commands::cluster::project::Project, output};
use anyhow::{Context, ensure};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The names match nix/lib/inventory.nix.
pub(super) const PASSWORD: SecretKind<'static> = SecretKind::Backup("backup-password");
pub(super) const SSH_KEY: SecretKind<'static> = SecretKind::Backup("backup-ssh-key");
const ARCHIVE_PASSWORD: SecretKind<'static> = SecretKind::Backup("archive-password");
const ARCHIVE_SSH_KEY: SecretKind<'static> = SecretKind::Backup("archive-ssh-key");
pub(super) const GENERATED: [SecretKind<'static>; 4] = [PASSWORD, SSH_KEY, ARCHIVE_PASSWORD, ARCHIVE_SSH_KEY];

impl SecretStore {
    /// Creates the backup secrets that the inventory needs and that exist nowhere: not here, not in the flake, and not at a path for which
    /// `is_on_a_host` is true. Returns the paths of the new files.
    pub(in crate::commands::cluster) fn create_for_backup(
        &self,
        project: &Project,
        is_on_a_host: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let (declared, mut created) = (&project.declared, Vec::new());
        for (kind, on_host) in declared.hosts.values().flat_map(|host| host_secrets(declared, host)) {
            let path = self.path(kind, "");
            // An operator without the directory would create a password that is in nobody's backup.
            if !self.dir.is_dir() || path.exists() || is_on_a_host(on_host) || encrypt::has(project, kind) {
                continue;
            }
            match kind {
                PASSWORD | ARCHIVE_PASSWORD => {
                    self.write(kind, "", &floe_keyring::generate_key_file().context("generate random numbers")?)?;
                    output::note(&format!("back up {}: no backup can be read without it", path.display()));
                }
                SSH_KEY | ARCHIVE_SSH_KEY => {
                    generate_ssh_key(&path, &declared.cluster.name)?;
                    output::note(&format!("add {}.pub to the authorized keys of the SFTP server", path.display()));
                }
                _ => continue,
            }
            created.push(path);
        }
        Ok(created)
    }
}

fn generate_ssh_key(path: &Path, cluster: &str) -> anyhow::Result<()> {
    let mut command = Command::new("ssh-keygen");
    command.args(["-q", "-t", "ed25519", "-N", "", "-C", &format!("floe-{cluster}"), "-f"]).arg(path).stdin(Stdio::null());
    let output = command.output().context("run ssh-keygen to create the key for the backup repository")?;
    ensure!(output.status.success(), "create {}: ssh-keygen failed: {}", path.display(), String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
