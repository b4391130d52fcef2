//! The blobs of pushed images and closures. Every server keeps all of them.
//!
//! ```text
//! CLI ── chunks ──▶ a server ── "copy this" ──▶ the other servers, which read the blobs from any server
//!                      └── once a majority has them ──▶ the upload's row in the state
//! ```
//!
//! A server that was away, or is new, copies what the rows list and it lacks ([`maintenance`]).

mod backup;
mod copy;
mod files;
pub(crate) mod maintenance;

use crate::peers::Peers;
use axum::{body::Body, http::StatusCode};
use files::BlobFiles;
use floe_api::{rpc::ReadBlob, uploads::BlobStatus};
use floe_consensus::Consensus;
use floe_model::{
    Namespace, Nanos,
    upload::{Blob, Upload},
};
use floe_state::uploads::Retention;
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use std::{
    collections::{HashMap, VecDeque},
    io,
    path::PathBuf,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::{io::AsyncSeekExt, sync::Notify};
use tokio_util::io::ReaderStream;

/// The default of `server.upload_gc_threshold`, and the retention of uploads without a tag.
const RETENTION: Retention = Retention { tagged: Nanos::from_hours(7 * 24), untagged: Nanos::from_hours(1) };
/// Maximum number of remembered uploads in progress. Beyond it, the oldest may have to send some blobs again.
const MAX_PENDING: usize = 256;
/// How long a check of a stored blob counts, so that the nodes of one rollout share it.
const CHECK_TTL: Duration = Duration::from_secs(60);
/// How long a read waits for that check. A larger blob is sent meanwhile; if it is damaged, the reader's next attempt gets another copy.
const CHECK_WAIT: Duration = Duration::from_secs(4);

/// A failure to store or read a blob.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("{0}")]
    Invalid(String),
    #[error("wrong hash: the content has the digest {found} instead of {expected}, and was discarded")]
    WrongDigest { expected: String, found: String },
    #[error(
        "the disk is full: {} MiB are needed, and {} MiB are free, of which {} MiB are reserved; free some space, or remove images \
         (floe image list -all)", .needed.div_ceil(1 << 20), .available >> 20, .reserve >> 20
    )]
    Full { needed: u64, available: u64, reserve: u64 },
    /// Too few servers could store a copy.
    #[error("{0}")]
    NotCopied(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("access the uploads in data_dir: {0}")]
    Io(#[from] io::Error),
}

impl StoreError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::WrongDigest { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Full { .. } | Self::NotCopied(_) | Self::Io(_) => StatusCode::INSUFFICIENT_STORAGE,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// An upload whose row is not written yet. Its blobs must not be deleted meanwhile.
struct Pending {
    upload: Arc<Upload>,
    since: Instant,
    /// The state's index at that time.
    index: u64,
}

/// The check of a stored blob against its digest, which several readers can wait for.
type BlobCheck = Shared<BoxFuture<'static, ()>>;

/// A server's store of blobs.
pub(crate) struct Uploads {
    files: BlobFiles,
    consensus: Consensus,
    peers: Peers,
    pub(crate) retention: Retention,
    pending: Mutex<VecDeque<Pending>>,
    /// A lock for each blob that is being copied, by file name.
    copying: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// The recent checks of stored blobs, by file name.
    checks: Mutex<HashMap<String, (Instant, BlobCheck)>>,
    /// The blobs that were verified for the last snapshot, with their modification times.
    verified: Mutex<HashMap<PathBuf, std::time::SystemTime>>,
    /// Wakes the maintenance task after a blob was discarded.
    pub(crate) discarded: Notify,
    /// Which uploads this server failed to copy, and why.
    problem: Mutex<Option<String>>,
}

impl Uploads {
    pub(crate) fn new(dir: PathBuf, consensus: Consensus, peers: Peers, threshold: Option<Nanos>) -> Self {
        let retention = threshold.map_or(RETENTION, |tagged| Retention { tagged, untagged: tagged.min(RETENTION.untagged) });
        let (pending, copying, checks, verified, discarded, problem) = Default::default();
        Self { files: BlobFiles { dir }, consensus, peers, retention, pending, copying, checks, verified, discarded, problem }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let this = self.clone();
        tokio::task::spawn_blocking(move || work(&this)).await.map_err(io::Error::other)?
    }

