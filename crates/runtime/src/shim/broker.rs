//! Performs system calls on behalf of a task, which a seccomp filter passes to the shim: `bind` (see `low_ports`) and the creation of
//! sockets by 32-bit programs (see `sockets`).
//!
//! The task can change its memory while a call is pending. So the shim acts only on its own copy of the arguments, and lets a call continue
//! in the kernel only if every value of those arguments is allowed.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileExt;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{low_ports, sockets};
use crate::cgroup::Cgroup;
use crate::process;
use crate::seccomp::{Filter, i386};
use crate::spec::TaskSpec;

// From `linux/seccomp.h`.
const NOTIF_RECV: libc::c_ulong = 0xc050_2100;
const NOTIF_SEND: libc::c_ulong = 0xc018_2101;
const NOTIF_ID_VALID: libc::c_ulong = 0x4008_2102;
const NOTIF_ADDFD: libc::c_ulong = 0x4018_2103;
const FLAG_CONTINUE: u32 = 1;
const ADDFD_FLAG_SEND: u32 = 2;

/// The filters of a task that has a broker.
pub(super) struct BrokerPlan {
    notifier: Filter,
    /// Replaces the task's filter once the notifier is loaded.
    pub(super) filter: Option<Filter>,
    /// The descriptor number at which the task's process holds the listener until it execs.
    pub(super) listener_fd: RawFd,
}

impl BrokerPlan {
    /// Returns `None` if the task needs no broker. The listener's descriptor is chosen above init's other descriptors.
    pub(super) fn of(spec: &TaskSpec, (link, failure): (RawFd, RawFd)) -> Option<Self> {
        Some(Self { notifier: Filter::notifier(spec)?, filter: Filter::with_notifier(spec), listener_fd: link.max(failure) + 1 })
    }

    /// Runs in the container's init. Loads the notifier, and returns its listener. On failure the listener's descriptor stays closed, which
    /// [`Broker::take`] reports.
    pub(super) fn install(&self) -> Option<OwnedFd> {
        // SAFETY: nothing else owns `listener_fd`.
        let duplicate = |fd: RawFd| unsafe { libc::dup3(fd, self.listener_fd, libc::O_CLOEXEC) } >= 0;
        // Reserve the descriptor number first, because a filter whose listener is lost would fail every call that it passes on.
        if !duplicate(0) {
            return None;
        }
        // SAFETY: the descriptor is new, and nothing else owns it.
        let reserved = unsafe { OwnedFd::from_raw_fd(self.listener_fd) };
        let listener = self.notifier.load_with_listener().ok()?;
        duplicate(listener.as_raw_fd()).then_some(reserved)
    }
}

/// The outcome of a call.
pub(super) enum Verdict {
    /// The kernel performs it, with the task's own privileges.
    Continue,
    /// It returns zero or fails.
    Done(nix::Result<()>),
    /// It has already returned.
    Sent,
}

/// A call whose thread waits for the shim.
pub(super) struct Call<'a> {
    listener: BorrowedFd<'a>,
    notification: libc::seccomp_notif,
}

impl Call<'_> {
    /// The host ID of the calling thread.
    pub(super) fn thread(&self) -> u32 {
        self.notification.pid
    }

    /// Whether the call is still pending, which proves that its thread's ID has not been reused.
    pub(super) fn is_pending(&self) -> bool {
        // SAFETY: the request reads one `u64`.
        unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_ID_VALID, &raw const self.notification.id) == 0 }
    }

    /// Copies from the caller's memory.
    pub(super) fn read(&self, pointer: u64, buffer: &mut [u8]) -> Option<()> {
        File::open(format!("/proc/{}/mem", self.thread())).ok()?.read_exact_at(buffer, pointer).ok()
    }

    /// Copies one of the caller's descriptors.
    pub(super) fn descriptor(&self, fd: u64) -> Option<OwnedFd> {
        let status = fs::read(format!("/proc/{}/status", self.thread())).ok()?;
        let pid = String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix("Tgid:"))?.trim().parse().ok()?;
        copy_descriptor(pid, RawFd::try_from(fd).ok()?).ok()
    }

    /// Gives the caller a copy of `fd`, as the call's result.
    pub(super) fn return_descriptor(&self, fd: BorrowedFd<'_>, flags: i32) -> nix::Result<()> {
        let request = libc::seccomp_notif_addfd {
            id: self.notification.id,
            flags: ADDFD_FLAG_SEND,
            srcfd: fd.as_raw_fd().unsigned_abs(),
            newfd: 0,
            newfd_flags: flags.unsigned_abs(),
        };
        // SAFETY: the request reads one `seccomp_notif_addfd`.
        Errno::result(unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_ADDFD, &raw const request) }).map(drop)
    }

    /// The three arguments of a `socketcall` operation.
    fn socketcall_arguments(&self, pointer: u64) -> Option<[u32; 3]> {
        let mut words = [[0; 4]; 3];
        self.read(pointer, words.as_flattened_mut())?;
        Some(words.map(u32::from_ne_bytes))
    }
}

