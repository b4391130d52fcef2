//! Replaces, syncs and removes files. Parent directories must be trusted: links in them are followed.

use floe_errors::IfExists;
use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

/// What a power loss may do to a file that was just written. A crash of the process alone loses nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file may be missing, empty or outdated afterwards.
    Unsynced,
    /// The write may be undone, but the file is never partial.
    SyncFile,
    /// The write survives.
    SyncFileAndDir,
}

/// Replaces a file atomically, by way of `PATH.new`. The umask applies to `mode`. Callers must serialize writes to one path.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    write_atomic_via(&path.with_added_extension("new"), path, bytes, mode, durability)
}

/// Like [`write_atomic`], with the temporary file at another path on the same file system.
pub fn write_atomic_via(temporary: &Path, path: &Path, bytes: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    // A leftover may have other permissions, or be a link.
    remove_file(temporary)?;
    let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;
    let written = file.write_all(bytes).and_then(|()| if durability == Durability::Unsynced { Ok(()) } else { file.sync_all() });
    if let Err(error) = written.and_then(|()| fs::rename(temporary, path)) {
        // If this fails too, the next write removes the file.
        let _ = fs::remove_file(temporary);
        return Err(error);
    }
    if durability == Durability::SyncFileAndDir { sync_parent(path) } else { Ok(()) }
}

/// Makes a file's content, or a directory's entries, durable.
pub fn sync(path: impl AsRef<Path>) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync(path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))
}

/// Creates a directory and its missing parents with mode 0700. Existing directories keep their modes.
pub fn create_private_dir(path: impl AsRef<Path>) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Removes a file if it exists.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    fs::remove_file(path).if_exists().map(drop)
}

/// Removes a directory tree if it exists.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    fs::remove_dir_all(path).if_exists().map(drop)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::{MetadataExt, symlink};

    #[test]
    fn write_replaces_links_without_following_them() {
        for durability in [Durability::Unsynced, Durability::SyncFile, Durability::SyncFileAndDir] {
            let dir = tempfile::tempdir().unwrap();
            let [path, leftover, other] = ["a.json", "a.json.new", "other"].map(|name| dir.path().join(name));
            fs::write(&other, "other").unwrap();
            symlink(&other, &path).unwrap();
            symlink(&other, &leftover).unwrap();
            write_atomic(&path, b"new", 0o600, durability).unwrap();
            assert_eq!([&path, &other].map(|path| fs::read_to_string(path).unwrap()), ["new", "other"]);
            assert_eq!(fs::symlink_metadata(&path).unwrap().mode() & 0o777, 0o600);
            assert!(!leftover.exists());
        }
    }

    #[test]
    fn failed_write_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        create_private_dir(&path).unwrap();
        assert_eq!(write_atomic(&path, b"new", 0o600, Durability::Unsynced).unwrap_err().kind(), io::ErrorKind::IsADirectory);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn removal_ignores_only_absence() {
        let dir = tempfile::tempdir().unwrap();
        assert!(remove_file(dir.path().join("missing")).is_ok());
        assert!(remove_dir_all(dir.path().join("missing")).is_ok());
        assert!(remove_file(dir.path()).is_err());
    }
}
