//! Ephemeral disk migration between nodes. The previous allocation's node archives the data, the request is routed through a server, and
//! the
//! successor's node unpacks it. A migration is all or nothing.

use super::inherit::{Inherited, kept, take_over};
use crate::{
    link::{Link, LinkError},
    paths::{AllocPaths, NodePaths},
};
use bytes::Bytes;
use floe_api::node::DiskError;
use floe_images::{FolderError, pack, unpack_folders};
use floe_model::Allocation;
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
const WAITING: usize = 8;
const PIECE_BYTES: usize = 64 << 10;
/// How long the sender may stay silent.
const SILENCE: Duration = Duration::from_secs(30);
/// Polling interval while the previous allocation is still running.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long connection failures are retried. Long enough for agents to restart, as they all do during a cluster switch.
const PATIENCE: Duration = Duration::from_secs(300);
/// How many times an interrupted transfer is restarted.
const MAX_CUT_OFF: u32 = 5;
/// Staging directory for incomplete data, inside the allocation directory.
const INCOMING: &str = ".incoming";

type Piece = io::Result<Bytes>;

/// Streams an allocation's sticky directories as an archive. The allocation must have terminated, so that nothing writes to them.
pub(crate) fn send(alloc: Arc<Allocation>, has_ended: bool, paths: &NodePaths) -> Result<BoxStream<'static, Piece>, DiskError> {
    if !has_ended {
        return Err(DiskError::StillRuns(alloc.id.clone()));
    }
    let root = paths.alloc(&alloc.id).root;
    if !root.exists() {
        return Err(DiskError::UnknownAlloc(alloc.id.clone()));
    }
    let (pieces, rest) = mpsc::channel::<Piece>(WAITING);
    tokio::task::spawn_blocking(move || {
        let mut sink = Sink { pieces: pieces.clone(), piece: Vec::with_capacity(PIECE_BYTES) };
        if let Err(error) = pack(&root, &kept(&alloc), &mut sink) {
            tracing::warn!(alloc = %alloc.id, %error, "failed to send the allocation's ephemeral disk");
            // The receiver must not mistake a partial archive for a complete one.
            let _ = pieces.blocking_send(Err(error));
        }
    });
    Ok(futures::stream::unfold(rest, |mut rest| async move { Some((rest.recv().await?, rest)) }).boxed())
}

