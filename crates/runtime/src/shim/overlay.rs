//! Overlays that let the shim and device hooks add files to read-only host directories in a container. The host's files never change, and
//! the overlays are read-only before the task starts.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sys::statvfs::{FsFlags, fstatvfs};

use super::rootfs::SHIM_TMPFS;
use crate::error::{Context, SystemError};
use crate::mount::{DetachedTree, Root, fd_path, mount_new};
use crate::mountinfo::MountInfo;

const FLAGS: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);

/// The root directories of a task's overlays.
#[derive(Default)]
pub(super) struct Overlays(Vec<OwnedFd>);

impl Overlays {
    /// If `path` does not exist, makes its nearest existing ancestor writable so that it can be created.
    pub(super) fn allow_creating(&mut self, root: &Root, path: &Path) -> Result<(), SystemError> {
        match path.ancestors().find(|at| root.find(at).is_ok()) {
            Some(existing) if existing != path => self.make_writable(root, existing),
            _ => Ok(()),
        }
    }

    /// Covers a read-only directory with an overlay.
    pub(super) fn make_writable(&mut self, root: &Root, path: &Path) -> Result<(), SystemError> {
        let operation = || format!("mount an overlay on {}", path.display());
        let dir = root.find(path).context(operation)?;
        if !fstatvfs(&dir).context(operation)?.flags().contains(FsFlags::ST_RDONLY) {
            return Ok(());
        }
        let scratch = Path::new(SHIM_TMPFS).join(format!("over{}", self.0.len()));
        let (lower, upper, work) = (fd_path(&dir), scratch.join("upper"), scratch.join("work"));
        fs::create_dir_all(&upper).and_then(|()| fs::create_dir(&work)).context(operation)?;
        // The overlay's root shows the owner and mode of `upper`, which must not open a private directory to the task.
        let covered = fs::metadata(&lower).context(operation)?;
        chown(&upper, Some(covered.uid()), Some(covered.gid())).context(operation)?;
        fs::set_permissions(&upper, covered.permissions()).context(operation)?;
        // Clone the submounts first: an overlay hides the mounts below its lower directory, so they are reattached on top of it.
        let submounts = submounts(&lower)?;
        mount_new(
            "overlay",
            &lower,
            FLAGS,
            &format!("lowerdir={},upperdir={},workdir={}", lower.display(), upper.display(), work.display()),
        )?;
        self.0.push(root.find(path).context(operation)?);
        submounts.into_iter().try_for_each(|(at, tree)| tree.attach(root.find(&path.join(at)).context(operation)?.as_fd()))
    }

    /// Makes the overlays read-only by remounting the file systems themselves, which also affects copies of their mounts.
    pub(super) fn make_read_only(self) -> Result<(), SystemError> {
        self.0.iter().try_for_each(|overlay| mount_new("overlay", &fd_path(overlay), FLAGS | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY, ""))
    }
}

/// Copies of the outermost mounts below an open directory, with their paths relative to it.
fn submounts(dir_path: &Path) -> Result<Vec<(PathBuf, DetachedTree)>, SystemError> {
    let (dir, path) = (Root::open(dir_path)?, fs::read_link(dir_path).context(|| format!("resolve {}", dir_path.display()))?);
    let mounts = MountInfo::all()?;
    let points: BTreeSet<&Path> = mounts.iter().filter(|m| m.point != path).filter_map(|m| m.point.strip_prefix(&path).ok()).collect();
    let outermost = points.iter().filter(|point| !point.ancestors().skip(1).any(|above| points.contains(above)));
    // Skip mount points that cannot be found, because they are already hidden.
    let visible = outermost.filter_map(|point| Some((point.to_path_buf(), dir.find_no_follow(point).ok()?)));
    visible.map(|(point, found)| Ok((point, DetachedTree::clone_of(&fd_path(&found))?))).collect()
}
