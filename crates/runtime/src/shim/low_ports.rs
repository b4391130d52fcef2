//! Lets a container in the node's network bind the privileged ports that were assigned to it, and no others.
//!
//! Capabilities in a user namespace do not apply to the node's network. So a seccomp filter notifies the shim of each `bind` call. For an
//! assigned port, the shim binds the task's socket itself, using its own copy of the address. Every other call continues in the kernel with
//! the task's own privileges, so a task gains nothing by changing the arguments after the shim has read them.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileExt;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, SockaddrLike, SockaddrStorage, getsockname};

use crate::process;
use crate::spec::TaskSpec;

// From `linux/seccomp.h`.
const NOTIF_RECV: libc::c_ulong = 0xc050_2100;
const NOTIF_SEND: libc::c_ulong = 0xc018_2101;
const NOTIF_ID_VALID: libc::c_ulong = 0x4008_2102;
const FLAG_CONTINUE: u32 = 1;

/// The descriptor number at which the task's process holds the seccomp listener until it execs, chosen above init's other descriptors.
/// Returns `None` if the task needs no listener.
pub(super) fn listener_fd_number(spec: &TaskSpec, (link, failure): (RawFd, RawFd)) -> Option<RawFd> {
    (!spec.low_ports.is_empty() && spec.netns.is_none() && spec.has_user_namespace()).then(|| link.max(failure) + 1)
}

/// Runs in the task's process. Installs a seccomp filter for `bind`, and puts its listener at descriptor `listener_fd`. On failure that
/// descriptor stays closed, which [`BindBroker::take`] reports.
pub(super) fn install(listener_fd: RawFd) {
    let instruction = |code: u32, k: u32, jf: u8| libc::sock_filter { code: u16::try_from(code).unwrap_or(u16::MAX), jt: 0, jf, k };
    // There is no architecture check here; the task's main seccomp filter does that.
    let mut instructions = [
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, u32::try_from(libc::SYS_bind).unwrap_or(u32::MAX), 1),
        instruction(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_USER_NOTIF, 0),
        instruction(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let program = libc::sock_fprog { len: 4, filter: instructions.as_mut_ptr() };
    // Reserve the descriptor number first, because a filter whose listener is lost would fail every `bind`.
    // SAFETY: nothing owns `listener_fd`.
    if unsafe { libc::dup3(0, listener_fd, libc::O_CLOEXEC) } < 0 {
        return;
    }
    // Try WAIT_KILLABLE_RECV (Linux 5.19) first: it keeps a signal from restarting a call that the shim has already performed.
    let listener = [libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, 0].into_iter().find_map(|flag| {
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | flag;
        // SAFETY: the kernel copies the program during the call.
        let result = unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) };
        RawFd::try_from(result).ok().filter(|fd| *fd >= 0)
    });
    // SAFETY: nothing owns these descriptors, and the exec closes both.
    unsafe {
        match listener {
            Some(listener) => libc::dup3(listener, listener_fd, libc::O_CLOEXEC),
            None => libc::close(listener_fd),
        };
    }
}

/// Receives the task's `bind` calls from the seccomp listener, and performs those for assigned ports.
pub(super) struct BindBroker {
    listener: OwnedFd,
}

impl BindBroker {
    /// Copies the listener from the task's process, which is waiting to exec. Returns `None` if the kernel refused the filter.
    pub(super) fn take(pid: i32, listener_fd: RawFd) -> io::Result<Option<Self>> {
        match copy_descriptor(pid, listener_fd) {
            Err(error) if error.raw_os_error() == Some(libc::EBADF) => {
                super::log_error("seccomp notifications are not available, so the task cannot bind ports below 1024");
                Ok(None)
            }
            other => other.map(|listener| Some(Self { listener })),
        }
    }

    /// The listener's descriptor, which is readable while a `bind` call is pending.
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    /// Handles one pending call, if there is one.
    pub(super) fn serve(&self, ports: &[u16]) {
        let mut fds = [PollFd::new(self.descriptor(), PollFlags::POLLIN)];
        if poll(&mut fds, PollTimeout::ZERO).is_err() || !fds.iter().filter_map(PollFd::revents).any(|e| e.contains(PollFlags::POLLIN)) {
            return;
        }
        // SAFETY: the structure consists of integers, and the kernel requires it to be zeroed.
        let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: the request writes one `seccomp_notif`.
        if unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_RECV, &raw mut call) } != 0 {
            return;
        }
        let (error, flags) = match self.bind(&call, ports) {
            Some(Ok(())) => (0, 0),
            Some(Err(errno)) => (-(errno as i32), 0),
            None => (0, FLAG_CONTINUE),
        };
        let response = libc::seccomp_notif_resp { id: call.id, val: 0, error, flags };
        // SAFETY: the request reads one `seccomp_notif_resp`. It fails only if the caller is gone.
        unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_SEND, &raw const response) };
    }

    /// Performs the call if it binds an IP socket to one of `ports`.
    fn bind(&self, call: &libc::seccomp_notif, ports: &[u16]) -> Option<nix::Result<()>> {
        let [fd, pointer, length, ..] = call.data.args;
        let length = libc::socklen_t::try_from(length).ok()?;
        let mut buffer = [0; size_of::<libc::sockaddr_storage>()];
        let address = buffer.get_mut(..length as usize)?;
        File::open(format!("/proc/{}/mem", call.pid)).ok()?.read_exact_at(address, pointer).ok()?;
        // IPv4 and IPv6 addresses have the port in the same place.
        let [_, _, high, low] = *address.first_chunk::<4>()?;
        if !ports.contains(&u16::from_be_bytes([high, low])) {
            return None;
        }
        let socket = copy_descriptor(thread_group(call.pid)?, RawFd::try_from(fd).ok()?).ok()?;
        let family = getsockname::<SockaddrStorage>(socket.as_raw_fd()).ok()?.family()?;
        // Check that the call is still pending, which proves that its PID has not been reused.
        // SAFETY: the request reads one `u64`.
        let is_waiting = unsafe { libc::syscall(libc::SYS_ioctl, self.listener.as_raw_fd(), NOTIF_ID_VALID, &raw const call.id) } == 0;
        if !is_waiting || !matches!(family, AddressFamily::Inet | AddressFamily::Inet6) {
            return None;
        }
        // SAFETY: the kernel copies `length` bytes, which `address` has.
        Some(Errno::result(unsafe { libc::bind(socket.as_raw_fd(), address.as_ptr().cast(), length) }).map(drop))
    }
}

fn thread_group(thread: u32) -> Option<i32> {
    let status = fs::read(format!("/proc/{thread}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix("Tgid:"))?.trim().parse().ok()
}

fn copy_descriptor(pid: i32, fd: RawFd) -> io::Result<OwnedFd> {
    let pidfd = process::pidfd_open(pid)?.ok_or(Errno::ESRCH)?;
    // SAFETY: the call takes no pointers.
    let copy = Errno::result(unsafe { libc::syscall(libc::SYS_pidfd_getfd, pidfd.as_raw_fd(), fd, 0) })?;
    let copy = RawFd::try_from(copy).map_err(|_| Errno::EMFILE)?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}
