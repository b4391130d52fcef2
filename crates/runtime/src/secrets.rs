//! tmpfs directories for data that must never reach a disk.
//!
//! They all live below one directory that is a private bind mount of itself. Mounts below it do not propagate into the namespaces of
//! existing shims, and a new shim drops them all with one call. Otherwise each of a thousand tasks would carry the mounts of all the
//! others.

use crate::error::{Context, SystemError};
use crate::mountinfo::MountInfo;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use parking_lot::Mutex;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Inode limit per tmpfs. Inodes use kernel memory, which the size limit does not cover.
const MAX_INODES: u32 = 1_024;

/// Serializes checking for a mount and creating it, so that concurrent callers do not stack two mounts.
static MOUNT_LOCK: Mutex<()> = Mutex::new(());

/// Makes `dir` a private bind mount of itself, unless it already is one.
///
/// # Errors
/// If the mount fails.
pub fn make_private_mount(dir: &Path) -> Result<(), SystemError> {
    let dir = dir.canonicalize().context(|| format!("find {}", dir.display()))?;
    let _guard = MOUNT_LOCK.lock();
    if is_private_mount(&dir)? {
        return Ok(());
    }
    let operation = || format!("make {} a mount of its own", dir.display());
    mount(Some(&dir), &dir, None::<&str>, MsFlags::MS_BIND, None::<&str>).context(operation)?;
    mount(None::<&str>, &dir, None::<&str>, MsFlags::MS_PRIVATE, None::<&str>).context(operation)
}

/// Puts `directory` on a shared mount, so that a task's mounts below it can reach the host. Under systemd it is already on one.
///
/// # Errors
/// If the mount fails.
pub fn make_shared_mount(directory: &Path) -> Result<(), SystemError> {
    let _guard = MOUNT_LOCK.lock();
    let mounts = MountInfo::all()?;
    let containing = mounts.iter().filter(|m| directory.starts_with(&m.point)).max_by_key(|m| m.point.as_os_str().len());
    if containing.is_some_and(MountInfo::is_shared) {
        return Ok(());
    }
    let operation = || format!("make {} a shared mount", directory.display());
    mount(Some(directory), directory, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>).context(operation)?;
    mount(None::<&str>, directory, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>).context(operation)
}

/// Lazily unmounts the mount created by [`make_private_mount`] and everything below it. Current users keep it until they exit.
///
/// # Errors
/// If the unmount fails. A missing mount is not an error.
pub fn remove_private_mount(dir: &Path) -> Result<(), SystemError> {
    // A missing directory is not mounted.
    let Ok(dir) = dir.canonicalize() else { return Ok(()) };
    if is_private_mount(&dir)? { unmount(&dir) } else { Ok(()) }
}

/// Whether the topmost mount at `dir` is a private bind mount of itself. A mount made by an operator has a different source.
fn is_private_mount(dir: &Path) -> Result<bool, SystemError> {
    let id = MountInfo::id_of(&fs::File::open(dir).context(|| format!("open {}", dir.display()))?)?;
    let Some(top) = id.map_or(Ok(None), |id| MountInfo::find(&id))?.filter(|m| m.point == dir) else { return Ok(false) };
    let underlying_path = |parent: &MountInfo| -> Option<PathBuf> {
        let inside = dir.strip_prefix(&parent.point).ok()?;
        Some(if inside.as_os_str().is_empty() { parent.root.clone() } else { parent.root.join(inside) })
    };
    let parent = MountInfo::find(&top.parent)?;
    Ok(top.propagation.is_empty() && parent.is_some_and(|p| p.device == top.device && underlying_path(&p).as_ref() == Some(&top.root)))
}

/// Mounts an owner-only, `noexec` tmpfs of at most `bytes` on an existing directory, unless it is already mounted. Returns whether the
/// mount is new, and so empty.
///
/// # Errors
/// If the mount fails or the directory does not exist.
pub fn mount_secrets(dir: &Path, bytes: u64) -> Result<bool, SystemError> {
    if is_mounted(dir)? {
        return Ok(false);
    }
    let operation = || format!("mount a tmpfs at {}", dir.display());
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let options = format!("mode=0700,size={bytes},nr_inodes={MAX_INODES}");
    let try_mount = |options: &str| mount(Some("floe-secrets"), dir, Some("tmpfs"), flags, Some(options));
    // `noswap` requires Linux 6.4.
    match try_mount(&format!("{options},noswap")) {
        Err(Errno::EINVAL) => try_mount(&options),
        result => result,
    }
    .context(operation)?;
    Ok(true)
}

/// Lazily unmounts the tmpfs created by [`mount_secrets`], discarding its content. Current users keep it until they exit.
///
/// # Errors
/// If the unmount fails. A missing mount is not an error.
pub fn unmount_secrets(dir: &Path) -> Result<(), SystemError> {
    match is_mounted(dir) {
        Ok(true) => unmount(dir),
        Ok(false) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether a separate file system is mounted at `dir`.
fn is_mounted(dir: &Path) -> Result<bool, SystemError> {
    let device = |path: &Path| fs::symlink_metadata(path).map(|m| m.dev()).context(|| format!("inspect {}", path.display()));
    Ok(device(dir)? != device(dir.parent().unwrap_or(dir))?)
}

/// Unmounts lazily, so that a task's own copy of the mount cannot block it.
pub(crate) fn unmount(dir: &Path) -> Result<(), SystemError> {
    match umount2(dir, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(SystemError::new(format!("unmount {}", dir.display()), errno)),
    }
}
