//! Creates sockets for 32-bit programs, whose C library passes the address family in memory, where the seccomp filter cannot check it.
//!
//! A socket keeps the credentials and the cgroup of its creator. So a short-lived child of the shim creates it, after it has taken the
//! caller's cgroup, namespaces and privileges.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, FromRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork};

use super::broker::Call;
use super::enter::privileges::Privileges;
use crate::cgroup::Cgroup;
use crate::seccomp::DENIED_FAMILIES;
use crate::spec::TaskSpec;

/// Creates the socket and returns it to the caller. After an error, the caller still waits for a response.
pub(super) fn create(call: &Call<'_>, arguments: [u32; 3], spec: &TaskSpec, cgroup: &Cgroup) -> nix::Result<()> {
    let [family, ..] = arguments;
    if DENIED_FAMILIES.contains(&family) {
        return Err(Errno::EPERM);
    }
    // SAFETY: the shim is single-threaded, so the child may allocate, and it exits only through `_exit`.
    match unsafe { fork() }? {
        ForkResult::Child => {
            let created = become_caller(call, spec, cgroup).and_then(|()| Ok(send_socket(call, arguments.map(u32::cast_signed))?));
            let code = created.map_or_else(|error| error.raw_os_error().unwrap_or(libc::EPERM), |()| 0);
            // SAFETY: exits this fork of the shim without running its cleanup.
            unsafe { libc::_exit(code) }
        }
        ForkResult::Parent { child } => match waitpid(child, None)? {
            WaitStatus::Exited(_, 0) => Ok(()),
            WaitStatus::Exited(_, errno) => Err(Errno::from_raw(errno)),
            // It was killed in the task's cgroup.
            _ => Err(Errno::ENOMEM),
        },
    }
}

fn become_caller(call: &Call<'_>, spec: &TaskSpec, cgroup: &Cgroup) -> io::Result<()> {
    let thread = call.thread();
    let privileges = Privileges::of(thread.cast_signed(), spec.host_root_id())?;
    let (network, user) = (File::open(format!("/proc/{thread}/ns/net"))?, File::open(format!("/proc/{thread}/ns/user"))?);
    if !call.is_pending() {
        return Err(Errno::ESRCH.into());
    }
    // Processes of the task must not be able to inspect this copy of the shim.
    nix::sys::prctl::set_dumpable(false)?;
    cgroup.join().map_err(io::Error::other)?;
    setns(network, CloneFlags::CLONE_NEWNET)?;
    // The caller's capabilities are valid only in its own user namespace.
    if user.metadata()?.ino() != fs::metadata("/proc/self/ns/user")?.ino() {
        setns(user, CloneFlags::CLONE_NEWUSER)?;
    }
    Ok(privileges.assume()?)
}

fn send_socket(call: &Call<'_>, [family, kind, protocol]: [i32; 3]) -> nix::Result<()> {
    // SAFETY: the call takes no pointers.
    let socket = Errno::result(unsafe { libc::socket(family, kind, protocol) })?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    call.return_descriptor(socket.as_fd(), if kind & libc::SOCK_CLOEXEC == 0 { 0 } else { libc::O_CLOEXEC })
}
