//! The on-disk image store, and the leases that keep images in use from being garbage-collected.
//!
//! ```text
//! <dir>/blobs/<digest>[.part]       layer downloads, as transferred
//! <dir>/layers/<chain>/{fs,bytes}   unpacked layers; a chain ID covers a layer and all below it
//! <dir>/images/<key>.json           image records; a key covers the reference and the credentials
//! <dir>/users/<holder>.json         leases: the image that each holder uses
//! <dir>/scope-key                  a random secret, from which the names of pushed layers are derived
//! ```
//!
//! A layer gets its final name only once it is complete and on disk. Anything leased or pinned is never removed.

use crate::{
    blob::{sync_parent_dir, write_file},
    config::ImageConfig,
    digest::Digest,
    error::ImageError,
    gc::{CachedImage, Retention, select_evictions},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

/// Metadata of a cached image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    /// The image reference.
    pub(crate) name: String,
    /// The manifest digest, or the configuration digest if there is no manifest.
    pub(crate) digest: Digest,
    pub(crate) config: ImageConfig,
    /// Lowest layer first.
    pub(crate) layers: Vec<Layer>,
    /// Time of last use, in milliseconds since the Unix epoch.
    pub(crate) used_at_ms: u64,
}

/// An unpacked layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Layer {
    /// The chain ID: the digest of this layer and all layers below it.
    pub(crate) chain: Digest,
    /// Unpacked size.
    pub(crate) bytes: u64,
}

/// A lease: the image and layers that one holder uses, which are protected from garbage collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct User {
    key: String,
    layers: BTreeSet<Digest>,
}

#[derive(Default)]
struct Index {
    records: BTreeMap<String, ImageRecord>,
    leases: BTreeMap<String, User>,
    /// Reference counts of pinned objects.
    pins: BTreeMap<PinTarget, usize>,
}

/// An object that is protected from garbage collection because it is about to be used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PinTarget {
    Image(String),
    Layer(Digest),
    Blob(Digest),
}

/// The image store. Clones share state.
#[derive(Clone)]
pub(crate) struct Store {
    dir: Arc<PathBuf>,
    index: Arc<Mutex<Index>>,
}

/// Protects an object from garbage collection until dropped.
pub(crate) struct Pin {
    store: Store,
    target: PinTarget,
}

fn io_error(what: &str, path: &Path, source: io::Error) -> ImageError {
    ImageError::Io { what: format!("{what} {}", path.display()), source }
}

pub(crate) fn now_ms() -> u64 {
    u64::try_from(floe_os::unix_time().as_millis()).unwrap_or(u64::MAX)
}

impl Store {
    /// Opens the store, creating it if necessary. Removes unfinished layers left by a previous agent run.
    pub(crate) fn open(dir: &Path) -> Result<Self, ImageError> {
        for name in ["blobs", "layers", "images", "users"] {
            let path = dir.join(name);
            floe_os::create_private_dir(&path).map_err(|e| io_error("make", &path, e))?;
        }
        let records = read_all(&dir.join("images"))?;
        let leases = read_all(&dir.join("users"))?;
        let store = Self { dir: Arc::new(dir.to_owned()), index: Arc::new(Mutex::new(Index { records, leases, pins: BTreeMap::new() })) };
        store.remove_unfinished()?;
        let mut index = store.index.lock();
        let complete: Vec<String> =
            index.records.iter().filter(|(_, r)| r.layers.iter().all(|l| store.has_layer(&l.chain))).map(|(k, _)| k.clone()).collect();
        index.records.retain(|key, _| complete.contains(key));
        drop(index);
        Ok(store)
    }

    fn remove_unfinished(&self) -> Result<(), ImageError> {
        let layers = self.dir.join("layers");
        for entry in fs::read_dir(&layers).map_err(|e| io_error("list", &layers, e))?.flatten() {
            if entry.file_name().to_string_lossy().contains('.') {
                fs::remove_dir_all(entry.path()).map_err(|e| io_error("remove", &entry.path(), e))?;
            }
        }
        Ok(())
    }

