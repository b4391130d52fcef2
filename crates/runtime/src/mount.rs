//! Mounts by file descriptor, so that no path is resolved twice and files created by a task cannot redirect a mount.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::fchownat;

use crate::error::{Context, SystemError};

/// A path to an open descriptor. Unlike the original path, its target cannot be swapped.
pub(crate) fn fd_path(fd: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd()))
}

/// Mount restrictions. `nosuid` and `nodev` always apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Access {
    pub(crate) read_only: bool,
    pub(crate) no_exec: bool,
}

impl Access {
    pub(crate) const READ_ONLY: Self = Self { read_only: true, no_exec: false };
    pub(crate) const READ_WRITE: Self = Self { read_only: false, no_exec: false };
    pub(crate) const READ_WRITE_NO_EXEC: Self = Self { read_only: false, no_exec: true };

    fn attributes(self) -> u64 {
        let mut attributes = libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV;
        if self.read_only {
            attributes |= libc::MOUNT_ATTR_RDONLY;
        }
        if self.no_exec {
            attributes |= libc::MOUNT_ATTR_NOEXEC;
        }
        attributes
    }
}

/// A cloned mount tree that is not attached anywhere yet.
#[derive(Debug)]
pub(crate) struct DetachedTree {
    fd: OwnedFd,
    source: PathBuf,
}

impl DetachedTree {
    /// Clones the mounts at and below `source`.
    pub(crate) fn clone_of(source: &Path) -> Result<Self, SystemError> {
        Self::open(source, libc::AT_RECURSIVE as u32)
    }

    /// Opens a directory so that no mount below it is visible.
    pub(crate) fn without_submounts(source: &Path) -> Result<OwnedFd, SystemError> {
        Self::open(source, 0).map(|tree| tree.fd)
    }

    fn open(source: &Path, flags: u32) -> Result<Self, SystemError> {
        let operation = || format!("open {} to mount it", source.display());
        let path = CString::new(source.as_os_str().as_bytes()).map_err(io::Error::from).context(operation)?;
        let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | flags;
        // SAFETY: the path is a NUL-terminated string that lives during the call.
        let fd = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) };
        Ok(Self { fd: new_fd(fd).context(operation)?, source: source.to_owned() })
    }

    /// Applies `access` to the whole tree.
    pub(crate) fn restrict(&self, access: Access) -> Result<(), SystemError> {
        set_attributes(self.fd.as_fd(), libc::AT_RECURSIVE, access.attributes(), None)
            .context(|| format!("restrict the mount of {}", self.source.display()))
    }

    /// Makes the kernel refuse to follow any symbolic link in the tree.
    pub(crate) fn forbid_symlinks(&self) -> Result<(), SystemError> {
        set_attributes(self.fd.as_fd(), libc::AT_RECURSIVE, libc::MOUNT_ATTR_NOSYMFOLLOW, None)
            .context(|| "mount the volume with nosymfollow, which needs Linux 5.14")
    }

    /// ID-maps the tree, so that on-disk ID N appears as ID N in the user namespace. Returns `false` if the file system does not support
    /// that.
    pub(crate) fn map_ids(&self, user_namespace: BorrowedFd<'_>) -> Result<bool, SystemError> {
        self.map(libc::AT_RECURSIVE, user_namespace)
    }

    /// Like [`Self::map_ids`], but only for the tree's root mount.
    pub(crate) fn map_root_ids(&self, user_namespace: BorrowedFd<'_>) -> Result<bool, SystemError> {
        self.map(0, user_namespace)
    }

    fn map(&self, flags: libc::c_int, user_namespace: BorrowedFd<'_>) -> Result<bool, SystemError> {
        match set_attributes(self.fd.as_fd(), flags, libc::MOUNT_ATTR_IDMAP, Some(user_namespace)) {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EPERM | libc::EOPNOTSUPP)) => Ok(false),
            Err(error) => Err(SystemError::new(format!("map the ids of {}", self.source.display()), error)),
        }
    }

    /// Attaches the tree on top of the file or directory `target`.
    pub(crate) fn attach(self, target: BorrowedFd<'_>) -> Result<(), SystemError> {
        // SAFETY: both paths are empty NUL-terminated strings and both descriptors are open during the call.
        let result = unsafe {
            libc::syscall(
                libc::SYS_move_mount,
                self.fd.as_raw_fd(),
                c"".as_ptr(),
                target.as_raw_fd(),
                c"".as_ptr(),
                libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH,
            )
        };
        if result == 0 {
            return Ok(());
        }
        Err(SystemError::new(format!("mount {}", self.source.display()), io::Error::last_os_error()))
    }
}

