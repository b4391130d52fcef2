//! Data that goes from one node to another: packed where the allocation before has ended, asked for through a server, unpacked where its
//! successor begins. All of it comes, or nothing does.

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

/// Pieces that may wait between the disk and the network; at the bound the faster one waits.
const WAITING: usize = 8;
const PIECE_BYTES: usize = 64 << 10;
/// How long the other side may be silent.
const SILENCE: Duration = Duration::from_secs(30);
/// How soon is asked again while the allocation before has not ended.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long it is tried again after the way has failed: agents restart within that, all of them at a switch of the cluster.
const PATIENCE: Duration = Duration::from_secs(300);
/// How often a transfer that was cut off is begun again.
const MAX_CUT_OFF: u32 = 5;
/// Where what comes is kept until it is whole, below the allocation's folder.
const INCOMING: &str = ".incoming";

type Piece = io::Result<Bytes>;

/// What an allocation kept, as an archive. Only once it has ended: nobody writes it any more.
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
            // Who reads must not take what came for all of it.
            let _ = pieces.blocking_send(Err(error));
        }
    });
    Ok(futures::stream::unfold(rest, |mut rest| async move { Some((rest.recv().await?, rest)) }).boxed())
}

/// Brings what the allocation before kept on its node, once that has ended there.
///
/// # Errors
/// In words. Nothing of it is there then.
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

/// Puts an archive in place when it is whole, and on disk.
async fn receive(body: Incoming, to: &AllocPaths, alloc: &Arc<Allocation>) -> Result<Inherited, FolderError> {
    let (pieces, rest) = mpsc::channel::<Piece>(WAITING);
    let (to, alloc) = (to.clone(), alloc.clone());
    let stop = CancellationToken::new();
    // Whoever gives this up ends the thread beside it, too.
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

/// Hands the pieces on until they end, or nobody takes them.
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

/// Writes into a channel, piece by piece.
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

/// Reads from a channel, until it ends.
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
        // Who reads no more is told so, and what went wrong arrives.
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
