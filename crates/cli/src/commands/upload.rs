//! Sends an image or a Nix closure to the servers: only the blobs that they lack, in compressed chunks, resuming after an interruption.

use crate::output::{self, Progress};
use anyhow::{Context, anyhow};
use flate2::{Compression, write::GzEncoder};
use floe_api::{
    ApiClient, ApiError,
    route::endpoint,
    uploads::{BlobStatus, UploadRequest},
};
use floe_model::upload::{Blob, UploadKind, format_digest};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    sync::Arc,
    time::Duration,
};

/// Small enough that all concurrent chunks pass a 1 Mbit/s link within the server's deadline for a request body.
const CHUNK_BYTES: u64 = 1 << 20;
const CONCURRENT_BLOBS: usize = 4;
/// How many rounds in a row may fail or make no progress.
const MAX_STALLED_ROUNDS: u32 = 6;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Opens a blob's content.
pub(crate) type Open = Box<dyn Fn() -> io::Result<Box<dyn Read + Send>> + Send + Sync>;

/// A blob on this machine.
pub(crate) struct LocalBlob {
    pub(crate) blob: Blob,
    /// Names the blob in errors.
    pub(crate) label: String,
    pub(crate) open: Open,
}

/// An image or closure to send.
pub(crate) struct Push {
    pub(crate) kind: UploadKind,
    /// A label for lists.
    pub(crate) name: String,
    /// An image's `NAME:TAG`.
    pub(crate) tag: Option<String>,
    /// Empty if it runs on any.
    pub(crate) architecture: String,
    pub(crate) manifest: Vec<u8>,
    pub(crate) blobs: Vec<LocalBlob>,
}

/// What was sent. The counts leave out the manifest, and sizes are before compression and without repeats after a failover.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pushed {
    pub(crate) digest: String,
    pub(crate) sent_blobs: usize,
    pub(crate) sent_bytes: u64,
    pub(crate) total_blobs: usize,
    pub(crate) total_bytes: u64,
}

/// The digest of a manifest, by which jobs refer to the upload.
pub(crate) fn digest_of(manifest: &[u8]) -> String {
    format_digest(&Sha256::digest(manifest))
}

/// The digest and size of what `content` has left.
pub(crate) fn blob_of(mut content: impl Read) -> io::Result<Blob> {
    let (mut hasher, mut buffer, mut size) = (Sha256::new(), vec![0; 1 << 16], 0);
    loop {
        let length = content.read(&mut buffer)?;
        if length == 0 {
            return Ok(Blob { digest: format_digest(&hasher.finalize()), size });
        }
        hasher.update(buffer.get(..length).unwrap_or_default());
        size += length as u64;
    }
}

/// Stores an upload in the client's namespace.
pub(crate) async fn push(client: &ApiClient, push: Push) -> anyhow::Result<Pushed> {
    let Push { kind, name, tag, architecture, manifest, blobs } = push;
    let (digest, size) = (digest_of(&manifest), manifest.len() as u64);
    let mut blobs: BTreeMap<_, _> = blobs.into_iter().map(|local| (local.blob.digest.clone(), Arc::new(local))).collect();
    let (total_blobs, total_bytes) = (blobs.len(), blobs.values().map(|local| local.blob.size).sum());
    let open: Open = Box::new(move || Ok(Box::new(io::Cursor::new(manifest.clone()))));
    blobs.insert(
        digest.clone(),
        Arc::new(LocalBlob { blob: Blob { digest: digest.clone(), size }, label: "the manifest".to_owned(), open }),
    );
    let listed = blobs.values().map(|local| local.blob.clone()).collect();
    let request = UploadRequest { kind, digest: digest.clone(), name, tags: Vec::from_iter(tag), architecture, blobs: listed };
    let sent = Mutex::new(Sent { progress: Progress::new(), blobs: BTreeSet::new(), bytes: 0, remaining: 0 });
    let sender = Sender { client, request, blobs, sent };
    sender.run().await.with_context(|| format!("send {kind} {}", sender.request.name))?;
    let sent = sender.sent.into_inner();
    Ok(Pushed { digest, sent_blobs: sent.blobs.len(), sent_bytes: sent.bytes.min(total_bytes), total_blobs, total_bytes })
}

/// Sends a blob that belongs to no upload, from where an earlier attempt has stopped.
pub(crate) async fn send_alone(client: &ApiClient, local: LocalBlob) -> anyhow::Result<()> {
    let (local, mut progress, mut stalled) = (Arc::new(local), Progress::new(), 0);
    let mut offset = 0;
    while offset < local.blob.size {
        let (sender, mut chunks) = tokio::sync::mpsc::channel(2);
        let (source, start) = (local.clone(), offset);
        let reader = tokio::task::spawn_blocking(move || read_chunks(&source, start, |chunk| sender.blocking_send(chunk).is_ok()));
        while let Some(chunk) = chunks.recv().await {
            let send = async || client.send_chunk(&local.blob, chunk.offset, chunk.data.clone(), chunk.is_gzip).await;
            offset = super::outage::patiently(send, |error| output::note(&format!("Waiting for the cluster: {error}"))).await?;
            progress.waiting(format!("sending {}: {} of {}", local.label, output::bytes(offset), output::bytes(local.blob.size)));
            if offset != chunk.offset + chunk.length {
                chunks.close();
                break;
            }
        }
        reader.await?.with_context(|| format!("read {}", local.label))?;
        stalled += u32::from(offset <= start);
        anyhow::ensure!(stalled < MAX_STALLED_ROUNDS, "the server keeps asking for the same data");
    }
    Ok(())
}