/// Makes one attached mount read-only. Does nothing if `mount` is not the root of a mount.
pub(crate) fn make_read_only(mount: BorrowedFd<'_>) -> io::Result<()> {
    match set_attributes(mount, 0, libc::MOUNT_ATTR_RDONLY, None) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        result => result,
    }
}

fn set_attributes(mount: BorrowedFd<'_>, flags: libc::c_int, set: u64, user_namespace: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: set,
        attr_clr: 0,
        propagation: 0,
        userns_fd: user_namespace.map_or(Ok(0), |fd| u64::try_from(fd.as_raw_fd())).map_err(io::Error::other)?,
    };
    // SAFETY: the empty path is NUL-terminated, and the structure lives during the call and has the size that is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | flags,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn new_fd(result: libc::c_long) -> io::Result<OwnedFd> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    let fd = i32::try_from(result).map_err(io::Error::other)?;
    // SAFETY: the kernel just returned this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// A directory in which paths are resolved as if it were `/`: neither `..` nor a symlink can escape it.
#[derive(Debug)]
pub(crate) struct Root {
    fd: OwnedFd,
    /// Owner of newly created entries, if not the caller.
    owner: Option<u32>,
}

impl Root {
    /// Opens a directory as the root.
    pub(crate) fn open(path: &Path) -> Result<Self, SystemError> {
        let fd = nix::fcntl::open(path, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())
            .context(|| format!("open {}", path.display()))?;
        Ok(Self { fd, owner: None })
    }

    /// Makes `id` the user and group of newly created entries.
    pub(crate) fn owned_by(self, id: u32) -> Self {
        Self { owner: Some(id), ..self }
    }

    /// Gives a new entry the owner set by [`Self::owned_by`].
    pub(crate) fn chown_new(&self, dir: BorrowedFd<'_>, name: &OsStr) -> nix::Result<()> {
        match self.owner {
            Some(id) => fchownat(dir, name, Some(id.into()), Some(id.into()), AtFlags::AT_SYMLINK_NOFOLLOW),
            None => Ok(()),
        }
    }

    /// Opens a path inside the root with `O_PATH`.
    pub(crate) fn find(&self, path: &Path) -> nix::Result<OwnedFd> {
        self.resolve(path, ResolveFlag::RESOLVE_NO_MAGICLINKS)
    }

    /// Like [`Self::find`], but fails with `ELOOP` at any symbolic link.
    pub(crate) fn find_no_follow(&self, path: &Path) -> nix::Result<OwnedFd> {
        self.resolve(path, ResolveFlag::RESOLVE_NO_SYMLINKS)
    }

