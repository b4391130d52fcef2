//! The agent's side of the process that shims are forked from.
//!
//! A program as large as the agent's holds many addresses, which the loader writes into each new process of it: time for every task, and memory that none
//! shares. So it is started once, waits, and each shim is a copy of it that shares those pages until it writes them.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::fcntl::OFlag;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use nix::unistd::pipe2;

use crate::enter::send_descriptor;
use crate::error::{Doing, SystemError};

/// What shims are forked from: started with the first one, and again when it was killed. It ends with whoever owns this; the shims stay.
#[derive(Debug)]
pub struct Zygote {
    exe: PathBuf,
    folder: PathBuf,
    running: Mutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    /// One message for each shim.
    socket: UnixStream,
    process: Child,
}

impl Zygote {
    /// Of this executable, which calls [`crate::shim::main`] when it is run as `<exe> shim <folder>`. The folder only says to people whose shims they are.
    pub fn new(exe: impl Into<PathBuf>, folder: impl Into<PathBuf>) -> Self {
        Self { exe: exe.into(), folder: folder.into(), running: Mutex::default() }
    }

    /// Ends it until another shim is wanted. Those that there are stay.
    pub fn end(&self) {
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Has a shim made for the task in `dir`. What comes back is closed when the task's program runs, or the shim has ended.
    pub(crate) fn fork_shim(&self, dir: &Path) -> Result<OwnedFd, SystemError> {
        let (ready, theirs) = pipe2(OFlag::O_CLOEXEC).doing(|| "create a pipe")?;
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let ask = |running: &Running| send_descriptor(&running.socket, dir.as_os_str().as_bytes(), theirs.as_fd());
        if running.as_ref().is_none_or(|running| ask(running).is_err()) {
            *running = None;
            match ask(running.insert(self.start()?)) {
                // It has already exited. The caller sees the closed pipe, as it would if the exit had come after the request.
                Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {}
                sent => sent.doing(|| "ask for a shim")?,
            }
        }
        Ok(ready)
    }

    fn start(&self) -> Result<Running, SystemError> {
        let what = || format!("run {} shim {}", self.exe.display(), self.folder.display());
        let pair = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC);
        let (ours, theirs) = pair.map_err(io::Error::from).doing(what)?;
        let mut command = Command::new(&self.exe);
        command.arg("shim").arg(&self.folder).env_clear().current_dir("/").stdin(theirs).stdout(Stdio::null());
        Ok(Running { socket: ours.into(), process: command.spawn().doing(what)? })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It ends when nobody can ask any more.
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
        let _ = self.process.wait();
    }
}
