//! OCI image layouts: local directories that store images by digest, as registries do.

use crate::{
    digest::Digest,
    error::ImageError,
    limits::{MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES},
    manifest::{self, Blob, Document, Manifest, Platform},
};
use std::{
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// Maximum nesting depth of image indexes.
const MAX_INDEX_DEPTH: usize = 4;

/// Opens a local regular file, without blocking on FIFOs or devices.
pub(crate) fn open(image: &str, path: &Path) -> Result<File, ImageError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => ImageError::NotFound { image: image.to_owned(), location: path.display().to_string() },
        _ => ImageError::Io { what: format!("open {} of image {image}", path.display()), source },
    };
    let file = OpenOptions::new().read(true).custom_flags(rustix::fs::OFlags::NONBLOCK.bits().cast_signed()).open(path).map_err(failed)?;
    let is_file = file.metadata().map_err(failed)?.is_file();
    if is_file {
        Ok(file)
    } else {
        Err(ImageError::Unusable { image: image.to_owned(), reason: format!("{} is not a file", path.display()) })
    }
}

fn read_bounded(image: &str, path: &Path, max_bytes: usize) -> Result<Vec<u8>, ImageError> {
    let mut content = Vec::new();
    let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX).saturating_add(1);
    let read = open(image, path)?.take(limit).read_to_end(&mut content);
    read.map_err(|source| ImageError::Io { what: format!("read {}", path.display()), source })?;
    if content.len() > max_bytes {
        return Err(ImageError::Unusable {
            image: image.to_owned(),
            reason: format!("{} has more than {max_bytes} bytes", path.display()),
        });
    }
    Ok(content)
}

/// The path of a blob in a layout.
pub(crate) fn blob_path(dir: &Path, digest: &Digest) -> PathBuf {
    dir.join("blobs/sha256").join(digest.hex())
}

fn read_blob(image: &str, dir: &Path, digest: &Digest, what: &str, max_bytes: usize) -> Result<Vec<u8>, ImageError> {
    let content = read_bounded(image, &blob_path(dir, digest), max_bytes)?;
    let found = Digest::of(&content);
    if found == *digest {
        return Ok(content);
    }
    Err(ImageError::Digest { image: image.to_owned(), what: what.to_owned(), found, expected: *digest })
}

/// Reads an image's manifest, the manifest's digest, and the configuration.
pub(crate) fn read(image: &str, dir: &Path, tag: Option<&str>, platform: &Platform) -> Result<(Manifest, Digest, Vec<u8>), ImageError> {
    let bad = |e| ImageError::manifest(image, &e);
    let index = read_bounded(image, &dir.join("index.json"), MAX_MANIFEST_BYTES)?;
    let mut next: Blob = match manifest::find_tag(&index, tag).map_err(bad)? {
        Ok(found) => found,
        // Several untagged entries may be one multi-platform image.
        Err(names) if tag.is_none() && names.iter().all(String::is_empty) => match manifest::parse(&index, platform).map_err(bad)? {
            Document::Index(found) => found,
            Document::Image(_) => {
                return Err(ImageError::Unusable { image: image.to_owned(), reason: "index.json is not an image index".to_owned() });
            }
        },
        Err(names) => {
            let names = names.iter().filter(|n| !n.is_empty()).map(String::as_str).collect::<Vec<_>>().join(", ");
            return Err(ImageError::Unusable { image: image.to_owned(), reason: format!("name one of its tags: {names}") });
        }
    };
    for _ in 0..MAX_INDEX_DEPTH {
        let content = read_blob(image, dir, &next.digest, "the manifest", MAX_MANIFEST_BYTES)?;
        match manifest::parse(&content, platform).map_err(bad)? {
            Document::Index(found) => next = found,
            Document::Image(manifest) => {
                let config = read_blob(image, dir, &manifest.config.digest, "the configuration", MAX_CONFIG_BYTES)?;
                return Ok((manifest, next.digest, config));
            }
        }
    }
    Err(ImageError::Unusable { image: image.to_owned(), reason: format!("more than {MAX_INDEX_DEPTH} nested image indexes") })
}
