//! Sends a snapshot to another server in chunks.
//!
//! Transfers run one at a time, because a lagging server catches up sooner by waiting in a queue than by sharing the bandwidth. A failed
//! transfer restarts with the latest snapshot.

use super::{
    Rpc,
    peer_client::PeerClient,
    wire::{Chunk, ChunkResponse},
};
use crate::{
    executor,
    raft_types::{SnapshotResponse, StreamingError, Unreachable, Vote},
};
use bytes::Bytes;
use floe_store::SnapshotFile;
use std::time::Duration;

/// Timeout per chunk. A lost chunk delays every server waiting for a snapshot, so this is just long enough for a slow link.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(4);
/// Assumed install throughput. Extends the last chunk's timeout, which covers verifying, syncing and decoding the whole snapshot.
const INSTALL_BYTES_PER_SECOND: u64 = 8 << 20;

pub(super) async fn send(client: &PeerClient, vote: Vote, file: SnapshotFile) -> Result<SnapshotResponse, StreamingError> {
    let _permit = client.peers.snapshot_permit.acquire().await.map_err(|e| Unreachable::new(&e))?;
    let read = executor::blocking(move || file.bytes()).await.map_err(|e| Unreachable::new(&e))?;
    let file = Bytes::from(read.map_err(|e| Unreachable::new(&e))?);
    // Unique ID of this transfer.
    let transfer = (executor::random(), executor::random());
    let total = file.len() as u64;
    let mut offset = 0;
    while offset < file.len() {
        let end = file.len().min(offset.saturating_add(client.chunk_bytes));
        let chunk = Chunk { transfer, vote: vote.clone(), total, offset: offset as u64, bytes: file.slice(offset..end) };
        let install_time = if end == file.len() { Duration::from_secs(total / INSTALL_BYTES_PER_SECOND) } else { Duration::ZERO };
        match client.call(Rpc::Snapshot, &chunk, CHUNK_TIMEOUT + install_time).await? {
            ChunkResponse::More => offset = end,
            ChunkResponse::Over(response) => return Ok(response),
            ChunkResponse::Refused(reason) => return Err(transfer_error(client, &reason)),
        }
    }
    Err(transfer_error(client, "it received the whole snapshot but did not confirm it"))
}

fn transfer_error(client: &PeerClient, reason: &str) -> StreamingError {
    tracing::warn!(server = %client.target, "failed to send a snapshot: {reason}");
    Unreachable::from_string(format!("send a snapshot to {}: {reason}", client.target)).into()
}
