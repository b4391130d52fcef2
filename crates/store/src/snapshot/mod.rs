//! Snapshot files, of which the newest two are kept.
//!
//! A snapshot is written under a temporary name, synced and renamed, and then its directory is synced, so a file with a final name is
//! always complete. If it is corrupted later, its digest detects that, and the previous snapshot is used with more of the log. All methods
//! block on disk I/O.

mod directory;
mod format;

pub use directory::{Directory, Fill, FsDirectory, NewFile};

use crate::{
    DataDir, DataDirError, SERVER_RECOVERY_HINT,
    data_dir::create_private_dir,
    fault_injection::{self, Bug},
};
use format::{FormatError, Parsed};
use parking_lot::Mutex;
use std::{io, sync::Arc};

/// Number of snapshots kept: the newest, and the previous one in case the newest is corrupt.
pub const RETAINED_SNAPSHOTS: usize = 2;

const EXTENSION: &str = ".snap";
const TEMP_SUFFIX: &str = ".tmp";
/// Suffix of a snapshot that was received from another server but not yet adopted. It ends with [`TEMP_SUFFIX`], so it is removed at
/// startup.
const STAGED_SUFFIX: &str = ".staged.tmp";
const CORRUPT_SUFFIX: &str = ".damaged";
const DIRECTORY: &str = "snapshots";

/// The last entry that a snapshot includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SnapshotId {
    /// Its index.
    pub index: u64,
    /// The term of the leader that created the entry.
    pub term: u64,
}

impl SnapshotId {
    fn file_name(self) -> String {
        format!("{}-{}{EXTENSION}", self.index, self.term)
    }
    fn from_file_name(name: &str) -> Option<Self> {
        let (index, term) = name.strip_suffix(EXTENSION)?.split_once('-')?;
        let id = Self { index: index.parse().ok()?, term: term.parse().ok()? };
        // Reject non-canonical names: "+1-01.snap" parses too, but its ID would map to a different file name.
        (id.file_name() == name).then_some(id)
    }
}

/// A snapshot cannot be saved or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The directory cannot be created.
    #[error("open snapshots: the data directory cannot be used")]
    DataDir(#[from] DataDirError),
    /// A disk operation failed.
    #[error("{action} snapshot {file}; free or repair the disk")]
    Io {
        /// The operation.
        action: &'static str,
        /// The snapshot file.
        file: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt.
    #[error("snapshot {file} is damaged ({detail}); {SERVER_RECOVERY_HINT}")]
    Corrupt {
        /// The snapshot file.
        file: String,
        /// How the corruption was detected.
        detail: String,
    },
    /// Written by a newer build.
    #[error("snapshot {file} has format {found}, but this build reads up to {supported}; upgrade floe on this server")]
    FutureFormat {
        /// The snapshot file.
        file: String,
        /// The file's format version.
        found: u32,
        /// The newest version that this build reads.
        supported: u32,
    },
}

/// A snapshot with its verified content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The last entry that it includes.
    pub id: SnapshotId,
    /// The caller's opaque metadata.
    pub meta: Vec<u8>,
    /// The state.
    pub body: Vec<u8>,
}

/// A snapshot on disk, not read yet.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    directory: Arc<dyn Directory>,
    id: SnapshotId,
    /// Whether the file still has its staging name: see [`SnapshotStore::stage`].
    is_staged: bool,
}

impl SnapshotFile {
    /// The last entry that it includes.
    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// Reads and verifies the snapshot.
    ///
    /// # Errors
    /// If it cannot be read, is corrupt, or was written by a newer build.
    pub fn read(&self) -> Result<Snapshot, SnapshotError> {
        let mut bytes = self.bytes()?;
        let parsed = verify(&bytes, &self.display())?;
        if parsed.id != self.id {
            return Err(SnapshotError::Corrupt { file: self.display(), detail: "its content does not match its file name".to_owned() });
        }
        let (meta, body_bytes) = (parsed.meta.to_vec(), parsed.body.len());
        // The body is the end of the file. Shift it to the front to avoid a second large allocation.
        bytes.drain(..bytes.len() - body_bytes);
        Ok(Snapshot { id: self.id, meta, body: bytes })
    }

