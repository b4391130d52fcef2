//! Snapshot restore. The archive is replicated through the Raft log in chunks, and a final entry makes it the state of every server.

use crate::core::ServerError;
use bytes::Bytes;
use floe_consensus::{
    Consensus, ProposeError, ReadError, executor,
    fault_injection::{self, Bug},
};
use floe_state::{
    Command, Outcome,
    archive::{self, Archive, ArchiveError},
    command::Refusal,
    restore::{ArchiveChunk, MAX_CHUNK_BYTES, Restore, Restored, StageRestore, check, keeps_tokens},
};
use std::time::Duration;

/// Attempts per log entry. All restore entries are idempotent: a duplicate chunk or a duplicate final entry is applied only once.
const MAX_ATTEMPTS: usize = 5;
/// Timeout per log entry, sized for the final one, at which every server decodes the whole archive.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(120);

/// An error while restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The data is not an archive, or is incomplete.
    #[error("{0}; nothing was changed")]
    Unreadable(#[from] ArchiveError),
    /// The linearizable read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The restore was refused, or could not be committed.
    #[error(transparent)]
    Write(#[from] ServerError),
    /// This server has not joined a cluster yet.
    #[error("restore the snapshot: this server has not joined a cluster yet")]
    NoCluster,
    /// The state machine returned an unexpected outcome, which is a bug.
    #[error("restore the snapshot: unexpected outcome: {0}")]
    UnexpectedOutcome(String),
    /// The server is shutting down.
    #[error("restore the snapshot: this server is stopping; try another server")]
    Stopping,
}

/// What the caller allows a restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    /// Accept a backup that is redacted, or from another cluster.
    pub force: bool,
    /// Replace the present ACL tokens with the backup's.
    pub revives_tokens: bool,
}

/// Replaces the cluster state. Problems that can be detected up front are reported before anything is written.
///
/// # Errors
/// If the restore is refused or cannot be committed. It is applied either completely or not at all.
pub async fn restore(consensus: &Consensus, bytes: Bytes, options: RestoreOptions) -> Result<Restored, RestoreError> {
    restore_in_chunks(consensus, bytes, options, MAX_CHUNK_BYTES).await
}

/// Like [`restore`], with a chunk size that is clamped to between 1 and [`MAX_CHUNK_BYTES`] bytes.
///
/// # Errors
/// See [`RestoreError`].
pub async fn restore_in_chunks(
    consensus: &Consensus,
    bytes: Bytes,
    options: RestoreOptions,
    chunk_bytes: usize,
) -> Result<Restored, RestoreError> {
    let RestoreOptions { force, revives_tokens } = options;
    let cluster_id = consensus.cluster().ok_or(RestoreError::NoCluster)?.to_string();
    let archive = decode_archive(bytes.clone()).await?;
    let view = consensus.linearizable().await?;
    check(&archive.metadata, &view, &cluster_id, force).map_err(|reason| ServerError::Refused(reason.into()))?;
    let id = id(consensus.random());
    let total = bytes.len() as u64;
    let mut offset = 0;
    for chunk in bytes.chunks(chunk_bytes.clamp(1, MAX_CHUNK_BYTES)) {
        let stage = StageRestore { id: id.clone(), total, at: offset, bytes: ArchiveChunk::from(chunk) };
        propose_with_retry(consensus, Command::StageRestore(stage)).await?;
        offset += chunk.len() as u64;
    }
    let (cluster_version, digest) = (archive.metadata.cluster_version, archive.state.content_digest());
    let keeps_tokens = !revives_tokens && keeps_tokens(&archive.metadata, &view, &cluster_id);
    let last = Restore { id, cluster_id, cluster_version, digest, force, keeps_tokens };
    match propose_with_retry(consensus, Command::Restore(last)).await? {
        Outcome::Restored(restored) => {
            tracing::warn!(index = restored.index, content = %restored.digest, "the cluster's state was replaced by a snapshot");
            Ok(restored)
        }
        other => Err(RestoreError::UnexpectedOutcome(format!("{other:?}"))),
    }
}

/// Formats random bits as the unique ID of a restore.
fn id((high, low): (u64, u64)) -> String {
    uuid::Builder::from_random_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes()).into_uuid().to_string()
}

/// Decodes and verifies the archive on a blocking thread, so that heartbeats are not delayed.
async fn decode_archive(bytes: Bytes) -> Result<Archive, RestoreError> {
    let decode = move || {
        let archive = archive::decode(&bytes)?;
        archive.check_digest().map(|()| archive)
    };
    Ok(executor::blocking(decode).await.map_err(|_| RestoreError::Stopping)??)
}

/// Proposes an entry, retrying if the leader is lost meanwhile.
async fn propose_with_retry(consensus: &Consensus, command: Command) -> Result<Outcome, ServerError> {
    let mut attempts = 1;
    loop {
        let error = match consensus.propose_within(command.clone(), ENTRY_TIMEOUT).await {
            Ok(proposed) => return check_refusal(proposed.outcome).map_err(ServerError::Refused),
            Err(error) => error,
        };
        if fault_injection::is_on(Bug::LostRestoreReportedComplete)
            && let Command::Restore(Restore { id, digest, .. }) = &command
        {
            return Ok(Outcome::Restored(Restored { id: id.clone(), index: consensus.view().index(), digest: *digest }));
        }
        if attempts == MAX_ATTEMPTS || !is_retryable(&error) {
            return Err(error.into());
        }
        attempts += 1;
        tracing::info!(%error, "retrying a Raft entry of the restore");
    }
}

fn check_refusal(outcome: Outcome) -> Result<Outcome, Refusal> {
    match outcome {
        Outcome::Refused(reason) => Err(reason),
        outcome => Ok(outcome),
    }
}

/// Whether the proposal failed, or may have failed, because of a transient condition such as a lost leader.
fn is_retryable(error: &ProposeError) -> bool {
    match error {
        ProposeError::Unavailable { .. }
        | ProposeError::Overloaded { .. }
        | ProposeError::Timeout { .. }
        | ProposeError::OutcomeUnknown { .. }
        | ProposeError::Interrupted { .. }
        | ProposeError::Behind { .. } => true,
        ProposeError::NotYetSupported { .. }
        | ProposeError::NotLeading { .. }
        | ProposeError::TooLarge { .. }
        | ProposeError::Stopped { .. }
        | ProposeError::Encode { .. } => false,
    }
}
