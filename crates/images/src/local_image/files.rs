//! The files of an image source, in a tar archive or in a directory.

use super::ReadImageError;
use crate::{
    archive::{Members, Span, detect_format},
    decompress::Decompressor,
    error::{ImageError, LayerError},
    layer, layout,
    limits::MAX_CONFIG_BYTES,
};
use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    path::PathBuf,
};
use tokio_util::sync::CancellationToken;

/// The magic bytes of compression formats that floe does not read, and the programs that do.
const OTHER_COMPRESSION: [(&[u8], &str); 2] = [(b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];
/// The position of `ustar` in a tar header.
const TAR_MAGIC_OFFSET: u64 = 257;

/// The files of a `docker save` archive, an OCI archive or an OCI layout.
pub struct ImageFiles(Location);

enum Location {
    Dir(PathBuf),
    Archive(Members),
}

/// Wraps an archive in the decompressor that its first bytes call for.
///
/// # Errors
/// If the archive cannot be read, or its compression is neither gzip nor Zstandard.
pub fn decompress_archive<'a>(mut archive: impl Read + 'a) -> Result<impl Read + 'a, ReadImageError> {
    let mut magic = Vec::new();
    archive.by_ref().take(5).read_to_end(&mut magic)?;
    if let Some((_, program)) = OTHER_COMPRESSION.iter().find(|(start, _)| magic.starts_with(start)) {
        return Err(ReadImageError::Invalid(format!("it is compressed with {program}; use {program} -dc FILE | floe image push -")));
    }
    let format = detect_format(magic.get(..4).unwrap_or_default());
    Ok(Decompressor::new(io::Cursor::new(magic).chain(archive), format))
}

impl ImageFiles {
    /// The files in a directory.
    pub fn in_dir(dir: PathBuf) -> Self {
        Self(Location::Dir(dir))
    }

    /// Whether a regular file starts like an uncompressed tar archive.
    pub fn is_plain_archive(file: &File) -> bool {
        let mut magic = [0; 5];
        file.read_exact_at(&mut magic, TAR_MAGIC_OFFSET).is_ok() && &magic == b"ustar"
    }

    /// Indexes an uncompressed tar archive. Blocks on disk I/O.
    ///
    /// # Errors
    /// If the file is not a complete tar archive.
    pub fn in_archive(file: File) -> Result<Self, ReadImageError> {
        let (is_tar, size) = (Self::is_plain_archive(&file), file.metadata()?.len());
        if size == 0 {
            return Err(ReadImageError::Invalid("it is empty".to_owned()));
        }
        let reason = match Members::index(&Span::whole(file), &CancellationToken::new()) {
            Ok(members) => return Ok(Self(Location::Archive(members))),
            Err(LayerError::Corrupt(_)) if !is_tar => "it is not a tar archive; create one with docker save or podman save".to_owned(),
            Err(LayerError::Corrupt(error)) => format!("it is truncated or damaged: {error}; save or copy it again"),
            Err(error) => format!("{error}; create an image archive with docker save or podman save"),
        };
        Err(ReadImageError::Invalid(reason))
    }

    /// Opens a file. `None` if it does not exist.
    pub(super) fn get(&self, name: &str) -> Result<Option<Span>, ReadImageError> {
        let path = layer::path(name.as_bytes()).map_err(|e| ReadImageError::Invalid(e.to_string()))?;
        match &self.0 {
            Location::Archive(members) => Ok(members.get(&path)),
            Location::Dir(dir) => match layout::open(&dir.display().to_string(), &dir.join(path)) {
                Ok(file) => Ok(Some(Span::of_file(file)?)),
                Err(ImageError::NotFound { .. }) => Ok(None),
                Err(error) => Err(ReadImageError::Invalid(error.to_string())),
            },
        }
    }

    /// Reads a manifest, an index or a configuration. `None` if it does not exist.
    pub(super) fn document(&self, name: &str) -> Result<Option<Vec<u8>>, ReadImageError> {
        let Some(mut span) = self.get(name)? else { return Ok(None) };
        if span.size() > MAX_CONFIG_BYTES as u64 {
            return Err(ReadImageError::Invalid(format!("its file {name} has more than {MAX_CONFIG_BYTES} bytes")));
        }
        let mut content = Vec::new();
        span.read_to_end(&mut content)?;
        Ok(Some(content))
    }
}
