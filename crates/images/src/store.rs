//! The on-disk image store, and the record of which users hold which images.
//!
//! ```text
//! <dir>/blobs/<digest>[.part]       layer downloads, as transferred
//! <dir>/layers/<chain>/{fs,bytes}   unpacked layers; a chain ID covers a layer and all below it
//! <dir>/images/<key>.json           image records; a key covers the reference and the credentials
//! <dir>/users/<user>.json           the image that each user holds
//! ```
//!
//! A layer gets its final name only once it is complete and on disk. Anything in use or pinned is never removed.

use crate::{
    blob::{sync_folder, write_file},
    collect::{Held, Keep, collect},
    config::ImageConfig,
    digest::Digest,
    error::ImageError,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Metadata of a cached image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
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

/// The image and layers that one user holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct User {
    key: String,
    layers: BTreeSet<Digest>,
}

#[derive(Default)]
struct Known {
    records: BTreeMap<String, Record>,
    users: BTreeMap<String, User>,
    /// Reference counts of pinned objects.
    pins: BTreeMap<Pinned, usize>,
}

/// An object that is protected from garbage collection because it is about to be used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pinned {
    Image(String),
    Layer(Digest),
    /// The blob is deleted when its last pin is dropped.
    Blob(Digest),
}

/// The image store. Clones share state.
#[derive(Clone)]
pub(crate) struct Store {
    folder: Arc<PathBuf>,
    known: Arc<Mutex<Known>>,
}

/// Protects an object from garbage collection until dropped.
pub(crate) struct Pin {
    store: Store,
    what: Pinned,
}

fn failed(what: &str, path: &Path, source: io::Error) -> ImageError {
    ImageError::Io { what: format!("{what} {}", path.display()), source }
}

pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

impl Store {
    /// Opens the store, creating it if necessary. Removes unfinished layers left by a previous agent run.
    pub(crate) fn open(folder: &Path) -> Result<Self, ImageError> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        for name in ["blobs", "layers", "images", "users"] {
            let path = folder.join(name);
            builder.create(&path).map_err(|e| failed("make", &path, e))?;
        }
        let records = read_all(&folder.join("images"))?;
        let users = read_all(&folder.join("users"))?;
        let store =
            Self { folder: Arc::new(folder.to_owned()), known: Arc::new(Mutex::new(Known { records, users, pins: BTreeMap::new() })) };
        store.remove_unfinished()?;
        let mut known = store.lock();
        let whole: Vec<String> =
            known.records.iter().filter(|(_, r)| r.layers.iter().all(|l| store.has(&l.chain))).map(|(k, _)| k.clone()).collect();
        known.records.retain(|key, _| whole.contains(key));
        drop(known);
        Ok(store)
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remove_unfinished(&self) -> Result<(), ImageError> {
        let layers = self.folder.join("layers");
        for entry in fs::read_dir(&layers).map_err(|e| failed("list", &layers, e))?.flatten() {
            if entry.file_name().to_string_lossy().contains('.') {
                fs::remove_dir_all(entry.path()).map_err(|e| failed("remove", &entry.path(), e))?;
            }
        }
        Ok(())
    }

    /// The path of a complete blob.
    pub(crate) fn blob(&self, digest: &Digest) -> PathBuf {
        self.folder.join("blobs").join(digest.hex())
    }

    /// The directory for unnamed temporary files.
    pub(crate) fn temporary(&self) -> PathBuf {
        self.folder.join("blobs")
    }

    /// The path of a partial download.
    pub(crate) fn part(&self, digest: &Digest) -> PathBuf {
        self.folder.join("blobs").join(format!("{}.part", digest.hex()))
    }

    fn layer(&self, chain: &Digest) -> PathBuf {
        self.folder.join("layers").join(chain.hex())
    }

    /// The directory with a layer's files.
    pub(crate) fn files(&self, chain: &Digest) -> PathBuf {
        self.layer(chain).join("fs")
    }

    /// Whether a layer is unpacked.
    pub(crate) fn has(&self, chain: &Digest) -> bool {
        self.layer(chain).exists()
    }

    /// The unpacked size of a layer, if it exists.
    pub(crate) fn layer_bytes(&self, chain: &Digest) -> Option<u64> {
        fs::read_to_string(self.layer(chain).join("bytes")).ok()?.trim().parse().ok()
    }

