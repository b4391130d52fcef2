//! Safe reads and writes inside a task's directories.
//!
//! The client runs as root, and a task may have put anything there, symlinks in particular. Every path is therefore resolved beneath a
//! descriptor of
//! the directory, without following symlinks.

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
pub(crate) enum WriteError {
    /// The path escapes the task directory.
    #[error("{0:?} is not below the task's directory: give a relative path without \"..\"")]
    Outside(String),
    /// A system call failed, for example because of a symlink in the path.
    #[error("write {path}: {source}{}", if matches!(.source, Errno::ELOOP | Errno::ENOTDIR) { " (a symbolic link or a file is in the way)" } else { "" })]
    Refused {
        /// The path within the task directory.
        path: String,
        #[source]
        source: Errno,
    },
    /// Writing the content failed.
    #[error("write {path}: {source}")]
    Io {
        /// The path within the task directory.
        path: String,
        #[source]
        source: std::io::Error,
    },
}

impl WriteError {
    /// Whether the write failed for lack of space, and may succeed later.
    pub(crate) fn wants_room(&self) -> bool {
        match self {
            WriteError::Outside(_) => false,
            WriteError::Refused { source, .. } => matches!(source, Errno::ENOSPC | Errno::EDQUOT),
            WriteError::Io { source, .. } => matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded),
        }
    }
}

/// A failure to read a file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The path escapes the task directory.
    #[error("{0:?} is not below the task's directory: give a relative path without \"..\"")]
    Outside(String),
    /// A system call failed, for example because of a symlink in the path.
    #[error("read {path}: {source}{}", if matches!(.source, Errno::ELOOP | Errno::ENOTDIR) { " (a symbolic link or a file is in the way)" } else { "" })]
    Refused {
        /// The path within the task directory.
        path: String,
        #[source]
        source: Errno,
    },
    /// The path is not a regular file.
    #[error("read {0}: it is not a file")]
    NoFile(String),
    /// The file exceeds the size limit.
    #[error("read {path}: it has more than {most} bytes")]
    TooLarge {
        /// The path within the task directory.
        path: String,
        /// The limit in bytes.
        most: usize,
    },
    /// Reading failed, or the content is not UTF-8.
    #[error("read {path}: {source}")]
    Io {
        /// The path within the task directory.
        path: String,
        #[source]
        source: std::io::Error,
    },
}

/// The mode and ownership of a file to write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attributes {
    /// Permission bits.
    pub(crate) mode: u32,
    /// The owner; root by default.
    pub(crate) uid: Option<u32>,
    /// The group; root by default.
    pub(crate) gid: Option<u32>,
}

const BENEATH: ResolveFlag = ResolveFlag::RESOLVE_BENEATH.union(ResolveFlag::RESOLVE_NO_SYMLINKS).union(ResolveFlag::RESOLVE_NO_MAGICLINKS);

pub(crate) fn open_below(dir: &OwnedFd, name: &OsStr, flags: OFlag, mode: Mode) -> nix::Result<OwnedFd> {
    openat2(dir.as_fd(), name, OpenHow::new().flags(flags | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW).mode(mode).resolve(BENEATH))
}

/// Splits a relative path into its components. Returns `None` if it is empty or absolute, or contains `..`.
pub(crate) fn names(relative: &str) -> Option<Vec<&OsStr>> {
    let mut names = Vec::new();
    for component in Path::new(relative).components() {
        match component {
            Component::Normal(name) => names.push(name),
            Component::CurDir => {}
            Component::RootDir | Component::ParentDir | Component::Prefix(_) => return None,
        }
    }
    Some(names).filter(|n| !n.is_empty())
}

/// Reads the text file `relative` beneath `base`, up to `max_bytes`. Returns `None` if it does not exist.
pub(crate) fn read_below(folder: &Path, relative: &str, most: usize) -> Result<Option<String>, ReadError> {
    let path = || relative.to_owned();
    let refused = |source| ReadError::Refused { path: path(), source };
    let failed = |source| ReadError::Io { path: path(), source };
    let names = names(relative).ok_or_else(|| ReadError::Outside(path()))?;
    let below: std::path::PathBuf = names.into_iter().collect();
    let root = nix::fcntl::open(folder, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty()).map_err(refused)?;
    // A blocking open of a FIFO would wait for a writer.
    let file = match open_below(&root, below.as_os_str(), OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()) {
        Ok(fd) => File::from(fd),
        Err(Errno::ENOENT) => return Ok(None),
        Err(e) => return Err(refused(e)),
    };
    if !file.metadata().map_err(failed)?.is_file() {
        return Err(ReadError::NoFile(path()));
    }
    let mut text = String::new();
    let bound = u64::try_from(most).unwrap_or(u64::MAX).saturating_add(1);
    file.take(bound).read_to_string(&mut text).map_err(failed)?;
    if text.len() > most { Err(ReadError::TooLarge { path: path(), most }) } else { Ok(Some(text)) }
}

/// Atomically writes `content` to `relative` beneath `base`: a reader sees either the old file or the new one.
pub(crate) fn write_below(folder: &Path, relative: &str, content: &[u8], attributes: Attributes) -> Result<(), WriteError> {
    let refused = |source| WriteError::Refused { path: relative.to_owned(), source };
    let names = names(relative).ok_or_else(|| WriteError::Outside(relative.to_owned()))?;
    let (file, folders) = names.split_last().ok_or_else(|| WriteError::Outside(relative.to_owned()))?;
    let root = nix::fcntl::open(folder, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty()).map_err(refused)?;
    let mut dir = root;
    for name in folders {
        match mkdirat(dir.as_fd(), *name, Mode::from_bits_truncate(0o755)) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(e) => return Err(refused(e)),
        }
        dir = open_below(&dir, name, OFlag::O_DIRECTORY, Mode::empty()).map_err(refused)?;
    }
    replace(&dir, file, content, attributes, relative)
}

