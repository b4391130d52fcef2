//! Archives that are no layers, for who puts their entries somewhere else.

use crate::{decompress::Unpacked, error::LayerError, manifest::Packing, tarball};
use std::io::Read;
use tar::EntryType;

/// What an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A folder.
    Folder,
    /// A file.
    File,
    /// A symbolic link to [`ArchiveEntry::link`].
    Link,
    /// Another name of the file [`ArchiveEntry::link`], which came before.
    SameFile,
    /// A pipe or a device.
    Special,
}

/// An entry of an archive. Nothing of it was checked.
pub struct ArchiveEntry<'a> {
    /// Its path as it is written.
    pub path: Vec<u8>,
    /// Where a link leads.
    pub link: Vec<u8>,
    /// What it is.
    pub kind: EntryKind,
    /// Its permissions.
    pub mode: u32,
    /// As many bytes must be in it: fewer come of an archive that was cut off.
    pub size: u64,
    /// What is in it.
    pub content: &'a mut dyn Read,
}

/// Calls `take` for each entry of a tar archive, at most [`crate::MAX_ENTRIES`] times.
///
/// # Errors
/// In words, when it is damaged or odd, or `take` does not want an entry.
pub fn read_tar(archive: impl Read, mut take: impl FnMut(ArchiveEntry<'_>) -> Result<(), String>) -> Result<(), String> {
    let each = |item: tarball::Item<'_>| {
        let kind = match item.kind {
            EntryType::Directory => EntryKind::Folder,
            EntryType::Regular | EntryType::Continuous => EntryKind::File,
            EntryType::Symlink => EntryKind::Link,
            EntryType::Link => EntryKind::SameFile,
            EntryType::Fifo | EntryType::Char | EntryType::Block => EntryKind::Special,
            other => return Err(LayerError::Odd(format!("not supported yet: an entry of kind {:?}", char::from(other.as_byte())))),
        };
        take(ArchiveEntry { path: item.path, link: item.link, kind, mode: item.mode, size: item.size, content: item.content })
            .map_err(LayerError::Odd)
    };
    tarball::each(archive, each).map_err(|e| e.to_string())
}

/// Unpacks gzip, all members of it.
pub fn gunzip<'a>(packed: impl Read + 'a) -> impl Read + 'a {
    Unpacked::new(packed, Packing::Gzip)
}

/// Unpacks Zstandard, all frames of it.
pub fn unzstd<'a>(packed: impl Read + 'a) -> impl Read + 'a {
    Unpacked::new(packed, Packing::Zstd)
}
