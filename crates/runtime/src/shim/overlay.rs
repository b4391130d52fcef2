//! Overlays that let the shim and device hooks add files to read-only host directories in a container. The host's files never change, and
//! the overlays are read-only before the task starts.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sys::statvfs::{FsFlags, fstatvfs};

use super::rootfs::PRIVATE;
use crate::error::{Doing, SystemError};
use crate::mount::{DetachedTree, Root, mount_new, path_of};
use crate::mountinfo::MountInfo;

const FLAGS: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);

/// The root directories of a task's overlays.
#[derive(Default)]
pub(super) struct Overlays(Vec<OwnedFd>);

impl Overlays {
    /// Makes it possible to create `path`, unless it exists.
    pub(super) fn allow_creating(&mut self, root: &Root, path: &Path) -> Result<(), SystemError> {
        match path.ancestors().find(|at| root.find(at).is_ok()) {
            Some(existing) if existing != path => self.make_writable(root, existing),
            _ => Ok(()),
        }
    }

    /// Covers a read-only directory with an overlay.
    pub(super) fn make_writable(&mut self, root: &Root, path: &Path) -> Result<(), SystemError> {
        let what = || format!("mount an overlay on {}", path.display());
        let dir = root.find(path).doing(what)?;
        if !fstatvfs(&dir).doing(what)?.flags().contains(FsFlags::ST_RDONLY) {
            return Ok(());
        }
        let own = Path::new(PRIVATE).join(format!("over{}", self.0.len()));
        let (lower, upper, work) = (path_of(&dir), own.join("upper"), own.join("work"));
        fs::create_dir_all(&upper).and_then(|()| fs::create_dir(&work)).doing(what)?;
        fs::set_permissions(&upper, fs::Permissions::from_mode(0o755)).doing(what)?;
        // An overlay shows none of the mounts below its lower directory, so they are mounted again on top of it.
        let submounts = submounts(&lower)?;
        mount_new(
            "overlay",
            &lower,
            FLAGS,
            &format!("lowerdir={},upperdir={},workdir={}", lower.display(), upper.display(), work.display()),
        )?;
        self.0.push(root.find(path).doing(what)?);
        submounts.into_iter().try_for_each(|(at, tree)| tree.attach(root.find(&path.join(at)).doing(what)?.as_fd()))
    }

    /// Remounts the file systems themselves, which also covers copies of their mounts.
    pub(super) fn make_read_only(self) -> Result<(), SystemError> {
        self.0.iter().try_for_each(|overlay| mount_new("overlay", &path_of(overlay), FLAGS | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY, ""))
    }
}

/// Copies of the outermost mounts below an open directory, with their paths relative to it.
fn submounts(held: &Path) -> Result<Vec<(PathBuf, DetachedTree)>, SystemError> {
    let (dir, path) = (Root::open(held)?, fs::read_link(held).doing(|| format!("resolve {}", held.display()))?);
    let mounts = MountInfo::all()?;
    let points: BTreeSet<&Path> = mounts.iter().filter(|m| m.point != path).filter_map(|m| m.point.strip_prefix(&path).ok()).collect();
    let outermost = points.iter().filter(|point| !point.ancestors().skip(1).any(|above| points.contains(above)));
    // A mount point that cannot be found is already hidden.
    let visible = outermost.filter_map(|point| Some((point.to_path_buf(), dir.find_no_follow(point).ok()?)));
    visible.map(|(point, found)| Ok((point, DetachedTree::clone_of(&path_of(&found))?))).collect()
}
