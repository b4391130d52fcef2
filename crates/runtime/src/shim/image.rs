//! The root file system of an `image` task: an overlay of the image's layers and a writable upper directory. The layers are ID-mapped so
//! that files have the owners that the image specifies. The overlay exists only in the shim's mount namespace and disappears with it.
//!
//! overlayfs itself cannot be ID-mapped, but its lower layers can. The upper layer stores host IDs unmapped; it belongs to one task and is
//! discarded with it.

use std::fs::{self, DirBuilder};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use nix::fcntl::OFlag;
use nix::mount::MsFlags;
use nix::unistd::{Gid, Uid, chown, unlinkat};

use super::rootfs::{ROOTFS, SCRATCH};
use super::{StartError, image_volumes};
use crate::error::{Context, SystemError};
use crate::mount::{Access, DetachedTree, Root, mount_new};
use crate::spec::{ImageRoot, TaskSpec};

/// Where the layers are mounted for overlayfs. The path is short because all layer paths must fit into one page.
const LAYERS: &str = "/run/floe/shim/l";
/// Directories that are mounted over. If the image made them symlinks, it could redirect those mounts.
pub(super) const MOUNT_POINTS: [&str; 3] = ["proc", "sys", "dev"];

/// Mounts the image at [`ROOTFS`].
pub(super) fn mount(spec: &TaskSpec, image: &ImageRoot, user_namespace: impl AsFd) -> Result<Root, StartError> {
    for dir in [LAYERS, SCRATCH] {
        DirBuilder::new().mode(0o755).create(dir).context(|| format!("create {dir}"))?;
    }
    let mut lower = Vec::new();
    for (i, layer) in image.layers.iter().enumerate() {
        let mount_point = format!("{LAYERS}/{i}");
        fs::create_dir(&mount_point).context(|| format!("create {mount_point}"))?;
        let tree = DetachedTree::clone_of(layer)?;
        tree.restrict(Access::READ_ONLY)?;
        if !tree.map_ids(user_namespace.as_fd())? {
            return Err(StartError::NoIdMap(layer.display().to_string()));
        }
        tree.attach(Root::open(Path::new(&mount_point))?.find(Path::new("/")).context(|| format!("open {mount_point}"))?.as_fd())?;
        lower.push(mount_point);
    }
    if lower.is_empty() {
        let mount_point = format!("{LAYERS}/none");
        fs::create_dir(&mount_point).context(|| format!("create {mount_point}"))?;
        lower.push(mount_point);
    }
    // overlayfs expects the top layer first.
    lower.reverse();
    image_volumes::discard_other_changes(spec, image, &lower)?;
    create_scratch(spec, image)?;
    let options = format!("lowerdir={},upperdir={SCRATCH}/upper,workdir={SCRATCH}/work,index=off", lower.join(":"));
    let mut flags = if spec.is_privileged() { MsFlags::empty() } else { MsFlags::MS_NOSUID | MsFlags::MS_NODEV };
    if !spec.no_new_privs {
        flags.remove(MsFlags::MS_NOSUID);
    }
    mount_new("overlay", Path::new(ROOTFS), flags, &options)?;
    let root = Root::open(Path::new(ROOTFS))?.owned_by(spec.host_root_id());
    for name in MOUNT_POINTS {
        let path = Path::new(ROOTFS).join(name);
        // Not resolved through `root`, because a symlink must be detected instead of followed.
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => return Err(StartError::UnsafeMountPoint(name)),
            Err(_) => drop(root.ensure_dir(&Path::new("/").join(name))?),
        }
    }
    Ok(root)
}

/// Creates the overlay's directories where they are missing, and mounts them at [`SCRATCH`].
fn create_scratch(spec: &TaskSpec, image: &ImageRoot) -> Result<(), SystemError> {
    floe_os::create_private_dir(&image.scratch).context(|| format!("create {}", image.scratch.display()))?;
    let restrict = || format!("restrict {} to the agent", image.scratch.display());
    chown(&image.scratch, Some(Uid::effective()), None).context(restrict)?;
    fs::set_permissions(&image.scratch, fs::Permissions::from_mode(0o700)).context(restrict)?;
    for name in ["upper", "work"] {
        let path = image.scratch.join(name);
        DirBuilder::new().recursive(true).create(&path).context(|| format!("create {}", path.display()))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).context(|| format!("open {}", path.display()))?;
    }
    let (uid, gid) = (Uid::from_raw(spec.host_root_id()), Gid::from_raw(spec.host_root_id()));
    chown(&image.scratch.join("upper"), Some(uid), Some(gid)).context(|| "give the task its root")?;
    let tree = DetachedTree::clone_of(&image.scratch)?;
    tree.attach(Root::open(Path::new(SCRATCH))?.find(Path::new("/")).context(|| format!("open {SCRATCH}"))?.as_fd())
}

/// Mounts a per-task file at `/etc/<name>`, replacing whatever the image has there. It is writable unless the root is read-only.
pub(super) fn mount_etc_file(root: &Root, spec: &TaskSpec, name: &str, content: &[u8]) -> Result<(), SystemError> {
    let operation = || format!("write /etc/{name} for the task");
    let source = Path::new(SCRATCH).join(name);
    fs::write(&source, content).and_then(|()| fs::set_permissions(&source, fs::Permissions::from_mode(0o644))).context(operation)?;
    chown(&source, Some(spec.host_root_id().into()), Some(spec.host_root_id().into())).context(operation)?;
    let etc = root.ensure_dir(Path::new("/etc"))?;
    let destination = Path::new("/etc").join(name);
    // Remove a symlink at the destination, which would redirect the mount or make it fail.
    let is_link = nix::fcntl::readlinkat(etc.as_fd(), name).is_ok();
    if is_link {
        unlinkat(etc.as_fd(), name, nix::unistd::UnlinkatFlags::NoRemoveDir)
            .context(|| format!("remove the link {}", destination.display()))?;
    }
    let tree = DetachedTree::clone_of(&source)?;
    tree.restrict(Access { read_only: spec.image.as_ref().is_some_and(|image| image.read_only), no_exec: false })?;
    tree.attach(root.ensure_file(&destination)?.as_fd())
}

/// Sets the sysctls of the task's network namespace. The container cannot, because it does not own the namespace, but the shim has joined
/// it and can. Sysctls of the other namespaces are set from inside the container.
///
/// In its own network a task may listen on any port and send ICMP echo requests without a capability, as images expect.
pub(super) fn set_network_sysctls(spec: &TaskSpec) -> Result<(), SystemError> {
    if spec.netns.is_some() {
        for (name, value) in [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")] {
            // A kernel without the sysctl has no such restriction.
            drop(fs::write(Path::new("/proc/sys/net/ipv4").join(name), value));
        }
    }
    for (name, value) in spec.image.iter().flat_map(|image| &image.sysctls).filter(|(name, _)| name.starts_with("net.")) {
        let path = Path::new("/proc/sys").join(name.replace('.', "/"));
        let flags = OFlag::O_WRONLY | OFlag::O_CLOEXEC;
        let operation = || format!("set sysctl {name:?} to {value:?} (is it there in this kernel, for network namespaces?)");
        let file = nix::fcntl::open(&path, flags, nix::sys::stat::Mode::empty()).context(operation)?;
        nix::unistd::write(&file, value.as_bytes()).context(operation)?;
    }
    Ok(())
}
