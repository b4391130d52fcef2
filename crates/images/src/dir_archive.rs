//! Tar archives for transferring directories between machines.
//!
//! Either end may be malicious. The packer descends through file descriptors and never follows a task's symlinks, and the unpacker treats
//! the archive as untrusted, as it does layers (see [`crate::unpack`]).

use crate::{
    error::LayerError,
    layer_dir::LayerDir,
    tarball,
    unpack::{NameMode, Unpacker},
};
use rustix::{
    fs::{Mode, OFlags, ResolveFlags},
    io::Errno,
};
use std::{
    fs::{self, File, Metadata},
    io::{self, Read, Write},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::{ffi::OsStrExt, fs::MetadataExt},
    },
    path::{Path, PathBuf},
};
use tar::{Builder, EntryType, Header};
use tokio_util::sync::CancellationToken;

/// Name of the final entry. An archive without it is truncated.
const END_MARKER: &str = "complete";

/// Failure to unpack a directory archive.
#[derive(Debug, thiserror::Error)]
pub enum DirArchiveError {
    /// The archive is truncated.
    #[error("it was truncated")]
    Truncated,
    /// The archive exceeds the size limit.
    #[error("it exceeds the limit of {0} bytes")]
    TooLarge(u64),
    /// The archive is invalid, or a disk operation failed.
    #[error("{0}")]
    Other(String),
}

/// Archives `dirs`, which are relative to `root`, recursively: directories, files and symlinks. Special files (FIFOs, sockets, devices),
/// mounts and missing directories are skipped.
///
/// # Errors
/// If reading a file or writing the archive fails.
pub fn pack_dirs(root: &Path, dirs: &[PathBuf], to: impl Write) -> io::Result<()> {
    let root = rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    let mut archive = Builder::new(to);
    let mut pending: Vec<PathBuf> = dirs.iter().rev().cloned().collect();
    while let Some(dir) = pending.pop() {
        let opened = match open_beneath(&root, &dir, OFlags::DIRECTORY) {
            Ok(opened) => File::from(opened),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => continue,
            Err(errno) => return Err(errno.into()),
        };
        archive.append_data(&mut header(&opened.metadata()?, EntryType::Directory, 0), &dir, io::empty())?;
        for entry in fs::read_dir(format!("/proc/self/fd/{}", opened.as_raw_fd()))? {
            let entry = entry?;
            let path = dir.join(entry.file_name());
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push(path);
            } else if kind.is_symlink() {
                let target = rustix::fs::readlinkat(&opened, entry.file_name(), Vec::new())?;
                let target = Path::new(std::ffi::OsStr::from_bytes(target.as_bytes()));
                archive.append_link(&mut header(&entry.metadata()?, EntryType::Symlink, 0), &path, target)?;
            } else if kind.is_file() {
                // Open non-blocking, because the file may have been replaced by a FIFO, which would block forever.
                let file = File::from(open_beneath(&root, &path, OFlags::NONBLOCK)?);
                let metadata = file.metadata()?;
                if metadata.is_file() {
                    let size = metadata.len();
                    archive.append_data(&mut header(&metadata, EntryType::Regular, size), &path, file.take(size))?;
                }
            }
        }
    }
    let mut end = base_header(EntryType::Regular, 0);
    archive.append_data(&mut end, END_MARKER, io::empty())?;
    archive.into_inner()?.flush()
}

fn open_beneath(root: &OwnedFd, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_XDEV;
    rustix::fs::openat2(root, path, flags | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW, Mode::empty(), resolve)
}

fn base_header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

fn header(metadata: &Metadata, kind: EntryType, size: u64) -> Header {
    let mut header = base_header(kind, size);
    header.set_mode(metadata.mode() & 0o7777);
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(u64::try_from(metadata.mtime()).unwrap_or(0));
    header
}

