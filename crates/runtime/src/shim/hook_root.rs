//! Prepares the container's root for `createContainer` hooks, which expect `/dev` and `/proc/driver`. Without hooks, those are mounted only
//! later.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, lchown};
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, umount2};

use super::devices::{CreatedNode, create_node};
use super::rootfs::{self, SCRATCH};
use crate::error::{Context, SystemError};
use crate::mount::{Access, DetachedTree, Root, fd_path, mount_new};
use crate::spec::TaskSpec;

/// Mounts the container's final `/dev`, and a temporary `/proc`.
pub(super) fn prepare(spec: &TaskSpec, devices: &[CreatedNode<'_>]) -> Result<(), SystemError> {
    let options = format!("mode=755,size=64k,uid={0},gid={0}", spec.host_root_id());
    mount_new("tmpfs", &rootfs::path().join("dev"), MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, &options)?;
    let root = Root::open(&rootfs::path())?.owned_by(spec.host_root_id());
    // Real nodes instead of bind mounts, because NVIDIA's hooks check the type of the directory entry. The last node for a path wins.
    for node in devices.iter().rev().map(|device| device.node).filter(|node| root.find(&node.path).is_err()) {
        let (Some(parent), Some(name)) = (node.path.parent(), node.path.file_name()) else { continue };
        let dir = root.ensure_dir(parent)?;
        create_node(node, fd_path(&dir).join(name), spec.host_root_id())?;
    }
    // Hooks expect a /proc: one NVIDIA hook mounts over a file there to stop its libraries from creating devices, which they cannot do here
    // anyway. The container's own /proc is mounted later. Only the host's /proc/driver is exposed, because a symlink in the image could
    // escape through the process entries.
    let proc = rootfs::path().join("proc");
    mount_new("tmpfs", &proc, MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC, "size=4k,mode=755")?;
    let drivers = DetachedTree::clone_of(Path::new("/proc/driver"))?;
    drivers.restrict(Access::READ_ONLY)?;
    drivers.attach(Root::open(&proc)?.ensure_dir(Path::new("/driver"))?.as_fd())?;
    Ok(())
}

/// Removes the temporary `/proc`, and makes the container's root user the owner of the files that hooks created in `/dev` and in the image.
pub(super) fn finish(spec: &TaskSpec) -> Result<(), SystemError> {
    let root = rootfs::path();
    umount2(&root.join("proc"), MntFlags::MNT_DETACH).context(|| "unmount the hooks' /proc")?;
    let operation = || "change the owner of files that device hooks created";
    // Exclude submounts, because they hold host files, which must keep their owners.
    let dev = DetachedTree::without_submounts(&root.join("dev"))?;
    change_owner(&fd_path(&dev), &fd_path(&dev), spec.host_root_id()).context(operation)?;
    if spec.image.is_some() && spec.has_user_namespace() {
        let image = DetachedTree::without_submounts(&root)?;
        change_owner(&Path::new(SCRATCH).join("upper"), &fd_path(&image), spec.host_root_id()).context(operation)?;
    }
    Ok(())
}

/// For each entry below `listed` that is owned by host root, changes the owner of the same relative path below `mounted`.
fn change_owner(listed: &Path, mounted: &Path, owner: u32) -> io::Result<()> {
    for entry in fs::read_dir(listed)? {
        let entry = entry?;
        let (metadata, path) = (entry.metadata()?, mounted.join(entry.file_name()));
        // Skip device nodes, whose owner could widen their permissions. This also skips overlayfs whiteouts, which are device nodes.
        if metadata.uid() == 0 && !metadata.file_type().is_char_device() && !metadata.file_type().is_block_device() {
            lchown(&path, Some(owner), Some(owner))?;
        }
        if metadata.is_dir() {
            change_owner(&entry.path(), &path, owner)?;
        }
    }
    Ok(())
}
