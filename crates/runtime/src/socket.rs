//! Connects to Unix sockets whose server may be stuck.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect as connect_to, setsockopt, socket, sockopt};
use nix::sys::time::{TimeVal, TimeValLike};

/// Connects with a timeout; the standard library would block forever on a full backlog. The timeout also applies to each write.
///
/// # Errors
/// If nothing is listening, or the connection is not accepted in time.
pub fn connect(path: &Path, timeout: Duration) -> io::Result<UnixStream> {
    let socket = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    // At least one millisecond, because zero disables the timeout.
    let timeval = TimeVal::milliseconds(i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX).max(1));
    setsockopt(&socket, sockopt::SendTimeout, &timeval)?;
    match connect_to(socket.as_raw_fd(), &UnixAddr::new(path)?) {
        Ok(()) => Ok(UnixStream::from(socket)),
        Err(nix::Error::EAGAIN) => Err(io::Error::new(io::ErrorKind::TimedOut, "the connection was not accepted in time")),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use nix::sys::socket::{Backlog, listen};
    use std::os::unix::net::UnixListener;

    #[test]
    fn connect_times_out_on_a_full_backlog() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let timeout = Duration::from_millis(20);
        assert_eq!(connect(&path, timeout).unwrap_err().kind(), io::ErrorKind::NotFound);
        let listener = UnixListener::bind(&path).unwrap();
        // Shrink the backlog, because filling the default one would exceed the process's open file limit.
        listen(&listener, Backlog::new(1).unwrap()).unwrap();
        let mut waiting = Vec::new();
        let full = loop {
            match connect(&path, timeout) {
                Ok(stream) => waiting.push(stream),
                Err(error) => break error,
            }
        };
        assert_eq!(full.kind(), io::ErrorKind::TimedOut);
        listener.accept().unwrap();
        connect(&path, timeout).unwrap();
    }
}
