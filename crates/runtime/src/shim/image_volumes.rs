//! The directories that an image declares as volumes. They keep their data when the task restarts, while all other changes are discarded.
//! The data is never moved, so an interrupted start cannot lose it.
//!
//! | in the scratch directory | holds |
//! |---|---|
//! | `volumeN` | a volume that is empty in the image |
//! | `volumeN.path` | a symlink that records the volume's declared path; it is never followed |
//! | `upper/PATH` | the changes to a volume that has content in the image |

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

use floe_errors::IfExists;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, umount2};

use super::image::MOUNT_POINTS;
use super::rootfs::{ROOTFS, SCRATCH};
use crate::error::{Context, SystemError};
use crate::mount::{Access, DetachedTree, Root, fd_path, mount_new};
use crate::spec::{ImageRoot, TaskSpec};

const DIR_PREFIX: &str = "volume";

/// Removes what an earlier run left in the scratch directory, except the image's volumes and the job's anonymous ones. `lower` has the
/// mounted layers, top first.
pub(super) fn discard_other_changes(spec: &TaskSpec, image: &ImageRoot, lower: &[String]) -> Result<(), SystemError> {
    let operation = || format!("empty {}", image.scratch.display());
    // A job's artifacts can write here too, so a symlink never counts as a directory of an earlier run.
    match image.scratch.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(found) if !found.is_dir() => return fs::remove_file(&image.scratch).context(operation),
        found => found.map(drop).context(operation)?,
    }
    let mut kept = volumes_in_upper(image, lower)?;
    for entry in fs::read_dir(&image.scratch).context(operation)? {
        let entry = entry.context(operation)?;
        let (path, kind) = (entry.path(), entry.file_type().context(operation)?);
        let is_volume = entry.file_name().to_string_lossy().starts_with(DIR_PREFIX) || spec.options.named_volumes.contains_key(&path);
        let has_own_type = if path.extension().is_some() { kind.is_symlink() } else { kind.is_dir() };
        kept.extend((is_volume && has_own_type).then_some(path));
    }
    remove_all_but(&image.scratch, &kept).context(operation)
}

/// Where the volumes are in the upper directory. A declared path can lead through symlinks in any layer, so it is resolved in a read-only
/// view of the earlier run's root.
fn volumes_in_upper(image: &ImageRoot, lower: &[String]) -> Result<Vec<PathBuf>, SystemError> {
    let operation = || "find the image's volumes of the task's earlier run";
    let upper = image.scratch.join("upper");
    if image.volumes.is_empty() || upper.is_symlink() || upper.is_file() || !upper.try_exists().context(operation)? {
        return Ok(Vec::new());
    }
    let top = Root::open(&upper)?.find(Path::new("/")).context(operation)?;
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount_new("overlay", Path::new(ROOTFS), flags, &format!("lowerdir={}:{},index=off", fd_path(&top).display(), lower.join(":")))?;
    let (root, mut found) = (Root::open(Path::new(ROOTFS))?, Vec::new());
    for volume in &image.volumes {
        match root.find(volume) {
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => {}
            target => found.extend(resolve(&target.context(operation)?).context(operation)?.map(|path| upper.join(path))),
        }
    }
    umount2(ROOTFS, MntFlags::MNT_DETACH).context(operation)?;
    Ok(found)
}

/// The path of `target` relative to the root; `None` if it cannot be a volume.
fn resolve(target: &OwnedFd) -> io::Result<Option<PathBuf>> {
    let resolved = fs::read_link(fd_path(target))?;
    let is_allowed = |path: &&Path| !path.as_os_str().is_empty() && !MOUNT_POINTS.iter().any(|name| path.starts_with(name));
    Ok(resolved.strip_prefix(ROOTFS).ok().filter(is_allowed).map(Path::to_owned))
}

