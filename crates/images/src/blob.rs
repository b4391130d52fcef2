//! Partially downloaded blobs: a file next to the final path, hashed as it grows, which a restarted agent can resume.

use crate::{digest::Digest, error::ImageError};
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// A blob that is being fetched.
pub(crate) struct PartialBlob {
    file: File,
    path: PathBuf,
    hash: Context,
    bytes: u64,
}

fn io_error(what: &str, path: &Path, source: io::Error) -> ImageError {
    ImageError::Io { what: format!("{what} {}", path.display()), source }
}

impl PartialBlob {
    /// Opens or resumes the partial download of a blob of `size` bytes.
    pub(crate) fn open(path: &Path, size: u64) -> Result<Self, ImageError> {
        let mut options = OpenOptions::new();
        let file = options.read(true).append(true).create(true).mode(0o600).open(path).map_err(|e| io_error("open", path, e))?;
        let mut partial = Self { file, path: path.to_owned(), hash: Context::new(&SHA256), bytes: 0 };
        let mut chunk = vec![0; 64 << 10];
        loop {
            let n = partial.file.read(&mut chunk).map_err(|e| io_error("read", path, e))?;
            if n == 0 {
                break;
            }
            partial.hash.update(chunk.get(..n).unwrap_or_default());
            partial.bytes += n as u64;
        }
        // Start over if the file is larger than the blob: it must hold other data.
        if partial.bytes > size {
            partial.restart()?;
        }
        Ok(partial)
    }

    /// The number of bytes downloaded so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Discards the downloaded bytes.
    pub(crate) fn restart(&mut self) -> Result<(), ImageError> {
        self.file.set_len(0).map_err(|e| io_error("empty", &self.path, e))?;
        self.hash = Context::new(&SHA256);
        self.bytes = 0;
        Ok(())
    }

    /// Appends a chunk.
    pub(crate) fn write(&mut self, chunk: &Bytes) -> Result<(), ImageError> {
        self.file.write_all(chunk).map_err(|e| io_error("write", &self.path, e))?;
        self.hash.update(chunk);
        self.bytes += chunk.len() as u64;
        Ok(())
    }

    /// The digest of the bytes downloaded so far.
    pub(crate) fn digest(&self) -> Digest {
        Digest::from_hash(self.hash.clone())
    }

    /// Durably renames the file to `dest`.
    pub(crate) fn commit(self, dest: &Path) -> Result<(), ImageError> {
        self.file.sync_all().map_err(|e| io_error("write out", &self.path, e))?;
        fs::rename(&self.path, dest).map_err(|e| io_error("rename", &self.path, e))?;
        sync_parent_dir(dest)
    }

    /// Deletes the file, after a failed verification.
    pub(crate) fn discard(self) {
        drop(fs::remove_file(&self.path));
    }
}

/// Syncs the parent directory of `path`, making its directory entry durable.
pub(crate) fn sync_parent_dir(path: &Path) -> Result<(), ImageError> {
    let dir = path.parent().unwrap_or(Path::new("/"));
    floe_os::sync(dir).map_err(|e| io_error("write out", dir, e))
}

/// Writes a small file atomically and durably: readers never see partial content.
pub(crate) fn write_file(path: &Path, content: &[u8]) -> Result<(), ImageError> {
    floe_os::write_atomic(path, content, 0o600, floe_os::Durability::SyncFileAndDir).map_err(|e| io_error("write", path, e))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn partial_download_is_resumed() {
        let dir = tempfile::tempdir().unwrap();
        let (part, dest) = (dir.path().join("x.part"), dir.path().join("x"));
        PartialBlob::open(&part, 6).unwrap().write(&Bytes::from_static(b"abc")).unwrap();
        let mut resumed = PartialBlob::open(&part, 6).unwrap();
        assert_eq!(resumed.bytes(), 3);
        resumed.write(&Bytes::from_static(b"def")).unwrap();
        assert_eq!(resumed.digest(), Digest::of(b"abcdef"));
        resumed.commit(&dest).unwrap();
        assert_eq!(fs::read(&dest).unwrap(), b"abcdef");
        assert!(!part.exists());
    }

    #[test]
    fn oversized_partial_download_is_restarted() {
        let dir = tempfile::tempdir().unwrap();
        let part = dir.path().join("x.part");
        fs::write(&part, "too much").unwrap();
        let mut partial = PartialBlob::open(&part, 3).unwrap();
        assert_eq!(partial.bytes(), 0);
        partial.write(&Bytes::from_static(b"abc")).unwrap();
        assert_eq!((partial.digest(), fs::read(&part).unwrap().as_slice()), (Digest::of(b"abc"), &b"abc"[..]));
        partial.discard();
        assert!(!part.exists());
    }
}
