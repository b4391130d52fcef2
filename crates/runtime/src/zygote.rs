//! Agent side of the zygote, the process that shims are forked from.
//!
//! A binary as large as the agent has many relocations, which the loader applies in every new process. That costs time and unshared memory
//! per task. So the binary is started once, and each shim is a fork that shares those pages copy-on-write.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::fcntl::OFlag;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use nix::unistd::pipe2;
use parking_lot::Mutex;

use crate::enter::send_descriptor;
use crate::error::{Context, SystemError};

/// Handle to the zygote. The process starts with the first shim and is restarted if it was killed. It exits when this is dropped; the shims
/// keep running.
#[derive(Debug)]
pub struct Zygote {
    exe: PathBuf,
    dir: PathBuf,
    running: Mutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    /// Carries one message per shim.
    socket: UnixStream,
    process: Child,
}

impl Zygote {
    /// Creates a handle without starting the process. `exe` must call [`crate::shim::main`] when run as `<exe> shim <dir>`. `dir` appears
    /// only in the command line, where it identifies the agent that owns the shims.
    pub fn new(exe: impl Into<PathBuf>, dir: impl Into<PathBuf>) -> Self {
        Self { exe: exe.into(), dir: dir.into(), running: Mutex::default() }
    }

    /// Stops the zygote until another shim is needed. Existing shims keep running.
    pub fn stop(&self) {
        *self.running.lock() = None;
    }

    /// Forks a shim for the task in `dir`. The returned pipe is closed when the task's program is running or the shim has exited.
    pub(crate) fn fork_shim(&self, dir: &Path) -> Result<OwnedFd, SystemError> {
        let (ready, theirs) = pipe2(OFlag::O_CLOEXEC).context(|| "create a pipe")?;
        let mut running = self.running.lock();
        let request = |running: &Running| send_descriptor(&running.socket, dir.as_os_str().as_bytes(), theirs.as_fd());
        if running.as_ref().is_none_or(|running| request(running).is_err()) {
            *running = None;
            match request(running.insert(self.start()?)) {
                // The new zygote has already exited. The caller sees the closed pipe, as it would if the zygote had exited after the
                // request.
                Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {}
                sent => sent.context(|| "ask for a shim")?,
            }
        }
        Ok(ready)
    }

    fn start(&self) -> Result<Running, SystemError> {
        let operation = || format!("run {} shim {}", self.exe.display(), self.dir.display());
        let pair = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC);
        let (ours, theirs) = pair.map_err(io::Error::from).context(operation)?;
        let mut command = Command::new(&self.exe);
        command.arg("shim").arg(&self.dir).env_clear().current_dir("/").stdin(theirs).stdout(Stdio::null());
        Ok(Running { socket: ours.into(), process: command.spawn().context(operation)? })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The zygote exits when its socket is closed.
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
        let _ = self.process.wait();
    }
}