    /// The raw file, for another server's [`SnapshotStore::stage`], which verifies it.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn bytes(&self) -> Result<Vec<u8>, SnapshotError> {
        let read = self.directory.read(&self.name());
        read.map_err(|source| SnapshotError::Io { action: "read", file: self.display(), source })
    }

    /// The size of [`SnapshotFile::bytes`], and a reader of them that outlives the file's removal.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn open(&self) -> Result<(u64, Box<dyn io::Read + Send>), SnapshotError> {
        self.directory.open(&self.name()).map_err(|source| SnapshotError::Io { action: "read", file: self.display(), source })
    }

    fn name(&self) -> String {
        if self.is_staged { format!("{}{STAGED_SUFFIX}", self.id.file_name()) } else { self.id.file_name() }
    }

    fn display(&self) -> String {
        self.directory.display(&self.name())
    }
}

/// Parses and verifies a snapshot file. `file` is its name for messages.
fn verify<'a>(bytes: &'a [u8], file: &str) -> Result<Parsed<'a>, SnapshotError> {
    format::parse(bytes).map_err(|detail| match detail {
        FormatError::FutureVersion(found) => {
            SnapshotError::FutureFormat { file: file.to_owned(), found, supported: format::FORMAT_VERSION }
        }
        detail => SnapshotError::Corrupt { file: file.to_owned(), detail: detail.to_string() },
    })
}

/// The snapshot directory. Clones share it, and writers are serialized.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    directory: Arc<dyn Directory>,
    write_lock: Arc<Mutex<()>>,
}

impl SnapshotStore {
    /// Opens the snapshots in the data directory, and removes the leftovers of interrupted writes.
    ///
    /// # Errors
    /// If the directory cannot be created or read.
    pub fn open(data_dir: &DataDir) -> Result<Self, SnapshotError> {
        let path = data_dir.server()?.join(DIRECTORY);
        create_private_dir(&path)?;
        Self::open_in(Arc::new(FsDirectory::new(&path)))
    }

    /// Opens the snapshots in any directory, such as [`crate::fake_disk::Dir`].
    ///
    /// # Errors
    /// As [`SnapshotStore::open`].
    pub fn open_in(directory: Arc<dyn Directory>) -> Result<Self, SnapshotError> {
        let store = Self { directory, write_lock: Arc::default() };
        for name in store.names()? {
            if name.ends_with(TEMP_SUFFIX) {
                tracing::info!(file = store.directory.display(&name), "remove a snapshot that was not finished");
                store.remove(&name)?;
            }
        }
        Ok(store)
    }

    /// Saves a snapshot durably, and removes all but the newest [`RETAINED_SNAPSHOTS`].
    ///
    /// # Errors
    /// If a disk operation fails. A failed write leaves the existing snapshots intact, and no partial file.
    pub fn save(&self, id: SnapshotId, meta: &[u8], body: &[u8]) -> Result<SnapshotFile, SnapshotError> {
        self.save_with(id, meta, &mut |out| out.write_all(body))
    }

    /// Like [`SnapshotStore::save`], for a body that is not held in memory.
    ///
    /// # Errors
    /// As [`SnapshotStore::save`].
    pub fn save_with(&self, id: SnapshotId, meta: &[u8], body: format::Body<'_>) -> Result<SnapshotFile, SnapshotError> {
        let _guard = self.write_lock.lock();
        let name = id.file_name();
        let temporary = format!("{name}{TEMP_SUFFIX}");
        self.write(&temporary, &mut |file| format::write(file, id, meta, body))?;
        self.publish(&temporary, id)
    }

    /// Durably stages another server's snapshot ([`SnapshotFile::bytes`]). The store does not use it until [`SnapshotStore::adopt`] is
    /// called; until then, a restart removes it.
    ///
    /// # Errors
    /// If the bytes are not a valid snapshot, or a disk operation fails. Nothing is left behind.
    pub fn stage(&self, bytes: &[u8]) -> Result<SnapshotFile, SnapshotError> {
        let _guard = self.write_lock.lock();
        let id = verify(bytes, "from another server")?.id;
        let staged = SnapshotFile { directory: Arc::clone(&self.directory), id, is_staged: true };
        self.write(&staged.name(), &mut |file| file.write_all(bytes))?;
        Ok(staged)
    }

