//! Host volumes, and validation of their source paths.
//!
//! A path that contains a symlink is rejected: a task with write access to a parent directory could redirect the link, and the next task
//! would get its target.

use crate::error::{Context, SystemError};
use nix::{
    errno::Errno,
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
};
use serde::{Deserialize, Serialize};
use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// A host directory, file or socket mounted into the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// Absolute path on the host, without symlinks.
    pub source: PathBuf,
    /// Absolute path in the container.
    pub destination: PathBuf,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether later host mounts below the source propagate to the task. They are not made read-only.
    pub follows_node: bool,
}

/// A path that cannot be a volume.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The path does not exist.
    #[error("{0} does not exist: create the directory, or mount its file system")]
    Missing(PathBuf),
    /// The path is not a directory.
    #[error("{0} is not a directory")]
    NotDirectory(PathBuf),
    /// The path is a device node, which volumes never allow.
    #[error("{0} is a device: use a device block, or devices in the task's config")]
    Device(PathBuf),
    /// The path contains a symlink.
    #[error("{path} goes through a symbolic link: use the resolved directory{}", leads_to(.target.as_deref()))]
    Link {
        /// The path.
        path: PathBuf,
        /// The path's current target.
        target: Option<PathBuf>,
    },
    /// A system call failed.
    #[error(transparent)]
    System(#[from] SystemError),
}

fn leads_to(target: Option<&Path>) -> String {
    target.map(|t| format!(", {}", t.display())).unwrap_or_default()
}

/// Opens a volume's directory with `O_PATH`.
///
/// # Errors
/// If the path is unsuitable. The error says how to fix it.
pub fn open_volume(path: &Path) -> Result<OwnedFd, VolumeError> {
    open(path, OFlag::O_DIRECTORY)
}

/// Like [`open_volume`], but also accepts a file, a socket or a pipe.
///
/// # Errors
/// If the path is unsuitable. The error says how to fix it.
pub fn open_volume_source(path: &Path) -> Result<OwnedFd, VolumeError> {
    // Try to open the path as a directory first, because only that triggers an automount.
    let fd = match open_volume(path) {
        Err(VolumeError::NotDirectory(_)) => open(path, OFlag::empty())?,
        opened => return opened,
    };
    let mode = nix::sys::stat::fstat(&fd).context(|| format!("stat volume {}", path.display()))?.st_mode;
    if matches!(mode & libc::S_IFMT, libc::S_IFCHR | libc::S_IFBLK) { Err(VolumeError::Device(path.to_owned())) } else { Ok(fd) }
}

fn open(path: &Path, flags: OFlag) -> Result<OwnedFd, VolumeError> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC | flags)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    openat2(AT_FDCWD, path, how).map_err(|errno| match errno {
        Errno::ENOENT => VolumeError::Missing(path.to_owned()),
        Errno::ENOTDIR => VolumeError::NotDirectory(path.to_owned()),
        Errno::ELOOP => VolumeError::Link { path: path.to_owned(), target: std::fs::canonicalize(path).ok() },
        other => VolumeError::System(SystemError::new(format!("open volume {}", path.display()), other)),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn volume_must_be_a_directory_without_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let at = |name: &str| root.join(name);
        std::fs::create_dir_all(at("real/data")).unwrap();
        std::fs::write(at("file"), "").unwrap();
        symlink(at("real"), at("link")).unwrap();
        symlink(at("nowhere"), at("dangling")).unwrap();
        open_volume(&at("real/data")).unwrap();
        let error = |name: &str| open_volume(&at(name)).unwrap_err().to_string();
        let expected = format!(
            "{} goes through a symbolic link: use the resolved directory, {}",
            at("link/data").display(),
            at("real/data").display()
        );
        assert_eq!(error("link/data"), expected);
        assert!(error("link").ends_with(&format!("resolved directory, {}", at("real").display())), "a trailing symlink is rejected too");
        assert!(error("dangling").ends_with("use the resolved directory"), "{}", error("dangling"));
        assert!(error("missing").contains("does not exist: create the directory"));
        assert!(error("file").ends_with("file is not a directory"));
        assert!(error("file/x").ends_with("file/x is not a directory"));
        open_volume_source(&at("file")).unwrap();
        symlink(at("file"), at("file-link")).unwrap();
        assert!(matches!(open_volume_source(&at("file-link")), Err(VolumeError::Link { .. })));
        assert!(matches!(open_volume_source(Path::new("/dev/null")), Err(VolumeError::Device(_))));
    }
}
