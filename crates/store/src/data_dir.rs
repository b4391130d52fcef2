//! The data directory: private to its owner, and locked by one agent at a time.

use std::{
    fs::{DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Read, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Owner-only access, because the directory holds secrets.
const MODE: u32 = 0o700;
/// Maximum number of bytes read from the lock file.
const MAX_LOCK_FILE_BYTES: u64 = 4096;

/// The data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another agent holds the lock.
    #[error("data directory {path} is in use by process {pid} ({command}); stop it, or give this agent another directory with -data-dir")]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// The PID that the lock holder recorded.
        pid: String,
        /// The lock holder's executable and first argument.
        command: String,
    },
    /// The directory cannot be created or locked.
    #[error("prepare data directory {path}; check that it exists and that this user may write there")]
    Io {
        /// The directory or file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// An agent's data directory. It stays locked while any clone exists, and the kernel releases the lock however the process exits.
#[derive(Clone, Debug)]
pub struct DataDir {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// The lock file, relative to the directory. It remains after the agent exits; only the lock on it matters.
    pub const LOCK_FILE: &str = "lock";

    /// Creates the directory if needed, and locks it.
    ///
    /// # Errors
    /// If another process holds the lock, or the directory cannot be created.
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        create_private_dir(path)?;
        let lock_path = path.join(Self::LOCK_FILE);
        let io_error = |source| DataDirError::Io { path: lock_path.clone(), source };
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&lock_path).map_err(io_error)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(in_use_error(path, file)),
            Err(TryLockError::Error(e)) => return Err(io_error(e)),
        }
        let holder = format!("{}\n{}\n", std::process::id(), own_command());
        file.set_len(0).and_then(|()| file.write_all(holder.as_bytes())).map_err(io_error)?;
        Ok(Self { inner: Arc::new(Inner { path: path.to_owned(), _lock: file }) })
    }

    /// Whether an agent has the directory open.
    ///
    /// # Errors
    /// If its lock file cannot be read.
    pub fn is_in_use(path: &Path) -> Result<bool, DataDirError> {
        let path = path.join(Self::LOCK_FILE);
        match std::fs::File::open(&path).map_err(TryLockError::Error).and_then(|file| file.try_lock_shared()) {
            Ok(()) => Ok(false),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(TryLockError::Error(source)) => Err(DataDirError::Io { path, source }),
        }
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// The server's subdirectory, created if needed.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn server(&self) -> Result<PathBuf, DataDirError> {
        self.subdir("server")
    }

    /// The client's subdirectory, created if needed.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn client(&self) -> Result<PathBuf, DataDirError> {
        self.subdir("client")
    }

    fn subdir(&self, name: &str) -> Result<PathBuf, DataDirError> {
        let path = self.inner.path.join(name);
        create_private_dir(&path)?;
        Ok(path)
    }
}

/// Creates a private directory and its parents, and syncs the parent so that the entry survives a power loss.
pub(crate) fn create_private_dir(path: &Path) -> Result<(), DataDirError> {
    let io_error = |source| DataDirError::Io { path: path.to_owned(), source };
    if path.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(MODE).create(path).map_err(io_error)?;
    floe_os::sync_parent(path).map_err(io_error)
}

fn in_use_error(path: &Path, file: File) -> DataDirError {
    let mut holder = String::new();
    // Best effort: the holder's identity only improves the error message.
    let _ = file.take(MAX_LOCK_FILE_BYTES).read_to_string(&mut holder);
    let mut lines = holder.lines();
    let mut line = || lines.next().filter(|l| !l.is_empty()).unwrap_or("unknown").to_owned();
    DataDirError::InUse { path: path.to_owned(), pid: line(), command: line() }
}

/// The executable and its first argument. Later arguments may hold secrets.
fn own_command() -> String {
    std::env::args().take(2).map(|a| a.replace(char::is_control, " ")).collect::<Vec<_>>().join(" ")
}
