//! Image pulls. Concurrent callers share one pull per image, which is cancelled when the last of them stops waiting.

use crate::{
    config::ImageConfig,
    digest::Digest,
    error::ImageError,
    fetch::blocking,
    gc::Retention,
    layout,
    manifest::Platform,
    pull_task::PullTask,
    reference::Source,
    settings::{Credentials, Settings},
    store::{PinTarget, Store},
    uploads::Uploads,
};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    fmt,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

/// A node's image cache. Clones share state.
#[derive(Clone)]
pub struct Images {
    inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) settings: Arc<Settings>,
    pub(crate) store: Store,
    pub(crate) platform: Platform,
    /// Pulls that a caller is waiting for, by cache key.
    pulls: Mutex<HashMap<String, Weak<SharedPull>>>,
    /// Per-blob and per-layer locks.
    locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

/// A request for an image.
#[derive(Clone, Debug)]
pub struct PullRequest {
    /// The image's location.
    pub source: Source,
    /// The job's registry credentials, if any.
    pub credentials: Option<Credentials>,
    /// Set for a pushed image, which is then read from here instead of a registry. Its reference must have a digest.
    pub uploads: Option<Uploads>,
    /// Whether to contact the registry even if the image is cached.
    pub force: bool,
    /// Without one, a pull ends only when its source fails or stalls.
    pub timeout: Option<Duration>,
    /// The ID of the lease holder, such as a task: letters, digits, `.`, `_` and `-`. The image stays cached while it is leased.
    pub holder_id: String,
}

/// A runnable image. It stays cached until its lease is released.
#[derive(Clone, Debug)]
pub struct Image {
    /// The fully qualified reference.
    pub name: String,
    /// The manifest digest; for an archive, the configuration digest.
    pub digest: Digest,
    /// The container defaults.
    pub config: ImageConfig,
    /// The layer directories, lowest first.
    pub layers: Vec<PathBuf>,
    /// Set if the pull failed and an older cached image is used instead.
    pub warning: Option<String>,
}

/// Progress of a pull.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Layers completed.
    pub layers: usize,
    /// Total number of layers; zero until known.
    pub total_layers: usize,
    /// Bytes received.
    pub bytes: u64,
    /// Total bytes to download.
    pub total_bytes: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mebibytes = |n: u64| n.div_ceil(1 << 20);
        write!(f, "{} of {} layers, {} of {} MiB", self.layers, self.total_layers, mebibytes(self.bytes), mebibytes(self.total_bytes))
    }
}

/// A pull with one or more waiters. Dropping the last reference cancels it.
struct SharedPull {
    state: watch::Receiver<PullState>,
    _stop: DropGuard,
}

/// Progress and result of a pull.
#[derive(Clone, Default)]
pub(crate) struct PullState {
    pub(crate) progress: Progress,
    pub(crate) outcome: Option<Result<(), Arc<ImageError>>>,
}

