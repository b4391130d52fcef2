//! Confines a process and its children to one volume, so that they can handle untrusted file names and links as root.
//!
//! A jail closes in two stages. Programs start while the host's files are still visible, so that they can load their libraries. Then the
//! root of all of them is replaced by one that holds only the volume. They must get no untrusted input in between.

use crate::{
    error::{Context, SystemError},
    mount::{Access, DetachedTree, Root, fd_path, make_read_only, mount_new, set_propagation},
    seccomp::Filter,
    volumes::{VolumeError, open_volume},
};
use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, umount2},
    sched::{CloneFlags, unshare},
    unistd::{chdir, pivot_root},
};
use std::{
    io,
    os::{fd::AsFd, unix::process::CommandExt},
    path::Path,
    process::{Child, Command},
};

/// Where a closed jail has the volume.
pub const JAILED_VOLUME: &str = "/volume";
/// Where the new root is assembled. Any directory that every host has would do.
const NEW_ROOT: &str = "/proc";
/// `CAP_CHOWN`, `CAP_DAC_OVERRIDE`, `CAP_FOWNER`, `CAP_FSETID`, `CAP_SYS_ADMIN`, `CAP_MKNOD` and `CAP_SETFCAP`. Extended attributes in the
/// `trusted` namespace need `CAP_SYS_ADMIN`; the system call filter denies its other calls.
const CAPABILITIES: [libc::c_ulong; 7] = [0, 1, 3, 4, 21, 27, 31];

/// A jail that is not closed yet.
#[derive(Debug)]
pub struct Jail {
    volume: DetachedTree,
}

impl Jail {
    /// Enters new mount and network namespaces, for reading `volume`. The process must have no other threads.
    ///
    /// # Errors
    /// If the path is not a directory without symbolic links, or the caller is not root.
    pub fn reading(volume: &Path) -> Result<Self, VolumeError> {
        Self::new(volume, Access { read_only: true, no_exec: true })
    }

    /// Like [`Jail::reading`], for writing too.
    ///
    /// # Errors
    /// As [`Jail::reading`].
    pub fn writing(volume: &Path) -> Result<Self, VolumeError> {
        Self::new(volume, Access::READ_WRITE_NO_EXEC)
    }

    fn new(path: &Path, access: Access) -> Result<Self, VolumeError> {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).context(|| "create namespaces")?;
        set_propagation(Path::new("/"), MsFlags::MS_SLAVE)?;
        let volume = DetachedTree::clone_of(&fd_path(&open_volume(path)?))?;
        volume.restrict(access)?;
        volume.forbid_symlinks()?;
        // `pivot_root` moves a working directory only if it is the old root.
        chdir("/").context(|| "change to /")?;
        Ok(Self { volume })
    }

    /// Starts a program with only the privileges that copying files needs.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn(&self, mut command: Command) -> io::Result<Child> {
        let filter = Filter::new(&[]);
        let restrict = move || {
            for capability in (0..64).filter(|capability| !CAPABILITIES.contains(capability)) {
                // SAFETY: this option takes numbers only.
                match Errno::result(unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) }) {
                    // The kernel does not know this capability.
                    Ok(_) | Err(Errno::EINVAL) => {}
                    Err(errno) => return Err(errno.into()),
                }
            }
            Ok(filter.load()?)
        };
        // SAFETY: the closure only makes system calls, and does not allocate.
        unsafe { command.pre_exec(restrict) }.spawn()
    }

    /// Leaves this process and its children with a root that holds only [`JAILED_VOLUME`], in which no symbolic link is followed.
    ///
    /// # Errors
    /// If a mount fails. The jail may then be open.
    pub fn close(self) -> Result<(), SystemError> {
        mount_new("tmpfs", Path::new(NEW_ROOT), MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC, "mode=0755,size=4k")?;
        let root = Root::open(Path::new(NEW_ROOT))?;
        self.volume.attach(root.ensure_dir(Path::new(JAILED_VOLUME))?.as_fd())?;
        let operation = || "replace the root directory";
        make_read_only(root.find(Path::new("/")).context(operation)?.as_fd()).context(operation)?;
        chdir(NEW_ROOT).context(operation)?;
        pivot_root(".", ".").context(operation)?;
        umount2(".", MntFlags::MNT_DETACH).context(operation)?;
        chdir("/").context(operation)
    }
}