pub(crate) fn replace(dir: &OwnedFd, name: &OsStr, content: &[u8], attributes: Attributes, relative: &str) -> Result<(), WriteError> {
    let refused = |source| WriteError::Refused { path: relative.to_owned(), source };
    let mut temporary = OsStr::new(".").to_owned();
    temporary.push(name);
    temporary.push(".floe-new");
    match unlinkat(dir.as_fd(), temporary.as_os_str(), UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => {}
        Err(e) => return Err(refused(e)),
    }
    let fd =
        open_below(dir, &temporary, OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY, Mode::from_bits_truncate(0o600)).map_err(refused)?;
    let write = || -> Result<(), WriteError> {
        let mut file = File::from(fd);
        file.write_all(content).map_err(|source| WriteError::Io { path: relative.to_owned(), source })?;
        if attributes.uid.is_some() || attributes.gid.is_some() {
            fchown(&file, attributes.uid.map(Uid::from_raw), attributes.gid.map(Gid::from_raw)).map_err(refused)?;
        }
        fchmod(&file, Mode::from_bits_truncate(attributes.mode & 0o7777)).map_err(refused)?;
        // The write is recorded as done and is not repeated after a power failure, so it must be durable.
        fsync(&file).map_err(refused)?;
        renameat(dir.as_fd(), temporary.as_os_str(), dir.as_fd(), name).and_then(|()| fsync(dir)).map_err(refused)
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

    const PLAIN: Attributes = Attributes { mode: 0o640, uid: None, gid: None };

    #[test]
    fn folders_are_made_and_the_mode_is_set() {
        let dir = tempfile::tempdir().unwrap();
        write_below(dir.path(), "local/www/./index.html", b"one", PLAIN).unwrap();
        write_below(dir.path(), "local/www/index.html", b"two", PLAIN).unwrap();
        let path = dir.path().join("local/www/index.html");
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn files_are_read_up_to_a_bound_and_nothing_leads_out() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        std::fs::write(dir.path().join("sub/file"), "12345678").unwrap();
        std::fs::write(outside.path().join("secret"), "secret").unwrap();
        let read = |path: &str| read_below(dir.path(), path, 8);
        assert_eq!(read("sub/./file").unwrap().as_deref(), Some("12345678"));
        assert_eq!(read("sub/none").unwrap(), None);
        assert!(matches!(read_below(dir.path(), "sub/file", 7), Err(ReadError::TooLarge { .. })));
        for path in ["../x", "/etc/passwd", "sub/../../x", ""] {
            assert!(matches!(read(path), Err(ReadError::Outside(_))), "{path}");
        }
        symlink(outside.path(), dir.path().join("link")).unwrap();
        symlink(outside.path().join("secret"), dir.path().join("sub/link")).unwrap();
        for path in ["link/secret", "sub/link"] {
            let error = read(path).unwrap_err().to_string();
            assert!(error.contains("symbolic link"), "{path}: {error}");
        }
        assert!(matches!(read("sub"), Err(ReadError::NoFile(_))));
        nix::unistd::mkfifo(&dir.path().join("pipe"), Mode::S_IRWXU).unwrap();
        assert!(matches!(read("pipe"), Err(ReadError::NoFile(_))), "and nobody waits for a writer");
        std::fs::write(dir.path().join("bytes"), [0xff, 0xfe]).unwrap();
        assert!(matches!(read("bytes"), Err(ReadError::Io { .. })));
    }

    #[test]
    fn nothing_leads_out_of_the_folder() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for path in ["../x", "/etc/x", "a/../../x", "", ".", ".."] {
            assert!(matches!(write_below(dir.path(), path, b"x", PLAIN), Err(WriteError::Outside(_))), "{path}");
        }
        symlink(outside.path(), dir.path().join("link")).unwrap();
        symlink(outside.path().join("target"), dir.path().join("file")).unwrap();
        symlink(outside.path().join("target"), dir.path().join(".file.floe-new")).unwrap();
        let error = write_below(dir.path(), "link/x", b"x", PLAIN).unwrap_err();
        assert!(error.to_string().contains("symbolic link"), "{error}");
        // A symlink at the destination is replaced, not followed.
        write_below(dir.path(), "file", b"x", PLAIN).unwrap();
        assert!(!dir.path().join("file").is_symlink());
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    }
    #[test]
    fn a_folder_that_is_swapped_for_a_link_never_leads_out() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        symlink(outside.path(), dir.path().join("link")).unwrap();
        while_swapped(&dir.path().join("sub"), &dir.path().join("link"), || write_below(dir.path(), "sub/file", b"x", PLAIN).is_ok());
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
        std::fs::write(outside.path().join("file"), "secret").unwrap();
        while_swapped(&dir.path().join("sub"), &dir.path().join("link"), || match read_below(dir.path(), "sub/file", 10) {
            Ok(text) => text.as_deref() == Some("x") || panic!("{text:?}"),
            Err(_) => false,
        });
    }
}