impl Images {
    /// Opens a node's image directory.
    ///
    /// # Errors
    /// If the directory cannot be created or read.
    pub fn open(dir: &Path, settings: Settings) -> Result<Self, ImageError> {
        let store = Store::open(dir)?;
        let platform = Platform::of(std::env::consts::ARCH);
        let inner = Inner { settings: Arc::new(settings), store, platform, pulls: Mutex::default(), locks: Mutex::default() };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Pulls an image if necessary and leases it to `pull.holder_id`. `on_progress` is called while a pull is running.
    ///
    /// # Errors
    /// If the image cannot be obtained. The message is worded for the job's submitter.
    pub async fn acquire(&self, pull: &PullRequest, mut on_progress: impl FnMut(Progress)) -> Result<Image, ImageError> {
        let name = pull.source.to_string();
        let (inner, request) = (self.inner.clone(), pull.clone());
        let (key, is_mutable) = blocking(move || inner.cache_key(&request)).await?;
        // From here on, a cached image cannot be garbage-collected.
        let _pin = self.inner.store.pin(PinTarget::Image(key.clone()));
        let mut warning = None;
        let cached = self.inner.store.record(&key);
        if pull.force || is_mutable || cached.is_none() {
            let after = pull.timeout.unwrap_or(Duration::MAX);
            let pulled = match tokio::time::timeout(after, self.wait_for_pull(pull, &name, &key, &mut on_progress)).await {
                Ok(outcome) => outcome,
                Err(_) => Err(ImageError::Timeout { image: name.clone(), after }),
            };
            match pulled {
                // Fall back to the cached image, so that a task can restart while its registry is down or its password has expired.
                Err(error)
                    if cached.is_some() && !pull.force && (!error.is_fatal() || matches!(error.inner(), ImageError::Denied { .. })) =>
                {
                    warning = Some(format!("{error}; using the cached image"));
                }
                outcome => outcome?,
            }
        }
        let (store, holder_id) = (self.inner.store.clone(), pull.holder_id.clone());
        // This guard is dropped with the future. It tells the store that the caller cancelled and will never release the lease.
        let request = Arc::new(());
        let caller_alive = Arc::downgrade(&request);
        let record = blocking(move || store.acquire(&holder_id, &key, &caller_alive))
            .await?
            .ok_or_else(|| ImageError::Cancelled { image: name.clone() })?;
        let layers = record.layers.iter().map(|l| self.inner.store.layer_root(&l.chain)).collect();
        Ok(Image { name, digest: record.digest, config: record.config, layers, warning })
    }

    /// Reads an image's configuration without its layers, and its digest if it is in a registry.
    ///
    /// # Errors
    /// As for [`Self::acquire`].
    pub async fn inspect(&self, source: Source) -> Result<(Option<Digest>, Vec<u8>), ImageError> {
        let (name, stop) = (source.to_string(), CancellationToken::new());
        if let Source::Layout { dir: path, .. } | Source::Archive { file: path } = source.clone() {
            let (inner, name) = (self.inner.clone(), name.clone());
            blocking(move || inner.check_allowed_path(&name, &path)).await?;
        }
        let _stop = stop.clone().drop_guard();
        PullTask { inner: self.inner.clone(), name, key: String::new(), stop, state: watch::Sender::default() }.inspect(source).await
    }

    /// Joins the running pull for `key`, or starts one, and waits for it.
    async fn wait_for_pull(
        &self,
        pull: &PullRequest,
        name: &str,
        key: &str,
        on_progress: &mut impl FnMut(Progress),
    ) -> Result<(), ImageError> {
        let (mut shared, mut is_own) = self.shared_pull(pull, name, key);
        let mut state = shared.state.clone();
        loop {
            let current = state.borrow_and_update().clone();
            match current.outcome {
                Some(Ok(())) => return Ok(()),
                // The servers refuse a reader whose allocation has stopped, which says nothing about this caller's.
                Some(Err(error)) if !is_own && matches!(*error, ImageError::Upload { is_fatal: true, .. }) => {
                    (shared, is_own) = self.shared_pull(pull, name, key);
                    state = shared.state.clone();
                    continue;
                }
                Some(Err(error)) => return Err(Arc::try_unwrap(error).unwrap_or_else(ImageError::Shared)),
                None => on_progress(current.progress),
            }
            if state.changed().await.is_err() {
                return Err(ImageError::Cancelled { image: name.to_owned() });
            }
        }
    }

    /// Returns the running pull for `key`, and whether this call started it.
    fn shared_pull(&self, pull: &PullRequest, name: &str, key: &str) -> (Arc<SharedPull>, bool) {
        let mut pulls = self.inner.pulls.lock();
        pulls.retain(|_, pending| pending.strong_count() > 0);
        let running = pulls.get(key).and_then(Weak::upgrade).filter(|s| s.state.borrow().outcome.is_none());
        if let Some(pending) = running {
            return (pending, false);
        }
        let (sender, state) = watch::channel(PullState::default());
        let stop = CancellationToken::new();
        let task = PullTask { inner: self.inner.clone(), name: name.to_owned(), key: key.to_owned(), stop: stop.clone(), state: sender };
        tokio::spawn(task.run(pull.clone()));
        let pending = Arc::new(SharedPull { state, _stop: stop.drop_guard() });
        pulls.insert(key.to_owned(), Arc::downgrade(&pending));
        (pending, true)
    }

    /// Releases the image lease of `holder_id`.
    pub fn release(&self, holder_id: &str) {
        self.inner.store.release(holder_id);
    }

    /// Releases the lease of every holder for which `keep` returns false, such as leases left over from a previous agent run.
    pub fn retain_leases(&self, keep: impl Fn(&str) -> bool) {
        for holder_id in self.inner.store.lease_holders() {
            if !keep(&holder_id) {
                self.inner.store.release(&holder_id);
            }
        }
    }

    /// Removes images that have been unused for a while and returns their names. Blocks on disk I/O.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn collect_garbage(&self) -> Result<Vec<String>, ImageError> {
        self.inner.store.collect_garbage(self.inner.settings.retention)
    }