    /// Creates an empty staging directory for a layer. The caller must hold the chain's lock.
    pub(crate) fn begin_layer(&self, chain: &Digest) -> Result<PathBuf, ImageError> {
        let path = self.unfinished(chain);
        match fs::remove_dir_all(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed("remove", &path, e)),
            _ => {}
        }
        let files = path.join("fs");
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&files).map_err(|e| failed("make", &files, e))?;
        Ok(files)
    }

    fn unfinished(&self, chain: &Digest) -> PathBuf {
        self.folder.join("layers").join(format!("{}.new", chain.hex()))
    }

    /// Moves a layer that is complete and on disk to its final name.
    pub(crate) fn finish_layer(&self, chain: &Digest, bytes: u64) -> Result<(), ImageError> {
        let (from, to) = (self.unfinished(chain), self.layer(chain));
        write_file(&from.join("bytes"), bytes.to_string().as_bytes())?;
        fs::rename(&from, &to).map_err(|e| failed("rename", &from, e))?;
        sync_folder(&to)
    }

    /// Removes the staging directory of a layer that failed to unpack.
    pub(crate) fn give_up_layer(&self, chain: &Digest) {
        drop(fs::remove_dir_all(self.unfinished(chain)));
    }

    /// Protects an object from garbage collection until the pin is dropped.
    pub(crate) fn pin(&self, what: Pinned) -> Pin {
        *self.lock().pins.entry(what.clone()).or_default() += 1;
        Pin { store: self.clone(), what }
    }

    /// The record for a cache key.
    pub(crate) fn record(&self, key: &str) -> Option<Record> {
        self.lock().records.get(key).cloned()
    }

    /// Stores the record of an image whose layers are all unpacked.
    pub(crate) fn put_record(&self, key: &str, record: Record) -> Result<(), ImageError> {
        let mut known = self.lock();
        self.save(key, &record)?;
        known.records.insert(key.to_owned(), record);
        Ok(())
    }

    /// Requires the lock: concurrent calls would share a temporary file, and an older record could be written last.
    fn save(&self, key: &str, record: &Record) -> Result<(), ImageError> {
        let json = serde_json::to_vec(record).map_err(|e| failed("write", Path::new(key), e.into()))?;
        write_file(&self.folder.join("images").join(format!("{key}.json")), &json)
    }

    fn user_file(&self, user: &str) -> PathBuf {
        self.folder.join("users").join(format!("{user}.json"))
    }

    /// Records that `user` holds an image until it is released. Returns `None` if the caller has cancelled or the image is not cached.
    pub(crate) fn take(&self, user: &str, key: &str, wanted: &Weak<()>) -> Result<Option<Record>, ImageError> {
        let mut known = self.lock();
        // Checked under the lock, so a release that follows a cancellation sees any entry written before it.
        if wanted.strong_count() == 0 {
            return Ok(None);
        }
        let Some(record) = known.records.get_mut(key) else { return Ok(None) };
        record.used_at_ms = now_ms();
        let record = record.clone();
        // Persist first: a restarted agent must know which layers its running tasks use.
        let entry = User { key: key.to_owned(), layers: record.layers.iter().map(|l| l.chain).collect() };
        let json = serde_json::to_vec(&entry).map_err(|e| failed("write", Path::new(user), e.into()))?;
        write_file(&self.user_file(user), &json)?;
        known.users.insert(user.to_owned(), entry);
        Ok(Some(record))
    }

    /// Releases the image that `user` holds.
    pub(crate) fn release(&self, user: &str) {
        let mut known = self.lock();
        let Some(entry) = known.users.remove(user) else { return };
        drop(fs::remove_file(self.user_file(user)));
        if let Some(record) = known.records.get_mut(&entry.key) {
            record.used_at_ms = now_ms();
            if let Err(error) = self.save(&entry.key, record) {
                tracing::warn!(%error, "failed to record an image's last use");
            }
        }
    }

    /// The users that hold an image.
    pub(crate) fn users(&self) -> Vec<String> {
        self.lock().users.keys().cloned().collect()
    }

    /// Removes images that have been unused for a while and returns their names.
    pub(crate) fn collect(&self, keep: Keep) -> Result<Vec<String>, ImageError> {
        let (names, trash) = {
            let mut known = self.lock();
            let gone = decide(&known, now_ms(), keep);
            let mut names = Vec::new();
            for key in gone {
                let path = self.folder.join("images").join(format!("{key}.json"));
                fs::remove_file(&path).map_err(|e| failed("remove", &path, e))?;
                names.extend(known.records.remove(&key).map(|r| r.name));
            }
            // Layers are renamed under the lock, so that no pull finds one that is being removed, and deleted after it is released.
            (names, self.discard_layers(&known, keep.delay)?)
        };
        for path in trash {
            fs::remove_dir_all(&path).map_err(|e| failed("remove", &path, e))?;
        }
        self.remove_old_parts(keep.delay)?;
        Ok(names)
    }

    /// Renames layers that no image, user or pin references, and returns the new paths. Layers newer than `delay` stay, because a retry of
    /// an interrupted pull needs them.
    fn discard_layers(&self, known: &Known, delay: Duration) -> Result<Vec<PathBuf>, ImageError> {
        let mut wanted: BTreeSet<Digest> = known.records.values().flat_map(|r| r.layers.iter().map(|l| l.chain)).collect();
        wanted.extend(known.users.values().flat_map(|u| u.layers.iter().copied()));
        wanted.extend(known.pins.keys().filter_map(|p| if let Pinned::Layer(chain) = p { Some(*chain) } else { None }));
        let wanted: BTreeSet<String> = wanted.iter().map(Digest::hex).collect();
        let layers = self.folder.join("layers");
        let mut trash = Vec::new();
        for entry in fs::read_dir(&layers).map_err(|e| failed("list", &layers, e))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.contains('.') || wanted.contains(&name) || !is_old(&entry.path(), delay) {
                continue;
            }
            let to = layers.join(format!("{name}.gone"));
            fs::rename(entry.path(), &to).map_err(|e| failed("rename", &entry.path(), e))?;
            trash.push(to);
        }
        Ok(trash)
    }

    fn remove_old_parts(&self, delay: Duration) -> Result<(), ImageError> {
        let blobs = self.folder.join("blobs");
        let known = self.lock();
        for entry in fs::read_dir(&blobs).map_err(|e| failed("list", &blobs, e))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let hex = name.trim_end_matches(".part");
            let is_wanted = known.pins.keys().any(|p| matches!(p, Pinned::Blob(digest) if digest.hex() == hex));
            if !is_wanted && is_old(&entry.path(), delay) {
                drop(fs::remove_file(entry.path()));
            }
        }
        Ok(())
    }
}