    fn resolve(&self, path: &Path, links: ResolveFlag) -> nix::Result<OwnedFd> {
        let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_IN_ROOT | links);
        let inside = path.strip_prefix("/").unwrap_or(path);
        let inside = if inside.as_os_str().is_empty() { Path::new(".") } else { inside };
        loop {
            match openat2(self.fd.as_fd(), inside, how) {
                // Retry: a rename or mount anywhere on the node raced with the resolution of `..`.
                Err(Errno::EAGAIN) => {}
                found => return found,
            }
        }
    }

    /// Opens a directory, creating it and its parents if they are missing.
    pub(crate) fn ensure_dir(&self, path: &Path) -> Result<OwnedFd, SystemError> {
        let operation = || {
            format!(
                "create mount point {} in the task's file system (choose a destination that exists, or one below /local or /alloc)",
                path.display()
            )
        };
        let mut prefix = PathBuf::from("/");
        let mut current = self.find(&prefix).context(operation)?;
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            prefix.push(name);
            current = match self.find(&prefix) {
                Err(Errno::ENOENT) => {
                    mkdirat(current.as_fd(), name, Mode::from_bits_truncate(0o755)).context(operation)?;
                    self.chown_new(current.as_fd(), name).context(operation)?;
                    self.find(&prefix).context(operation)?
                }
                found => found.context(operation)?,
            };
        }
        Ok(current)
    }

    /// Opens a regular file, creating an empty one if it is missing.
    pub(crate) fn ensure_file(&self, path: &Path) -> Result<OwnedFd, SystemError> {
        if let Ok(found) = self.find(path) {
            return Ok(found);
        }
        let operation = || format!("create mount point {} in the task's file system", path.display());
        let parent = self.ensure_dir(path.parent().unwrap_or(Path::new("/")))?;
        let name = path.file_name().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput)).context(operation)?;
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        drop(nix::fcntl::openat(parent.as_fd(), name, flags, Mode::from_bits_truncate(0o644)).context(operation)?);
        self.chown_new(parent.as_fd(), name).context(operation)?;
        self.find(path).context(operation)
    }
}

/// Mounts a new file system of type `kind`.
pub(crate) fn mount_new(kind: &str, target: &Path, flags: MsFlags, options: &str) -> Result<(), SystemError> {
    mount(Some(kind), target, Some(kind), flags, Some(options)).context(|| format!("mount a new {kind} at {}", target.display()))
}

/// Recursively sets the mount propagation type.
pub(crate) fn set_propagation(target: &Path, flags: MsFlags) -> Result<(), SystemError> {
    mount(None::<&str>, target, None::<&str>, flags | MsFlags::MS_REC, None::<&str>)
        .context(|| format!("change the propagation of {}", target.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{swap::while_swapped, volumes::open_volume};
    use nix::sys::stat::fstat;
    use std::{
        fs,
        os::unix::fs::{MetadataExt, symlink},
    };

    #[test]
    fn symlink_swap_never_redirects_a_volume() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        for subdir in ["above/data", "outside/data"] {
            fs::create_dir_all(dir.join(subdir)).unwrap();
        }
        symlink(dir.join("outside"), dir.join("link")).unwrap();
        let own = fs::metadata(dir.join("above/data")).unwrap().ino();
        while_swapped(&dir.join("above"), &dir.join("link"), || {
            let Ok(fd) = open_volume(&dir.join("above/data")) else { return false };
            let tree = DetachedTree::clone_of(&fd_path(&fd)).unwrap();
            assert_eq!(fstat(&tree.fd).unwrap().st_ino, own);
            true
        });
    }

    #[test]
    fn symlink_swap_never_moves_a_mount_point_outside_the_root() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for subdir in ["task/root/own", "task/root/other", "other"] {
            fs::create_dir_all(at(subdir)).unwrap();
        }
        // This link escapes when resolved from the host's root, but not from the task's.
        symlink("../../other", at("task/root/link")).unwrap();
        let inode = |path: &str| fs::metadata(at(path)).unwrap().ino();
        let (own, other) = (inode("task/root/own"), inode("task/root/other"));
        let root = Root::open(&at("task/root")).unwrap();
        while_swapped(&at("task/root/own"), &at("task/root/link"), || {
            // Ignore the result, because the new directory may already have been swapped away.
            drop(root.ensure_dir(Path::new("/own/made")));
            let found = fstat(root.find(Path::new("/own")).unwrap()).unwrap().st_ino;
            assert!(found == own || found == other);
            found == own
        });
        assert_eq!(fs::read_dir(at("other")).unwrap().count(), 0);
    }
}