/// Extracts an archive written by [`pack_dirs`] into an empty directory. `budget` limits the total bytes, with each entry counting an extra
/// 512. After an error the directory's contents are unusable.
///
/// # Errors
/// If the archive is truncated, too large or malicious, a disk write fails, or `stop` is cancelled.
pub fn unpack_dirs(from: impl Read, into: &Path, budget: u64, stop: &CancellationToken) -> Result<(), DirArchiveError> {
    let failed = |error| match error {
        LayerError::Bomb => DirArchiveError::TooLarge(budget),
        // The tar reader reports truncation as corruption.
        LayerError::Corrupt(error) if error.kind() == io::ErrorKind::UnexpectedEof => DirArchiveError::Truncated,
        other => DirArchiveError::Other(other.to_string()),
    };
    let mut unpacker = Unpacker {
        layer_dir: LayerDir::open(into, &[]).map_err(failed)?,
        stop,
        remaining: budget,
        name_mode: NameMode::Literal,
        keep_setuid: false,
    };
    tarball::for_each(from, |item| unpacker.apply(item)).map_err(failed)?;
    match fs::remove_file(into.join(END_MARKER)) {
        Ok(()) => Ok(()),
        Err(_) => Err(DirArchiveError::Truncated),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    fn dirs() -> Vec<PathBuf> {
        vec!["alloc/data".into(), "t/local".into(), "gone/local".into()]
    }

    fn unpacked(archive: &[u8], budget: u64) -> (tempfile::TempDir, Result<(), DirArchiveError>) {
        let dir = tempfile::tempdir().unwrap();
        let result = unpack_dirs(archive, dir.path(), budget, &CancellationToken::new());
        (dir, result)
    }

    fn packed(root: &Path) -> Vec<u8> {
        let mut archive = Vec::new();
        pack_dirs(root, &dirs(), &mut archive).unwrap();
        archive
    }

    fn source() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("alloc/data/deep")).unwrap();
        fs::create_dir_all(at("t/local/.wh.x")).unwrap();
        fs::create_dir_all(at("alloc/logs")).unwrap();
        fs::write(at("alloc/logs/t.stdout.0"), "not kept").unwrap();
        fs::write(at("alloc/data/deep/file"), "rows").unwrap();
        fs::write(at("alloc/data").join("n".repeat(200)), "long").unwrap();
        fs::set_permissions(at("alloc/data/deep/file"), fs::Permissions::from_mode(0o640)).unwrap();
        chown(at("alloc/data/deep/file"), Some(999), Some(998)).unwrap();
        symlink("/etc/passwd", at("alloc/data/link")).unwrap();
        mkfifo(&at("t/local/pipe"));
        dir
    }

    fn mkfifo(path: &Path) {
        rustix::fs::mknodat(rustix::fs::CWD, path, rustix::fs::FileType::Fifo, Mode::RUSR, 0).unwrap();
    }

    #[test]
    fn dirs_round_trip_unchanged() {
        let source = source();
        let (dir, result) = unpacked(&packed(source.path()), 1 << 20);
        result.unwrap();
        let at = |name: &str| dir.path().join(name);
        assert_eq!(fs::read_to_string(at("alloc/data/deep/file")).unwrap(), "rows");
        assert_eq!(fs::read_to_string(at("alloc/data").join("n".repeat(200))).unwrap(), "long");
        let metadata = fs::metadata(at("alloc/data/deep/file")).unwrap();
        assert_eq!((metadata.mode() & 0o7777, metadata.uid(), metadata.gid()), (0o640, 999, 998));
        assert_eq!(fs::read_link(at("alloc/data/link")).unwrap(), Path::new("/etc/passwd"));
        assert!(at("t/local/.wh.x").is_dir(), "whiteout names are not special here");
        for skipped in ["alloc/logs", "t/local/pipe", "complete", "gone"] {
            assert!(!at(skipped).exists(), "{skipped}");
        }
    }

    #[test]
    fn truncated_archive_is_refused_at_any_length() {
        let whole = packed(source().path());
        for end in (0..whole.len() - 1_024).step_by(256) {
            let (_dir, result) = unpacked(&whole[..end], 1 << 20);
            assert!(matches!(result, Err(DirArchiveError::Truncated | DirArchiveError::Other(_))), "{end}: {result:?}");
        }
    }

    #[test]
    fn oversized_and_escaping_archives_are_refused() {
        let source = tempfile::tempdir().unwrap();
        fs::create_dir_all(source.path().join("t/local")).unwrap();
        fs::write(source.path().join("t/local/a"), vec![0; 10_000]).unwrap();
        let archive = packed(source.path());
        // Three entries: the directory, the file and the end marker.
        unpacked(&archive, 10_000 + 3 * 512).1.unwrap();
        assert!(matches!(unpacked(&archive, 10_000 + 3 * 512 - 1).1, Err(DirArchiveError::TooLarge(_))));

        let outside = tempfile::tempdir().unwrap();
        let mut malicious = Builder::new(Vec::new());
        malicious.append_link(&mut base_header(EntryType::Symlink, 0), "t", outside.path()).unwrap();
        malicious.append_data(&mut base_header(EntryType::Regular, 1), "t/file", &b"x"[..]).unwrap();
        let (_dir, result) = unpacked(&malicious.into_inner().unwrap(), 1 << 20);
        assert!(result.is_err() || fs::read_dir(outside.path()).unwrap().count() == 0);
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn packing_does_not_follow_symlinks() {
        let (source, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir_all(source.path().join("alloc")).unwrap();
        fs::write(outside.path().join("secret"), "secret").unwrap();
        symlink(outside.path(), source.path().join("alloc/data")).unwrap();
        let archive = packed(source.path());
        assert!(!archive.windows(6).any(|w| w == b"secret"));
        unpacked(&archive, 1 << 20).1.unwrap();
    }
}
