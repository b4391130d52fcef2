//! Bidirectional mount propagation.
//!
//! The shim's and the container's mount namespaces are slaves of the host's. So each source is cloned while the shim is still in the host's
//! namespace, which makes the clone a peer, and is attached inside the container before its program starts.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::Path;

use nix::sched::{CloneFlags, setns};

use super::StartError;
use crate::error::{Context, SystemError};
use crate::mount::{Access, DetachedTree, Root, fd_path};
use crate::spec::TaskSpec;
use crate::volumes::open_volume;

/// Clones the source of each bidirectional mount. These are skipped for a task that is not allowed to mount, because only host-to-task
/// propagation can affect it.
pub(super) fn clone_sources(spec: &TaskSpec) -> Result<Vec<(DetachedTree, &Path)>, StartError> {
    let mut trees = Vec::new();
    let can_mount = spec.is_privileged() || (!spec.has_user_namespace() && spec.capabilities.iter().any(|name| name == "SYS_ADMIN"));
    for destination in spec.options.shared_mounts.iter().filter(|_| can_mount) {
        let mut others = spec.binds.iter().map(|bind| &bind.destination).chain(spec.volumes.iter().map(|volume| &volume.destination));
        if let Some(inner) = others.find(|other| *other != destination && other.starts_with(destination)) {
            return Err(StartError::Exec(format!(
                "{} is inside a bidirectional mount and would appear on the node: mount it elsewhere",
                inner.display()
            )));
        }
        let (source, access) = if let Some(bind) = spec.binds.iter().find(|bind| bind.destination == *destination && bind.below.is_none()) {
            let operation = || format!("find {} to mount it", bind.source.display());
            if bind.create && !bind.source.exists() {
                fs::create_dir_all(&bind.source).context(operation)?;
            }
            (fs::canonicalize(&bind.source).context(operation)?, Access { read_only: bind.read_only, no_exec: bind.no_exec })
        } else if let Some(volume) = spec.volumes.iter().find(|volume| volume.destination == *destination) {
            (volume.source.clone(), Access { read_only: volume.read_only, no_exec: false })
        } else {
            return Err(StartError::Exec(format!("the bidirectional mount at {} needs a host path as its source", destination.display())));
        };
        let fd = open_volume(&source)?;
        if !super::volumes::mount_matches(&fd, crate::mountinfo::MountInfo::is_shared)? {
            return Err(StartError::PrivateVolume(source.display().to_string()));
        }
        let tree = DetachedTree::clone_of(&fd_path(&fd))?;
        tree.restrict(access)?;
        trees.push((tree, destination.as_path()));
    }
    if spec.options.host_dev && spec.is_privileged() {
        trees.push((DetachedTree::clone_of(Path::new("/dev"))?, Path::new("/dev")));
    }
    Ok(trees)
}

/// Attaches the clones in the mount namespace of `pid`.
pub(super) fn attach(trees: Vec<(DetachedTree, &Path)>, pid: i32) -> Result<(), SystemError> {
    if trees.is_empty() {
        return Ok(());
    }
    let operation = || "attach the task's bidirectional mounts";
    let (own_namespace, work_dir) = (File::open("/proc/self/ns/mnt").context(operation)?, File::open(".").context(operation)?);
    setns(File::open(format!("/proc/{pid}/ns/mnt")).context(operation)?, CloneFlags::CLONE_NEWNS).context(operation)?;
    let attached =
        trees.into_iter().try_for_each(|(tree, at)| tree.attach(Root::open(Path::new("/"))?.find(at).context(operation)?.as_fd()));
    setns(own_namespace, CloneFlags::CLONE_NEWNS).and_then(|()| nix::unistd::fchdir(&work_dir)).context(operation)?;
    attached
}
