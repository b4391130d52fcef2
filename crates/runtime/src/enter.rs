//! Agent side of running an additional process inside a task (an exec session).
//!
//! The process is started by a helper: `<exe> shim <dir>` with [`HELPER_ENV`] in its environment. The helper is single-threaded, starts the
//! program inside the task, and exits together with everything it started when the agent disconnects. Helper and agent communicate over one
//! socket, which is the helper's standard input:
//!
//! | from | message | meaning |
//! |---|---|---|
//! | agent | 4-byte length and [`EnterRequest`] as JSON, with a descriptor for the program's standard input | the command to run |
//! | program, before exec | `T` with a descriptor | the master of its terminal |
//! | helper | `S` | the program is running |
//! | helper | `F` and an error message until EOF | the program failed to start |
//! | helper | `X` and 4 bytes | the program's wait status; all its descendants have exited |
//! | agent | EOF | terminate the session |

use std::io::{self, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde::{Deserialize, Serialize};

use crate::error::{Context, SystemError};
use crate::task::TaskProcess;

/// Environment variable that selects helper mode. Its value is ignored.
pub(crate) const HELPER_ENV: &str = "FLOE_ENTER";
/// Environment variable with the shim directory of another task, whose network the program gets.
pub(crate) const NETWORK_ENV: &str = "FLOE_ENTER_NETWORK";
/// Maximum combined size of a command and its arguments.
pub const MAX_ENTER_COMMAND_BYTES: usize = 64 * 1024;

pub(crate) const TERMINAL: u8 = b'T';
pub(crate) const STARTED: u8 = b'S';
pub(crate) const FAILED: u8 = b'F';
pub(crate) const EXITED: u8 = b'X';

/// A command to run inside a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EnterRequest {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether to allocate a terminal.
    pub terminal: bool,
}

/// Why an exec session could not be started.
#[derive(Debug, thiserror::Error)]
pub enum EnterError {
    /// The command is invalid.
    #[error("{0}")]
    Command(String),
    /// The helper failed, with a message for the user.
    #[error("{0}")]
    Refused(String),
    /// A system call failed.
    #[error(transparent)]
    System(#[from] SystemError),
}

/// The standard streams of an exec session.
#[derive(Debug)]
pub enum Streams {
    /// One pipe per stream.
    Pipes {
        /// Standard input.
        stdin: OwnedFd,
        /// Standard output.
        stdout: OwnedFd,
        /// Standard error.
        stderr: OwnedFd,
    },
    /// The master of the program's terminal.
    Terminal(OwnedFd),
}

/// A program running inside a task. It is killed when [`EnterSession::control`] is closed.
#[derive(Debug)]
pub struct EnterSession {
    /// The program's standard streams.
    pub streams: Streams,
    /// Receives the exit message (see [`EXIT_MESSAGE_BYTES`]). Closing it kills the program.
    pub control: UnixStream,
    /// The helper process, which the caller must reap.
    pub helper: Child,
}

/// Length of the exit message; see [`exit_status`].
pub const EXIT_MESSAGE_BYTES: usize = 5;

/// Decodes an exit message the way a shell would: the exit code, or 128 plus the signal number. Returns `None` if it is malformed.
pub fn exit_status(message: [u8; EXIT_MESSAGE_BYTES]) -> Option<i32> {
    let [EXITED, status @ ..] = message else { return None };
    let status = i32::from_ne_bytes(status);
    Some(if libc::WIFSIGNALED(status) { 128 + libc::WTERMSIG(status) } else { libc::WEXITSTATUS(status) })
}

/// Sets a terminal's window size.
///
/// # Errors
/// If the descriptor is not a terminal, or the terminal is gone.
pub fn resize(terminal: BorrowedFd<'_>, rows: u16, columns: u16) -> io::Result<()> {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the descriptor is open and the structure lives during the call, which only reads it.
    let result = unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
    nix::errno::Errno::result(result).map(drop).map_err(io::Error::from)
}

impl TaskProcess {
    /// Runs a program inside the task: in its namespaces and cgroup, as its user, and with exactly its privileges. Blocks until the program
    /// is running.
    ///
    /// # Errors
    /// If the task has exited or the program cannot be started. Nothing is left behind then.
    pub fn enter(&self, request: &EnterRequest, exe: &Path) -> Result<EnterSession, EnterError> {
        self.enter_with_network(request, exe, None)
    }

