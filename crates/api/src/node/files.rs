//! Requests and responses for the allocation file system.

use bytes::Bytes;
use floe_model::{AllocId, Timestamp, wire};

/// Maximum number of entries in a directory listing. Larger directories are refused.
pub const MAX_FOLDER_ENTRIES: usize = 10_000;
/// Maximum path length in bytes.
pub const MAX_PATH_BYTES: usize = 4_096;

wire! {
    /// Metadata of a file or directory in an allocation.
    pub struct AllocFileInfo {
        "Name" name: String,
        "IsDir" is_dir: bool,
        /// In bytes.
        "Size" size: u64,
        /// In Go's format: `drwxr-xr-x`, `-rw-r--r--`, `Lrwxrwxrwx`.
        "FileMode" file_mode: String,
        "ModTime" mod_time: Timestamp,
        /// Guessed from the first bytes. Only set when a single file is requested.
        "ContentType" content_type: String,
    }
}

/// A path in an allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePath {
    /// The allocation.
    pub alloc: AllocId,
    /// Relative to the allocation directory, with or without a leading slash.
    pub path: String,
}

/// A request to read a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRead {
    /// The file.
    pub file: FilePath,
    /// Bytes to skip from the start, or from the end if `from_end` is set.
    pub offset: u64,
    /// Count `offset` back from the end.
    pub from_end: bool,
    /// Maximum number of bytes to read; `None` for no limit.
    pub limit: Option<u64>,
    /// Keep streaming new data until the reader disconnects, the file is removed, or the allocation stops.
    pub follow: bool,
}

/// A change to a followed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileEvent {
    /// The file was truncated or replaced. The stream continues from its start.
    Truncated,
    /// The file was deleted. The stream ends.
    Deleted,
}

impl FileEvent {
    /// The event's name in a stream frame.
    pub fn as_str(self) -> &'static str {
        match self {
            FileEvent::Truncated => "file truncated",
            FileEvent::Deleted => "file deleted",
        }
    }
}

/// A chunk of a file, or an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePiece {
    /// Byte offset of the chunk's end in the file.
    pub offset: u64,
    /// The chunk's bytes.
    pub data: Bytes,
    /// The event that preceded the chunk.
    pub event: Option<FileEvent>,
}
