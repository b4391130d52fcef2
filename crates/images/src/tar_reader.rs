//! Reads tar archives other than layers, for callers that extract the entries themselves.

use crate::{decompress::Decompressor, error::LayerError, manifest::LayerFormat, tarball};
use std::io::Read;
use tar::EntryType;

/// The type of a tar entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A directory.
    Dir,
    /// A regular file.
    File,
    /// A symbolic link to [`ArchiveEntry::link`].
    Symlink,
    /// A hard link to the earlier entry [`ArchiveEntry::link`].
    HardLink,
    /// A FIFO or a device.
    Special,
}

/// An unvalidated tar entry.
pub struct ArchiveEntry<'a> {
    /// The raw path.
    pub path: Vec<u8>,
    /// The link target.
    pub link: Vec<u8>,
    /// The entry type.
    pub kind: EntryKind,
    /// The permission bits.
    pub mode: u32,
    /// The declared size in bytes. Shorter content means that the archive is truncated.
    pub size: u64,
    /// The content.
    pub content: &'a mut dyn Read,
}

/// Calls `visit` for each entry of a tar archive, at most [`crate::MAX_ENTRIES`] times.
///
/// # Errors
/// A message, if the archive is corrupt or unsupported, or `visit` rejects an entry.
pub fn read_tar(archive: impl Read, mut visit: impl FnMut(ArchiveEntry<'_>) -> Result<(), String>) -> Result<(), String> {
    let convert = |item: tarball::Entry<'_>| {
        let kind = match item.kind {
            EntryType::Directory => EntryKind::Dir,
            EntryType::Regular | EntryType::Continuous => EntryKind::File,
            EntryType::Symlink => EntryKind::Symlink,
            EntryType::Link => EntryKind::HardLink,
            EntryType::Fifo | EntryType::Char | EntryType::Block => EntryKind::Special,
            other => return Err(LayerError::Invalid(format!("not supported yet: an entry of kind {:?}", char::from(other.as_byte())))),
        };
        visit(ArchiveEntry { path: item.path, link: item.link, kind, mode: item.mode, size: item.size, content: item.content })
            .map_err(LayerError::Invalid)
    };
    tarball::for_each(archive, convert).map_err(|e| e.to_string())
}

/// Decompresses all members of a gzip stream.
pub fn gunzip<'a>(compressed: impl Read + 'a) -> impl Read + 'a {
    Decompressor::new(compressed, LayerFormat::Gzip)
}

/// Decompresses all frames of a Zstandard stream.
pub fn unzstd<'a>(compressed: impl Read + 'a) -> impl Read + 'a {
    Decompressor::new(compressed, LayerFormat::Zstd)
}
