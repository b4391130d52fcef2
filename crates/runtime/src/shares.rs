//! Mounts network shares. Any of these calls may block for as long as a server does not respond.

use crate::{
    error::{Context, SystemError},
    mountinfo::MountInfo,
    secrets::unmount,
};
use floe_errors::IfExists;
use nix::mount::{MsFlags, mount};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Mounts a share with `nosuid` and `nodev`. `flags` names other options of the mount, and `data` has those of the file system.
///
/// # Errors
/// The kernel's error, which does not contain the options.
pub fn mount_share(fs_type: &str, device: &str, dir: &Path, flags: &[String], data: &str) -> io::Result<()> {
    Ok(mount(Some(device), dir, Some(fs_type), mount_flags(flags), Some(data))?)
}

fn mount_flags(names: &[String]) -> MsFlags {
    names.iter().fold(MsFlags::MS_NOSUID | MsFlags::MS_NODEV, |flags, name| match name.as_str() {
        "ro" => flags | MsFlags::MS_RDONLY,
        "noexec" => flags | MsFlags::MS_NOEXEC,
        "noatime" => flags | MsFlags::MS_NOATIME,
        "nodiratime" => flags | MsFlags::MS_NODIRATIME,
        "sync" => flags | MsFlags::MS_SYNCHRONOUS,
        // The others state a default.
        _ => flags,
    })
}

/// Whether something is mounted at `dir`. It reads the mount table, and does not contact the server.
///
/// # Errors
/// If the parent directory or the table cannot be read.
pub fn is_share_mounted(dir: &Path) -> Result<bool, SystemError> {
    let parent = dir.parent().unwrap_or(dir).canonicalize().context(|| format!("find the parent of {}", dir.display()))?;
    let point: PathBuf = parent.join(dir.file_name().unwrap_or_default());
    Ok(MountInfo::all()?.iter().any(|mount| mount.point == point))
}

/// Lazily unmounts a share, and removes its mount point. It never deletes a file.
///
/// # Errors
/// If either fails. A missing mount is not an error.
pub fn unmount_share(dir: &Path) -> Result<(), SystemError> {
    unmount(dir)?;
    fs::remove_dir(dir).if_exists().map(drop).context(|| format!("remove {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_never_have_devices_or_setuid_programs() {
        let always = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        assert_eq!(mount_flags(&["defaults".to_owned()]), always);
        assert_eq!(mount_flags(&["ro".to_owned(), "noexec".to_owned()]), always | MsFlags::MS_RDONLY | MsFlags::MS_NOEXEC);
    }
}