    /// The scope of a namespace's pushed layers, from which their chain IDs and download files are derived.
    ///
    /// A cached layer is used without a download, so an image gets any layer whose chain ID it can name. The scope is secret, which leaves
    /// no way to name a pushed layer from another namespace, from a registry or from an archive.
    pub(crate) fn scope(&self, namespace: &str) -> Result<Digest, ImageError> {
        let path = self.dir.join("scope-key");
        let _index = self.index.lock();
        let key = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut key = vec![0; 32];
                getrandom::fill(&mut key).map_err(|e| io_error("generate", &path, io::Error::other(e.to_string())))?;
                write_file(&path, &key)?;
                key
            }
            key => key.map_err(|e| io_error("read", &path, e))?,
        };
        Ok(Digest::of(&[key.as_slice(), namespace.as_bytes()].concat()))
    }

    /// The path of a complete blob.
    pub(crate) fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.dir.join("blobs").join(digest.hex())
    }

    /// The directory for unnamed temporary files.
    pub(crate) fn temp_dir(&self) -> PathBuf {
        self.dir.join("blobs")
    }

    /// The path of a partial download.
    pub(crate) fn partial_path(&self, digest: &Digest) -> PathBuf {
        self.dir.join("blobs").join(format!("{}.part", digest.hex()))
    }

    fn layer_dir(&self, chain: &Digest) -> PathBuf {
        self.dir.join("layers").join(chain.hex())
    }

    /// The directory with a layer's files.
    pub(crate) fn layer_root(&self, chain: &Digest) -> PathBuf {
        self.layer_dir(chain).join("fs")
    }

    /// Whether a layer is unpacked.
    pub(crate) fn has_layer(&self, chain: &Digest) -> bool {
        self.layer_dir(chain).exists()
    }

    /// The unpacked size of a layer, if it exists.
    pub(crate) fn layer_bytes(&self, chain: &Digest) -> Option<u64> {
        fs::read_to_string(self.layer_dir(chain).join("bytes")).ok()?.trim().parse().ok()
    }

    /// Creates an empty staging directory for a layer. The caller must hold the chain's lock.
    pub(crate) fn stage_layer(&self, chain: &Digest) -> Result<PathBuf, ImageError> {
        let path = self.staging_dir(chain);
        floe_os::remove_dir_all(&path).map_err(|e| io_error("remove", &path, e))?;
        let layer_root = path.join("fs");
        floe_os::create_private_dir(&layer_root).map_err(|e| io_error("make", &layer_root, e))?;
        Ok(layer_root)
    }

    fn staging_dir(&self, chain: &Digest) -> PathBuf {
        self.dir.join("layers").join(format!("{}.new", chain.hex()))
    }

    /// Moves a layer that is complete and on disk to its final name.
    pub(crate) fn commit_layer(&self, chain: &Digest, bytes: u64) -> Result<(), ImageError> {
        let (from, to) = (self.staging_dir(chain), self.layer_dir(chain));
        write_file(&from.join("bytes"), bytes.to_string().as_bytes())?;
        fs::rename(&from, &to).map_err(|e| io_error("rename", &from, e))?;
        sync_parent_dir(&to)
    }

    /// Removes the staging directory of a layer that failed to unpack.
    pub(crate) fn abort_layer(&self, chain: &Digest) {
        drop(fs::remove_dir_all(self.staging_dir(chain)));
    }

    /// Protects an object from garbage collection until the pin is dropped.
    pub(crate) fn pin(&self, target: PinTarget) -> Pin {
        *self.index.lock().pins.entry(target.clone()).or_default() += 1;
        Pin { store: self.clone(), target }
    }

    /// The record for a cache key.
    pub(crate) fn record(&self, key: &str) -> Option<ImageRecord> {
        self.index.lock().records.get(key).cloned()
    }

    /// Stores the record of an image whose layers are all unpacked.
    pub(crate) fn put_record(&self, key: &str, record: ImageRecord) -> Result<(), ImageError> {
        let mut index = self.index.lock();
        self.save(key, &record)?;
        index.records.insert(key.to_owned(), record);
        Ok(())
    }

    /// Writes an image record to disk. The caller must hold the index lock: concurrent calls would share a temporary file, and an older
    /// record could be written last.
    fn save(&self, key: &str, record: &ImageRecord) -> Result<(), ImageError> {
        let json = serde_json::to_vec(record).map_err(|e| io_error("write", Path::new(key), e.into()))?;
        write_file(&self.dir.join("images").join(format!("{key}.json")), &json)
    }

    fn lease_file(&self, holder_id: &str) -> PathBuf {
        self.dir.join("users").join(format!("{holder_id}.json"))
    }

    /// Leases an image to `holder_id` until it is released. Returns `None` if the caller has cancelled or the image is not cached.
    pub(crate) fn acquire(&self, holder_id: &str, key: &str, caller_alive: &Weak<()>) -> Result<Option<ImageRecord>, ImageError> {
        let mut index = self.index.lock();
        // Check for cancellation under the lock, so that a release that follows a cancellation sees any lease written before it.
        if caller_alive.strong_count() == 0 {
            return Ok(None);
        }
        let Some(record) = index.records.get_mut(key) else { return Ok(None) };
        record.used_at_ms = now_ms();
        let record = record.clone();
        // Persist first: a restarted agent must know which layers its running tasks use.
        let lease = User { key: key.to_owned(), layers: record.layers.iter().map(|l| l.chain).collect() };
        let json = serde_json::to_vec(&lease).map_err(|e| io_error("write", Path::new(holder_id), e.into()))?;
        write_file(&self.lease_file(holder_id), &json)?;
        index.leases.insert(holder_id.to_owned(), lease);
        Ok(Some(record))
    }

    /// Releases the lease of `holder_id`.
    pub(crate) fn release(&self, holder_id: &str) {
        let mut index = self.index.lock();
        let Some(lease) = index.leases.remove(holder_id) else { return };
        drop(fs::remove_file(self.lease_file(holder_id)));
        if let Some(record) = index.records.get_mut(&lease.key) {
            record.used_at_ms = now_ms();
            if let Err(error) = self.save(&lease.key, record) {
                tracing::warn!(%error, "failed to record an image's last use");
            }
        }
    }

    /// The IDs of all lease holders.
    pub(crate) fn lease_holders(&self) -> Vec<String> {
        self.index.lock().leases.keys().cloned().collect()
    }

    /// Removes images that have been unused for a while and returns their names.
    pub(crate) fn collect_garbage(&self, retention: Retention) -> Result<Vec<String>, ImageError> {
        let (names, trash) = {
            let mut index = self.index.lock();
            let evicted = plan_evictions(&index, now_ms(), retention);
            let mut names = Vec::new();
            for key in evicted {
                let path = self.dir.join("images").join(format!("{key}.json"));
                fs::remove_file(&path).map_err(|e| io_error("remove", &path, e))?;
                names.extend(index.records.remove(&key).map(|r| r.name));
            }
            // Rename layers under the lock, so that no pull finds a half-deleted one. They are deleted after the lock is released.
            (names, self.discard_layers(&index, retention.delay)?)
        };
        for path in trash {
            fs::remove_dir_all(&path).map_err(|e| io_error("remove", &path, e))?;
        }
        self.remove_old_downloads(retention.delay)?;
        Ok(names)
    }

    /// Renames layers that no image, lease or pin references, and returns the new paths for deletion. Layers newer than `delay` stay,
    /// because a retry of an interrupted pull needs them.
    fn discard_layers(&self, index: &Index, delay: Duration) -> Result<Vec<PathBuf>, ImageError> {
        let mut referenced: BTreeSet<Digest> = index.records.values().flat_map(|r| r.layers.iter().map(|l| l.chain)).collect();
        referenced.extend(index.leases.values().flat_map(|lease| lease.layers.iter().copied()));
        referenced.extend(index.pins.keys().filter_map(|p| if let PinTarget::Layer(chain) = p { Some(*chain) } else { None }));
        let referenced: BTreeSet<String> = referenced.iter().map(Digest::hex).collect();
        let layers = self.dir.join("layers");
        let mut trash = Vec::new();
        for entry in fs::read_dir(&layers).map_err(|e| io_error("list", &layers, e))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.contains('.') || referenced.contains(&name) || !is_old(&entry.path(), delay) {
                continue;
            }
            let to = layers.join(format!("{name}.gone"));
            fs::rename(entry.path(), &to).map_err(|e| io_error("rename", &entry.path(), e))?;
            trash.push(to);
        }
        Ok(trash)
    }

    fn remove_old_downloads(&self, delay: Duration) -> Result<(), ImageError> {
        let blobs = self.dir.join("blobs");
        let index = self.index.lock();
        for entry in fs::read_dir(&blobs).map_err(|e| io_error("list", &blobs, e))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let hex = name.trim_end_matches(".part");
            let is_pinned = index.pins.keys().any(|p| matches!(p, PinTarget::Blob(digest) if digest.hex() == hex));
            if !is_pinned && is_old(&entry.path(), delay) {
                drop(fs::remove_file(entry.path()));
            }
        }
        Ok(())
    }
}

