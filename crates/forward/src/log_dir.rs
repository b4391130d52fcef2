//! Opens an allocation's log directory without following symlinks, because a task may have replaced it and the agent runs as root.

use nix::{
    errno::Errno,
    fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2},
    sys::stat::Mode,
};
use std::{
    fs, io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

/// An open log directory. Later renames do not affect it.
#[derive(Debug)]
pub struct LogDir(OwnedFd);

impl LogDir {
    /// Opens `path` beneath `root`. Returns `None` if the directory does not exist or the path contains a symlink.
    ///
    /// # Errors
    /// On any other failure, which may be transient.
    pub fn open(root: &Path, path: &Path) -> io::Result<Option<Self>> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
        match open(root, flags, Mode::empty()).and_then(|root| openat2(root, path, how)) {
            Ok(log_dir) => Ok(Some(Self(log_dir))),
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::EXDEV) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Path of the entry `name`, valid while the directory is open.
    pub fn path(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}/{name}", self.0.as_raw_fd()))
    }

    /// Lists the directory's entries.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn names(&self) -> io::Result<Vec<String>> {
        fs::read_dir(self.path(""))?.filter_map(|entry| entry.map(|entry| entry.file_name().into_string().ok()).transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn symlinks_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (root, other) = (dir.path().join("a"), dir.path().join("b/logs"));
        fs::create_dir_all(root.join("alloc/logs")).unwrap();
        fs::create_dir_all(&other).unwrap();
        fs::write(root.join("alloc/logs/own"), "").unwrap();
        let names = || LogDir::open(&root, Path::new("alloc/logs")).unwrap().map(|log_dir| log_dir.names().unwrap());
        assert_eq!(names(), Some(vec!["own".to_owned()]));
        fs::rename(root.join("alloc/logs"), root.join("alloc/aside")).unwrap();
        assert_eq!(names(), None);
        symlink(&other, root.join("alloc/logs")).unwrap();
        assert_eq!(names(), None);
        fs::rename(root.join("alloc"), root.join("aside")).unwrap();
        symlink(dir.path().join("b"), root.join("alloc")).unwrap();
        assert_eq!(names(), None);
    }
}
