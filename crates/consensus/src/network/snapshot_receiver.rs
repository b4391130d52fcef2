//! Receives a snapshot from the leader in chunks.
//!
//! Chunks are buffered in memory, where the state will live anyway. The complete data is verified and staged in a temporary file, which
//! gets its final name only if openraft decides to install it. A failure at any point leaves nothing behind.

use super::wire::{Chunk, ChunkResponse};
use crate::{
    codec,
    config::MAX_SNAPSHOT_BYTES,
    executor, raft_call,
    raft_types::{Raft, Snapshot, SnapshotMeta, SnapshotResponse, WatchReceiver},
};
use floe_store::{SnapshotFile, SnapshotStore};
use std::time::Duration;
use tokio::{sync::Mutex, time::Instant};

/// A partial snapshot is discarded after this long without a chunk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A partially received snapshot.
struct Partial {
    transfer: (u64, u64),
    total: u64,
    bytes: Vec<u8>,
    last_chunk_at: Instant,
}

/// Receives one snapshot at a time. A newer transfer replaces an older one.
pub(crate) struct SnapshotReceiver {
    snapshots: SnapshotStore,
    partial: Mutex<Option<Partial>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(snapshots: SnapshotStore) -> Self {
        Self { snapshots, partial: Mutex::new(None) }
    }

    /// Discards an abandoned transfer.
    pub(crate) fn expire(&self) {
        if let Ok(mut partial) = self.partial.try_lock()
            && partial.as_ref().is_some_and(|partial| partial.last_chunk_at.elapsed() > IDLE_TIMEOUT)
        {
            tracing::warn!("snapshot transfer incomplete; discarding the partial snapshot");
            *partial = None;
        }
    }

    /// Accepts a chunk and installs the snapshot after the last one.
    pub(crate) async fn receive(&self, raft: &Raft, chunk: Chunk) -> ChunkResponse {
        let own_vote = raft.metrics().borrow_watched().vote.clone();
        if own_vote > chunk.vote {
            return ChunkResponse::Over(SnapshotResponse::new(own_vote));
        }
        let mut partial = self.partial.lock().await;
        let vote = chunk.vote.clone();
        match append_chunk(&mut partial, chunk) {
            Ok(None) => ChunkResponse::More,
            Ok(Some(bytes)) => self.install(raft, vote, bytes).await.map_or_else(ChunkResponse::Refused, ChunkResponse::Over),
            Err(reason) => {
                *partial = None;
                ChunkResponse::Refused(reason)
            }
        }
    }

    async fn install(&self, raft: &Raft, vote: crate::raft_types::Vote, bytes: Vec<u8>) -> Result<SnapshotResponse, String> {
        let snapshots = self.snapshots.clone();
        let staged = executor::blocking(move || stage(&snapshots, bytes)).await.map_err(|e| e.to_string())?;
        let (meta, file) = staged?;
        let snapshot = Snapshot { meta, snapshot: file.clone() };
        let installed = raft_call::call(raft, |raft| async move { raft.install_full_snapshot(vote, snapshot).await }).await;
        let snapshots = self.snapshots.clone();
        let discarded = executor::blocking(move || snapshots.discard(&file)).await.map_err(|e| e.to_string())?;
        if let Err(error) = discarded {
            tracing::warn!("failed to remove an unneeded snapshot; it remains until the next start: {error}");
        }
        installed.map_err(|e| e.to_string())
    }
}

/// Appends a chunk. Returns the complete data after the last one.
fn append_chunk(partial: &mut Option<Partial>, chunk: Chunk) -> Result<Option<Vec<u8>>, String> {
    if chunk.total > MAX_SNAPSHOT_BYTES {
        return Err(format!("the snapshot has {} bytes; the limit is {MAX_SNAPSHOT_BYTES}", chunk.total));
    }
    if chunk.offset == 0 {
        *partial = Some(Partial { transfer: chunk.transfer, total: chunk.total, bytes: Vec::new(), last_chunk_at: Instant::now() });
    }
    let Some(current) = partial.as_mut().filter(|p| p.transfer == chunk.transfer && p.total == chunk.total) else {
        return Err("this chunk belongs to an unknown or superseded snapshot transfer".to_owned());
    };
    let received = current.bytes.len() as u64;
    if chunk.offset != received || received.saturating_add(chunk.bytes.len() as u64) > current.total {
        return Err(format!("a chunk at offset {} does not follow the {received} of {} bytes received", chunk.offset, current.total));
    }
    current.bytes.extend_from_slice(&chunk.bytes);
    current.last_chunk_at = Instant::now();
    let is_complete = current.bytes.len() as u64 == current.total;
    Ok(if is_complete { partial.take().map(|complete| complete.bytes) } else { None })
}

