//! Ephemeral disk migration between nodes. The previous allocation's node archives the data, the request is routed through a server, and
//! the successor's node unpacks it. A migration is all or nothing.

use super::inherit::{Inherited, inherit_data, sticky_dirs};
use bytes::Bytes;
use floe_api::node::DiskError;
use floe_images::{DirArchiveError, pack_dirs, unpack_dirs};
use floe_model::Allocation;
use floe_node::{
    link::{Link, LinkError},
    paths::{AllocPaths, NodePaths},
};
use futures::{StreamExt, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::{
    fs,
    io::{self, Read, Write},
    os::unix::fs::DirBuilderExt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Number of chunks buffered between disk and network. When the buffer is full, the faster side waits.
const BUFFERED_CHUNKS: usize = 8;
const CHUNK_BYTES: usize = 64 << 10;
/// How long the sender may stay silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval while the previous allocation is still running.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long connection failures are retried. Long enough for agents to restart, as they all do during a cluster-wide NixOS switch.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// How many times an interrupted transfer is restarted.
const MAX_RESTARTS: u32 = 5;
/// Staging directory for incomplete data, inside the allocation directory.
const STAGING_DIR: &str = ".incoming";

type Chunk = io::Result<Bytes>;

/// Streams an allocation's sticky directories as an archive. The allocation must have terminated, so that nothing writes to them.
pub fn send(alloc: Arc<Allocation>, is_terminal: bool, paths: &NodePaths) -> Result<BoxStream<'static, Chunk>, DiskError> {
    if !is_terminal {
        return Err(DiskError::StillRuns(alloc.id.clone()));
    }
    let root = paths.alloc(&alloc.id).root;
    if !root.exists() {
        return Err(DiskError::UnknownAlloc(alloc.id.clone()));
    }
    let (sender, receiver) = mpsc::channel::<Chunk>(BUFFERED_CHUNKS);
    floe_node::spawn_blocking(move || {
        let mut sink = ChannelWriter { sender: sender.clone(), chunk: Vec::with_capacity(CHUNK_BYTES) };
        if let Err(error) = pack_dirs(&root, &sticky_dirs(&alloc), &mut sink) {
            tracing::warn!(alloc = %alloc.id, %error, "failed to send the allocation's ephemeral disk");
            // Send the error, so that the receiver does not mistake a partial archive for a complete one.
            let _ = sender.blocking_send(Err(error));
        }
    });
    Ok(futures::stream::unfold(receiver, |mut receiver| async move { Some((receiver.recv().await?, receiver)) }).boxed())
}

/// Fetches the previous allocation's data from its node, waiting until that allocation has terminated.
///
/// # Errors
/// A description of the failure. No partial data is left behind.
pub async fn fetch(link: &Link, to: &AllocPaths, alloc: &Arc<Allocation>) -> Result<Inherited, String> {
    let (mut last_response, mut transfers, mut has_warned) = (Instant::now(), 0, false);
    loop {
        match link.fetch_previous_disk(&alloc.id).await {
            Ok(body) => match receive(body, to, alloc).await {
                Err(DirArchiveError::Truncated) if transfers < MAX_RESTARTS => (last_response, transfers) = (Instant::now(), transfers + 1),
                result => return result.map_err(|e| e.to_string()),
            },
            Err(LinkError::NotReady { .. }) => last_response = Instant::now(),
            Err(error @ LinkError::Refused { status, .. }) if status.is_client_error() => return Err(error.to_string()),
            Err(error) if last_response.elapsed() > RETRY_TIMEOUT => return Err(error.to_string()),
            Err(_) if has_warned => {}
            Err(error) => {
                has_warned = true;
                tracing::warn!(alloc = %alloc.id, %error, "failed to fetch the previous allocation's data; retrying");
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Unpacks an archive, and moves it into place once it is complete and synced.
async fn receive(body: Incoming, to: &AllocPaths, alloc: &Arc<Allocation>) -> Result<Inherited, DirArchiveError> {
    let (sender, receiver) = mpsc::channel::<Chunk>(BUFFERED_CHUNKS);
    let (to, alloc) = (to.clone(), alloc.clone());
    let stop = CancellationToken::new();
    // Dropping this future also stops the unpacking thread.
    let cancel_guard: DropGuard = stop.clone().drop_guard();
    let unpack = floe_node::spawn_blocking(move || {
        let incoming = AllocPaths { root: to.root.join(STAGING_DIR) };
        let source = ChannelReader { receiver, chunk: Bytes::new() };
        let spare = if super::has_limit(&alloc) { 0 } else { super::Space::of(&to.root).spare_bytes() };
        let budget = super::size_bytes(&alloc).max(spare);
        let other = |error: io::Error| DirArchiveError::Other(error.to_string());
        let sync = || fs::File::open(&to.root).and_then(|dir| Ok(nix::unistd::syncfs(dir)?)).map_err(other);
        let unpacked = recreate_dir(&incoming.root).map_err(other).and_then(|()| unpack_dirs(source, &incoming.root, budget, &stop));
        let result = unpacked.and_then(|()| sync()).map(|()| inherit_data(&incoming, &to, &alloc));
        if let Err(error) = floe_os::remove_dir_all(&incoming.root) {
            tracing::warn!(path = %incoming.root.display(), %error, "failed to remove data migrated from another node");
        }
        result
    });
    let forwarded = forward(body, sender).await;
    let result = unpack.await.map_err(|e| DirArchiveError::Other(e.to_string()))?;
    drop(cancel_guard);
    result.map_err(|error| forwarded.err().unwrap_or(error))
}

/// Forwards chunks until the body ends or the receiver is dropped.
async fn forward(body: Incoming, sender: mpsc::Sender<Chunk>) -> Result<(), DirArchiveError> {
    let mut stream = body.into_data_stream();
    while let Some(chunk) = tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await.map_err(|_| DirArchiveError::Truncated)? {
        if sender.send(Ok(chunk.map_err(|_| DirArchiveError::Truncated)?)).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn recreate_dir(dir: &Path) -> io::Result<()> {
    floe_os::remove_dir_all(dir)?;
    fs::DirBuilder::new().mode(0o700).create(dir)
}

/// A writer that sends chunks to a channel.
struct ChannelWriter {
    sender: mpsc::Sender<Chunk>,
    chunk: Vec<u8>,
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        let chunk = std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_BYTES));
        let disconnected = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver disconnected");
        if chunk.is_empty() { Ok(()) } else { self.sender.blocking_send(Ok(Bytes::from(chunk))).map_err(disconnected) }
    }
}

/// A reader that receives chunks from a channel until it closes.
struct ChannelReader {
    receiver: mpsc::Receiver<Chunk>,
    chunk: Bytes,
}

impl Read for ChannelReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                Some(chunk) => self.chunk = chunk?,
                None => return Ok(0),
            }
        }
        let n = self.chunk.len().min(buf.len());
        let bytes = self.chunk.split_to(n);
        if let Some(target) = buf.get_mut(..n) {
            target.copy_from_slice(&bytes);
        }
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn channel_round_trips_bytes_and_errors() {
        let (sender, receiver) = mpsc::channel(2);
        let written: Vec<u8> = (0..300_000_u32).map(|n| n.to_le_bytes()[0]).collect();
        let expected = written.clone();
        let writer = tokio::task::spawn_blocking(move || {
            let mut sink = ChannelWriter { sender, chunk: Vec::new() };
            written.chunks(7_001).for_each(|chunk| sink.write_all(chunk).unwrap());
            sink.flush().unwrap();
        });
        let reader = tokio::task::spawn_blocking(move || {
            let mut read = Vec::new();
            ChannelReader { receiver, chunk: Bytes::new() }.read_to_end(&mut read).unwrap();
            read
        });
        writer.await.unwrap();
        assert!(reader.await.unwrap() == expected);
        // A writer notices a dropped receiver, and a reader receives errors.
        let (sender, receiver) = mpsc::channel(1);
        drop(receiver);
        let broken = tokio::task::spawn_blocking(move || ChannelWriter { sender, chunk: vec![1] }.flush()).await.unwrap();
        assert_eq!(broken.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        let (sender, receiver) = mpsc::channel(1);
        sender.send(Err(io::Error::other("odd"))).await.unwrap();
        let failed = tokio::task::spawn_blocking(move || ChannelReader { receiver, chunk: Bytes::new() }.read(&mut [0; 4])).await.unwrap();
        assert_eq!(failed.unwrap_err().to_string(), "odd");
    }
}
