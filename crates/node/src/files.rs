//! Safe reads and writes inside a task's directories.
//!
//! The client runs as root, and a task may have put anything there, symlinks in particular. Every path is therefore resolved beneath a
//! descriptor of the directory, without following symlinks.

use nix::{
    errno::Errno,
    fcntl::{OFlag, OpenHow, ResolveFlag, openat2, renameat},
    sys::stat::{Mode, fchmod, mkdirat},
    unistd::{Gid, Uid, UnlinkatFlags, fchown, fsync, unlinkat},
};
use std::{
    ffi::OsStr,
    fs::File,
    io::{ErrorKind, Read, Write},
    os::fd::{AsFd, OwnedFd},
    path::{Component, Path},
};

/// A failure to write a file.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The path escapes the task directory.
    #[error("{0:?} is not below the task's directory: give a relative path without \"..\"")]
    PathEscape(String),
    /// A system call failed, for example because of a symlink in the path.
    #[error("write {path}: {source}{}", if matches!(.source, Errno::ELOOP | Errno::ENOTDIR) { " (a symbolic link or a file is in the way)" } else { "" })]
    Syscall {
        /// The path within the task directory.
        path: String,
        /// The cause.
        #[source]
        source: Errno,
    },
    /// Writing the content failed.
    #[error("write {path}: {source}")]
    Io {
        /// The path within the task directory.
        path: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

impl WriteError {
    /// Whether the write failed for lack of space, and may succeed later.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            WriteError::PathEscape(_) => false,
            WriteError::Syscall { source, .. } => matches!(source, Errno::ENOSPC | Errno::EDQUOT),
            WriteError::Io { source, .. } => matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded),
        }
    }
}

/// A failure to read a file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The path escapes the task directory.
    #[error("{0:?} is not below the task's directory: give a relative path without \"..\"")]
    PathEscape(String),
    /// A system call failed, for example because of a symlink in the path.
    #[error("read {path}: {source}{}", if matches!(.source, Errno::ELOOP | Errno::ENOTDIR) { " (a symbolic link or a file is in the way)" } else { "" })]
    Syscall {
        /// The path within the task directory.
        path: String,
        /// The cause.
        #[source]
        source: Errno,
    },
    /// The path is not a regular file.
    #[error("read {0}: it is not a file")]
    NotAFile(String),
    /// The file exceeds the size limit.
    #[error("read {path}: it has more than {max_bytes} bytes")]
    TooLarge {
        /// The path within the task directory.
        path: String,
        /// The limit in bytes.
        max_bytes: usize,
    },
    /// Reading failed, or the content is not UTF-8.
    #[error("read {path}: {source}")]
    Io {
        /// The path within the task directory.
        path: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// The mode and ownership of a file to write.
#[derive(Clone, Copy, Debug)]
pub struct Attributes {
    /// Permission bits.
    pub mode: u32,
    /// The owner; root by default.
    pub uid: Option<u32>,
    /// The group; root by default.
    pub gid: Option<u32>,
}

const BENEATH: ResolveFlag = ResolveFlag::RESOLVE_BENEATH.union(ResolveFlag::RESOLVE_NO_SYMLINKS).union(ResolveFlag::RESOLVE_NO_MAGICLINKS);

/// Opens `name` below `dir`, without following a symlink.
pub fn open_beneath(dir: &OwnedFd, name: &OsStr, flags: OFlag, mode: Mode) -> nix::Result<OwnedFd> {
    openat2(dir.as_fd(), name, OpenHow::new().flags(flags | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW).mode(mode).resolve(BENEATH))
}

/// Splits a relative path into its components. Returns `None` if it is empty or absolute, or contains `..`.
pub fn components(relative: &str) -> Option<Vec<&OsStr>> {
    let mut components = Vec::new();
    for component in Path::new(relative).components() {
        match component {
            Component::Normal(name) => components.push(name),
            Component::CurDir => {}
            Component::RootDir | Component::ParentDir | Component::Prefix(_) => return None,
        }
    }
    Some(components).filter(|n| !n.is_empty())
}

/// Reads the text file `relative` beneath `base`, up to `max_bytes`. Returns `None` if it does not exist.
pub fn read_beneath(base: &Path, relative: &str, max_bytes: usize) -> Result<Option<String>, ReadError> {
    let path = || relative.to_owned();
    let syscall_error = |source| ReadError::Syscall { path: path(), source };
    let io_error = |source| ReadError::Io { path: path(), source };
    let components = components(relative).ok_or_else(|| ReadError::PathEscape(path()))?;
    let normalized: std::path::PathBuf = components.into_iter().collect();
    let root = nix::fcntl::open(base, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty()).map_err(syscall_error)?;
    // Open without blocking, or a FIFO would make the call wait for a writer.
    let file = match open_beneath(&root, normalized.as_os_str(), OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()) {
        Ok(fd) => File::from(fd),
        Err(Errno::ENOENT) => return Ok(None),
        Err(e) => return Err(syscall_error(e)),
    };
    if !file.metadata().map_err(io_error)?.is_file() {
        return Err(ReadError::NotAFile(path()));
    }
    let mut text = String::new();
    let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX).saturating_add(1);
    file.take(limit).read_to_string(&mut text).map_err(io_error)?;
    if text.len() > max_bytes { Err(ReadError::TooLarge { path: path(), max_bytes }) } else { Ok(Some(text)) }
}

