//! Creates and deletes btrfs snapshots. The calls take an open directory and a name, so no link can redirect them.

use nix::errno::Errno;
use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, RawFd},
};

const SNAP_CREATE_V2: libc::Ioctl = 0x5000_9417;
const SNAP_DESTROY_V2: libc::Ioctl = 0x5000_943f;
const SUBVOL_RDONLY: u64 = 2;
const NAME_BYTES: usize = 4040;

/// The kernel's `btrfs_ioctl_vol_args_v2`.
#[repr(C)]
struct Arguments {
    fd: i64,
    transaction: u64,
    flags: u64,
    unused: [u64; 4],
    name: [u8; NAME_BYTES],
}

const _: () = assert!(size_of::<Arguments>() == 4096);

/// Creates a read-only snapshot of `subvolume` as `name` in `directory`.
///
/// # Errors
/// If the name exists, or the two are not on one btrfs file system.
pub fn create_btrfs_snapshot(subvolume: &File, directory: &File, name: &str) -> io::Result<()> {
    call(directory, SNAP_CREATE_V2, (subvolume.as_raw_fd(), SUBVOL_RDONLY), name)
}

/// Deletes the snapshot `name` in `directory`.
///
/// # Errors
/// If it does not exist, or is not a subvolume.
pub fn delete_btrfs_snapshot(directory: &File, name: &str) -> io::Result<()> {
    call(directory, SNAP_DESTROY_V2, (0, 0), name)
}

fn call(directory: &File, request: libc::Ioctl, (fd, flags): (RawFd, u64), name: &str) -> io::Result<()> {
    let mut arguments = Arguments { fd: fd.into(), transaction: 0, flags, unused: [0; 4], name: [0; NAME_BYTES] };
    let field = arguments.name.get_mut(..name.len()).filter(|field| field.len() < NAME_BYTES);
    field.ok_or(Errno::ENAMETOOLONG)?.copy_from_slice(name.as_bytes());
    // SAFETY: both requests read one `btrfs_ioctl_vol_args_v2`. `arguments` has that layout, holds no pointers and outlives the call.
    Errno::result(unsafe { libc::ioctl(directory.as_raw_fd(), request, &raw mut arguments) })?;
    Ok(())
}