    /// Like [`Self::enter`], but in the network namespace of the task `other`, if there is one.
    ///
    /// # Errors
    /// Also if that task has exited.
    pub fn enter_with_network(&self, request: &EnterRequest, exe: &Path, other: Option<&Self>) -> Result<EnterSession, EnterError> {
        check(request)?;
        if self.has_ended() {
            return Err(EnterError::Refused("the task has ended".to_owned()));
        }
        let operation = || "start a helper";
        let (control, theirs) = UnixStream::pair().context(operation)?;
        let pipe = || crate::process::stdio_pipe().context(|| "create a pipe");
        let ((stdout, stdout_write), (stderr, stderr_write)) = (pipe()?, pipe()?);
        let mut command = Command::new(exe);
        command.arg("shim").arg(&self.handle().dir).env_clear().env(HELPER_ENV, "1").current_dir("/");
        command.envs(other.map(|other| (NETWORK_ENV, &other.handle().dir)));
        let helper =
            command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(stdout_write).stderr(stderr_write).spawn().context(operation)?;
        // `command` holds the child's ends, which must not stay open in this process.
        drop(command);
        let mut pending = PendingSession { control, helper: Some(helper) };
        let (stdin_read, stdin) = pipe()?;
        pending.send_request(request, stdin_read)?;
        let terminal = pending.wait()?;
        let PendingSession { control, helper } = &mut pending;
        let streams = match (terminal, request.terminal) {
            (Some(terminal), true) => Streams::Terminal(terminal),
            _ => Streams::Pipes { stdin, stdout, stderr },
        };
        let helper = helper.take().ok_or_else(|| SystemError::new(operation(), io::Error::from(io::ErrorKind::NotFound)))?;
        Ok(EnterSession { streams, control: control.try_clone().context(operation)?, helper })
    }
}

fn check(request: &EnterRequest) -> Result<(), EnterError> {
    let bytes: usize = request.command.iter().map(|arg| arg.len() + 1).sum();
    let problem = match request.command.first() {
        None => "a command is needed".to_owned(),
        Some(first) if first.is_empty() => "the command is empty".to_owned(),
        _ if request.command.iter().any(|arg| arg.contains('\0')) => "the command contains a NUL byte".to_owned(),
        _ if bytes > MAX_ENTER_COMMAND_BYTES => {
            format!("the command has {bytes} bytes with its arguments, and {MAX_ENTER_COMMAND_BYTES} are allowed: pass data by its input")
        }
        _ => return Ok(()),
    };
    Err(EnterError::Command(problem))
}

/// A helper that has not reported its result yet. Dropping it disconnects and reaps the helper.
struct PendingSession {
    control: UnixStream,
    helper: Option<Child>,
}

impl PendingSession {
    fn send_request(&mut self, request: &EnterRequest, stdin: OwnedFd) -> Result<(), SystemError> {
        let operation = || "ask a helper";
        let json = serde_json::to_vec(request).map_err(io::Error::other).context(operation)?;
        let length = u32::try_from(json.len()).map_err(io::Error::other).context(operation)?;
        send_descriptor(&self.control, &length.to_le_bytes(), stdin.as_fd()).context(operation)?;
        self.control.write_all(&json).context(operation)
    }

