//! The shim's side of the socket to a container's init, and of the pipe that reports exec failures.

use std::fs::File;
use std::io::{self, IoSliceMut, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockType, UnixCredentials, recv, recvmsg, send, setsockopt, socketpair, sockopt,
};
use nix::unistd::pipe2;

use super::init::{GO, HELLO};
use crate::error::{Context, SystemError};

/// How long the task's process may take to reach its exec once it is in the container.
const EXEC_TIMEOUT: Duration = Duration::from_secs(30);

/// Both ends of the socket to init and of the exec failure pipe. Init's ends stay open here until the container exists.
pub(super) struct Link {
    shim: OwnedFd,
    init: OwnedFd,
    failure_read: OwnedFd,
    failure_write: OwnedFd,
}

/// Result of the program's exec.
pub(super) enum ExecOutcome {
    /// The program is running.
    Running,
    /// The exec failed with this errno.
    Failed(i32),
}

impl Link {
    pub(super) fn new() -> Result<Self, SystemError> {
        let (shim, init) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC).context(|| "create a socket pair")?;
        setsockopt(&shim, sockopt::PassCred, &true).context(|| "ask for credentials on a socket")?;
        let (failure_read, failure_write) = pipe2(OFlag::O_CLOEXEC).context(|| "create a pipe")?;
        Ok(Self { shim, init, failure_read, failure_write })
    }

    pub(super) fn init_ends(&self) -> (RawFd, RawFd) {
        (self.init.as_raw_fd(), self.failure_write.as_raw_fd())
    }

    /// Closes init's ends, once init has its own copies.
    pub(super) fn connected(self) -> ConnectedLink {
        ConnectedLink { socket: self.shim, failure: self.failure_read }
    }
}

/// The shim's ends, after init has started.
pub(super) struct ConnectedLink {
    socket: OwnedFd,
    failure: OwnedFd,
}

impl ConnectedLink {
    /// Receives the master of the task's terminal, which init sends first.
    pub(super) fn terminal(&self) -> Result<OwnedFd, SystemError> {
        let operation = || "receive the task's terminal";
        wait_readable(&self.socket).context(operation)?;
        let mut buffer = [0u8; 8];
        let mut space = nix::cmsg_space!(UnixCredentials, RawFd);
        let mut parts = [IoSliceMut::new(&mut buffer)];
        let message =
            recvmsg::<()>(self.socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC).context(operation)?;
        let fd = message.cmsgs().context(operation)?.find_map(|control| match control {
            ControlMessageOwned::ScmRights(fds) => fds.first().copied(),
            _ => None,
        });
        let fd = fd.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof)).context(operation)?;
        // SAFETY: the kernel just created this descriptor for this process.
        Ok(unsafe { std::os::fd::FromRawFd::from_raw_fd(fd) })
    }

    /// Waits for the program's `HELLO` and returns its PID, as verified by the kernel.
    pub(super) fn program_pid(&self) -> Result<i32, SystemError> {
        let operation = || "learn the pid of the task's process";
        wait_readable(&self.socket).context(operation)?;
        let mut buffer = [0u8; 8];
        let mut space = nix::cmsg_space!(UnixCredentials);
        let mut parts = [IoSliceMut::new(&mut buffer)];
        let message = recvmsg::<()>(self.socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::empty()).context(operation)?;
        let length = message.bytes;
        let pid = message.cmsgs().context(operation)?.find_map(|control| match control {
            ControlMessageOwned::ScmCredentials(credentials) => Some(credentials.pid()),
            _ => None,
        });
        match pid {
            Some(pid) if buffer.get(..length) == Some(HELLO) => Ok(pid),
            _ => Err(SystemError::new(operation(), io::Error::from(io::ErrorKind::UnexpectedEof))),
        }
    }

    /// Lets the program exec, and waits for the result.
    pub(super) fn start_program(&self) -> Result<ExecOutcome, SystemError> {
        let operation = || "start the task's program";
        send(self.socket.as_raw_fd(), GO, MsgFlags::MSG_NOSIGNAL).context(operation)?;
        wait_readable(&self.failure).context(operation)?;
        let mut errno = [0u8; 4];
        match File::from(self.failure.try_clone().context(operation)?).read_exact(&mut errno) {
            Ok(()) => Ok(ExecOutcome::Failed(i32::from_ne_bytes(errno))),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(ExecOutcome::Running),
            Err(error) => Err(SystemError::new(operation(), error)),
        }
    }

    /// The program's wait status, if init was able to send it.
    pub(super) fn wait_status(&self) -> Option<i32> {
        let mut buffer = [0u8; 4];
        match recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
            Ok(4) => Some(i32::from_ne_bytes(buffer)),
            _ => None,
        }
    }
}

fn wait_readable(fd: &OwnedFd) -> io::Result<()> {
    if crate::process::poll_readable(fd.as_fd(), EXEC_TIMEOUT)? { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
}
