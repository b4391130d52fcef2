//! Folders in memory for what must not come to rest on a disk.
//!
//! They are all below one folder, which is a private mount of its own (a bind mount on itself): what is mounted below it does not travel into
//! the namespaces of the shims that are there already, and a new shim drops all of it with one call. Without it each of a thousand tasks would
//! carry the mounts of all others.

use crate::error::{Doing, SystemError};
use crate::mountinfo::MountInfo;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Files and folders in one such folder: they cost memory of the kernel's, which its size does not bound.
const MAX_INODES: u32 = 1_024;

/// Held by whoever looks whether a folder is a mount and makes it one: two at a time would make two.
static MAKING: Mutex<()> = Mutex::new(());

/// Makes `folder` a private mount of its own, unless it is one.
///
/// # Errors
/// When the kernel refuses.
pub fn own_mount(folder: &Path) -> Result<(), SystemError> {
    let folder = folder.canonicalize().doing(|| format!("find {}", folder.display()))?;
    // A panic of another one leaves nothing half made.
    let _alone = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
    if is_own_mount(&folder)? {
        return Ok(());
    }
    let what = || format!("make {} a mount of its own", folder.display());
    mount(Some(&folder), &folder, None::<&str>, MsFlags::MS_BIND, None::<&str>).doing(what)?;
    mount(None::<&str>, &folder, None::<&str>, MsFlags::MS_PRIVATE, None::<&str>).doing(what)
}

/// Puts `directory` on a shared mount, so that a task's mounts below it can reach the host. Under systemd it is on one already.
///
/// # Errors
/// When the kernel refuses.
pub fn share_mount(directory: &Path) -> Result<(), SystemError> {
    let _alone = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
    let mounts = MountInfo::all()?;
    let containing = mounts.iter().filter(|m| directory.starts_with(&m.point)).max_by_key(|m| m.point.as_os_str().len());
    if containing.is_some_and(MountInfo::is_shared) {
        return Ok(());
    }
    let what = || format!("make {} a shared mount", directory.display());
    mount(Some(directory), directory, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>).doing(what)?;
    mount(None::<&str>, directory, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>).doing(what)
}

/// Takes the mount of [`own_mount`] away, with everything that is mounted below it. What uses it keeps it until it ends.
///
/// # Errors
/// When the kernel refuses; that nothing is there is none.
pub fn give_up_mount(folder: &Path) -> Result<(), SystemError> {
    // A folder that is gone is no mount.
    let Ok(folder) = folder.canonicalize() else { return Ok(()) };
    if is_own_mount(&folder)? { unmount(&folder) } else { Ok(()) }
}

/// Whether the topmost mount at `folder` shows what lies there anyway. One that an operator made shows something else.
fn is_own_mount(folder: &Path) -> Result<bool, SystemError> {
    let all = MountInfo::all()?;
    let Some(top) = all.iter().rfind(|m| m.point == folder) else { return Ok(false) };
    let shown_anyway = |parent: &MountInfo| -> Option<PathBuf> {
        let inside = folder.strip_prefix(&parent.point).ok()?;
        Some(if inside.as_os_str().is_empty() { parent.root.clone() } else { parent.root.join(inside) })
    };
    let parent = all.iter().find(|m| m.id == top.parent);
    Ok(top.propagation.is_empty() && parent.is_some_and(|p| p.device == top.device && shown_anyway(p).as_ref() == Some(&top.root)))
}

/// Makes an existing folder a file system in memory of at most `bytes`, closed to everybody but its owner, without programs; unless it is
/// one. Tells whether it was made now, and so is empty.
///
/// # Errors
/// When the kernel refuses, or the folder is not there.
pub fn mount_secrets(folder: &Path, bytes: u64) -> Result<bool, SystemError> {
    if is_mounted(folder)? {
        return Ok(false);
    }
    let what = || format!("mount a tmpfs at {}", folder.display());
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let options = format!("mode=0700,size={bytes},nr_inodes={MAX_INODES}");
    let try_mount = |options: &str| mount(Some("floe-secrets"), folder, Some("tmpfs"), flags, Some(options));
    // Linux keeps it out of the swap since 6.4.
    match try_mount(&format!("{options},noswap")) {
        Err(Errno::EINVAL) => try_mount(&options),
        result => result,
    }
    .doing(what)?;
    Ok(true)
}

/// Takes what [`mount_secrets`] made away, with its content. What uses it keeps it until it ends.
///
/// # Errors
/// When the kernel refuses; that nothing is mounted there is none.
pub fn unmount_secrets(folder: &Path) -> Result<(), SystemError> {
    match is_mounted(folder) {
        Ok(true) => unmount(folder),
        Ok(false) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether something of its own is mounted at a folder.
fn is_mounted(folder: &Path) -> Result<bool, SystemError> {
    let device = |path: &Path| fs::symlink_metadata(path).map(|m| m.dev()).doing(|| format!("inspect {}", path.display()));
    Ok(device(folder)? != device(folder.parent().unwrap_or(folder))?)
}

/// Lazily: a task's own copy of the mount must not be in the way.
pub(crate) fn unmount(folder: &Path) -> Result<(), SystemError> {
    match umount2(folder, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(SystemError::new(format!("unmount {}", folder.display()), errno)),
    }
}
