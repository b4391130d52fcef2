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
use std::{io::Read, time::Duration};

/// Timeout per chunk. A lost chunk delays every server waiting for a snapshot, so this is just long enough for a slow link.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(4);
/// Assumed install throughput. Extends the last chunk's timeout, which covers verifying, syncing and decoding the whole snapshot.
const INSTALL_BYTES_PER_SECOND: u64 = 8 << 20;

pub(super) async fn send(client: &PeerClient, vote: Vote, file: SnapshotFile) -> Result<SnapshotResponse, StreamingError> {
    let _permit = client.peers.snapshot_permit.acquire().await.map_err(|e| Unreachable::new(&e))?;
    let opened = executor::blocking(move || file.open()).await.map_err(|e| Unreachable::new(&e))?;
    let (total, mut reader) = opened.map_err(|e| Unreachable::new(&e))?;
    // Unique ID of this transfer.
    let transfer = (executor::random(), executor::random());
    let mut offset = 0;
    while offset < total {
        let mut bytes = vec![0; client.chunk_bytes.min(usize::try_from(total - offset).unwrap_or(usize::MAX))];
        let read = executor::blocking(move || reader.read_exact(&mut bytes).map(|()| (reader, bytes))).await;
        (reader, bytes) = read.map_err(|e| Unreachable::new(&e))?.map_err(|e| Unreachable::new(&e))?;
        let end = offset + bytes.len() as u64;
        let chunk = Chunk { transfer, vote: vote.clone(), total, offset, bytes: Bytes::from(bytes) };
        let install_time = if end == total { Duration::from_secs(total / INSTALL_BYTES_PER_SECOND) } else { Duration::ZERO };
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
