//! Project quotas on ext4 and XFS (quotactl(2), ioctl_xfs_fsgetxattr(2)): the kernel accounts for everything below a directory and fails
//! writes that exceed the limit.
//!
//! Each file belongs to the project of the directory in which it was created. A process in a user namespace cannot change that, and files
//! cannot be renamed into a directory of another project. Projects and their limits are stored on disk, so floe does not need to persist
//! them.

use crate::error::{Context, SystemError};
use nix::errno::Errno;
use std::{
    ops::Range,
    os::fd::{AsFd, AsRawFd},
};

/// Project IDs used by floe, far above those that operators and other container engines assign.
const IDS: Range<u32> = 1 << 30..1 << 31;
/// Number of IDs to probe when searching for an unused one.
const MAX_ATTEMPTS: usize = 64;

// linux/quota.h, linux/dqblk_xfs.h, linux/fs.h
const PRJQUOTA: libc::c_int = 2;
const QIF_DQBLKSIZE: u64 = 1024;
const Q_XGETQSTAT: libc::c_int = 0x5805;
const FS_QUOTA_PDQ_ENFD: u16 = 1 << 5;
const FS_XFLAG_PROJINHERIT: u32 = 0x200;
const FS_IOC_FSGETXATTR: libc::Ioctl = libc::_IOR::<FsXattr>(b'X' as u32, 31);
const FS_IOC_FSSETXATTR: libc::Ioctl = libc::_IOW::<FsXattr>(b'X' as u32, 32);

/// `struct fsxattr`.
#[derive(Default)]
#[repr(C)]
struct FsXattr {
    flags: u32,
    extents: [u32; 2],
    project: u32,
    rest: [u32; 3],
}

/// `struct fs_quota_stat`.
#[derive(Default)]
#[repr(C)]
struct QuotaStat {
    version: i8,
    flags: u16,
    rest: [u64; 9],
}

/// `struct if_dqblk`.
#[derive(Default)]
#[repr(C)]
struct Quota {
    hard_blocks: u64,
    soft_blocks: u64,
    bytes: u64,
    inode_limits: [u64; 2],
    inodes: u64,
    times: [u64; 2],
    valid: u32,
}

/// A quota project: files that are accounted together. Descriptors passed to its functions must not be `O_PATH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Project(u32);

impl Project {
    /// The default project, for files that were not assigned one.
    pub const NONE: Project = Project(0);

    /// Whether subdirectories of `dir` can have quotas: the file system must enforce them, and `dir` must not be in a project itself, whose
    /// limit they would escape.
    pub fn is_supported_below(dir: impl AsFd) -> bool {
        let mut state = QuotaStat::default();
        // SAFETY: this command takes a `fs_quota_stat`.
        let result = unsafe { Project::NONE.quotactl(&dir, Q_XGETQSTAT, &mut state) };
        result.is_ok() && state.flags & FS_QUOTA_PDQ_ENFD != 0 && attributes(dir).is_ok_and(|a| a.project == Project::NONE.0)
    }

    /// The project that floe assigned to a file or directory, if any.
    pub fn of(file: impl AsFd) -> Option<Project> {
        attributes(file).ok().map(|a| a.project).filter(|id| IDS.contains(id)).map(Project)
    }

    /// Finds a project that has no files on the file system of `dir`. `random` picks the starting point, so that concurrent searches find
    /// different projects.
    ///
    /// # Errors
    /// If the file system has no project accounting.
    pub fn unused(dir: impl AsFd, random: u32) -> Result<Project, SystemError> {
        let first = IDS.start + random % (IDS.end - IDS.start);
        let found = (first..IDS.end).chain(IDS).take(MAX_ATTEMPTS).map(Project).find_map(|project| {
            let mut quota = Quota::default();
            // SAFETY: this command takes an `if_dqblk`.
            match unsafe { project.quotactl(&dir, libc::Q_GETQUOTA, &mut quota) } {
                Ok(()) if quota.inodes > 0 => None,
                // XFS returns ENOENT for a project that was never used.
                Ok(()) | Err(Errno::ENOENT) => Some(Ok(project)),
                Err(errno) => Some(Err(errno)),
            }
        });
        found.unwrap_or(Err(Errno::EUSERS)).context(|| "find an unused project for a quota")
    }

    /// Assigns a file or directory to this project, along with everything created in the directory later.
    ///
    /// # Errors
    /// If the file system does not support projects, or the file would exceed this project's quota.
    pub fn assign(self, file: impl AsFd) -> Result<(), SystemError> {
        let assigned = attributes(&file).and_then(|mut attrs| {
            attrs.project = self.0;
            if nix::sys::stat::fstat(&file)?.st_mode & libc::S_IFMT == libc::S_IFDIR {
                attrs.flags |= FS_XFLAG_PROJINHERIT;
            }
            // SAFETY: the descriptor is open, and the kernel reads one `fsxattr`.
            Errno::result(unsafe { libc::ioctl(file.as_fd().as_raw_fd(), FS_IOC_FSSETXATTR, &raw const attrs) })
        });
        assigned.map(drop).context(|| format!("count a file for the quota of project {}", self.0))
    }

    /// Limits the project to `bytes`, rounded up to KiB, and one inode per KiB on the file system of `dir`. `None` removes the limits.
    ///
    /// # Errors
    /// If the file system has no project accounting, or no space to record the limit.
    pub fn set_limit(self, dir: impl AsFd, bytes: Option<u64>) -> Result<(), SystemError> {
        let hard_blocks = bytes.map_or(0, |bytes| bytes.div_ceil(QIF_DQBLKSIZE).max(1));
        let mut quota = Quota { hard_blocks, inode_limits: [hard_blocks, 0], valid: libc::QIF_LIMITS, ..Quota::default() };
        // SAFETY: this command takes an `if_dqblk`.
        unsafe { self.quotactl(dir, libc::Q_SETQUOTA, &mut quota) }.context(|| format!("set the quota of project {}", self.0))
    }

    /// # Safety
    /// `T` must be the structure that `command` reads or writes.
    unsafe fn quotactl<T>(self, dir: impl AsFd, command: libc::c_int, data: &mut T) -> nix::Result<()> {
        let (dir, command) = (dir.as_fd().as_raw_fd(), libc::QCMD(command, PRJQUOTA));
        // SAFETY: the descriptor is open, and the caller guarantees the size of `data`.
        Errno::result(unsafe { libc::syscall(libc::SYS_quotactl_fd, dir, command, self.0, std::ptr::from_mut(data)) }).map(drop)
    }
}

fn attributes(file: impl AsFd) -> nix::Result<FsXattr> {
    let mut found = FsXattr::default();
    // SAFETY: the descriptor is open, and the kernel writes one `fsxattr`.
    Errno::result(unsafe { libc::ioctl(file.as_fd().as_raw_fd(), FS_IOC_FSGETXATTR, &raw mut found) })?;
    Ok(found)
}

const _: () = assert!(size_of::<FsXattr>() == 28 && size_of::<QuotaStat>() == 80 && size_of::<Quota>() == size_of::<libc::dqblk>());
