//! tmpfs directories for data that must never reach a disk.
//!
//! They all live below one directory that is a private bind mount of itself. Mounts below it do not propagate into the namespaces of
//! existing shims, and a new shim drops them all with one call. Otherwise each of a thousand tasks would carry the mounts of all the
//! others.

use crate::error::{Doing, SystemError};
use crate::mountinfo::MountInfo;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Inode limit per tmpfs. Inodes use kernel memory, which the size limit does not cover.
const MAX_INODES: u32 = 1_024;

/// Serializes checking for a mount and creating it, so that concurrent callers do not stack two mounts.
static MAKING: Mutex<()> = Mutex::new(());

/// Makes `dir` a private bind mount of itself, unless it already is one.
///
/// # Errors
/// If the mount fails.
pub fn own_mount(folder: &Path) -> Result<(), SystemError> {
    let folder = folder.canonicalize().doing(|| format!("find {}", folder.display()))?;
    // A panic in another holder leaves no partial state.
    let _alone = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
    if is_own_mount(&folder)? {
        return Ok(());
    }
    let what = || format!("make {} a mount of its own", folder.display());
    mount(Some(&folder), &folder, None::<&str>, MsFlags::MS_BIND, None::<&str>).doing(what)?;
    mount(None::<&str>, &folder, None::<&str>, MsFlags::MS_PRIVATE, None::<&str>).doing(what)
}

/// Puts `directory` on a shared mount, so that a task's mounts below it can reach the host. Under systemd it is already on one.
///
/// # Errors
/// If the mount fails.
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

/// Lazily unmounts the mount created by [`make_private_mount`] and everything below it. Current users keep it until they exit.
///
/// # Errors
/// If the unmount fails. A missing mount is not an error.
pub fn give_up_mount(folder: &Path) -> Result<(), SystemError> {
    // A missing directory is not mounted.
    let Ok(folder) = folder.canonicalize() else { return Ok(()) };
    if is_own_mount(&folder)? { unmount(&folder) } else { Ok(()) }
}

/// Whether the topmost mount at `dir` is a private bind mount of itself. A mount made by an operator has a different source.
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

/// Mounts an owner-only, `noexec` tmpfs of at most `bytes` on an existing directory, unless it is already mounted. Returns whether the
/// mount is new, and so empty.
///
/// # Errors
/// If the mount fails or the directory does not exist.
pub fn mount_secrets(folder: &Path, bytes: u64) -> Result<bool, SystemError> {
    if is_mounted(folder)? {
        return Ok(false);
    }
    let what = || format!("mount a tmpfs at {}", folder.display());
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let options = format!("mode=0700,size={bytes},nr_inodes={MAX_INODES}");
    let try_mount = |options: &str| mount(Some("floe-secrets"), folder, Some("tmpfs"), flags, Some(options));
    // `noswap` requires Linux 6.4.
    match try_mount(&format!("{options},noswap")) {
        Err(Errno::EINVAL) => try_mount(&options),
        result => result,
    }
    .doing(what)?;
    Ok(true)
}

/// Lazily unmounts the tmpfs created by [`mount_secrets`], discarding its content. Current users keep it until they exit.
///
/// # Errors
/// If the unmount fails. A missing mount is not an error.
pub fn unmount_secrets(folder: &Path) -> Result<(), SystemError> {
    match is_mounted(folder) {
        Ok(true) => unmount(folder),
        Ok(false) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether a separate file system is mounted at `dir`.
fn is_mounted(folder: &Path) -> Result<bool, SystemError> {
    let device = |path: &Path| fs::symlink_metadata(path).map(|m| m.dev()).doing(|| format!("inspect {}", path.display()));
    Ok(device(folder)? != device(folder.parent().unwrap_or(folder))?)
}

/// Unmounts lazily, so that a task's own copy of the mount cannot block it.
pub(crate) fn unmount(folder: &Path) -> Result<(), SystemError> {
    match umount2(folder, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(SystemError::new(format!("unmount {}", folder.display()), errno)),
    }
}