fn plan_evictions(index: &Index, now_ms: u64, retention: Retention) -> BTreeSet<String> {
    let hexes: BTreeMap<Digest, String> = index.records.values().flat_map(|r| &r.layers).map(|l| (l.chain, l.chain.hex())).collect();
    let images: Vec<CachedImage<'_>> = index
        .records
        .iter()
        .map(|(key, record)| CachedImage {
            key,
            used_at_ms: record.used_at_ms,
            in_use: index.leases.values().any(|lease| lease.key == *key) || index.pins.contains_key(&PinTarget::Image(key.clone())),
            layers: record.layers.iter().filter_map(|l| Some((hexes.get(&l.chain)?.as_str(), l.bytes))).collect(),
        })
        .collect();
    select_evictions(&images, now_ms, retention)
}

fn is_old(path: &Path, delay: Duration) -> bool {
    let modified = fs::symlink_metadata(path).and_then(|m| m.modified()).ok();
    modified.is_none_or(|at| SystemTime::now().duration_since(at).is_ok_and(|age| age >= delay))
}

/// Reads all JSON records in a directory. Unreadable ones are skipped, because their content can be rebuilt or pulled again.
fn read_all<T: DeserializeOwned>(dir: &Path) -> Result<BTreeMap<String, T>, ImageError> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).map_err(|e| io_error("list", dir, e))?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(key) = name.strip_suffix(".json") else {
            drop(fs::remove_file(entry.path()));
            continue;
        };
        let value = fs::read(entry.path()).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        match value {
            Some(value) => drop(found.insert(key.to_owned(), value)),
            None => tracing::warn!(file = %entry.path().display(), "skipping an unreadable image record"),
        }
    }
    Ok(found)
}

impl Pin {
    /// Deletes the pinned download, unless another pull needs it. One that is only unpinned stays for the next attempt.
    pub(crate) fn delete_blob(self) {
        let store = self.store.clone();
        let target = self.target.clone();
        drop(self);
        let index = store.index.lock();
        if let PinTarget::Blob(digest) = &target
            && !index.pins.contains_key(&target)
        {
            // Garbage collection removes what is left.
            drop(fs::remove_file(store.blob_path(digest)));
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut index = self.store.index.lock();
        let remaining = index.pins.get_mut(&self.target).map(|n| {
            *n = n.saturating_sub(1);
            *n
        });
        if remaining == Some(0) {
            index.pins.remove(&self.target);
        }
    }
}
