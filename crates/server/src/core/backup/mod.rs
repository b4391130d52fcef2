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
pub use restore::{RestoreError, restore, restore_in_chunks};
pub use schedule::SnapshotConfig;
pub(crate) use schedule::{SnapshotAgents, SnapshotStatus};
pub use target::Target;
pub use tokens::restored_tokens_warning;

use super::Server;
use floe_consensus::ReadError;
use floe_state::{
    State,
    archive::{ArchiveError, Origin},
};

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
pub(crate) struct Backup<T = Vec<u8>> {
    /// The archive.
    pub(crate) archive: T,
    /// The Raft index of the last change included.
    pub(crate) index: u64,
}

/// Takes a backup that includes every acknowledged write. With `is_stale`, uses the local state instead, which may lag but needs no leader.
pub(crate) async fn save<T: Send + 'static>(
    server: &Server,
    is_stale: bool,
    encode: impl FnOnce(&State, Origin) -> Result<T, ArchiveError> + Send + 'static,
) -> Result<Backup<T>, SaveError> {
    let (state, origin) = capture(server, is_stale).await?;
    // Use a blocking thread, because encoding and compression are slow and must not delay heartbeats.
    let encoded = tokio::task::spawn_blocking(move || encode(&state, origin).map(|archive| Backup { archive, index: state.index() })).await;
    Ok(encoded.map_err(|_| SaveError::Stopping)??)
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