/// Fetches the previous allocation's data from its node, waiting until that allocation has terminated.
///
/// # Errors
/// A description of the failure. No partial data is left behind.
pub(crate) async fn fetch(link: &Link, to: &AllocPaths, alloc: &Arc<Allocation>) -> Result<Inherited, String> {
    let (mut answered, mut transfers, mut is_told) = (Instant::now(), 0, false);
    loop {
        match link.disk_of_previous(&alloc.id).await {
            Ok(body) => match receive(body, to, alloc).await {
                Err(FolderError::CutOff) if transfers < MAX_CUT_OFF => (answered, transfers) = (Instant::now(), transfers + 1),
                taken => return taken.map_err(|e| e.to_string()),
            },
            Err(LinkError::NotYet { .. }) => answered = Instant::now(),
            Err(error @ LinkError::Refused { status, .. }) if status.is_client_error() => return Err(error.to_string()),
            Err(error) if answered.elapsed() > PATIENCE => return Err(error.to_string()),
            Err(_) if is_told => {}
            Err(error) => {
                is_told = true;
                tracing::warn!(alloc = %alloc.id, %error, "failed to fetch the previous allocation's data; retrying");
            }
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Unpacks an archive, and moves it into place once it is complete and synced.
async fn receive(body: Incoming, to: &AllocPaths, alloc: &Arc<Allocation>) -> Result<Inherited, FolderError> {
    let (pieces, rest) = mpsc::channel::<Piece>(WAITING);
    let (to, alloc) = (to.clone(), alloc.clone());
    let stop = CancellationToken::new();
    // Dropping this future also stops the unpacking thread.
    let given_up: DropGuard = stop.clone().drop_guard();
    let unpack = tokio::task::spawn_blocking(move || {
        let incoming = AllocPaths { root: to.root.join(INCOMING) };
        let source = Source { rest, piece: Bytes::new() };
        let spare = if super::has_limit(&alloc) { 0 } else { super::Space::of(&to.root).spare_bytes() };
        let budget = super::size_bytes(&alloc).max(spare);
        let other = |error: io::Error| FolderError::Other(error.to_string());
        let sync = || fs::File::open(&to.root).and_then(|folder| Ok(nix::unistd::syncfs(folder)?)).map_err(other);
        let unpacked = make_empty(&incoming.root).map_err(other).and_then(|()| unpack_folders(source, &incoming.root, budget, &stop));
        let taken = unpacked.and_then(|()| sync()).map(|()| take_over(&incoming, &to, &alloc));
        if let Err(error) = remove(&incoming.root) {
            tracing::warn!(path = %incoming.root.display(), %error, "failed to remove data migrated from another node");
        }
        taken
    });
    let forwarded = forward(body, pieces).await;
    let taken = unpack.await.map_err(|e| FolderError::Other(e.to_string()))?;
    drop(given_up);
    taken.map_err(|error| forwarded.err().unwrap_or(error))
}

/// Forwards chunks until the body ends or the receiver is dropped.
async fn forward(body: Incoming, pieces: mpsc::Sender<Piece>) -> Result<(), FolderError> {
    let mut stream = body.into_data_stream();
    while let Some(piece) = tokio::time::timeout(SILENCE, stream.next()).await.map_err(|_| FolderError::CutOff)? {
        if pieces.send(Ok(piece.map_err(|_| FolderError::CutOff)?)).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn make_empty(folder: &Path) -> io::Result<()> {
    remove(folder)?;
    fs::DirBuilder::new().mode(0o700).create(folder)
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A writer that sends chunks to a channel.
struct Sink {
    pieces: mpsc::Sender<Piece>,
    piece: Vec<u8>,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        let piece = std::mem::replace(&mut self.piece, Vec::with_capacity(PIECE_BYTES));
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver disconnected");
        if piece.is_empty() { Ok(()) } else { self.pieces.blocking_send(Ok(Bytes::from(piece))).map_err(gone) }
    }
}

/// A reader that receives chunks from a channel until it closes.
struct Source {
    rest: mpsc::Receiver<Piece>,
    piece: Bytes,
}

impl Read for Source {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.rest.blocking_recv() {
                Some(piece) => self.piece = piece?,
                None => return Ok(0),
            }
        }
        let n = self.piece.len().min(into.len());
        let taken = self.piece.split_to(n);
        if let Some(room) = into.get_mut(..n) {
            room.copy_from_slice(&taken);
        }
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn bytes_come_out_of_the_channel_as_they_went_in() {
        let (pieces, rest) = mpsc::channel(2);
        let written: Vec<u8> = (0..300_000_u32).map(|n| n.to_le_bytes()[0]).collect();
        let wanted = written.clone();
        let writer = tokio::task::spawn_blocking(move || {
            let mut sink = Sink { pieces, piece: Vec::new() };
            written.chunks(7_001).for_each(|chunk| sink.write_all(chunk).unwrap());
            sink.flush().unwrap();
        });
        let reader = tokio::task::spawn_blocking(move || {
            let mut read = Vec::new();
            Source { rest, piece: Bytes::new() }.read_to_end(&mut read).unwrap();
            read
        });
        writer.await.unwrap();
        assert!(reader.await.unwrap() == wanted);
        // A writer notices a dropped receiver, and a reader receives errors.
        let (pieces, rest) = mpsc::channel(1);
        drop(rest);
        let broken = tokio::task::spawn_blocking(move || Sink { pieces, piece: vec![1] }.flush()).await.unwrap();
        assert_eq!(broken.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        let (pieces, rest) = mpsc::channel(1);
        pieces.send(Err(io::Error::other("odd"))).await.unwrap();
        let failed = tokio::task::spawn_blocking(move || Source { rest, piece: Bytes::new() }.read(&mut [0; 4])).await.unwrap();
        assert_eq!(failed.unwrap_err().to_string(), "odd");
    }
}
