//! A cluster's flake, and the check that it contains no secrets.

use anyhow::{Context, bail};
use floe_inventory::DeclaredCluster;
use floe_pki::{BootstrapSecret, HostSecret, JoinToken};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Larger files are not searched for secrets.
const MAX_SEARCHED_BYTES: usize = 1 << 20;

/// One region of an inventory, and the enclosing flake.
pub(super) struct Project {
    /// The directory of `flake.nix`.
    pub(super) flake: PathBuf,
    /// The directory of the inventory.
    pub(super) root: PathBuf,
    pub(super) declared: DeclaredCluster,
    /// Whether the inventory has other regions too.
    pub(super) is_one_of_several: bool,
}

impl Project {
    /// Opens the named region, or all regions in the order of an upgrade.
    pub(super) fn open(path: &Path, region: Option<&str>) -> anyhow::Result<Vec<Self>> {
        let file = if path.is_dir() { path.join("hosts.nix") } else { path.to_owned() };
        let (_, regions) = super::load_single(&file)?;
        let is_one_of_several = regions.len() > 1;
        let file = file.canonicalize().with_context(|| format!("find {}", file.display()))?;
        let flake = file.ancestors().skip(1).find(|dir| dir.join("flake.nix").is_file());
        let flake = flake.with_context(|| format!("{} is not in a flake: create one with floe cluster init", file.display()))?;
        let root = file.parent().unwrap_or(flake);
        let project = |declared| Self { flake: flake.to_owned(), root: root.to_owned(), declared, is_one_of_several };
        Ok(super::select(regions, region)?.into_iter().map(project).collect())
    }

    pub(super) fn open_first(path: &Path) -> anyhow::Result<Self> {
        Self::open(path, None)?.into_iter().next().context("invariant: a valid inventory has a region")
    }

    pub(super) fn region(&self) -> &str {
        &self.declared.cluster.region
    }

    /// Adds the region's name to an error, if the inventory has several.
    pub(super) fn name_region(&self, error: anyhow::Error) -> anyhow::Error {
        if self.is_one_of_several { error.context(format!("region {}", self.region())) } else { error }
    }

    /// Fails if the flake contains a floe secret or one of the `known` strings, because Nix would copy it into the world-readable store.
    pub(super) fn ensure_no_secrets(&self, known: &[&str]) -> anyhow::Result<()> {
        let mut directories = vec![self.flake.clone()];
        while let Some(directory) = directories.pop() {
            let context = || format!("search {} for secrets", directory.display());
            for entry in fs::read_dir(&directory).with_context(context)? {
                let entry = entry.with_context(context)?;
                let (path, kind) = (entry.path(), entry.file_type().with_context(context)?);
                if kind.is_dir() && entry.file_name() != ".git" {
                    directories.push(path);
                } else if kind.is_file() && has_secret(&path, known) {
                    bail!(
                        "{} contains an unencrypted secret, and Nix copies the flake into the world-readable store: move it out of {}. If \
                         the flake was evaluated or committed with it, replace the secret",
                        path.display(),
                        self.flake.display()
                    );
                }
            }
        }
        Ok(())
    }
}

/// Adds the region in which an error occurred, and those that were not reached.
pub(super) fn stopped_at(project: &Project, all: &[Project], error: anyhow::Error) -> anyhow::Error {
    let later: Vec<&str> = all.iter().map(Project::region).skip_while(|region| *region != project.region()).skip(1).collect();
    match later.is_empty() {
        true => project.name_region(error),
        false => error.context(format!("region {} (stopped before {})", project.region(), later.join(", "))),
    }
}

/// Fails if a flag names a host that is in none of the selected regions.
pub(super) fn check_host_names(projects: &[Project], flag: &str, names: &[String]) -> anyhow::Result<()> {
    match (names.iter().find(|name| projects.iter().all(|project| !project.declared.hosts.contains_key(*name))), projects) {
        (Some(name), [only]) if only.is_one_of_several => bail!("{flag} {name}: region {} has no such host", only.region()),
        (Some(name), _) => bail!("{flag} {name}: the inventory has no such host"),
        (None, _) => Ok(()),
    }
}

fn has_secret(path: &Path, known: &[&str]) -> bool {
    let Ok(bytes) = crate::files::read_bounded(path, MAX_SEARCHED_BYTES) else { return false };
    let text = String::from_utf8_lossy(&bytes);
    let is_secret =
        |word: &str| word.parse::<BootstrapSecret>().is_ok() || word.parse::<HostSecret>().is_ok() || word.parse::<JoinToken>().is_ok();
    let is_named_as_key =
        path.file_name().and_then(|name| name.to_str()).is_some_and(|n| n == "keyring-key" || n.ends_with("wireguard-key"));
    is_named_as_key
        || known.iter().any(|secret| text.contains(secret))
        || text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_').any(is_secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_searched_up_to_the_limit() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let is_found = |bytes: usize| {
            fs::write(file.path(), " ".repeat(bytes - 3) + "key").expect("write it");
            has_secret(file.path(), &["key"])
        };
        assert!(is_found(MAX_SEARCHED_BYTES) && !is_found(MAX_SEARCHED_BYTES + 1));
    }
}
