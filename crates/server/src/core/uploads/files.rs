//! A server's blobs: one file for each, named `NAMESPACE.HEX`. An incomplete blob has the suffix `.part`, and gets its name only after its
//! digest is verified and it is on disk. All functions block.

use super::StoreError;
use floe_model::{
    Namespace,
    upload::{Blob, digest_hex, format_digest},
};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, Write},
    path::{Path, PathBuf},
};

/// The space that uploads leave free for the Raft log, as (percent, bytes). The smaller one applies.
const RESERVE: (u64, u64) = (10, 4 << 30);
const PARTIAL: &str = ".part";

#[derive(Clone)]
pub(super) struct BlobFiles {
    pub(super) dir: PathBuf,
}

/// The name of a blob's file.
pub(super) fn file_name(namespace: &Namespace, digest: &str) -> Result<String, StoreError> {
    let is_safe = namespace.as_str().bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    let hex = digest_hex(digest).filter(|_| is_safe);
    hex.map(|hex| format!("{namespace}.{hex}")).ok_or_else(|| StoreError::Invalid("invalid namespace or digest".to_owned()))
}

/// The name of the blob that a file belongs to.
pub(super) fn blob_name(file: &str) -> &str {
    file.strip_suffix(PARTIAL).unwrap_or(file)
}

fn length(path: &Path) -> io::Result<Option<u64>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(|metadata| Some(metadata.len())),
    }
}

impl BlobFiles {
    /// The path of a complete blob.
    pub(super) fn path(&self, namespace: &Namespace, digest: &str) -> Result<PathBuf, StoreError> {
        Ok(self.dir.join(file_name(namespace, digest)?))
    }

    /// Where an incomplete blob continues; `None` if it is complete. A file of another size is damaged, and counts as absent.
    pub(super) fn resume_at(&self, namespace: &Namespace, blob: &Blob) -> Result<Option<u64>, StoreError> {
        let name = file_name(namespace, &blob.digest)?;
        if length(&self.dir.join(&name))? == Some(blob.size) {
            return Ok(None);
        }
        Ok(Some(length(&self.dir.join(name + PARTIAL))?.filter(|length| *length <= blob.size).unwrap_or(0)))
    }

    /// Checks that `bytes` more would leave the reserve free.
    pub(super) fn check_space(&self, bytes: u64) -> Result<(), StoreError> {
        floe_os::create_private_dir(&self.dir)?;
        let stat = nix::sys::statvfs::statvfs(&self.dir).map_err(io::Error::from)?;
        let [total, available] = [stat.blocks(), stat.blocks_available()].map(|blocks| blocks.saturating_mul(stat.fragment_size()));
        let reserve = (total / 100 * RESERVE.0).min(RESERVE.1);
        if bytes > available.saturating_sub(reserve) { Err(StoreError::Full { needed: bytes, available, reserve }) } else { Ok(()) }
    }

    /// Appends a chunk if the blob continues at `offset`. Returns the new length, which is the blob's size once it is stored.
    pub(super) fn append(&self, namespace: &Namespace, blob: &Blob, offset: u64, chunk: &[u8]) -> Result<u64, StoreError> {
        let end = offset.checked_add(chunk.len() as u64).filter(|end| *end <= blob.size);
        let end = end.ok_or_else(|| StoreError::Invalid(format!("the content is longer than its declared {} bytes", blob.size)))?;
        if self.resume_at(namespace, blob)?.is_none() {
            return Ok(blob.size);
        }
        self.check_space(chunk.len() as u64)?;
        let name = file_name(namespace, &blob.digest)?;
        let partial = self.dir.join(format!("{name}{PARTIAL}"));
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(&partial)?;
        file.lock()?;
        // Look again: another writer may have had the lock, and renamed this very file.
        match self.resume_at(namespace, blob)? {
            Some(stored) if stored == offset && is_same_file(&file, &partial) => file.set_len(offset)?,
            // A blob whose bytes have all arrived is not stored until it is verified.
            stored => return Ok(stored.map_or(blob.size, |stored| stored.min(blob.size.saturating_sub(1)))),
        }
        file.write_all(chunk)?;
        if end == blob.size {
            let found = digest_of(&mut file)?;
            if found != blob.digest {
                fs::remove_file(&partial)?;
                return Err(StoreError::WrongDigest { expected: blob.digest.clone(), found });
            }
            file.sync_all()?;
            fs::rename(&partial, self.dir.join(name))?;
            floe_os::sync(&self.dir)?;
        }
        Ok(end)
    }

