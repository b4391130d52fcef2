//! Backups of the replicated state: saving it as an archive, and restoring it from one.

mod bucket;
mod dir;
mod recover;
pub(crate) mod repository;
mod restore;
pub(crate) mod schedule;
pub(crate) mod target;
mod tokens;

pub(crate) use recover::{RecoverError, recover, status as recovery_status};
pub(crate) use repository::{check_owner, clusters_in, expired_snapshots};
pub use restore::{RestoreError, RestoreOptions, restore, restore_in_chunks};
pub use schedule::SnapshotConfig;
pub(crate) use schedule::{SnapshotAgents, SnapshotStatus};
pub use target::Target;
pub use tokens::restored_tokens_warning;

use super::Server;
use floe_consensus::ReadError;
use floe_s3::Content;
use floe_state::{
    State,
    archive::{ArchiveError, MAX_ARCHIVE_BYTES, Origin, Spooled},
};
use std::path::Path;
use tempfile::{SpooledTempFile, spooled_tempfile_in};

/// A larger archive is kept in a temporary file.
const MAX_UNSPOOLED_BYTES: usize = 32 << 20;
/// With less free space, archives stay in memory, so that they cannot fill the disk of the Raft log.
const MIN_FREE_BYTES: u64 = 4 * MAX_ARCHIVE_BYTES as u64;

type Archive = Spooled<SpooledTempFile>;

/// An error while taking a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveError {
    /// The linearizable read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This server has not joined a cluster yet.
    #[error("save a snapshot: this server has not joined a cluster yet")]
    NoCluster,
    /// The state could not be encoded as an archive.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The server is shutting down.
    #[error("save a snapshot: this server is stopping; try another server")]
    Stopping,
}

/// An encoded backup.
pub(crate) struct Backup {
    /// The archive.
    pub(crate) archive: Content,
    /// The Raft index of the last change included.
    pub(crate) index: u64,
}

/// Takes a backup that includes every acknowledged write. With `is_stale`, uses the local state instead, which may lag but needs no leader.
pub(crate) async fn save(server: &Server, is_stale: bool) -> Result<Backup, SaveError> {
    let (state, origin) = capture(server, is_stale).await?;
    let dir = server.consensus().data_dir().path().to_owned();
    // Use a blocking thread, because encoding and compression are slow and must not delay heartbeats.
    let encoded = tokio::task::spawn_blocking(move || {
        let mut archive = encode(&state, origin, &dir, MAX_UNSPOOLED_BYTES)?;
        let archive = Content { size: archive.size(), sha256: archive.sha256()?, reader: Box::new(archive.into_reader()?) };
        Ok(Backup { archive, index: state.index() })
    });
    encoded.await.map_err(|_| SaveError::Stopping)?
}

/// Uses a file in `dir` beyond `max_memory`, if that works. A server with a bad disk needs its snapshot most.
fn encode(state: &State, origin: Origin, dir: &Path, max_memory: usize) -> Result<Archive, ArchiveError> {
    let attempt = |origin, max_memory| Spooled::new(state, origin, spooled_tempfile_in(max_memory, dir));
    if nix::sys::statvfs::statvfs(dir).is_ok_and(|stat| stat.blocks_available().saturating_mul(stat.fragment_size()) >= MIN_FREE_BYTES) {
        match attempt(origin.clone(), max_memory) {
            Err(error @ ArchiveError::Spool(_)) => tracing::warn!(%error, "saving a snapshot from memory"),
            result => return result,
        }
    }
    attempt(origin, usize::MAX)
}

async fn capture(server: &Server, is_stale: bool) -> Result<(State, Origin), SaveError> {
    let consensus = server.consensus();
    let state = if is_stale { server.view() } else { consensus.linearizable().await? };
    let origin = Origin {
        cluster_id: consensus.cluster().ok_or(SaveError::NoCluster)?.to_string(),
        term: consensus.status().term,
        created: server.now(),
        floe_version: server.config().version.to_owned(),
        servers: consensus.members().into_iter().map(|member| member.id.to_string()).collect(),
        redacted: false,
    };
    Ok((state, origin))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::io::Read;

    #[test]
    fn an_archive_is_the_same_from_a_file_a_failing_disk_and_a_full_one() {
        let (dir, not_a_dir, state) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap(), State::default());
        for dir in [dir.path(), not_a_dir.path(), Path::new("/proc")] {
            let mut bytes = Vec::new();
            encode(&state, Origin::default(), dir, 1).unwrap().into_reader().unwrap().read_to_end(&mut bytes).unwrap();
            assert_eq!(bytes, floe_state::archive::encode(&state, Origin::default()).unwrap());
        }
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
