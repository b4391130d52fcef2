//! Image pulls. Concurrent callers share one pull per image, which is cancelled when the last of them stops waiting.

use crate::{
    config::ImageConfig,
    digest::Digest,
    error::ImageError,
    fetch::blocking,
    layout,
    manifest::Platform,
    reference::Source,
    settings::{Credentials, Settings},
    store::{Pinned, Store},
    work::Work,
};
use std::{
    collections::HashMap,
    fmt,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak},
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
    pulls: Mutex<HashMap<String, Weak<Shared>>>,
    /// Per-blob and per-layer locks.
    locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

/// A request for an image.
#[derive(Clone, Debug)]
pub struct Pull {
    /// The image's location.
    pub source: Source,
    /// The job's registry credentials, if any.
    pub credentials: Option<Credentials>,
    /// Whether to contact the registry even if the image is cached.
    pub force: bool,
    /// The timeout of the pull.
    pub deadline: Duration,
    /// Identifies the holder of the image: letters, digits, `.`, `_` and `-`.
    pub user: String,
}

/// A runnable image. It stays cached until its user is released.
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
    pub all_layers: usize,
    /// Bytes received.
    pub bytes: u64,
    /// Total bytes to download.
    pub all_bytes: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mebibytes = |n: u64| n.div_ceil(1 << 20);
        write!(f, "{} of {} layers, {} of {} MiB", self.layers, self.all_layers, mebibytes(self.bytes), mebibytes(self.all_bytes))
    }
}

/// A pull with one or more waiters. Dropping the last reference cancels it.
struct Shared {
    state: watch::Receiver<State>,
    _stop: DropGuard,
}

/// Progress and result of a pull.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub(crate) progress: Progress,
    pub(crate) outcome: Option<Result<(), Arc<ImageError>>>,
}

impl Images {
    /// Opens a node's image directory.
    ///
    /// # Errors
    /// If the directory cannot be created or read.
    pub fn open(folder: &Path, settings: Settings) -> Result<Self, ImageError> {
        let store = Store::open(folder)?;
        let platform = Platform::of(std::env::consts::ARCH);
        let inner = Inner { settings: Arc::new(settings), store, platform, pulls: Mutex::default(), locks: Mutex::default() };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Pulls an image if necessary and retains it for `pull.user`. `on_progress` is called while a pull is running.
    ///
    /// # Errors
    /// If the image cannot be obtained. The message is worded for the job's submitter.
    pub async fn acquire(&self, pull: &Pull, mut told: impl FnMut(Progress)) -> Result<Image, ImageError> {
        let name = pull.source.to_string();
        let (inner, wanted) = (self.inner.clone(), pull.clone());
        let (key, moves) = blocking(move || inner.key(&wanted)).await?;
        // From here on, a cached image cannot be garbage-collected.
        let _pin = self.inner.store.pin(Pinned::Image(key.clone()));
        let mut warning = None;
        let known = self.inner.store.record(&key);
        if pull.force || moves || known.is_none() {
            let pulled = match tokio::time::timeout(pull.deadline, self.wait(pull, &name, &key, &mut told)).await {
                Ok(outcome) => outcome,
                Err(_) => Err(ImageError::Timeout { image: name.clone(), after: pull.deadline }),
            };
            match pulled {
                // A task must be able to restart while its registry is down or its password has expired.
                Err(error) if known.is_some() && !pull.force && (!error.is_fatal() || matches!(error.own(), ImageError::Denied { .. })) => {
                    warning = Some(format!("{error}; using the cached image"));
                }
                outcome => outcome?,
            }
        }
        let (store, user) = (self.inner.store.clone(), pull.user.clone());
        // Dropped with this future: a caller that cancels will not release an image that it never received.
        let wanted = Arc::new(());
        let still_wanted = Arc::downgrade(&wanted);
        let record =
            blocking(move || store.take(&user, &key, &still_wanted)).await?.ok_or_else(|| ImageError::Cancelled { image: name.clone() })?;
        let layers = record.layers.iter().map(|l| self.inner.store.files(&l.chain)).collect();
        Ok(Image { name, digest: record.digest, config: record.config, layers, warning })
    }

    /// Joins the running pull for `key`, or starts one, and waits for it.
    async fn wait(&self, pull: &Pull, name: &str, key: &str, told: &mut impl FnMut(Progress)) -> Result<(), ImageError> {
        let shared = self.shared(pull, name, key);
        let mut state = shared.state.clone();
        loop {
            let seen = state.borrow_and_update().clone();
            match seen.outcome {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) => return Err(Arc::try_unwrap(error).unwrap_or_else(ImageError::Shared)),
                None => told(seen.progress),
            }
            if state.changed().await.is_err() {
                return Err(ImageError::Cancelled { image: name.to_owned() });
            }
        }
    }

