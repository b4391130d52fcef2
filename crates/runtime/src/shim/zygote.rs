//! The process that shims are forked from; see `crate::zygote`. It does nothing else, so it holds no state that a shim should not inherit.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::{ForkResult, dup2_stderr, dup2_stdin, fork};

use crate::enter::receive_descriptor;
use crate::error::{Context, SystemError};
use crate::records::{self, SHIM_LOG, TASK_FILE};
use crate::spec::TaskSpec;

/// Maximum length of a shim directory's path.
const MAX_PATH_BYTES: usize = 4_096;

/// Forks a shim for each directory that the agent sends on standard input, until the agent exits.
pub(super) fn main() -> Result<ExitCode, SystemError> {
    let threads = fs::read_dir("/proc/self/task").context(|| "count the threads")?.count();
    if threads != 1 {
        return Err(SystemError::new(
            format!("fork shims in a process with {threads} threads"),
            io::Error::other("call shim::main first in main"),
        ));
    }
    let agent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().context(|| "take the socket")?);
    // Replace standard input, because every shim would otherwise inherit the socket.
    dup2_stdin(File::open("/dev/null").context(|| "open /dev/null")?).context(|| "close standard input")?;
    // Ignore SIGCHLD: shims are never waited for, because they record their status in files.
    set_child_signal(SigHandler::SigIgn)?;
    let (mut dir, mut has_left_unit) = ([0; MAX_PATH_BYTES], false);
    loop {
        let (length, ready) = receive_descriptor(&agent, &mut dir).context(|| "listen to the agent")?;
        let Some(ready) = ready else { return Ok(ExitCode::SUCCESS) };
        let path = Path::new(OsStr::from_bytes(dir.get(..length).unwrap_or_default()));
        // Leave the agent's service unit, so that new shims start outside it. A failure is ignored, because each shim retries and reports
        // the error itself.
        if !has_left_unit {
            let spec = records::read::<TaskSpec>(&path.join(TASK_FILE));
            has_left_unit = matches!(spec, Ok(Some(spec)) if super::leave_unit(&spec).is_ok());
        }
        // Skip the task if the agent has closed its end of the pipe: it has timed out or exited.
        if poll(&mut [PollFd::new(ready.as_fd(), PollFlags::empty())], PollTimeout::ZERO).is_ok_and(|gone| gone > 0) {
            continue;
        }
        // SAFETY: the process is single-threaded, as checked above, and starts no threads.
        match unsafe { fork() } {
            Ok(ForkResult::Parent { .. }) => {}
            Ok(ForkResult::Child) => {
                drop(agent);
                return run_shim(path, ready);
            }
            Err(error) => drop(fs::write(path.join(SHIM_LOG), format!("fork the shim: {error}"))),
        }
    }
}

/// Runs a shim in the forked child.
fn run_shim(dir: &Path, ready: OwnedFd) -> Result<ExitCode, SystemError> {
    set_child_signal(SigHandler::SigDfl)?;
    let log = dir.join(SHIM_LOG);
    dup2_stderr(File::create(&log).context(|| format!("create {}", log.display()))?).context(|| "write into the log")?;
    Ok(super::run(dir, ready))
}

fn set_child_signal(handler: SigHandler) -> Result<(), SystemError> {
    // SAFETY: callers pass only SIG_DFL or SIG_IGN, never a handler function.
    unsafe { signal(Signal::SIGCHLD, handler) }.context(|| "set the SIGCHLD disposition").map(drop)
}
