//! Process identity that is safe against PID reuse. A process is identified by its PID, start time and boot ID, and signals go through a
//! pidfd verified against them.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout};
use serde::{Deserialize, Serialize};

use crate::error::{Context, SystemError};
use crate::signal::Signal;

/// Identifies a process, distinguishing it from later ones with the same PID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProcessId {
    /// The pid in the host's namespace.
    pub pid: i32,
    /// Field 22 of `/proc/<pid>/stat`: clock ticks after boot.
    pub start_time: u64,
    /// `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
}

impl ProcessId {
    /// Reads the identity of the process that currently has `pid`.
    ///
    /// # Errors
    /// If there is no such process.
    pub fn of(pid: i32) -> Result<Self, SystemError> {
        let stat = read_stat(pid).context(|| format!("read the start time of process {pid}"))?;
        Ok(Self { pid, start_time: stat.start_time, boot_id: boot_id()? })
    }

    /// Opens a verified pidfd. Returns `None` if the process has exited, is a zombie or belongs to an earlier boot.
    ///
    /// # Errors
    /// Only if the process's state cannot be determined.
    pub fn open(&self) -> Result<Option<OwnedFd>, SystemError> {
        if self.boot_id != boot_id()? {
            return Ok(None);
        }
        let Some(fd) = pidfd_open(self.pid).context(|| format!("open a pidfd for process {}", self.pid))? else {
            return Ok(None);
        };
        // The pidfd pins the PID's current process; reading the start time afterwards verifies that it is the right one.
        match read_stat(self.pid) {
            Ok(stat) if stat.start_time == self.start_time && !stat.is_dead => Ok(Some(fd)),
            _ => Ok(None),
        }
    }

    /// Whether the process is running.
    pub fn is_running(&self) -> bool {
        matches!(self.open(), Ok(Some(_)))
    }
}

/// The ID of the current boot.
///
/// # Errors
/// If `/proc` is not mounted.
pub fn boot_id() -> Result<String, SystemError> {
    const PATH: &str = "/proc/sys/kernel/random/boot_id";
    static ID: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    if let Some(id) = ID.get() {
        return Ok(id.clone());
    }
    let id = fs::read_to_string(PATH).context(|| format!("read {PATH}"))?;
    Ok(ID.get_or_init(|| id.trim().to_owned()).clone())
}

struct Stat {
    parent: i32,
    start_time: u64,
    is_dead: bool,
}

/// The parent of the process that currently has `pid`.
pub(crate) fn parent_of(pid: i32) -> io::Result<i32> {
    Ok(read_stat(pid)?.parent)
}

fn read_stat(pid: i32) -> io::Result<Stat> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    parse_stat(&text).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "malformed stat line"))
}

/// The second field is the program's name in parentheses and may itself hold spaces and parentheses, so fields count from the last `)`.
fn parse_stat(text: &str) -> Option<Stat> {
    let (_, rest) = text.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    let start_time = fields.nth(17)?.parse().ok()?;
    Some(Stat { parent, start_time, is_dead: matches!(state, "Z" | "X" | "x") })
}

/// Opens a pidfd, or returns `None` if no process has the PID.
pub(crate) fn pidfd_open(pid: i32) -> io::Result<Option<OwnedFd>> {
    // SAFETY: pidfd_open takes two integers and returns a new descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    if fd < 0 {
        let error = io::Error::last_os_error();
        return match error.raw_os_error() {
            // ENOENT or EINVAL, depending on the kernel version, means that the ID belongs to a thread.
            Some(libc::ESRCH | libc::ENOENT | libc::EINVAL) => Ok(None),
            _ => Err(error),
        };
    }
    let fd = i32::try_from(fd).map_err(io::Error::other)?;
    // SAFETY: the kernel just returned this descriptor, and nothing else owns it.
    Ok(Some(unsafe { OwnedFd::from_raw_fd(fd) }))
}

/// Sends a signal through a pidfd. Returns `false` if the process had already exited.
pub(crate) fn send_signal(pidfd: BorrowedFd<'_>, signal: Signal) -> Result<bool, SystemError> {
    // SAFETY: the descriptor is open during the call, and a null siginfo selects the default.
    let result =
        unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal.number(), std::ptr::null::<libc::siginfo_t>(), 0) };
    if result == 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::ESRCH) => Ok(false),
        _ => Err(SystemError::new(format!("send {signal}"), error)),
    }
}

/// Waits for the process behind a pidfd to exit. Returns `false` on timeout.
pub(crate) fn wait_for_exit(pidfd: BorrowedFd<'_>, timeout: Duration) -> Result<bool, SystemError> {
    poll_readable(pidfd, timeout).map_err(|error| SystemError::new("wait for a process to end", error))
}

/// Waits until `fd` is readable or its other end is closed. Returns `false` on timeout.
pub(crate) fn poll_readable(fd: BorrowedFd<'_>, timeout: Duration) -> nix::Result<bool> {
    let deadline = std::time::Instant::now() + timeout;
    loop {
        let remaining = deadline.saturating_duration_since(std::time::Instant::now());
        match nix::poll::poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], PollTimeout::try_from(remaining).unwrap_or(PollTimeout::MAX)) {
            Err(nix::Error::EINTR) => {}
            ready => return Ok(ready? > 0),
        }
    }
}

/// Creates a pipe for a task's standard stream. Mode 0666 lets the task reopen it by name (`/dev/stdout`) as any user. That is safe because
/// the pipe is reachable only through `/proc/<pid>/fd` of a process that holds it.
pub(crate) fn stdio_pipe() -> nix::Result<(OwnedFd, OwnedFd)> {
    let (read, write) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
    nix::sys::stat::fchmod(&read, nix::sys::stat::Mode::from_bits_truncate(0o666))?;
    Ok((read, write))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn current() -> ProcessId {
        ProcessId::of(i32::try_from(std::process::id()).unwrap()).unwrap()
    }

    #[test]
    fn process_matches_only_its_own_pid_start_time_and_boot() {
        assert!(current().is_running());
        assert!(!ProcessId { start_time: current().start_time + 1, ..current() }.is_running());
        assert!(!ProcessId { boot_id: "another".to_owned(), ..current() }.is_running());
        assert!(!ProcessId { pid: i32::MAX, ..current() }.is_running());
    }

    #[test]
    fn a_pid_that_a_thread_has_reused_counts_as_ended() {
        let open = || ProcessId { pid: nix::unistd::gettid().as_raw(), ..current() }.open();
        assert!(std::thread::spawn(open).join().unwrap().unwrap().is_none());
    }

    #[test]
    fn zombie_counts_as_ended() {
        let mut child = std::process::Command::new("/bin/true").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let fd = pidfd_open(pid).unwrap().unwrap();
        assert!(wait_for_exit(std::os::fd::AsFd::as_fd(&fd), Duration::from_secs(10)).unwrap());
        assert!(!ProcessId::of(pid).unwrap().is_running());
        child.wait().unwrap();
    }

    #[test]
    fn stat_parses_with_parentheses_in_the_program_name() {
        let stat = parse_stat("7 (a) Z (b)) S 1 7 7 0 -1 4194560 1 0 0 0 1 2 3 4 20 0 1 0 98765 1 1").unwrap();
        assert_eq!((stat.start_time, stat.parent), (98765, 1));
        assert!(!stat.is_dead);
        assert!(parse_stat("").is_none() && parse_stat("1 (x) S 1").is_none());
    }
}