    fn shared(&self, pull: &Pull, name: &str, key: &str) -> Arc<Shared> {
        let mut pulls = self.inner.pulls.lock().unwrap_or_else(PoisonError::into_inner);
        pulls.retain(|_, shared| shared.strong_count() > 0);
        let under_way = pulls.get(key).and_then(Weak::upgrade).filter(|s| s.state.borrow().outcome.is_none());
        if let Some(shared) = under_way {
            return shared;
        }
        let (sender, state) = watch::channel(State::default());
        let stop = CancellationToken::new();
        let work = Work { inner: self.inner.clone(), name: name.to_owned(), key: key.to_owned(), stop: stop.clone(), state: sender };
        tokio::spawn(work.run(pull.source.clone(), pull.credentials.clone()));
        let shared = Arc::new(Shared { state, _stop: stop.drop_guard() });
        pulls.insert(key.to_owned(), Arc::downgrade(&shared));
        shared
    }

    /// Releases the image that `user` holds.
    pub fn release(&self, user: &str) {
        self.inner.store.release(user);
    }

    /// Releases every user for which `is_user` is false, such as those left over from a previous agent run.
    pub fn keep_only(&self, is_user: impl Fn(&str) -> bool) {
        for user in self.inner.store.users() {
            if !is_user(&user) {
                self.inner.store.release(&user);
            }
        }
    }

    /// Removes images that have been unused for a while and returns their names. Blocks on disk I/O.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn collect_garbage(&self) -> Result<Vec<String>, ImageError> {
        self.inner.store.collect(self.inner.settings.keep)
    }
}

impl Inner {
    /// Returns an image's cache key, and whether its reference may now resolve to different content. The key includes the credentials, so
    /// that an image pulled with one job's credentials is not served to a job without them. Common layers are still stored only once.
    fn key(&self, pull: &Pull) -> Result<(String, bool), ImageError> {
        let mut text = pull.source.to_string();
        let moves = match &pull.source {
            Source::Registry(reference) => reference.is_moving(),
            Source::Layout { folder, .. } => {
                self.check_folder(&text, folder)?;
                true
            }
            Source::Archive { file } => {
                self.check_folder(&text, file)?;
                let about = layout::open(&text, file)?
                    .metadata()
                    .map_err(|source| ImageError::Io { what: format!("inspect {}", file.display()), source })?;
                text.push_str(&format!("\0{}\0{}\0{}", about.mtime(), about.mtime_nsec(), about.size()));
                false
            }
        };
        if let Some(Credentials { username, password }) = &pull.credentials {
            text.push_str(&format!("\0{username}\0{password}"));
        }
        Ok((Digest::of(text.as_bytes()).hex(), moves))
    }

    /// Checks `path` against the allowed sources, so that a job cannot make the agent read arbitrary files.
    fn check_folder(&self, image: &str, path: &Path) -> Result<(), ImageError> {
        let refused = || ImageError::Folder { image: image.to_owned(), path: path.to_owned() };
        let missing = |_| ImageError::Missing { image: image.to_owned(), place: path.display().to_string() };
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
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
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
