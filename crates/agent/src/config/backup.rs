//! The `backup` block: the restic repository. Secret files are not read here.

use super::check;
use anyhow::{Context, ensure};
use floe_client::{ArchiveSettings, ArchiveStore};
use floe_model::wire;
use floe_restic::{Repository, Settings};
use std::path::Path;

wire! {
    /// The repository for backups of volumes and of the cluster's state.
    pub(crate) struct BackupBlock {
        "repository" repository: String,
        "password_file" password_file: String,
        "environment_file" environment_file: String,
        "ssh_key_file" ssh_key_file: String,
        "known_hosts_file" known_hosts_file: String,
        "ca_file" ca_file: String,
        "archive" archive: ArchiveBlock,
    }

    /// The store for the archives of databases. Their tasks get its credentials.
    pub(crate) struct ArchiveBlock {
        "repository" repository: String,
        "password_file" password_file: String,
        "environment_file" environment_file: String,
        "ssh_key_file" ssh_key_file: String,
        "known_hosts_file" known_hosts_file: String,
        "ca_file" ca_file: String,
    }
}

/// Validates the block. Returns `None` if it is empty.
pub(super) fn repository(block: &BackupBlock, data_dir: &Path) -> anyhow::Result<Option<Repository>> {
    if *block == BackupBlock::default() {
        return Ok(None);
    }
    ensure!(!block.repository.is_empty(), "backup.repository is missing: set a directory, or an sftp, s3 or rest location");
    let settings = Settings {
        repository: block.repository.clone(),
        password_file: check::path("backup.password_file", &block.password_file)?
            .context("backup.password_file is missing: set a file with the repository's password")?,
        environment_file: check::path("backup.environment_file", &block.environment_file)?,
        ssh_key_file: check::path("backup.ssh_key_file", &block.ssh_key_file)?,
        known_hosts_file: check::path("backup.known_hosts_file", &block.known_hosts_file)?,
        ca_file: check::path("backup.ca_file", &block.ca_file)?,
    };
    let repository = Repository::new(settings, &data_dir.join("restic")).map_err(anyhow::Error::msg)?;
    // This path still works after an upgrade has deleted the running binary.
    Ok(Some(repository.with_launcher("/proc/self/exe".into())))
}

/// Validates the `archive` block. Returns `None` if it is empty.
pub(super) fn archive(outer: &BackupBlock) -> anyhow::Result<Option<ArchiveStore>> {
    let block = &outer.archive;
    if *block == ArchiveBlock::default() {
        return Ok(None);
    }
    let shared = [
        ("environment_file", &block.environment_file, &outer.environment_file),
        ("ssh_key_file", &block.ssh_key_file, &outer.ssh_key_file),
    ];
    for (key, own, other) in shared {
        ensure!(
            own.is_empty() || own != other,
            "backup.archive.{key} is that of the backup repository, and tasks would get it: give the archive its own credentials"
        );
    }
    let is_inside = |inner: &str, outer: &str| Path::new(inner).starts_with(outer);
    ensure!(
        block.repository.is_empty()
            || !(is_inside(&block.repository, &outer.repository) || is_inside(&outer.repository, &block.repository)),
        "backup.archive.repository overlaps backup.repository: give the archive its own location"
    );
    let settings = ArchiveSettings {
        repository: block.repository.clone(),
        password_file: check::path("backup.archive.password_file", &block.password_file)?
            .context("backup.archive.password_file is missing: set a file with the password that encrypts the archives")?,
        environment_file: check::path("backup.archive.environment_file", &block.environment_file)?,
        ssh_key_file: check::path("backup.archive.ssh_key_file", &block.ssh_key_file)?,
        known_hosts_file: check::path("backup.archive.known_hosts_file", &block.known_hosts_file)?,
        ca_file: check::path("backup.archive.ca_file", &block.ca_file)?,
    };
    ArchiveStore::new(settings).map(Some).map_err(anyhow::Error::msg)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_repository_needs_an_absolute_password_file() {
        let load = |location: &str, password_file: &str| {
            let block = BackupBlock { repository: location.to_owned(), password_file: password_file.to_owned(), ..BackupBlock::default() };
            repository(&block, Path::new("/var/lib/floe")).map_err(|error| error.to_string())
        };
        assert_eq!(load("", ""), Ok(None));
        assert_eq!(load("/srv/backups", "/run/keys/restic").unwrap().unwrap().location(), "/srv/backups");
        assert!(load("/srv/backups", "").unwrap_err().starts_with("backup.password_file is missing"));
        assert!(load("/srv/backups", "restic").unwrap_err().contains("must be absolute"));
        assert!(load("", "/run/keys/restic").unwrap_err().starts_with("backup.repository is missing"));
    }
}