struct Sent {
    progress: Progress,
    blobs: BTreeSet<String>,
    bytes: u64,
    remaining: u64,
}

struct Sender<'a> {
    client: &'a ApiClient,
    request: UploadRequest,
    blobs: BTreeMap<String, Arc<LocalBlob>>,
    sent: Mutex<Sent>,
}

/// Whether the request may succeed if it is repeated, perhaps with another server.
fn is_transient(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(ApiError::Unreachable { .. } | ApiError::BadAnswer { .. } | ApiError::Refused { status: 408 | 500 | 502..=504, .. })
    )
}

impl Sender<'_> {
    async fn run(&self) -> anyhow::Result<()> {
        let mut stalled = 0;
        loop {
            let before = self.sent.lock().bytes;
            let error = match self.round().await {
                Ok(Round::Stored) => return Ok(()),
                Ok(Round::Copying) => continue,
                Ok(Round::Sent) => None,
                Err(error) if is_transient(&error) => Some(error),
                Err(error) => return Err(error),
            };
            stalled = if self.sent.lock().bytes > before { 0 } else { stalled + 1 };
            if stalled == MAX_STALLED_ROUNDS {
                let error = error.unwrap_or_else(|| anyhow!("the server keeps asking for the same data"));
                return Err(error.context("the upload was interrupted; run the command again to resume it"));
            } else if let Some(error) = error {
                self.sent.lock().progress.waiting(format!("retrying: {error}"));
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Asks the server what it lacks, and sends that.
    async fn round(&self) -> anyhow::Result<Round> {
        let status = self.client.call(endpoint::PutUpload, &[], &self.request).await?.value;
        if status.stored {
            return Ok(Round::Stored);
        } else if status.missing.is_empty() {
            self.sent.lock().progress.waiting("copying to the other servers");
            return Ok(Round::Copying);
        }
        let find = |BlobStatus { digest, offset }| Ok((self.blobs.get(&digest).context("the server asks for an unknown blob")?, offset));
        let mut missing = status.missing.into_iter().map(find).collect::<anyhow::Result<Vec<_>>>()?;
        missing.sort_by_key(|(local, _)| std::cmp::Reverse(local.blob.size));
        self.sent.lock().remaining = missing.iter().map(|(local, offset)| local.blob.size.saturating_sub(*offset)).sum();
        let sends = missing.into_iter().map(|(local, offset)| self.send(local, offset));
        stream::iter(sends).buffer_unordered(CONCURRENT_BLOBS).try_collect::<()>().await?;
        Ok(Round::Sent)
    }

    /// Sends a blob from `start` on. Stops early if the server has another part than expected; the next round continues from there.
    async fn send(&self, local: &Arc<LocalBlob>, start: u64) -> anyhow::Result<()> {
        let (sender, mut chunks) = tokio::sync::mpsc::channel(2);
        let source = local.clone();
        let reader = tokio::task::spawn_blocking(move || read_chunks(&source, start, |chunk| sender.blocking_send(chunk).is_ok()));
        while let Some(Chunk { offset, length, data, is_gzip }) = chunks.recv().await {
            let stored = match self.client.send_chunk(&local.blob, offset, data, is_gzip).await {
                // The part from an earlier attempt may be the damaged one, and the server has discarded it.
                Err(ApiError::Refused { status: 422, .. }) if start > 0 => return Ok(()),
                stored => stored.with_context(|| local.label.clone())?,
            };
            if stored != offset + length {
                return Ok(());
            }
            let mut sent = self.sent.lock();
            if local.blob.digest != self.request.digest {
                sent.blobs.insert(local.blob.digest.clone());
                sent.bytes += length;
            }
            sent.remaining = sent.remaining.saturating_sub(length);
            let message =
                format!("sending {}: {} sent, {} left", self.request.name, output::bytes(sent.bytes), output::bytes(sent.remaining));
            sent.progress.waiting(message);
        }
        reader.await?.with_context(|| format!("read {}", local.label))
    }
}

enum Round {
    Stored,
    Copying,
    Sent,
}

struct Chunk {
    offset: u64,
    /// Before compression.
    length: u64,
    data: Vec<u8>,
    is_gzip: bool,
}

/// Passes a blob's chunks from `offset` on to `deliver`, until it returns false. There is always at least one.
fn read_chunks(local: &LocalBlob, mut offset: u64, deliver: impl Fn(Chunk) -> bool) -> io::Result<()> {
    let mut content = (local.open)()?;
    io::copy(&mut content.by_ref().take(offset), &mut io::sink())?;
    // After a chunk that does not shrink, the next few are not tried, because layers are often compressed already.
    let mut skipped = 0_u8;
    loop {
        let (length, mut data) = (local.blob.size.saturating_sub(offset).min(CHUNK_BYTES), Vec::new());
        if (content.by_ref().take(length).read_to_end(&mut data)? as u64) < length {
            return Err(io::Error::other(format!("it ends before its declared {} bytes", local.blob.size)));
        }
        let compressed =
            if skipped == 0 { Some(compress(&data)?).filter(|compressed| compressed.len() < data.len() / 16 * 15) } else { None };
        skipped = if compressed.is_some() { 0 } else { (skipped + 1) % 16 };
        let is_delivered = deliver(Chunk { offset, length, is_gzip: compressed.is_some(), data: compressed.unwrap_or(data) });
        offset += length;
        if !is_delivered || offset >= local.blob.size {
            return Ok(());
        }
    }
}

fn compress(data: &[u8]) -> io::Result<Vec<u8>> {
    // Level 1 has only fixed Huffman codes, which is a poor trade on a slow uplink.
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    encoder.write_all(data)?;
    encoder.finish()
}
