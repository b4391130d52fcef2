//! Receives a snapshot from the leader in chunks.
//!
//! Chunks are buffered in memory, where the state will live anyway. The complete data is verified and staged in a temporary file, which
//! gets its final name only if openraft decides to install it. A failure at any point leaves nothing behind.

use super::wire::{Piece, PieceAnswer};
use crate::{
    codec,
    config::SNAPSHOT_BYTES,
    executor,
    raft_types::{Raft, Snapshot, SnapshotMeta, SnapshotResponse, WatchReceiver},
};
use floe_store::{SnapshotFile, SnapshotStore};
use std::time::Duration;
use tokio::{sync::Mutex, time::Instant};

/// A partial snapshot is discarded after this long without a chunk.
const PATIENCE: Duration = Duration::from_secs(30);

/// A partially received snapshot.
struct Partial {
    transfer: (u64, u64),
    total: u64,
    bytes: Vec<u8>,
    at: Instant,
}

/// Receives one snapshot at a time. A newer transfer replaces an older one.
pub(crate) struct Receiving {
    snapshots: SnapshotStore,
    partial: Mutex<Option<Partial>>,
}

impl Receiving {
    pub(crate) fn new(snapshots: SnapshotStore) -> Self {
        Self { snapshots, partial: Mutex::new(None) }
    }

    /// Discards an abandoned transfer.
    pub(crate) fn expire(&self) {
        if let Ok(mut partial) = self.partial.try_lock()
            && partial.as_ref().is_some_and(|partial| partial.at.elapsed() > PATIENCE)
        {
            tracing::warn!("snapshot transfer incomplete; discarding the partial snapshot");
            *partial = None;
        }
    }

    /// Accepts a chunk and installs the snapshot after the last one.
    pub(crate) async fn take(&self, raft: &Raft, piece: Piece) -> PieceAnswer {
        let own = raft.metrics().borrow_watched().vote.clone();
        if own > piece.vote {
            return PieceAnswer::Over(SnapshotResponse::new(own));
        }
        let mut partial = self.partial.lock().await;
        let vote = piece.vote.clone();
        match gather(&mut partial, piece) {
            Ok(None) => PieceAnswer::More,
            Ok(Some(bytes)) => self.install(raft, vote, bytes).await.map_or_else(PieceAnswer::Refused, PieceAnswer::Over),
            Err(reason) => {
                *partial = None;
                PieceAnswer::Refused(reason)
            }
        }
    }

    async fn install(&self, raft: &Raft, vote: crate::raft_types::Vote, bytes: Vec<u8>) -> Result<SnapshotResponse, String> {
        let snapshots = self.snapshots.clone();
        let staged = executor::blocking(move || stage(&snapshots, &bytes)).await.map_err(|e| e.to_string())?;
        let (meta, file) = staged?;
        let installed = raft.install_full_snapshot(vote, Snapshot { meta, snapshot: file.clone() }).await;
        let snapshots = self.snapshots.clone();
        let discarded = executor::blocking(move || snapshots.discard(&file)).await.map_err(|e| e.to_string())?;
        if let Err(error) = discarded {
            tracing::warn!("failed to remove an unneeded snapshot; it remains until the next start: {error}");
        }
        installed.map_err(|e| e.to_string())
    }
}

/// Appends a chunk. Returns the complete data after the last one.
fn gather(partial: &mut Option<Partial>, piece: Piece) -> Result<Option<Vec<u8>>, String> {
    if piece.total > SNAPSHOT_BYTES {
        return Err(format!("the snapshot has {} bytes; the limit is {SNAPSHOT_BYTES}", piece.total));
    }
    if piece.offset == 0 {
        *partial = Some(Partial { transfer: piece.transfer, total: piece.total, bytes: Vec::new(), at: Instant::now() });
    }
    let Some(present) = partial.as_mut().filter(|p| p.transfer == piece.transfer && p.total == piece.total) else {
        return Err("this chunk belongs to an unknown or superseded snapshot transfer".to_owned());
    };
    let have = present.bytes.len() as u64;
    if piece.offset != have || have.saturating_add(piece.bytes.len() as u64) > present.total {
        return Err(format!("a chunk at offset {} does not follow the {have} of {} bytes received", piece.offset, present.total));
    }
    present.bytes.extend_from_slice(&piece.bytes);
    present.at = Instant::now();
    let is_whole = present.bytes.len() as u64 == present.total;
    Ok(if is_whole { partial.take().map(|whole| whole.bytes) } else { None })
}

/// Verifies the complete file and stages it. Blocks.
fn stage(snapshots: &SnapshotStore, bytes: &[u8]) -> Result<(SnapshotMeta, SnapshotFile), String> {
    let file = snapshots.stage(bytes).map_err(|e| floe_errors::chain(&e))?;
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

    fn piece(transfer: u64, total: u64, offset: u64, bytes: &'static [u8]) -> Piece {
        Piece {
            transfer: (transfer, 0),
            vote: crate::raft_types::Vote::new(1, crate::ServerId::default()),
            total,
            offset,
            bytes: Bytes::from_static(bytes),
        }
    }

    #[test]
    fn pieces_make_a_whole_in_their_order_only() {
        let mut partial = None;
        assert_eq!(gather(&mut partial, piece(1, 5, 0, b"abc")).unwrap(), None);
        assert!(gather(&mut partial, piece(1, 5, 2, b"c")).unwrap_err().contains("does not follow the 3 of 5 bytes"));
        assert!(gather(&mut partial, piece(1, 5, 3, b"def")).unwrap_err().contains("does not follow"), "more than it said");
        assert!(gather(&mut partial, piece(1, 6, 3, b"de")).unwrap_err().contains("unknown or superseded"), "another length than it said");
        assert!(gather(&mut partial, piece(2, 5, 3, b"de")).unwrap_err().contains("unknown or superseded"), "of another transfer");
        assert_eq!(gather(&mut partial, piece(1, 5, 3, b"de")).unwrap().unwrap(), b"abcde");
        assert!(gather(&mut partial, piece(1, 5, 3, b"de")).unwrap_err().contains("unknown or superseded"), "delivered twice");
    }

    #[test]
    fn a_new_transfer_replaces_the_one_before() {
        let mut partial = None;
        assert_eq!(gather(&mut partial, piece(1, 5, 0, b"abc")).unwrap(), None);
        assert_eq!(gather(&mut partial, piece(2, 2, 0, b"xy")).unwrap().unwrap(), b"xy");
    }

    #[test]
    fn a_snapshot_at_the_bound_is_begun_and_one_past_it_is_refused() {
        let mut partial = None;
        assert_eq!(gather(&mut partial, piece(1, SNAPSHOT_BYTES, 0, b"a")).unwrap(), None);
        assert!(gather(&mut partial, piece(1, SNAPSHOT_BYTES + 1, 0, b"a")).unwrap_err().contains("the limit is"));
        assert!(partial.unwrap().bytes.capacity() < SNAPSHOT_CHUNK_BYTES, "no more is taken than was sent");
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_goes_on_with_is_thrown_away() {
        let folder = std::sync::Arc::new(floe_store::twin::Folder::new(floe_store::twin::Fault::None));
        let receiving = Receiving::new(SnapshotStore::open_in(folder).unwrap());
        gather(&mut *receiving.partial.lock().await, piece(1, 5, 0, b"abc")).unwrap();
        tokio::time::advance(PATIENCE).await;
        receiving.expire();
        assert!(receiving.partial.lock().await.is_some(), "it may still go on");
        tokio::time::advance(Duration::from_millis(1)).await;
        receiving.expire();
        assert!(receiving.partial.lock().await.is_none());
    }
}
