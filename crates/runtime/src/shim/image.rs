//! The root file system of an `image` task: an overlay of the image's layers and a writable upper directory. The layers are ID-mapped so
//! that files have the owners that the image specifies. The overlay exists only in the shim's mount namespace and disappears with it.
//!
//! overlayfs itself cannot be ID-mapped, but its lower layers can. The upper layer stores host IDs unmapped; it belongs to one task and is
//! discarded with it.

use std::fs::{self, DirBuilder};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

use nix::fcntl::OFlag;
use nix::mount::MsFlags;
use nix::unistd::{Gid, Uid, chown, unlinkat};

use super::StartError;
use super::rootfs::{ROOTFS, SCRATCH};
use crate::error::{Doing, SystemError};
use crate::mount::{Access, DetachedTree, Root, mount_new, path_of};
use crate::spec::{ImageRoot, TaskSpec};

/// Where the layers are mounted for overlayfs. The path is short because all layer paths must fit into one page.
const LAYERS: &str = "/run/floe/shim/l";
/// Directories that are mounted over. If the image made them symlinks, it could redirect those mounts.
const MOUNT_POINTS: [&str; 3] = ["proc", "sys", "dev"];

/// Mounts the image at [`ROOTFS`].
pub(super) fn mount(spec: &TaskSpec, image: &ImageRoot, user_namespace: impl AsFd) -> Result<Root, StartError> {
    for dir in [LAYERS, SCRATCH] {
        DirBuilder::new().mode(0o755).create(dir).doing(|| format!("create {dir}"))?;
    }
    let mut lower = Vec::new();
    for (i, layer) in image.layers.iter().enumerate() {
        let at = format!("{LAYERS}/{i}");
        fs::create_dir(&at).doing(|| format!("create {at}"))?;
        let tree = DetachedTree::clone_of(layer)?;
        tree.restrict(Access::READ_ONLY)?;
        if !tree.map_ids(user_namespace.as_fd())? {
            return Err(StartError::NoIdMap(layer.display().to_string()));
        }
        tree.attach(Root::open(Path::new(&at))?.find(Path::new("/")).doing(|| format!("open {at}"))?.as_fd())?;
        lower.push(at);
    }
    if lower.is_empty() {
        let at = format!("{LAYERS}/none");
        fs::create_dir(&at).doing(|| format!("create {at}"))?;
        lower.push(at);
    }
    // overlayfs expects the top layer first.
    lower.reverse();
    make_scratch(spec, image)?;
    let options = format!("lowerdir={},upperdir={SCRATCH}/upper,workdir={SCRATCH}/work,index=off", lower.join(":"));
    let flags = if spec.is_privileged() { MsFlags::empty() } else { MsFlags::MS_NOSUID | MsFlags::MS_NODEV };
    mount_new("overlay", Path::new(ROOTFS), flags, &options)?;
    let root = Root::open(Path::new(ROOTFS))?.owned_by(spec.first_id());
    for name in MOUNT_POINTS {
        let path = Path::new(ROOTFS).join(name);
        // Not resolved through `root`, because a symlink must be detected instead of followed.
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => return Err(StartError::OddImage(name)),
            Err(_) => drop(root.directory(&Path::new("/").join(name))?),
        }
    }
    Ok(root)
}

/// Creates an empty upper directory, so that every start gets a pristine image.
fn make_scratch(spec: &TaskSpec, image: &ImageRoot) -> Result<(), SystemError> {
    match fs::remove_dir_all(&image.scratch) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(SystemError::new(format!("empty {}", image.scratch.display()), error));
        }
        _ => {}
    }
    DirBuilder::new().mode(0o700).create(&image.scratch).doing(|| format!("create {}", image.scratch.display()))?;
    for name in ["upper", "work"] {
        let path = image.scratch.join(name);
        DirBuilder::new().create(&path).doing(|| format!("create {}", path.display()))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).doing(|| format!("open {}", path.display()))?;
    }
    let (uid, gid) = (Uid::from_raw(spec.first_id()), Gid::from_raw(spec.first_id()));
    chown(&image.scratch.join("upper"), Some(uid), Some(gid)).doing(|| "give the task its root")?;
    let tree = DetachedTree::clone_of(&image.scratch)?;
    tree.attach(Root::open(Path::new(SCRATCH))?.find(Path::new("/")).doing(|| format!("open {SCRATCH}"))?.as_fd())
}