/// Receives the task's calls from the seccomp listener.
pub(super) struct Broker {
    listener: OwnedFd,
    /// The last privileged port that the task was not allowed to bind.
    pub(super) denied_port: Cell<Option<u16>>,
}

impl Broker {
    /// Copies the listener from the task's process, which is waiting to exec. Returns `None` if the kernel refused the filter.
    pub(super) fn take(pid: i32, listener_fd: RawFd) -> io::Result<Option<Self>> {
        match copy_descriptor(pid, listener_fd) {
            Err(error) if error.raw_os_error() == Some(libc::EBADF) => {
                super::log_error("seccomp notifications are not available, so the shim cannot bind ports or create sockets for the task");
                Ok(None)
            }
            other => other.map(|listener| Some(Self { listener, denied_port: Cell::new(None) })),
        }
    }

    /// The listener's descriptor, which is readable while a call is pending.
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    /// Handles one pending call, if there is one.
    pub(super) fn serve(&self, spec: &TaskSpec, cgroup: &Cgroup) {
        let mut fds = [PollFd::new(self.descriptor(), PollFlags::POLLIN)];
        if poll(&mut fds, PollTimeout::ZERO).is_err() || !fds.iter().filter_map(PollFd::revents).any(|e| e.contains(PollFlags::POLLIN)) {
            return;
        }
        // SAFETY: the structure consists of integers, and the kernel requires it to be zeroed.
        let mut notification: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: the request writes one `seccomp_notif`.
        if unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_RECV, &raw mut notification) } != 0 {
            return;
        }
        let (error, flags) = match self.perform(&Call { listener: self.descriptor(), notification }, spec, cgroup) {
            Verdict::Done(Ok(())) => (0, 0),
            Verdict::Done(Err(errno)) => (-(errno as i32), 0),
            Verdict::Continue => (0, FLAG_CONTINUE),
            Verdict::Sent => return,
        };
        let response = libc::seccomp_notif_resp { id: notification.id, val: 0, error, flags };
        // SAFETY: the request reads one `seccomp_notif_resp`. It fails only if the caller is gone.
        unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_SEND, &raw const response) };
    }

    fn perform(&self, call: &Call<'_>, spec: &TaskSpec, cgroup: &Cgroup) -> Verdict {
        let data = &call.notification.data;
        let is_32_bit = data.arch == i386::ARCHITECTURE;
        // The kernel and the filter ignore the upper halves of a 32-bit call's registers.
        let [first, second, third, ..] = data.args.map(|argument| if is_32_bit { argument & u64::from(u32::MAX) } else { argument });
        let bind = |arguments| low_ports::bind(call, arguments, spec, &self.denied_port).map_or(Verdict::Continue, Verdict::Done);
        if !is_32_bit || u32::try_from(data.nr) != Ok(i386::SOCKETCALL) {
            return bind([first, second, third]);
        }
        match call.socketcall_arguments(second) {
            None => Verdict::Done(Err(Errno::EFAULT)),
            Some(arguments) if first == u64::from(i386::SOCKETCALL_BIND) => bind(arguments.map(u64::from)),
            Some(arguments) => {
                sockets::create(call, arguments, spec, cgroup).map_or_else(|errno| Verdict::Done(Err(errno)), |()| Verdict::Sent)
            }
        }
    }
}

fn copy_descriptor(pid: i32, fd: RawFd) -> io::Result<OwnedFd> {
    let pidfd = process::pidfd_open(pid)?.ok_or(Errno::ESRCH)?;
    // SAFETY: the call takes no pointers.
    let copy = Errno::result(unsafe { libc::syscall(libc::SYS_pidfd_getfd, pidfd.as_raw_fd(), fd, 0) })?;
    let copy = RawFd::try_from(copy).map_err(|_| Errno::EMFILE)?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}
