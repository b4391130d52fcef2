//! Project quotas of ext4 and xfs (quotactl(2), ioctl_xfs_fsgetxattr(2)): the kernel counts what is below a folder, and refuses the write that would be too much.
//!
//! Each file has one project: that of the folder in which it was made. No process in a user namespace can change it, and nothing is renamed into a folder of
//! another project. Projects and their limits are on the disk, so nobody has to remember them.

use crate::error::{Doing, SystemError};
use nix::errno::Errno;
use std::{
    ops::Range,
    os::fd::{AsFd, AsRawFd},
};

/// The ids that floe takes: far above what people and other engines count to.
const IDS: Range<u32> = 1 << 30..1 << 31;
/// So many ids are tried for one that nobody has.
const TRIES: usize = 64;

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

/// Files that are counted together. Descriptors that its functions take must not be of `O_PATH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Project(u32);

impl Project {
    /// That of all files which were given none.
    pub const NONE: Project = Project(0);

    /// Whether folders below this one can have limits: its file system enforces them, and it is in no project itself, whose limit they would escape.
    pub fn can_be_below(folder: impl AsFd) -> bool {
        let mut state = QuotaStat::default();
        // SAFETY: this command takes a `fs_quota_stat`.
        let asked = unsafe { Project::NONE.control(&folder, Q_XGETQSTAT, &mut state) };
        asked.is_ok() && state.flags & FS_QUOTA_PDQ_ENFD != 0 && attributes(folder).is_ok_and(|a| a.project == Project::NONE.0)
    }

    /// The project that floe gave to a file or folder, if any.
    pub fn of(file: impl AsFd) -> Option<Project> {
        attributes(file).ok().map(|a| a.project).filter(|id| IDS.contains(id)).map(Project)
    }

    /// One that has no file on the file system of `folder`. The search begins where `random` says, so that those who search at once find different ones.
    ///
    /// # Errors
    /// When the file system counts no projects.
    pub fn unused(folder: impl AsFd, random: u32) -> Result<Project, SystemError> {
        let first = IDS.start + random % (IDS.end - IDS.start);
        let tried = (first..IDS.end).chain(IDS).take(TRIES).map(Project).find_map(|project| {
            let mut quota = Quota::default();
            // SAFETY: this command takes an `if_dqblk`.
            match unsafe { project.control(&folder, libc::Q_GETQUOTA, &mut quota) } {
                Ok(()) if quota.inodes > 0 => None,
                // xfs says so of one that it has never heard of.
                Ok(()) | Err(Errno::ENOENT) => Some(Ok(project)),
                Err(errno) => Some(Err(errno)),
            }
        });
        tried.unwrap_or(Err(Errno::EUSERS)).doing(|| "find an unused project for a quota")
    }

    /// Counts a file or folder for this project, and all that is made in the folder from now on.
    ///
    /// # Errors
    /// When the file system has no projects, or this one has no room for the file.
    pub fn assign(self, file: impl AsFd) -> Result<(), SystemError> {
        let assigned = attributes(&file).and_then(|mut wanted| {
            wanted.project = self.0;
            if nix::sys::stat::fstat(&file)?.st_mode & libc::S_IFMT == libc::S_IFDIR {
                wanted.flags |= FS_XFLAG_PROJINHERIT;
            }
            // SAFETY: the descriptor is open, and the kernel reads one `fsxattr`.
            Errno::result(unsafe { libc::ioctl(file.as_fd().as_raw_fd(), FS_IOC_FSSETXATTR, &raw const wanted) })
        });
        assigned.map(drop).doing(|| format!("count a file for the quota of project {}", self.0))
    }

    /// Lets it have so many bytes on the file system of `folder`, rounded up to KiB, and one file for each KiB; with `None` as many as there are.
    ///
    /// # Errors
    /// When the file system counts no projects, or has no room to note it.
    pub fn limit(self, folder: impl AsFd, bytes: Option<u64>) -> Result<(), SystemError> {
        let hard_blocks = bytes.map_or(0, |bytes| bytes.div_ceil(QIF_DQBLKSIZE).max(1));
        let mut quota = Quota { hard_blocks, inode_limits: [hard_blocks, 0], valid: libc::QIF_LIMITS, ..Quota::default() };
        // SAFETY: this command takes an `if_dqblk`.
        unsafe { self.control(folder, libc::Q_SETQUOTA, &mut quota) }.doing(|| format!("set the quota of project {}", self.0))
    }

    /// # Safety
    /// `T` must be the structure that `command` reads or writes.
    unsafe fn control<T>(self, folder: impl AsFd, command: libc::c_int, data: &mut T) -> nix::Result<()> {
        let (folder, command) = (folder.as_fd().as_raw_fd(), libc::QCMD(command, PRJQUOTA));
        // SAFETY: the descriptor is open, and the caller vouches for the size of `data`.
        Errno::result(unsafe { libc::syscall(libc::SYS_quotactl_fd, folder, command, self.0, std::ptr::from_mut(data)) }).map(drop)
    }
}

fn attributes(file: impl AsFd) -> nix::Result<FsXattr> {
    let mut found = FsXattr::default();
    // SAFETY: the descriptor is open, and the kernel writes one `fsxattr`.
    Errno::result(unsafe { libc::ioctl(file.as_fd().as_raw_fd(), FS_IOC_FSGETXATTR, &raw mut found) })?;
    Ok(found)
}

const _: () = assert!(size_of::<FsXattr>() == 28 && size_of::<QuotaStat>() == 80 && size_of::<Quota>() == size_of::<libc::dqblk>());