    /// Renames a staged snapshot to its final name, and removes all but the newest [`RETAINED_SNAPSHOTS`]. A snapshot that is not staged is
    /// returned unchanged.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn adopt(&self, file: &SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        if !file.is_staged {
            return Ok(file.clone());
        }
        let _guard = self.write_lock.lock();
        self.publish(&file.name(), file.id)
    }

    /// Removes a staged snapshot that was not adopted.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn discard(&self, staged: &SnapshotFile) -> Result<(), SnapshotError> {
        let _guard = self.write_lock.lock();
        let name = staged.name();
        if staged.is_staged && self.names()?.contains(&name) { self.remove(&name) } else { Ok(()) }
    }

    /// Writes and syncs a file, and removes it on failure.
    fn write(&self, name: &str, fill: Fill<'_>) -> Result<(), SnapshotError> {
        let written = self.directory.write(name, fill).and_then(|()| self.maybe_sync(|| self.directory.sync_file(name)));
        written.map_err(|source| {
            if let Err(error) = self.directory.remove(name) {
                tracing::debug!(file = self.directory.display(name), %error, "nothing to remove of a snapshot that was not written");
            }
            SnapshotError::Io { action: "write", file: self.directory.display(name), source }
        })
    }

    fn maybe_sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if fault_injection::is_on(Bug::SnapshotNotSynced) { Ok(()) } else { sync() }
    }

    /// Renames a complete file to its final snapshot name, and removes old snapshots.
    fn publish(&self, from: &str, id: SnapshotId) -> Result<SnapshotFile, SnapshotError> {
        let name = id.file_name();
        let renamed = self.directory.rename(from, &name).and_then(|()| self.maybe_sync(|| self.directory.sync()));
        renamed.map_err(|source| SnapshotError::Io { action: "write", file: self.directory.display(&name), source })?;
        for old in self.list()?.iter().skip(RETAINED_SNAPSHOTS) {
            self.remove(&old.id.file_name())?;
        }
        Ok(self.file(id))
    }

    /// The snapshots, newest first, without verifying them.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn list(&self) -> Result<Vec<SnapshotFile>, SnapshotError> {
        let mut ids: Vec<SnapshotId> = self.names()?.iter().filter_map(|name| SnapshotId::from_file_name(name)).collect();
        ids.sort_unstable_by(|a, b| b.cmp(a));
        Ok(ids.into_iter().map(|id| self.file(id)).collect())
    }

    /// The newest intact snapshot. Corrupt ones are logged, skipped and renamed, so that they do not count toward [`RETAINED_SNAPSHOTS`].
    ///
    /// # Errors
    /// If a disk operation fails, or a newer build wrote a snapshot: falling back to an older one would restore stale state.
    pub fn newest(&self) -> Result<Option<Snapshot>, SnapshotError> {
        for file in self.list()? {
            match file.read() {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(SnapshotError::Corrupt { file: name, detail }) => {
                    tracing::warn!("snapshot {name} is damaged ({detail}); falling back to an older snapshot or the Raft log");
                    self.quarantine(file.id);
                }
                Err(other) => return Err(other),
            }
        }
        Ok(None)
    }

    fn quarantine(&self, id: SnapshotId) {
        let name = id.file_name();
        if let Err(error) = self.directory.rename(&name, &format!("{name}{CORRUPT_SUFFIX}")) {
            tracing::warn!(file = self.directory.display(&name), %error, "a damaged snapshot could not be renamed");
        }
    }

    /// The file of a snapshot, whether it exists or not.
    fn file(&self, id: SnapshotId) -> SnapshotFile {
        SnapshotFile { directory: Arc::clone(&self.directory), id, is_staged: false }
    }

    /// Whether the file belongs to this store.
    pub fn owns(&self, file: &SnapshotFile) -> bool {
        Arc::ptr_eq(&self.directory, &file.directory)
    }

    fn names(&self) -> Result<Vec<String>, SnapshotError> {
        self.directory.list().map_err(|source| SnapshotError::Io { action: "list", file: self.directory.display(""), source })
    }

    fn remove(&self, name: &str) -> Result<(), SnapshotError> {
        self.directory.remove(name).map_err(|source| SnapshotError::Io { action: "remove", file: self.directory.display(name), source })
    }
}
