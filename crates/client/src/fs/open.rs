//! From a path that somebody asks for to the file that it means, and to no other.
//!
//! Tasks decide what lies in their folders, and the client is root: the kernel is told to stay below the allocation's folder whatever links
//! lead out of it, nothing but regular files and folders is opened (a device does something when it is opened, a FIFO waits), and what a link
//! led to is looked at once more, because secrets are nobody's to read.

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

/// Folders of a task that nobody reads but the task.
const SECRET: [&str; 2] = ["secrets", "private"];

/// A place that was found: open as a place only, which has no effect on what is there.
#[derive(Debug)]
pub(super) struct Place {
    fd: OwnedFd,
    pub(super) about: FileStat,
    /// From the allocation's folder, without the links that led there.
    pub(super) path: PathBuf,
}

/// What kind of file the bits of a mode say.
pub(super) fn kind(mode: u32) -> SFlag {
    SFlag::from_bits_truncate(mode & SFlag::S_IFMT.bits())
}

/// Finds `path` below `root`.
pub(super) fn find(root: &Path, path: &str) -> Result<Place, NodeError> {
    let relative = relative(path)?;
    refuse_secrets(&relative, path)?;
    let failed = |errno| failure(errno, path);
    let root = open(root, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty()).map_err(failed)?;
    let how =
        OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let fd = loop {
        match openat2(root.as_fd(), &relative, how) {
            // Something was renamed while the kernel went up and down.
            Err(Errno::EAGAIN) => {}
            found => break found.map_err(failed)?,
        }
    };
    let real = inside(&root, &fd).ok_or_else(|| NodeError::NotFound(format!("{path:?} no longer exists")))?;
    // Asked again of where links led to.
    refuse_secrets(&real, path)?;
    let about = fstat(&fd).map_err(failed)?;
    Ok(Place { fd, about, path: real })
}

/// Where `fd` is below `root`, as the kernel knows both now.
fn inside(root: &OwnedFd, fd: &OwnedFd) -> Option<PathBuf> {
    let name = |fd: &OwnedFd| std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd())).ok();
    let (root, real) = (name(root)?, name(fd)?);
    let inside = real.strip_prefix(root).ok()?;
    Some(if inside.as_os_str().is_empty() { PathBuf::from(".") } else { inside.to_owned() })
}

impl Place {
    pub(super) fn is_dir(&self) -> bool {
        kind(self.about.st_mode) == SFlag::S_IFDIR
    }

    pub(super) fn is_file(&self) -> bool {
        kind(self.about.st_mode) == SFlag::S_IFREG
    }

    /// Opens the folder itself for reading its entries.
    pub(super) fn read_dir(&self, path: &str) -> Result<OwnedFd, NodeError> {
        if !self.is_dir() {
            return Err(NodeError::Invalid(format!("{path:?} is not a directory: ask for the file itself")));
        }
        self.reopen(OFlag::O_DIRECTORY, path)
    }

    /// Opens the file itself for reading.
    pub(super) fn read(&self, path: &str) -> Result<OwnedFd, NodeError> {
        match kind(self.about.st_mode) {
            SFlag::S_IFREG => self.reopen(OFlag::O_NONBLOCK | OFlag::O_NOCTTY, path),
            SFlag::S_IFDIR => Err(NodeError::Invalid(format!("{path:?} is a directory: list it, or ask for a file in it"))),
            _ => Err(NodeError::Invalid(format!("{path:?} is not a regular file: pipes, sockets and devices are not read"))),
        }
    }

    /// What was found is pinned: nobody can put anything else into its place.
    fn reopen(&self, flags: OFlag, path: &str) -> Result<OwnedFd, NodeError> {
        let pinned = format!("/proc/self/fd/{}", self.fd.as_raw_fd());
        open(pinned.as_str(), OFlag::O_RDONLY | OFlag::O_CLOEXEC | flags, Mode::empty()).map_err(|errno| failure(errno, path))
    }
}

/// The path without a slash before it. `..` is refused rather than followed: no path needs it.
fn relative(path: &str) -> Result<PathBuf, NodeError> {
    if path.len() > MAX_PATH_BYTES {
        return Err(NodeError::Invalid(format!("the path has {} bytes, and {MAX_PATH_BYTES} are allowed", path.len())));
    }
    if path.contains('\0') {
        return Err(NodeError::Invalid("the path contains a NUL byte".to_owned()));
    }
    let mut relative = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => relative.push(name),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(NodeError::Invalid(format!("path {path:?} contains \"..\": paths must stay inside the allocation directory")));
            }
        }
    }
    Ok(if relative.as_os_str().is_empty() { PathBuf::from(".") } else { relative })
}

/// `<task>/secrets` and `<task>/private`. No task is called "alloc", so the shared folder may have folders of these names.
fn refuse_secrets(relative: &Path, path: &str) -> Result<(), NodeError> {
    let mut names = relative.components().map(Component::as_os_str);
    match (names.next(), names.next()) {
        (Some(first), Some(second)) if first != "alloc" && SECRET.iter().any(|name| second == *name) => {
            Err(NodeError::Forbidden(format!("reading {path:?} is prohibited: only the task can read its secrets")))
        }
        _ => Ok(()),
    }
}

fn failure(errno: Errno, path: &str) -> NodeError {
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
