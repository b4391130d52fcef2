//! Creates pseudoterminals in the task's file system, so that programs there can find them by name.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

use nix::errno::Errno;
use nix::sys::statfs::fstatfs;

/// File system magic that a container's /dev/pts must have.
const DEVPTS_MAGIC: libc::c_long = 0x1cd1;
/// Major and minor number of /dev/ptmx.
const MULTIPLEXER: (u32, u32) = (5, 2);

/// Both ends of a new pseudoterminal.
pub(super) struct Terminal {
    pub(super) master: OwnedFd,
    pub(super) slave: OwnedFd,
}

/// Creates a pseudoterminal; call it as the user who will use it. A task may own its /dev, so the multiplexer is verified before use, and
/// the slave is not opened by name.
pub(super) fn create(is_container: bool) -> io::Result<Terminal> {
    let path = if is_container { "/dev/pts/ptmx" } else { "/dev/ptmx" };
    let flags = libc::O_NOCTTY | libc::O_NONBLOCK | if is_container { libc::O_NOFOLLOW } else { 0 };
    let master = File::options().read(true).write(true).custom_flags(flags).open(path)?;
    let device = master.metadata()?.rdev();
    let is_multiplexer = (libc::major(device), libc::minor(device)) == MULTIPLEXER;
    let is_devpts = !is_container || fstatfs(&master)?.filesystem_type().0 == DEVPTS_MAGIC;
    if !is_multiplexer || !is_devpts {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{path} is not a pseudoterminal multiplexer")));
    }
    let unlocked: libc::c_int = 0;
    // SAFETY: the descriptor is a terminal master, the integer outlives the call, and nothing else owns the returned descriptor.
    let slave = unsafe {
        Errno::result(libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &raw const unlocked))?;
        let slave = libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC);
        OwnedFd::from_raw_fd(Errno::result(slave)?)
    };
    Ok(Terminal { master: master.into(), slave })
}

/// Makes `slave` the controlling terminal. The process must be a session leader.
pub(super) fn set_controlling(slave: &OwnedFd) -> nix::Result<()> {
    // SAFETY: the descriptor is open; the option takes a number.
    Errno::result(unsafe { libc::ioctl(slave.as_fd().as_raw_fd(), libc::TIOCSCTTY, 0) }).map(drop)
}

/// Makes a new terminal the standard streams of a container's init, and sends its master over `link`, init's socket to the shim.
pub(in crate::shim) fn set_up_console(link: std::os::fd::RawFd) -> io::Result<()> {
    let Terminal { master, slave } = create(true)?;
    // SAFETY: init keeps the link open for as long as it runs.
    let link = unsafe { std::os::fd::BorrowedFd::borrow_raw(link) }.try_clone_to_owned()?;
    crate::enter::send_descriptor(&link.into(), &[crate::enter::TERMINAL], master.as_fd())?;
    nix::unistd::dup2_stdin(&slave)?;
    nix::unistd::dup2_stdout(&slave)?;
    Ok(nix::unistd::dup2_stderr(&slave)?)
}