/// Atomically writes `content` to `relative` beneath `base`: a reader sees either the old file or the new one.
pub fn write_beneath(base: &Path, relative: &str, content: &[u8], attributes: Attributes) -> Result<(), WriteError> {
    let syscall_error = |source| WriteError::Syscall { path: relative.to_owned(), source };
    let components = components(relative).ok_or_else(|| WriteError::PathEscape(relative.to_owned()))?;
    let (file, parents) = components.split_last().ok_or_else(|| WriteError::PathEscape(relative.to_owned()))?;
    let root = nix::fcntl::open(base, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty()).map_err(syscall_error)?;
    let mut dir = root;
    for name in parents {
        match mkdirat(dir.as_fd(), *name, Mode::from_bits_truncate(0o755)) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(e) => return Err(syscall_error(e)),
        }
        dir = open_beneath(&dir, name, OFlag::O_DIRECTORY, Mode::empty()).map_err(syscall_error)?;
    }
    replace(&dir, file, content, attributes, relative)
}

/// Atomically replaces the file `name` in `dir`. `relative` is its path in errors.
pub fn replace(dir: &OwnedFd, name: &OsStr, content: &[u8], attributes: Attributes, relative: &str) -> Result<(), WriteError> {
    let syscall_error = |source| WriteError::Syscall { path: relative.to_owned(), source };
    let mut temporary = OsStr::new(".").to_owned();
    temporary.push(name);
    temporary.push(".floe-new");
    match unlinkat(dir.as_fd(), temporary.as_os_str(), UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => {}
        Err(e) => return Err(syscall_error(e)),
    }
    let fd = open_beneath(dir, &temporary, OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY, Mode::from_bits_truncate(0o600))
        .map_err(syscall_error)?;
    let write = || -> Result<(), WriteError> {
        let mut file = File::from(fd);
        file.write_all(content).map_err(|source| WriteError::Io { path: relative.to_owned(), source })?;
        if attributes.uid.is_some() || attributes.gid.is_some() {
            fchown(&file, attributes.uid.map(Uid::from_raw), attributes.gid.map(Gid::from_raw)).map_err(syscall_error)?;
        }
        fchmod(&file, Mode::from_bits_truncate(attributes.mode & 0o7777)).map_err(syscall_error)?;
        // Sync the file and its directory: the write is recorded as done and is not repeated after a power failure.
        fsync(&file).map_err(syscall_error)?;
        renameat(dir.as_fd(), temporary.as_os_str(), dir.as_fd(), name).and_then(|()| fsync(dir)).map_err(syscall_error)
    };
    let result = write();
    if result.is_err() {
        // Best-effort removal of the partial file.
        let _ = unlinkat(dir.as_fd(), temporary.as_os_str(), UnlinkatFlags::NoRemoveDir);
    }
    result
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use crate::swap::while_swapped;
    use std::os::unix::fs::{PermissionsExt, symlink};

    const ATTRIBUTES: Attributes = Attributes { mode: 0o640, uid: None, gid: None };

    #[test]
    fn write_creates_parent_dirs_and_sets_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        write_beneath(dir.path(), "local/www/./index.html", b"one", ATTRIBUTES).unwrap();
        write_beneath(dir.path(), "local/www/index.html", b"two", ATTRIBUTES).unwrap();
        let path = dir.path().join("local/www/index.html");
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn reads_are_size_limited_and_cannot_escape() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        std::fs::write(dir.path().join("sub/file"), "12345678").unwrap();
        std::fs::write(outside.path().join("secret"), "secret").unwrap();
        let read = |path: &str| read_beneath(dir.path(), path, 8);
        assert_eq!(read("sub/./file").unwrap().as_deref(), Some("12345678"));
        assert_eq!(read("sub/none").unwrap(), None);
        assert!(matches!(read_beneath(dir.path(), "sub/file", 7), Err(ReadError::TooLarge { .. })));
        for path in ["../x", "/etc/passwd", "sub/../../x", ""] {
            assert!(matches!(read(path), Err(ReadError::PathEscape(_))), "{path}");
        }
        symlink(outside.path(), dir.path().join("link")).unwrap();
        symlink(outside.path().join("secret"), dir.path().join("sub/link")).unwrap();
        for path in ["link/secret", "sub/link"] {
            let error = read(path).unwrap_err().to_string();
            assert!(error.contains("symbolic link"), "{path}: {error}");
        }
        assert!(matches!(read("sub"), Err(ReadError::NotAFile(_))));
        nix::unistd::mkfifo(&dir.path().join("pipe"), Mode::S_IRWXU).unwrap();
        assert!(matches!(read("pipe"), Err(ReadError::NotAFile(_))), "opening a FIFO must not block");
        std::fs::write(dir.path().join("bytes"), [0xff, 0xfe]).unwrap();
        assert!(matches!(read("bytes"), Err(ReadError::Io { .. })));
    }

    #[test]
    fn writes_cannot_escape_the_dir() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for path in ["../x", "/etc/x", "a/../../x", "", ".", ".."] {
            assert!(matches!(write_beneath(dir.path(), path, b"x", ATTRIBUTES), Err(WriteError::PathEscape(_))), "{path}");
        }
        symlink(outside.path(), dir.path().join("link")).unwrap();
        symlink(outside.path().join("target"), dir.path().join("file")).unwrap();
        symlink(outside.path().join("target"), dir.path().join(".file.floe-new")).unwrap();
        let error = write_beneath(dir.path(), "link/x", b"x", ATTRIBUTES).unwrap_err();
        assert!(error.to_string().contains("symbolic link"), "{error}");
        // A symlink at the destination is replaced, not followed.
        write_beneath(dir.path(), "file", b"x", ATTRIBUTES).unwrap();
        assert!(!dir.path().join("file").is_symlink());
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    }
    #[test]
    fn racing_symlink_swap_cannot_escape() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        symlink(outside.path(), dir.path().join("link")).unwrap();
        while_swapped(&dir.path().join("sub"), &dir.path().join("link"), || {
            write_beneath(dir.path(), "sub/file", b"x", ATTRIBUTES).is_ok()
        });
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
        std::fs::write(outside.path().join("file"), "secret").unwrap();
        while_swapped(&dir.path().join("sub"), &dir.path().join("link"), || match read_beneath(dir.path(), "sub/file", 10) {
            Ok(text) => text.as_deref() == Some("x") || panic!("{text:?}"),
            Err(_) => false,
        });
    }
}
