//! The files that `floe operator reset` leaves in a data directory: a backup of the old identity, and a marker that keeps a former server
//! from bootstrapping a second cluster by accident.

use super::IdentityFile;
use anyhow::bail;
use floe_pki::{Ca, Keypair};
use std::path::Path;

/// The marker's file name.
pub const REJOIN_MARKER: &str = "rejoin-required";
/// The name prefix of the directories that hold the old files.
pub const BACKUP_PREFIX: &str = "before-reset.";

/// The agent ID and the CA keys in the identity file of `dir`, if it is readable. Only servers have CA keys.
pub fn identity_in(dir: &Path) -> Option<(String, Vec<Ca>)> {
    let record = IdentityFile::at(dir).load().ok()??;
    Some((Keypair::from_pkcs8(&record.key).ok()?.id().to_string(), record.ca_keys().ok()?))
}

/// Returns the CA keys from a backed-up identity in `data_dir` whose agent ID is one of `servers`.
pub fn former_ca_keys(data_dir: &Path, servers: &[String]) -> Option<Vec<Ca>> {
    let backups =
        std::fs::read_dir(data_dir).ok()?.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(BACKUP_PREFIX));
    backups.filter_map(|entry| identity_in(&entry.path())).find(|(id, _)| servers.contains(id)).map(|(_, keys)| keys)
}

pub(super) fn check_bootstrap_allowed(file: &IdentityFile) -> anyhow::Result<()> {
    if file.path().with_file_name(REJOIN_MARKER).exists() {
        bail!(
            "this server was reset and does not bootstrap a new cluster by itself. To rejoin, set join_token_file and server.retry_join. To restore a \
             backup, run `floe operator recover -from-snapshot FILE -config CONFIG -confirm`. To start an empty cluster, run \
             `floe operator reset -data-dir DIR -new-cluster -confirm`"
        );
    }
    Ok(())
}