/// Verifies the complete file and stages it. Blocks.
fn stage(snapshots: &SnapshotStore, bytes: Vec<u8>) -> Result<(SnapshotMeta, SnapshotFile), String> {
    let file = snapshots.stage(&bytes).map_err(|e| floe_errors::chain(&e))?;
    // Reading it back needs as much memory again.
    drop(bytes);
    let meta = file
        .read()
        .map_err(|e| floe_errors::chain(&e))
        .and_then(|found| codec::decode_meta(&found.meta).map_err(|e| floe_errors::chain(&e)));
    match meta {
        Ok(meta) => Ok((meta, file)),
        Err(reason) => {
            if let Err(error) = snapshots.discard(&file) {
                tracing::warn!("failed to remove an unreadable snapshot; it remains until the next start: {error}");
            }
            Err(reason)
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::config::SNAPSHOT_CHUNK_BYTES;
    use bytes::Bytes;

    fn chunk(transfer: u64, total: u64, offset: u64, bytes: &'static [u8]) -> Chunk {
        Chunk {
            transfer: (transfer, 0),
            vote: crate::raft_types::Vote::new(1, crate::ServerId::default()),
            total,
            offset,
            bytes: Bytes::from_static(bytes),
        }
    }

    #[test]
    fn chunks_are_accepted_only_in_order() {
        let mut partial = None;
        assert_eq!(append_chunk(&mut partial, chunk(1, 5, 0, b"abc")).unwrap(), None);
        assert!(append_chunk(&mut partial, chunk(1, 5, 2, b"c")).unwrap_err().contains("does not follow the 3 of 5 bytes"));
        assert!(append_chunk(&mut partial, chunk(1, 5, 3, b"def")).unwrap_err().contains("does not follow"), "exceeds the declared length");
        assert!(
            append_chunk(&mut partial, chunk(1, 6, 3, b"de")).unwrap_err().contains("unknown or superseded"),
            "the declared length changed"
        );
        assert!(append_chunk(&mut partial, chunk(2, 5, 3, b"de")).unwrap_err().contains("unknown or superseded"), "different transfer");
        assert_eq!(append_chunk(&mut partial, chunk(1, 5, 3, b"de")).unwrap().unwrap(), b"abcde");
        assert!(append_chunk(&mut partial, chunk(1, 5, 3, b"de")).unwrap_err().contains("unknown or superseded"), "delivered twice");
    }

    #[test]
    fn new_transfer_replaces_previous_one() {
        let mut partial = None;
        assert_eq!(append_chunk(&mut partial, chunk(1, 5, 0, b"abc")).unwrap(), None);
        assert_eq!(append_chunk(&mut partial, chunk(2, 2, 0, b"xy")).unwrap().unwrap(), b"xy");
    }

    #[test]
    fn snapshot_size_limit_is_inclusive() {
        let mut partial = None;
        assert_eq!(append_chunk(&mut partial, chunk(1, MAX_SNAPSHOT_BYTES, 0, b"a")).unwrap(), None);
        assert!(append_chunk(&mut partial, chunk(1, MAX_SNAPSHOT_BYTES + 1, 0, b"a")).unwrap_err().contains("the limit is"));
        assert!(partial.unwrap().bytes.capacity() < SNAPSHOT_CHUNK_BYTES, "the declared length is not preallocated");
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_transfer_is_discarded() {
        let dir = std::sync::Arc::new(floe_store::fake_disk::Dir::new(floe_store::fake_disk::Fault::None));
        let receiver = SnapshotReceiver::new(SnapshotStore::open_in(dir).unwrap());
        append_chunk(&mut *receiver.partial.lock().await, chunk(1, 5, 0, b"abc")).unwrap();
        tokio::time::advance(IDLE_TIMEOUT).await;
        receiver.expire();
        assert!(receiver.partial.lock().await.is_some(), "not expired yet");
        tokio::time::advance(Duration::from_millis(1)).await;
        receiver.expire();
        assert!(receiver.partial.lock().await.is_none());
    }
}
