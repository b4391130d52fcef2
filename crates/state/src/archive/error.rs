//! Archive errors.

use super::{FORMAT, MAX_ARCHIVE_BYTES};
use crate::encode::DecodeError;

/// A failure to write or read an archive. An unreadable archive is rejected as a whole.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file does not start with the archive magic.
    #[error("read snapshot: this is not a floe snapshot{}", hint(.0))]
    BadMagic(Vec<u8>),
    /// Written by a newer build.
    #[error("read snapshot: it was written in format {0}, but this build reads up to {FORMAT}; use a newer floe")]
    FutureFormat(u32),
    /// The file is truncated or corrupt.
    #[error("read snapshot: it is cut off or damaged: {0}; use another copy")]
    Damaged(&'static str),
    /// The file exceeds the archive size limit.
    #[error("read snapshot: it has {bytes} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The file size.
        bytes: u64,
        /// [`MAX_ARCHIVE_BYTES`]
        limit: u64,
    },
    /// The state does not fit into an archive.
    #[error("write snapshot: the state takes {bytes} bytes, more than the limit of {limit}")]
    StateTooLarge {
        /// The encoded size.
        bytes: u64,
        /// [`super::MAX_BODY_BYTES`] before compression, [`MAX_ARCHIVE_BYTES`] after.
        limit: u64,
    },
    /// The temporary storage for a new archive failed.
    #[error("write snapshot: its temporary file in the data directory: {0}")]
    Spool(#[from] std::io::Error),
    /// The archived state cannot be decoded.
    #[error("read snapshot")]
    State(#[from] DecodeError),
    /// The file is intact, but its metadata does not match its content.
    #[error("read snapshot: it says that its {field} is {claimed}, but that is {found}; use another copy")]
    MetadataMismatch {
        /// The mismatched property.
        field: &'static str,
        /// The value in the metadata.
        claimed: String,
        /// The actual value.
        found: String,
    },
}

impl ArchiveError {
    pub(super) fn too_large(bytes: usize) -> Self {
        Self::TooLarge { bytes: bytes as u64, limit: MAX_ARCHIVE_BYTES as u64 }
    }
}

/// Guesses the file type from its first bytes, for the error message.
fn hint(first: &[u8]) -> &'static str {
    match first {
        [] => " (it is empty)",
        [0x1f, 0x8b, ..] => " (it is a gzip file; snapshots of Nomad cannot be restored)",
        _ if first.starts_with(b"floesnap") => " but a server's own, from its data folder; make one with floe operator snapshot save",
        _ => "",
    }
}