    /// Removes the images and downloads that nothing has used for `age`, however long they would be kept otherwise.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub async fn remove_unused(&self, age: Duration) -> Result<(), ImageError> {
        self.inner.remove_unused(age).await
    }
}

impl Inner {
    pub(crate) async fn remove_unused(&self, delay: Duration) -> Result<(), ImageError> {
        // A caller that needs the space must also wait for another's deletions.
        let _lock = self.lock("removal".to_owned()).await;
        let store = self.store.clone();
        for image in blocking(move || store.collect_garbage(Retention { delay, max_bytes: u64::MAX })).await? {
            tracing::info!(%image, "removed an unused image");
        }
        Ok(())
    }

    /// Returns an image's cache key, and whether its reference may now resolve to different content. The key includes the credentials, so
    /// that an image pulled with one job's credentials is not served to a job without them. Common layers are still stored only once.
    /// The key of a pushed image includes its namespace instead.
    fn cache_key(&self, pull: &PullRequest) -> Result<(String, bool), ImageError> {
        let mut text = pull.source.to_string();
        let is_mutable = match &pull.source {
            Source::Registry(reference) => reference.is_mutable(),
            Source::Layout { dir, .. } => {
                self.check_allowed_path(&text, dir)?;
                true
            }
            Source::Archive { file } => {
                self.check_allowed_path(&text, file)?;
                let metadata = layout::open(&text, file)?
                    .metadata()
                    .map_err(|source| ImageError::Io { what: format!("inspect {}", file.display()), source })?;
                text.push_str(&format!("\0{}\0{}\0{}", metadata.mtime(), metadata.mtime_nsec(), metadata.size()));
                false
            }
        };
        if let Some(uploads) = &pull.uploads {
            text.insert_str(0, &format!("\0{}\0", uploads.namespace));
        } else if let Some(Credentials { username, password }) = &pull.credentials {
            text.push_str(&format!("\0{username}\0{password}"));
        }
        if self.settings.keep_setuid {
            text.insert_str(0, "\0\0setuid\0");
        }
        Ok((Digest::of(text.as_bytes()).hex(), is_mutable))
    }

    /// Checks `path` against the allowed sources, so that a job cannot make the agent read arbitrary files.
    fn check_allowed_path(&self, image: &str, path: &Path) -> Result<(), ImageError> {
        let refused = || ImageError::PathNotAllowed { image: image.to_owned(), path: path.to_owned() };
        let missing = |_| ImageError::NotFound { image: image.to_owned(), location: path.display().to_string() };
        if !self.settings.sources.iter().any(|source| path.starts_with(source)) {
            return Err(refused());
        }
        let real = path.canonicalize().map_err(missing)?;
        let sources = self.settings.sources.iter().filter_map(|s| s.canonicalize().ok());
        if sources.into_iter().any(|source| real.starts_with(source)) { Ok(()) } else { Err(refused()) }
    }

    /// Acquires the exclusive lock called `name`.
    pub(crate) async fn lock(&self, name: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            match locks.get(&name).and_then(Weak::upgrade) {
                Some(lock) => lock,
                None => {
                    let lock = Arc::new(tokio::sync::Mutex::new(()));
                    locks.insert(name, Arc::downgrade(&lock));
                    lock
                }
            }
        };
        lock.lock_owned().await
    }
}
