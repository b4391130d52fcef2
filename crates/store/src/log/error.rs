//! Errors of the Raft log.

use crate::{Cause, DataDirError, SERVER_RECOVERY_HINT};
use std::path::PathBuf;

/// The log cannot be opened, read or written. Clones share the cause: a whole batch gets the same error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// The directory cannot be created.
    #[error("open raft log: the data directory cannot be used")]
    DataDir(#[source] std::sync::Arc<DataDirError>),
    /// The file cannot be opened.
    #[error("open raft log {path}")]
    Open {
        /// The log file.
        path: PathBuf,
        /// The cause.
        #[source]
        cause: Cause,
    },
    /// Another process has the file open.
    #[error("open raft log {path}: another process has it open; stop it first")]
    InUse {
        /// The log file.
        path: PathBuf,
    },
    /// The file is corrupt.
    #[error("raft log {path} is damaged ({detail}); {SERVER_RECOVERY_HINT}")]
    Corrupt {
        /// The log file.
        path: PathBuf,
        /// What is corrupt, and how it was detected.
        detail: String,
    },
    /// Written by a newer build.
    #[error("raft log {path} has format {found}, but this build reads up to {supported}; upgrade floe on this server")]
    FutureFormat {
        /// The log file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest version that this build reads.
        supported: u32,
    },
    /// A read failed.
    #[error("read raft log {path}")]
    Read {
        /// The log file.
        path: PathBuf,
        /// The cause.
        #[source]
        cause: Cause,
    },
    /// A write or sync failed, now or earlier. Nothing more is written until the log is opened again.
    #[error("write raft log {path}: the disk failed, so the log takes no more writes; free or repair the disk, then restart the server")]
    Failed {
        /// The log file.
        path: PathBuf,
        /// The first failure.
        #[source]
        cause: Cause,
    },
    /// An append would leave a gap or overwrite an entry.
    #[error("append to raft log {path}: entry {found} cannot follow, the next one is {expected}")]
    Gap {
        /// The log file.
        path: PathBuf,
        /// The index that comes next.
        expected: u64,
        /// The index that was given.
        found: u64,
    },
    /// The log was closed.
    #[error("use raft log {path}: it is closed")]
    Closed {
        /// The log file.
        path: PathBuf,
    },
}
