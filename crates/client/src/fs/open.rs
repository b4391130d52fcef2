//! Resolves a requested path inside the allocation directory, refusing escapes.
//!
//! Tasks control the contents of their directories, and the client runs as root. The kernel therefore confines resolution to the allocation
//! directory, whatever symlinks point out of it. Only regular files and directories are opened, because opening a device has side effects
//! and opening a FIFO blocks. The resolved path is checked again, so that a symlink cannot expose secrets.

use floe_api::node::{MAX_PATH_BYTES, NodeError};
use nix::{
    errno::Errno,
    fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2},
    sys::stat::{FileStat, Mode, SFlag, fstat},
};
use std::{
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::{Component, Path, PathBuf},
};

/// Task directories that only the task itself may read.
const SECRET_DIRS: [&str; 2] = ["secrets", "private"];

/// A resolved path, held as an `O_PATH` descriptor, which has no effect on the file.
#[derive(Debug)]
pub(super) struct ResolvedPath {
    fd: OwnedFd,
    pub(super) stat: FileStat,
    /// The path relative to the allocation directory, with symlinks resolved.
    pub(super) path: PathBuf,
}

/// Extracts the file type from a mode.
pub(super) fn file_type(mode: u32) -> SFlag {
    SFlag::from_bits_truncate(mode & SFlag::S_IFMT.bits())
}

/// Resolves `path` beneath `root`.
pub(super) fn resolve(root: &Path, path: &str) -> Result<ResolvedPath, NodeError> {
    let relative = normalize(path)?;
    refuse_secrets(&relative, path)?;
    let failed = |errno| to_node_error(errno, path);
    let root = open(root, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty()).map_err(failed)?;
    let how =
        OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let fd = loop {
        match openat2(root.as_fd(), &relative, how) {
            // Retry: a concurrent rename interfered with the resolution.
            Err(Errno::EAGAIN) => {}
            found => break found.map_err(failed)?,
        }
    };
    let real = relative_path(&root, &fd).ok_or_else(|| NodeError::NotFound(format!("{path:?} no longer exists")))?;
    // Check again with symlinks resolved.
    refuse_secrets(&real, path)?;
    let stat = fstat(&fd).map_err(failed)?;
    Ok(ResolvedPath { fd, stat, path: real })
}

/// The current path of `fd` relative to `root`, according to the kernel.
fn relative_path(root: &OwnedFd, fd: &OwnedFd) -> Option<PathBuf> {
    let name = |fd: &OwnedFd| std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd())).ok();
    let (root, real) = (name(root)?, name(fd)?);
    let relative_path = real.strip_prefix(root).ok()?;
    Some(if relative_path.as_os_str().is_empty() { PathBuf::from(".") } else { relative_path.to_owned() })
}

impl ResolvedPath {
    pub(super) fn is_dir(&self) -> bool {
        file_type(self.stat.st_mode) == SFlag::S_IFDIR
    }

    pub(super) fn is_file(&self) -> bool {
        file_type(self.stat.st_mode) == SFlag::S_IFREG
    }

    /// Opens the directory for listing.
    pub(super) fn open_dir(&self, path: &str) -> Result<OwnedFd, NodeError> {
        if !self.is_dir() {
            return Err(NodeError::Invalid(format!("{path:?} is not a directory: ask for the file itself")));
        }
        self.reopen(OFlag::O_DIRECTORY, path)
    }

    /// Opens the file for reading.
    pub(super) fn open_file(&self, path: &str) -> Result<OwnedFd, NodeError> {
        match file_type(self.stat.st_mode) {
            SFlag::S_IFREG => self.reopen(OFlag::O_NONBLOCK | OFlag::O_NOCTTY, path),
            SFlag::S_IFDIR => Err(NodeError::Invalid(format!("{path:?} is a directory: list it, or ask for a file in it"))),
            _ => Err(NodeError::Invalid(format!("{path:?} is not a regular file: pipes, sockets and devices are not read"))),
        }
    }

    /// Reopens through the descriptor, so that the file cannot have been swapped since it was resolved.
    fn reopen(&self, flags: OFlag, path: &str) -> Result<OwnedFd, NodeError> {
        let pinned = format!("/proc/self/fd/{}", self.fd.as_raw_fd());
        open(pinned.as_str(), OFlag::O_RDONLY | OFlag::O_CLOEXEC | flags, Mode::empty()).map_err(|errno| to_node_error(errno, path))
    }
}

/// Normalizes the path to a relative one. `..` is rejected rather than resolved, because no request needs it.
fn normalize(path: &str) -> Result<PathBuf, NodeError> {
    if path.len() > MAX_PATH_BYTES {
        return Err(NodeError::Invalid(format!("the path has {} bytes, and {MAX_PATH_BYTES} are allowed", path.len())));
    }
    if path.contains('\0') {
        return Err(NodeError::Invalid("the path contains a NUL byte".to_owned()));
    }
    let mut normalized = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => normalized.push(name),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(NodeError::Invalid(format!("path {path:?} contains \"..\": paths must stay inside the allocation directory")));
            }
        }
    }
    Ok(if normalized.as_os_str().is_empty() { PathBuf::from(".") } else { normalized })
}

/// Rejects `<task>/secrets` and `<task>/private`. No task is named "alloc", so the shared directory may have subdirectories with these
/// names.
fn refuse_secrets(relative: &Path, path: &str) -> Result<(), NodeError> {
    let mut names = relative.components().map(Component::as_os_str);
    match (names.next(), names.next()) {
        (Some(first), Some(second)) if first != "alloc" && SECRET_DIRS.iter().any(|name| second == *name) => {
            Err(NodeError::Forbidden(format!("reading {path:?} is prohibited: only the task can read its secrets")))
        }
        _ => Ok(()),
    }
}

fn to_node_error(errno: Errno, path: &str) -> NodeError {
    match errno {
        Errno::ENOENT | Errno::ENOTDIR => NodeError::NotFound(format!("no such file or directory: {path:?}")),
        Errno::EXDEV => NodeError::Forbidden(format!(
            "{path:?} escapes the allocation directory through a symlink: read its target from inside the task"
        )),
        Errno::ELOOP => NodeError::Invalid(format!("{path:?} passes through too many symlinks, or through a /proc magic link")),
        Errno::ENAMETOOLONG => NodeError::Invalid(format!("a name in {path:?} is too long")),
        other => NodeError::Failed(format!("open {path:?}: {other}")),
    }
}
