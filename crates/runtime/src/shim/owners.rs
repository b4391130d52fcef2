//! Mounts host paths with ID mapping, so that files written by a task are never stored under a user ID other than the one the task sees.

use super::{
    StartError,
    rootfs::{Builder, SHIM_TMPFS},
};
use crate::{
    error::{Context, SystemError},
    mount::{Access, DetachedTree, Root, fd_path, make_read_only},
    mountinfo::MountInfo,
    storage::MountTable,
};
use nix::{
    errno::Errno,
    mount::{MntFlags, umount2},
};
use std::{os::fd::AsFd, path::Path};

impl Builder<'_> {
    /// Mounts `source`, which refers to the canonical host path `host_path`.
    ///
    /// The kernel ID-maps a tree either entirely or not at all. If that fails, each mount is mapped individually. An unmappable directory
    /// is rejected if it is writable, and an unmappable mount below it becomes read-only.
    pub(super) fn mount_host_path(&self, source: &Path, host_path: &Path, destination: &Path, access: Access) -> Result<(), StartError> {
        let tree = DetachedTree::clone_of(source)?;
        tree.restrict(access)?;
        if self.map_ids(&tree)? {
            return Ok(self.attach(tree, source, destination)?);
        }
        let (is_mapped, mounts) = (tree.map_root_ids(self.user_namespace.as_fd())?, MountTable::read()?);
        if !source.is_dir() {
            return Ok(self.attach(tree, source, destination)?);
        }
        if !is_mapped && !access.read_only {
            let dir = Root::open(source)?.find(Path::new("/")).context(|| format!("open {}", host_path.display()))?;
            if !mounts.of(&dir)?.is_some_and(MountInfo::is_virtual) {
                return Err(StartError::UnmappableMount(host_path.display().to_string()));
            }
        }
        self.attach(tree, source, destination)?;
        let attached = self.root.find(destination).context(|| format!("find {}", destination.display()))?;
        let attached = Root::open(&fd_path(&attached))?;
        // Skip mounts that need no change. A network share is then not even looked up, because its server may hang.
        let needs_no_change =
            |mount: &MountInfo| mount.is_virtual() || mount.point.starts_with(SHIM_TMPFS) || (access.read_only && mount.is_network_share());
        for mount in mounts.below(host_path).into_iter().filter(|mount| !needs_no_change(mount)) {
            self.map_submount(&attached, mount.point.strip_prefix(host_path).unwrap_or(&mount.point), access)?;
        }
        Ok(())
    }

    fn map_submount(&self, tree: &Root, path: &Path, access: Access) -> Result<(), SystemError> {
        let operation = || format!("find the mount {} below a host path", path.display());
        let mount = match tree.find_no_follow(path) {
            // The mount is hidden by another mount, or has been unmounted.
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => return Ok(()),
            Err(_) if access.read_only => return Ok(()),
            found => found.context(operation)?,
        };
        let copy = DetachedTree::clone_of(&fd_path(&mount))?;
        if !copy.map_root_ids(self.user_namespace.as_fd())? {
            return make_read_only(mount.as_fd()).context(|| format!("make the mount {} below a host path read-only", path.display()));
        }
        // Replace the original with the ID-mapped copy, so that an unmount on the host still propagates to the copy. If the original is
        // locked and cannot be unmounted, mount the copy over it.
        match umount2(&fd_path(&mount), MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::EINVAL) => copy.attach(tree.find_no_follow(path).context(operation)?.as_fd()),
            Err(errno) => Err(SystemError::new(format!("replace the mount {} below a host path", path.display()), errno)),
        }
    }
}