fn decide(known: &Known, now_ms: u64, keep: Keep) -> BTreeSet<String> {
    let hexes: BTreeMap<Digest, String> = known.records.values().flat_map(|r| &r.layers).map(|l| (l.chain, l.chain.hex())).collect();
    let held: Vec<Held<'_>> = known
        .records
        .iter()
        .map(|(key, record)| Held {
            key,
            used_at_ms: record.used_at_ms,
            in_use: known.users.values().any(|u| u.key == *key) || known.pins.contains_key(&Pinned::Image(key.clone())),
            layers: record.layers.iter().filter_map(|l| Some((hexes.get(&l.chain)?.as_str(), l.bytes))).collect(),
        })
        .collect();
    collect(&held, now_ms, keep)
}

fn is_old(path: &Path, delay: Duration) -> bool {
    let changed = fs::symlink_metadata(path).and_then(|m| m.modified()).ok();
    changed.is_none_or(|at| SystemTime::now().duration_since(at).is_ok_and(|age| age >= delay))
}

/// Reads all JSON records in a directory. Unreadable ones are skipped, because their content can be rebuilt or pulled again.
fn read_all<T: DeserializeOwned>(folder: &Path) -> Result<BTreeMap<String, T>, ImageError> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).map_err(|e| failed("list", folder, e))?.flatten() {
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

impl Drop for Pin {
    fn drop(&mut self) {
        let mut known = self.store.lock();
        let left = known.pins.get_mut(&self.what).map(|n| {
            *n = n.saturating_sub(1);
            *n
        });
        if left == Some(0) {
            known.pins.remove(&self.what);
            if let Pinned::Blob(digest) = &self.what {
                // The blob is unpacked and no longer needed. A partial download stays for the next attempt.
                drop(fs::remove_file(self.store.blob(digest)));
            }
        }
    }
}