/// Empties `dir`, except for the `kept` paths and the directories above them. Follows no symlink.
fn remove_all_but(dir: &Path, kept: &[PathBuf]) -> io::Result<()> {
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let path = entry.path();
            if kept.contains(&path) {
                continue;
            }
            if !entry.file_type()?.is_dir() {
                fs::remove_file(path)?;
            } else if kept.iter().any(|kept| kept.starts_with(&path)) {
                pending.push(path);
            } else {
                fs::remove_dir_all(path)?;
            }
        }
    }
    Ok(())
}

/// Makes each volume declared by the image a separate mount, which stays writable when the root becomes read-only. An empty volume is a
/// plain directory outside the overlay, as under Docker; a volume with content stays in the overlay, which avoids copying it.
pub(super) fn mount(root: &Root, image: &ImageRoot) -> Result<(), SystemError> {
    let dirs = assign_dirs(&image.volumes).context(|| "record the image's volumes")?;
    for (volume, dir) in image.volumes.iter().zip(dirs) {
        let operation = || format!("create the image's volume {}", volume.display());
        let target = match root.ensure_dir(volume) {
            // Skip a dangling symlink, which may point into a later mount.
            Err(error) if error.io().kind() == std::io::ErrorKind::AlreadyExists => continue,
            target => target?,
        };
        let mut source = fd_path(&target);
        if resolve(&target).context(operation)?.is_none() {
            continue;
        }
        let metadata = fs::metadata(&source).context(operation)?;
        if metadata.is_dir() && dir.try_exists().context(operation)? {
            source = dir;
        } else if metadata.is_dir() && fs::read_dir(&source).context(operation)?.next().is_none() {
            create_dir_like(&dir, &metadata).context(operation)?;
            source = dir;
        }
        let tree = DetachedTree::clone_of(&source)?;
        if !image.privileged {
            tree.restrict(Access::READ_WRITE)?;
        }
        tree.attach(target.as_fd())?;
    }
    Ok(())
}

/// Whether the task has run with a volume of its image. It tells only before [`mount`].
pub(super) fn has_earlier_run() -> bool {
    Path::new(SCRATCH).join(format!("{DIR_PREFIX}0.path")).is_symlink()
}

/// The directory in which an earlier run has kept the volume at `path`, unless the overlay has it. Of two for one path, the later one was
/// mounted on top.
pub(super) fn earlier_dir(path: &Path) -> Option<PathBuf> {
    let dirs = (0..).map(|number| Path::new(SCRATCH).join(format!("{DIR_PREFIX}{number}")));
    let recorded = dirs.map_while(|dir| Some((fs::read_link(dir.with_extension("path")).ok()?, dir)));
    recorded.filter(|(declared, dir)| declared == path && dir.is_dir()).last().map(|(_, dir)| dir)
}

/// The directory of each volume. The numbers are recorded, because a restart can pull an image with other volumes. Without a record they
/// follow the image's order, which is also how builds that kept no record numbered them.
fn assign_dirs(volumes: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let dir = |number: usize| Path::new(SCRATCH).join(format!("{DIR_PREFIX}{number}"));
    let mut recorded = Vec::new();
    while let Some(path) = fs::read_link(dir(recorded.len()).with_extension("path")).if_exists()? {
        recorded.push(Some(path));
    }
    let assign = |volume: &PathBuf| {
        // Each record is used once, because an image can declare both `/data` and `/data/`.
        if let Some(number) = recorded.iter_mut().position(|path| path.take_if(|path| *path == *volume).is_some()) {
            return Ok(dir(number));
        }
        let new = dir(recorded.len());
        recorded.push(None);
        symlink(volume, new.with_extension("path")).map(|()| new)
    };
    volumes.iter().map(assign).collect()
}

/// Atomically creates a directory with the owner and mode of `original`.
fn create_dir_like(dir: &Path, original: &Metadata) -> io::Result<()> {
    let staging = dir.with_file_name("new-volume");
    fs::create_dir(&staging)?;
    chown(&staging, Some(original.uid()), Some(original.gid()))?;
    fs::set_permissions(&staging, original.permissions())?;
    fs::rename(staging, dir)
}
