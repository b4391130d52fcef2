//! The file system of an `image` task: the image's layers, mounted through an id map so that files belong to whom the image says, and above
//! them a folder for what the task writes. It is mounted in the shim's mount namespace alone and goes away with it.
//!
//! overlayfs cannot be mapped itself, but its lower layers can. The upper one holds the host's ids as they are: it belongs to one task, and
//! is thrown away with it.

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

/// Where the layers are mounted for overlayfs: short, for all their names have to fit into a page.
const LAYERS: &str = "/run/floe/shim/l";
/// What is mounted over; an image in which they are links could have it mounted elsewhere.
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
    // overlayfs wants the highest first.
    lower.reverse();
    make_scratch(spec, image)?;
    let options = format!("lowerdir={},upperdir={SCRATCH}/upper,workdir={SCRATCH}/work,index=off", lower.join(":"));
    let flags = if spec.is_privileged() { MsFlags::empty() } else { MsFlags::MS_NOSUID | MsFlags::MS_NODEV };
    mount_new("overlay", Path::new(ROOTFS), flags, &options)?;
    let root = Root::open(Path::new(ROOTFS))?.owned_by(spec.first_id());
    for name in MOUNT_POINTS {
        let path = Path::new(ROOTFS).join(name);
        // Not through the root: a link is not to be followed but to be seen.
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => return Err(StartError::OddImage(name)),
            Err(_) => drop(root.directory(&Path::new("/").join(name))?),
        }
    }
    Ok(root)
}

/// An empty folder for what the task writes: each start has a file system as the image says.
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
            // A dangling link, which may lead into a later mount.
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

/// Mounts a file of the task's own at `/etc/<name>`, whatever the image has there. It is writable unless the root is read-only.
pub(super) fn show_file(root: &Root, spec: &TaskSpec, name: &str, content: &[u8]) -> Result<(), SystemError> {
    let what = || format!("write /etc/{name} for the task");
    let own = Path::new(SCRATCH).join(name);
    fs::write(&own, content).and_then(|()| fs::set_permissions(&own, fs::Permissions::from_mode(0o644))).doing(what)?;
    chown(&own, Some(spec.first_id().into()), Some(spec.first_id().into())).doing(what)?;
    let etc = root.directory(Path::new("/etc"))?;
    let inside = Path::new("/etc").join(name);
    // A link there would have it mounted where the link leads, or nowhere.
    let is_link = nix::fcntl::readlinkat(etc.as_fd(), name).is_ok();
    if is_link {
        unlinkat(etc.as_fd(), name, nix::unistd::UnlinkatFlags::NoRemoveDir).doing(|| format!("remove the link {}", inside.display()))?;
    }
    let tree = DetachedTree::clone_of(&own)?;
    tree.restrict(Access { read_only: spec.image.as_ref().is_some_and(|image| image.read_only), no_exec: false })?;
    tree.attach(root.file(&inside)?.as_fd())
}

/// Kernel parameters of the task's network namespace. The container may not set them, for the namespace is not its own; the shim, which has
/// entered it, may. Those of its other namespaces are set from inside.
///
/// In a network of its own a task may listen on every port and send echo requests, as images expect; neither needs a capability then.
pub(super) fn network_parameters(spec: &TaskSpec) -> Result<(), SystemError> {
    if spec.netns.is_some() {
        for (name, value) in [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")] {
            // A kernel without one of them has no such limit.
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
