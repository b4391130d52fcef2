//! Fetches the closures that `floe deploy` uploaded.
//!
//! Nothing proves that an uploaded store path has the content that its name stands for. So it never enters the host's Nix store, where the
//! system or another namespace would use it. It is unpacked into the data directory, and mounted only into the tasks that name its closure.

mod cache;
mod nar;

use cache::{CONTENT, Cache, Staging, blob_name};
use floe_model::upload::{Blob, ClosureManifest, MAX_MANIFEST_BYTES, find_store_paths, format_digest};
use floe_node::uploads::{ReadError, UploadReader};
use floe_storage::disk::Space;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::{mpsc, watch};

/// The store paths that are committed together. An interrupted fetch keeps the finished batches.
const BATCH_PATHS: usize = 64;
const CONCURRENT_PATHS: usize = 4;
const GC_INTERVAL: Duration = Duration::from_secs(60);

/// The directory or file with the content of each store path.
pub(crate) type Sources = BTreeMap<PathBuf, PathBuf>;

/// Why a closure cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClosureError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("{0}")]
    Invalid(String),
    #[error("wrong hash: {path} has the digest {found} instead of {expected}; a server's copy is damaged")]
    WrongDigest { path: String, expected: String, found: String },
    #[error("this node is out of disk space: the store paths need {needed} MiB, and data_dir has {available} MiB free")]
    DiskFull { needed: u64, available: u64 },
    #[error("{cause}: {0}", cause = if .0.kind() == io::ErrorKind::StorageFull { "this node is out of disk space" } else { "store them in data_dir" })]
    Io(#[from] io::Error),
}

impl ClosureError {
    /// Whether trying again cannot help.
    pub(crate) fn is_fatal(&self) -> bool {
        match self {
            Self::Read(error) => error.is_fatal,
            Self::Invalid(_) => true,
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Self::WrongDigest { .. } | Self::DiskFull { .. } => false,
        }
    }
}

/// A task's request for a closure.
pub(crate) struct ClosureRequest<'a> {
    /// The task's key, unique on this node.
    pub(crate) owner: &'a str,
    pub(crate) namespace: &'a str,
    /// The digest of the manifest.
    pub(crate) digest: &'a str,
    /// The node's store directory and CPU architecture.
    pub(crate) store: &'a str,
    pub(crate) architecture: &'a str,
    pub(crate) reader: UploadReader,
}

/// The node's uploaded closures. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Closures {
    cache: Arc<Cache>,
    /// A lock for each closure that is being fetched, so that its other allocations wait instead of fetching it too.
    fetching: Arc<Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>>,
}

impl Closures {
    /// Opens the directory, and releases the closures of every task that is not in `owners`.
    pub(crate) async fn open(dir: PathBuf, owners: BTreeSet<String>) -> Self {
        let closures = Self { cache: Arc::new(Cache::new(dir)), fetching: Arc::default() };
        if let Err(error) = closures.on_disk(move |cache| cache.clean(&owners)).await {
            tracing::warn!(%error, "failed to release the closures of ended tasks");
        }
        closures
    }