    /// Waits until the program is running. Returns the master of its terminal, if it has one.
    fn wait(&mut self) -> Result<Option<OwnedFd>, EnterError> {
        let operation = || "wait for a helper";
        let mut terminal = None;
        loop {
            let mut kind = [0];
            let (read, descriptor) = receive_descriptor(&self.control, &mut kind).context(operation)?;
            match (read, kind) {
                (1, [TERMINAL]) => terminal = descriptor,
                (1, [STARTED]) => return Ok(terminal),
                (1, [FAILED]) => {
                    let mut message = String::new();
                    self.control.read_to_string(&mut message).context(operation)?;
                    return Err(EnterError::Refused(message));
                }
                _ => {
                    // The helper was killed, most likely along with the task that it was entering.
                    return Err(EnterError::Refused("the task has ended".to_owned()));
                }
            }
        }
    }
}

impl Drop for PendingSession {
    fn drop(&mut self) {
        if let Some(mut helper) = self.helper.take() {
            // The helper exits when the socket is closed.
            let _ = self.control.shutdown(std::net::Shutdown::Both);
            let _ = helper.wait();
        }
    }
}

/// Sends bytes together with a file descriptor.
///
/// # Errors
/// If the send fails.
pub fn send_descriptor(socket: &UnixStream, bytes: &[u8], descriptor: BorrowedFd<'_>) -> io::Result<()> {
    use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
    let descriptors = [descriptor.as_raw_fd()];
    let sent = sendmsg::<()>(
        socket.as_raw_fd(),
        &[io::IoSlice::new(bytes)],
        &[ControlMessage::ScmRights(&descriptors)],
        MsgFlags::MSG_NOSIGNAL,
        None,
    )?;
    if sent == bytes.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}

/// Receives bytes and the accompanying file descriptor, if any.
///
/// # Errors
/// If the receive fails.
pub fn receive_descriptor(socket: &UnixStream, bytes: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let mut iov = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
    // Suitably aligned control buffer for one descriptor.
    let mut space = [0u64; 8];
    // SAFETY: an all-zero `msghdr` is valid and empty.
    let mut header: libc::msghdr = unsafe { MaybeUninit::zeroed().assume_init() };
    header.msg_iov = &raw mut iov;
    header.msg_iovlen = 1;
    header.msg_control = space.as_mut_ptr().cast();
    header.msg_controllen = size_of_val(&space);
    let received = loop {
        // SAFETY: the header points to buffers of the stated lengths, which outlive the call.
        let received = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut header, libc::MSG_CMSG_CLOEXEC) };
        match usize::try_from(received) {
            Ok(received) => break received,
            Err(_) if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return Err(io::Error::last_os_error()),
        }
    };
    // SAFETY: the kernel filled in the header, the macros stay within its control buffer, and nothing else owns a received descriptor.
    let descriptor = unsafe {
        let first = libc::CMSG_FIRSTHDR(&raw const header);
        let is_descriptor = !first.is_null() && (*first).cmsg_level == libc::SOL_SOCKET && (*first).cmsg_type == libc::SCM_RIGHTS;
        is_descriptor.then(|| OwnedFd::from_raw_fd(libc::CMSG_DATA(first).cast::<i32>().read_unaligned()))
    };
    Ok((received, descriptor))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn exit_status_follows_shell_convention() {
        let decode = |status: i32| exit_status([&[EXITED][..], &status.to_ne_bytes()].concat().try_into().unwrap());
        assert_eq!((decode(3 << 8), decode(9), decode(0)), (Some(3), Some(137), Some(0)));
        assert_eq!(exit_status([b'?', 0, 0, 0, 0]), None);
    }

    #[test]
    fn descriptor_is_passed_over_a_socket() {
        let (one, other) = UnixStream::pair().unwrap();
        let (read, write) = crate::process::stdio_pipe().unwrap();
        send_descriptor(&one, b"T", write.as_fd()).unwrap();
        drop(write);
        let mut kind = [0];
        let (length, received) = receive_descriptor(&other, &mut kind).unwrap();
        assert_eq!((length, kind), (1, *b"T"));
        std::fs::File::from(received.unwrap()).write_all(b"x").unwrap();
        let mut text = String::new();
        std::fs::File::from(read).read_to_string(&mut text).unwrap();
        assert_eq!(text, "x");
        drop(one);
        assert_eq!(receive_descriptor(&other, &mut kind).unwrap().0, 0);
    }

    #[test]
    fn commands_are_validated() {
        let validate = |args: &[&str]| check(&EnterRequest { command: args.iter().map(|w| (*w).to_owned()).collect(), terminal: false });
        validate(&["sh", ""]).unwrap();
        validate(&["sh", &"x".repeat(MAX_ENTER_COMMAND_BYTES - 4)]).unwrap();
        for args in [&[][..], &[""], &["a\0"], &["sh", &"x".repeat(MAX_ENTER_COMMAND_BYTES - 3)]] {
            assert!(matches!(validate(args), Err(EnterError::Command(_))));
        }
    }
}
