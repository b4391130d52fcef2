//! Errors of the client's local database.

use crate::{Cause, DataDirError};
use std::path::PathBuf;

/// The local database cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The directory cannot be created.
    #[error("open client state: the data directory cannot be used")]
    DataDir(#[from] DataDirError),
    /// The file cannot be opened.
    #[error("open client state {path}")]
    Open {
        /// The database file.
        path: PathBuf,
        /// The cause.
        #[source]
        cause: Cause,
    },
    /// Another process has the file open.
    #[error("open client state {path}: another process has it open; stop it first")]
    InUse {
        /// The database file.
        path: PathBuf,
    },
    /// The file is corrupt.
    #[error(
        "client state {path} is damaged ({detail}); move it away and restart the agent: the node keeps its ID and host volumes, and its tasks \
         restart"
    )]
    Corrupt {
        /// The database file.
        path: PathBuf,
        /// What is corrupt, and how it was detected.
        detail: String,
    },
    /// Written by a newer build.
    #[error("client state {path} has format {found}, but this build reads up to {supported}; upgrade floe on this node")]
    FutureFormat {
        /// The database file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest version that this build reads.
        supported: u32,
    },
    /// A read or write failed.
    #[error("use client state {path}: the disk failed; free or repair it")]
    Disk {
        /// The database file.
        path: PathBuf,
        /// The cause.
        #[source]
        cause: Cause,
    },
    /// A value cannot be encoded as MessagePack.
    #[error("encode a record for table {table} of the client state")]
    Encode {
        /// The table.
        table: &'static str,
        /// The cause.
        #[source]
        cause: floe_model::msgpack::EncodeError,
    },
    /// An intact record does not decode as the requested type.
    #[error("decode record {key:?} in table {table} of the client state; it may be of a newer build: upgrade floe on this node")]
    Decode {
        /// The table.
        table: &'static str,
        /// The record's key.
        key: String,
        /// The cause.
        #[source]
        cause: floe_model::msgpack::Error,
    },
}