    async fn on_disk<T: Send + 'static>(&self, work: impl FnOnce(&Cache) -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let cache = self.cache.clone();
        floe_node::spawn_blocking(move || work(&cache)).await?
    }

    /// Lets garbage collection remove an ended task's store paths. Blocks.
    pub(crate) fn release(&self, owner: &str) {
        if let Err(error) = self.cache.release(owner) {
            tracing::warn!(%error, "failed to release a task's closure; retrying when the agent restarts");
        }
    }

    /// Removes the store paths that were unused for `delay`, or at once if the disk is nearly full. Runs until it is cancelled.
    pub(crate) async fn collect_garbage(self, delay: Duration) {
        loop {
            tokio::time::sleep(delay.clamp(Duration::from_secs(1), GC_INTERVAL)).await;
            let collect = move |cache: &Cache| cache.collect(if Space::of(&cache.dir).is_low() { Duration::ZERO } else { delay });
            if let Err(error) = self.on_disk(collect).await {
                tracing::warn!(%error, "failed to remove unused closures");
            }
        }
    }

    /// Leases a closure to a task, and fetches the store paths that the node lacks. A closure that is complete needs no server.
    pub(crate) async fn prepare(
        &self,
        request: &ClosureRequest<'_>,
        progress: &watch::Sender<Option<String>>,
    ) -> Result<Sources, ClosureError> {
        let name = blob_name(request.namespace, request.digest)?;
        let mutex = {
            let mut fetching = self.fetching.lock();
            fetching.retain(|_, mutex| mutex.strong_count() > 0);
            let mutex = fetching.get(&name).and_then(Weak::upgrade).unwrap_or_default();
            fetching.insert(name.clone(), Arc::downgrade(&mutex));
            mutex
        };
        let _guard = mutex.lock().await;
        let manifest = self.manifest(request, name).await?;
        let (mut sources, mut blobs) = (Sources::new(), BTreeMap::new());
        for (path, blob) in &manifest.paths {
            let name = blob_name(request.namespace, &blob.digest)?;
            sources.insert(path.into(), self.cache.content(&name));
            blobs.insert(name, (path, blob));
        }
        let missing = self.lease(request.owner, blobs.keys().cloned().collect()).await?;
        let missing: Vec<_> = blobs.iter().filter(|(name, _)| missing.contains(*name)).collect();
        self.make_space(missing.iter().fold(0, |sum, (_, (_, blob))| blob.size.saturating_add(sum))).await?;
        for (at, batch) in missing.chunks(BATCH_PATHS).enumerate() {
            progress.send_replace(Some(format!("{} of {} store paths", at * BATCH_PATHS, missing.len())));
            let mut downloads = Vec::new();
            for (name, (path, blob)) in batch {
                downloads.push(self.download(&request.reader, (name, path), blob, |input, path| nar::unpack(input, path)));
            }
            let staged = stream::iter(downloads).buffer_unordered(CONCURRENT_PATHS).try_collect().await?;
            self.on_disk(move |cache| cache.commit(staged)).await?;
        }
        Ok(sources)
    }

    /// Leases blobs, and returns those that the node lacks.
    async fn lease(&self, owner: &str, mut names: BTreeSet<String>) -> io::Result<BTreeSet<String>> {
        let owner = owner.to_owned();
        self.on_disk(move |cache| {
            cache.lease(&owner, &names)?;
            names.retain(|name| !cache.contains(name));
            Ok(names)
        })
        .await
    }

    async fn manifest(&self, request: &ClosureRequest<'_>, name: String) -> Result<ClosureManifest, ClosureError> {
        // The suffix keeps a blob that is used both as a manifest and as a NAR from being a link where a file is expected.
        let name = name + ".manifest";
        if !self.lease(request.owner, BTreeSet::from([name.clone()])).await?.is_empty() {
            let blob = Blob { digest: request.digest.to_owned(), size: MAX_MANIFEST_BYTES };
            let save = |input: &mut dyn Read, path: &Path| io::copy(input, &mut fs::File::create_new(path)?).map(drop);
            let staged = self.download(&request.reader, (&name, "the manifest"), &blob, save).await?;
            self.on_disk(move |cache| cache.commit(vec![staged])).await?;
        }
        let json = self.on_disk(move |cache| fs::read(cache.content(&name))).await?;
        let manifest = serde_json::from_slice(&json).map_err(|error| ClosureError::Invalid(format!("invalid manifest: {error}")))?;
        check(&manifest, request).map_err(ClosureError::Invalid)?;
        Ok(manifest)
    }

    async fn make_space(&self, bytes: u64) -> Result<(), ClosureError> {
        let needed = bytes.div_ceil(1 << 20);
        let available = self.on_disk(move |cache| {
            let available = || u64::try_from(Space::of(&cache.dir).available_mb()).unwrap_or(0);
            if needed > available() {
                cache.collect(Duration::ZERO)?;
            }
            Ok(available())
        });
        Some(available.await?)
            .filter(|available| needed > *available)
            .map_or(Ok(()), |available| Err(ClosureError::DiskFull { needed, available }))
    }

    /// Streams at most `blob.size` bytes into `write`, and verifies their digest.
    async fn download(
        &self,
        reader: &UploadReader,
        (name, path): (&str, &str),
        blob: &Blob,
        write: fn(&mut dyn Read, &Path) -> io::Result<()>,
    ) -> Result<(String, Staging), ClosureError> {
        let mut chunks = reader.read(&blob.digest, 0).await?;
        let ((sender, receiver), size) = (mpsc::channel(16), blob.size);
        let written = self.on_disk(move |cache| {
            let (staging, input) = (cache.stage()?, Download { chunks: receiver, chunk: bytes::Bytes::new(), hash: Sha256::new() });
            let mut input = BufReader::with_capacity(256 << 10, input.take(size));
            let result = write(&mut input, &staging.0.join(CONTENT));
            // Read the rest of an invalid archive, because damage is the likelier cause, and only the digest shows it.
            let result = match result {
                Err(error) if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => return Err(error),
                result => io::copy(&mut input, &mut io::sink()).map(|_| result.map(|()| staging))?,
            };
            Ok((result, format_digest(&input.into_inner().into_inner().hash.finalize())))
        });
        let forward = async move {
            while let Some(chunk) = chunks.next().await {
                if sender.send(chunk).await.is_err() {
                    break;
                }
            }
        };
        match tokio::join!(written, forward).0? {
            (_, found) if found != blob.digest => {
                Err(ClosureError::WrongDigest { path: path.to_owned(), expected: blob.digest.clone(), found })
            }
            (staging, _) => Ok((name.to_owned(), staging?)),
        }
    }
}

fn check(manifest: &ClosureManifest, request: &ClosureRequest<'_>) -> Result<(), String> {
    let ClosureRequest { store, architecture, .. } = request;
    if !manifest.architecture.is_empty() && manifest.architecture != *architecture {
        return Err(format!("they are built for the architecture {}, and this node is {architecture}", manifest.architecture));
    }
    if manifest.paths.len() > floe_runtime::MAX_STORE_PATHS {
        return Err(format!("a task may have {} store paths, and this one has {}", floe_runtime::MAX_STORE_PATHS, manifest.paths.len()));
    }
    let invalid = manifest.paths.keys().find(|path| !find_store_paths(store, path).eq([path.as_str()]));
    invalid.map_or(Ok(()), |path| Err(format!("{path:?} is not a path in {store}")))
}

/// A blocking reader of downloaded chunks, which hashes what it returns.
struct Download {
    chunks: mpsc::Receiver<io::Result<bytes::Bytes>>,
    chunk: bytes::Bytes,
    hash: Sha256,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.chunk = chunk?;
        }
        let part = self.chunk.split_to(self.chunk.len().min(buffer.len()));
        self.hash.update(&part);
        (&*part).read(buffer)
    }
}