    /// Deletes a stored blob if its content no longer has its digest. Returns whether it did.
    pub(super) fn discard_if_damaged(&self, namespace: &Namespace, digest: &str) -> Result<bool, StoreError> {
        let path = self.path(namespace, digest)?;
        let mut file = File::open(&path)?;
        let is_damaged = digest_of(&mut file)? != digest && is_same_file(&file, &path);
        Ok(is_damaged && fs::remove_file(path).map(|()| true)?)
    }

    /// Gives a namespace the blob of another as a hard link, if that one is here and intact.
    pub(super) fn link(&self, from: &Namespace, to: &Namespace, blob: &Blob) -> Result<(), StoreError> {
        let path = self.path(to, &blob.digest)?;
        if length(&path)?.is_some() || self.resume_at(from, blob)?.is_some() || self.discard_if_damaged(from, &blob.digest)? {
            return Ok(());
        }
        fs::hard_link(self.path(from, &blob.digest)?, path)?;
        Ok(floe_os::sync(&self.dir)?)
    }

    /// The names of all files.
    pub(super) fn list(&self) -> io::Result<BTreeSet<String>> {
        match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        }
    }
}

fn is_same_file(file: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    matches!((file.metadata(), fs::metadata(path)), (Ok(open), Ok(named)) if open.ino() == named.ino())
}

fn digest_of(file: &mut File) -> io::Result<String> {
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 256 << 10]);
    file.rewind()?;
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(format_digest(&hash.finalize())),
            read => hash.update(buffer.get(..read).unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_blob_resumes_and_is_stored_only_with_the_right_digest() {
        let dir = tempfile::tempdir().unwrap();
        let (files, team) = (BlobFiles { dir: dir.path().join("uploads") }, Namespace::new("team"));
        let blob = Blob { digest: format_digest(&Sha256::digest(b"abcdef")), size: 6 };
        assert_eq!(files.append(&team, &blob, 0, b"abc").unwrap(), 3);
        assert_eq!(files.append(&team, &blob, 0, b"abc").unwrap(), 3, "a repeated chunk is ignored");
        assert_eq!(files.resume_at(&team, &blob).unwrap(), Some(3));
        assert!(matches!(files.append(&team, &blob, 3, b"defg"), Err(StoreError::Invalid(_))));
        assert!(matches!(files.append(&team, &blob, 3, b"xyz"), Err(StoreError::WrongDigest { .. })));
        assert_eq!(files.list().unwrap(), BTreeSet::new());

        // As after a crash between the last write and the check.
        fs::write(files.dir.join(file_name(&team, &blob.digest).unwrap() + PARTIAL), b"abcdef").unwrap();
        assert!(files.append(&team, &blob, 0, b"abcdef").unwrap() < 6);
        assert_eq!(files.resume_at(&team, &blob).unwrap(), Some(6));
        assert_eq!(files.append(&team, &blob, 6, b"").unwrap(), 6);
        assert_eq!(files.resume_at(&team, &blob).unwrap(), None);
        assert_eq!(files.resume_at(&Namespace::new("other"), &blob).unwrap(), Some(0));
        assert!(files.append(&Namespace::new("../x"), &blob, 0, b"abc").is_err());
        assert!(matches!(files.check_space(u64::MAX), Err(StoreError::Full { .. })));
    }
}