/// Makes each of the image's volumes a mount of its own, which stays writable when the root becomes read-only. An empty one is a plain
/// directory outside the overlay, as under Docker; one with content stays in the overlay, which saves copying it.
pub(super) fn mount_volumes(root: &Root, image: &ImageRoot) -> Result<(), SystemError> {
    for (i, volume) in image.volumes.iter().enumerate() {
        let what = || format!("create the image's volume {}", volume.display());
        let target = match root.directory(volume) {
            // A dangling symlink, which may point into a later mount.
            Err(error) if error.io().kind() == std::io::ErrorKind::AlreadyExists => continue,
            target => target?,
        };
        let mut source = path_of(&target);
        let resolved = fs::read_link(&source).doing(what)?;
        if resolved == Path::new(ROOTFS) || MOUNT_POINTS.iter().any(|name| resolved.starts_with(Path::new(ROOTFS).join(name))) {
            continue;
        }
        let metadata = fs::metadata(&source).doing(what)?;
        if metadata.is_dir() && fs::read_dir(&source).doing(what)?.next().is_none() {
            source = Path::new(SCRATCH).join(format!("volume{i}"));
            fs::create_dir(&source).doing(what)?;
            chown(&source, Some(metadata.uid().into()), Some(metadata.gid().into())).doing(what)?;
            fs::set_permissions(&source, metadata.permissions()).doing(what)?;
        }
        let tree = DetachedTree::clone_of(&source)?;
        if !image.privileged {
            tree.restrict(Access::READ_WRITE)?;
        }
        tree.attach(target.as_fd())?;
    }
    Ok(())
}

/// Mounts a per-task file at `/etc/<name>`, replacing whatever the image has there. It is writable unless the root is read-only.
pub(super) fn show_file(root: &Root, spec: &TaskSpec, name: &str, content: &[u8]) -> Result<(), SystemError> {
    let what = || format!("write /etc/{name} for the task");
    let own = Path::new(SCRATCH).join(name);
    fs::write(&own, content).and_then(|()| fs::set_permissions(&own, fs::Permissions::from_mode(0o644))).doing(what)?;
    chown(&own, Some(spec.first_id().into()), Some(spec.first_id().into())).doing(what)?;
    let etc = root.directory(Path::new("/etc"))?;
    let inside = Path::new("/etc").join(name);
    // A symlink there would redirect the mount or make it fail.
    let is_link = nix::fcntl::readlinkat(etc.as_fd(), name).is_ok();
    if is_link {
        unlinkat(etc.as_fd(), name, nix::unistd::UnlinkatFlags::NoRemoveDir).doing(|| format!("remove the link {}", inside.display()))?;
    }
    let tree = DetachedTree::clone_of(&own)?;
    tree.restrict(Access { read_only: spec.image.as_ref().is_some_and(|image| image.read_only), no_exec: false })?;
    tree.attach(root.file(&inside)?.as_fd())
}

/// Sets the sysctls of the task's network namespace. The container cannot, because it does not own the namespace, but the shim has joined
/// it and can. Sysctls of the other namespaces are set from inside the container.
///
/// In its own network a task may listen on any port and send ICMP echo requests without a capability, as images expect.
pub(super) fn network_parameters(spec: &TaskSpec) -> Result<(), SystemError> {
    if spec.netns.is_some() {
        for (name, value) in [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")] {
            // A kernel without the sysctl has no such restriction.
            drop(fs::write(Path::new("/proc/sys/net/ipv4").join(name), value));
        }
    }
    for (name, value) in spec.image.iter().flat_map(|image| &image.sysctls).filter(|(name, _)| name.starts_with("net.")) {
        let path = Path::new("/proc/sys").join(name.replace('.', "/"));
        let flags = OFlag::O_WRONLY | OFlag::O_CLOEXEC;
        let what = || format!("set sysctl {name:?} to {value:?} (is it there in this kernel, for network namespaces?)");
        let file = nix::fcntl::open(&path, flags, nix::sys::stat::Mode::empty()).doing(what)?;
        nix::unistd::write(&file, value.as_bytes()).doing(what)?;
    }
    Ok(())
}
