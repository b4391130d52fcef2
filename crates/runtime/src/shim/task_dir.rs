//! Exposes to a container the files that templates and artifacts put into the task directory itself, beside `local/` and `secrets/`.
//!
//! A container must never be able to write to the top level of that directory: the agent and the shim open its entries by path, as root.

use std::ffi::OsString;
use std::fs::{self, FileType};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::MsFlags;

use super::rootfs::Builder;
use crate::error::{Context, SystemError};
use crate::mount::{Access, Root, fd_path, mount_new};

/// Mount point of the task directory in an `exec` container. Individual files are exposed as symlinks into it, because a template is
/// updated by a rename, which a bind mount of the file would not follow.
const MOUNT_POINT: &str = "/run/task";
/// Subdirectory of the task directory that is private to the agent.
const PRIVATE_DIR: &str = "private";
/// Top-level names with a fixed meaning in an `exec` task's root.
const RESERVED: [&str; 8] = ["alloc", "dev", "local", PRIVATE_DIR, "proc", "secrets", "sys", "tmp"];

impl Builder<'_> {
    /// Exposes the entries of the task directory in the root of an `exec` task, as Nomad's chroot does.
    pub(super) fn merge_task_dir(&mut self) -> Result<(), SystemError> {
        let mut top_level = entries(self.spec.dirs.task())?;
        top_level.retain(|(name, _)| !RESERVED.iter().any(|reserved| name == reserved));
        if top_level.is_empty() {
            return Ok(());
        }
        self.overlays.allow_creating(&self.root, Path::new(MOUNT_POINT))?;
        self.mount_task_dir(Path::new(MOUNT_POINT), Access::READ_WRITE)?;
        let dir = Root::open(self.spec.dirs.task())?;
        top_level.into_iter().try_for_each(|(name, kind)| self.merge(&dir, Path::new(&name), kind))
    }

    /// Exposes one entry. A directory that already exists in the root, such as `etc`, is merged.
    fn merge(&mut self, dir: &Root, relative: &Path, kind: FileType) -> Result<(), SystemError> {
        let inside = Path::new("/").join(relative);
        let exists = self.root.find(&inside).is_ok();
        self.overlays.allow_creating(&self.root, &inside)?;
        if kind.is_symlink() || (kind.is_file() && !exists) {
            return self.create_symlink(&inside, &Path::new(MOUNT_POINT).join(relative));
        }
        let fd = dir.find_no_follow(relative).context(|| format!("open {} in the task directory", relative.display()))?;
        let source = fd_path(&fd);
        if kind.is_file() {
            return self.mount_mapped(&source, &inside, Access::READ_ONLY).map(drop);
        }
        if exists {
            return entries(&source)?.into_iter().try_for_each(|(name, kind)| self.merge(dir, &relative.join(name), kind));
        }
        self.mount_subdirectory(&source, inside, Access::READ_WRITE)
    }

    /// Mounts the whole task directory: its top level read-only and its subdirectories with `access`. The agent's private subdirectories
    /// are hidden by empty mounts.
    pub(super) fn mount_task_dir(&mut self, destination: &Path, access: Access) -> Result<(), SystemError> {
        let spec = self.spec;
        self.make_mount_point(destination, true)?;
        self.mount_mapped(spec.dirs.task(), destination, Access { read_only: true, ..access })?;
        self.sources.push((destination.to_owned(), None));
        for (name, _) in entries(spec.dirs.task())?.into_iter().filter(|(_, kind)| kind.is_dir()) {
            let (host, inside) = (spec.dirs.task().join(&name), destination.join(&name));
            if name == PRIVATE_DIR || spec.image.as_ref().is_some_and(|image| image.scratch == host) {
                mount_new("tmpfs", &fd_path(&self.root.ensure_dir(&inside)?), MsFlags::MS_RDONLY, "size=4k,mode=755")?;
            } else {
                self.mount_subdirectory(&host, inside, Access { no_exec: access.no_exec || host == spec.dirs.secrets, ..access })?;
            }
        }
        Ok(())
    }

    fn mount_subdirectory(&mut self, host: &Path, inside: PathBuf, access: Access) -> Result<(), SystemError> {
        self.mount_mapped(host, &inside, access)?;
        self.sources.push((inside, Some(Root::open(host)?)));
        Ok(())
    }
}

/// Opens a path below the task directory, and creates it as a directory if it is missing. Symlinks are resolved as if the path's first
/// component were the root, so that they cannot reach the task directory itself or the agent's directories.
pub(super) fn open_below(task_dir: &Path, path: &Path) -> Result<OwnedFd, SystemError> {
    let mut parts = path.iter();
    let (dir, first) = (Root::open(task_dir)?, Path::new(parts.next().unwrap_or_default()));
    let entry = match dir.find_no_follow(first) {
        Err(Errno::ENOENT) => dir.ensure_dir(first)?,
        found => found.context(|| format!("open {} in the task directory (it must not be a symbolic link)", first.display()))?,
    };
    if parts.as_path().as_os_str().is_empty() { Ok(entry) } else { Root::open(&fd_path(&entry))?.ensure_dir(parts.as_path()) }
}

/// The files, directories and symbolic links in a directory.
fn entries(dir: &Path) -> Result<Vec<(OsString, FileType)>, SystemError> {
    let operation = || "list the task directory";
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).context(operation)? {
        let entry = entry.context(operation)?;
        found.push((entry.file_name(), entry.file_type().context(operation)?));
    }
    found.retain(|(_, kind)| kind.is_file() || kind.is_dir() || kind.is_symlink());
    Ok(found)
}