    /// Protects an upload's blobs from deletion until its row is written. Returns the missing ones, if there is space for them.
    /// The `borrowed` ones are taken from those namespaces.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        upload: &Arc<Upload>,
        borrowed: Vec<(Namespace, Blob)>,
    ) -> Result<Vec<BlobStatus>, StoreError> {
        let (upload, index) = (upload.clone(), self.consensus.view().index());
        self.on_disk(move |this| {
            let mut pending = this.pending.lock();
            pending.retain(|other| other.upload.key() != upload.key());
            pending.truncate(MAX_PENDING - 1);
            pending.push_front(Pending { upload: upload.clone(), since: Instant::now(), index });
            drop(pending);
            for (from, blob) in &borrowed {
                if let Err(error) = this.files.link(from, &upload.namespace, blob) {
                    tracing::warn!(%from, digest = blob.digest, %error, "failed to reuse a blob; it has to be sent");
                }
            }
            this.missing(&upload)
        })
        .await
    }

    fn missing(&self, upload: &Upload) -> Result<Vec<BlobStatus>, StoreError> {
        let (mut missing, mut bytes) = (Vec::new(), 0);
        for blob in &upload.blobs {
            let Some(offset) = self.files.resume_at(&upload.namespace, blob)? else { continue };
            missing.push(BlobStatus { digest: blob.digest.clone(), offset });
            bytes += blob.size - offset;
        }
        self.files.check_space(bytes).map(|()| missing)
    }

    /// See [`BlobFiles::append`].
    pub(crate) async fn append(
        self: &Arc<Self>,
        namespace: &Namespace,
        blob: &Blob,
        offset: u64,
        chunk: Vec<u8>,
    ) -> Result<u64, StoreError> {
        let (namespace, blob) = (namespace.clone(), blob.clone());
        self.on_disk(move |this| this.files.append(&namespace, &blob, offset, &chunk)).await
    }

    /// Opens a blob that belongs to no upload, and removes it from the directory.
    pub(crate) async fn take(self: &Arc<Self>, namespace: &Namespace, digest: &str) -> Result<std::fs::File, StoreError> {
        let (name, path) = (files::file_name(namespace, digest)?, self.files.path(namespace, digest)?);
        let state = self.consensus.view();
        self.on_disk(move |this| {
            let pending = this.pending.lock();
            let mut uploads = state.uploads().chain(pending.iter().map(|pending| &pending.upload));
            if uploads.any(|upload| maintenance::file_names(upload).any(|other| other == name)) {
                return Err(StoreError::Invalid("the blob belongs to an image or a closure".to_owned()));
            }
            let file = std::fs::File::open(&path).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => StoreError::Invalid("this server does not have the blob: send it again".to_owned()),
                _ => error.into(),
            })?;
            std::fs::remove_file(path)?;
            Ok(file)
        })
        .await
    }

    /// Starts or joins a check of a stored blob, which discards it if it is damaged.
    fn check(self: &Arc<Self>, request: &ReadBlob) -> Result<BlobCheck, StoreError> {
        let (this, ReadBlob { namespace, digest, .. }) = (self.clone(), request.clone());
        let name = files::file_name(&namespace, &digest)?;
        let work = move || match this.files.discard_if_damaged(&namespace, &digest) {
            Ok(false) => {}
            Ok(true) => {
                tracing::warn!(%namespace, digest, "discarded a damaged blob of an upload; copying it from another server");
                this.discarded.notify_one();
            }
            Err(error) => tracing::warn!(%namespace, digest, %error, "failed to check a blob of an upload"),
        };
        let mut checks = self.checks.lock();
        checks.retain(|_, (started, _)| started.elapsed() < CHECK_TTL);
        Ok(checks.entry(name).or_insert_with(|| (Instant::now(), tokio::task::spawn_blocking(work).map(drop).boxed().shared())).1.clone())
    }

    /// Streams a blob from this server's disk; `None` if it is not there, or was damaged.
    pub(crate) async fn read_local(self: &Arc<Self>, request: &ReadBlob) -> Result<Option<Body>, StoreError> {
        let path = self.files.path(&request.namespace, &request.digest)?;
        if tokio::fs::try_exists(&path).await? {
            // The reader verifies the digest too.
            let _ = tokio::time::timeout(CHECK_WAIT, self.check(request)?).await;
        }
        let mut file = match tokio::fs::File::open(path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        file.seek(io::SeekFrom::Start(request.offset)).await?;
        Ok(Some(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10))))
    }
}
