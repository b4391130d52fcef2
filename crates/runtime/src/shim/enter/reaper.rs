//! The parent of an exec session's program, which adopts and reaps all of the session's orphans.
//!
//! Without it they would go to the task's PID 1, and PostgreSQL takes a child that was killed for a crashed backend. A subreaper adopts
//! only within its own PID namespace, so the task can see this process. It must not be able to use it:
//!
//! - The reaper stays in the node's user namespace, under an ID of its own, so the task can neither signal nor inspect it.
//! - It stays out of the task's cgroup, so neither the end of the session nor the task's memory limit kills it before its children.
//! - For a task that has the node's user IDs and may trace any process, it has only two descriptors, `CAP_KILL` and the task's filter.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{ForkResult, Pid, fork, write};

use super::program::Program;
use super::{Plan, exit_fork, privileges};
use crate::error::{Context, SystemError};
use crate::seccomp::Filter;
use crate::shim::init::close_all_but;

/// The reaper's user and group ID. Debian reserves it, and systemd leaves it unused. `exec` tasks run as the next one, `nobody`.
const ID: u32 = 65_533;

/// Erases this process's command line, which the reaper would inherit. It has the task's name, so a check with `pgrep -f` would match it.
pub(super) fn erase_command_line() -> io::Result<()> {
    // `arg_start` and `arg_end` are the fields 48 and 49, and the third field follows the name.
    let stat = fs::read_to_string("/proc/self/stat")?;
    let mut bounds = stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace().skip(45).map(str::parse::<u64>);
    let (Some(Ok(start)), Some(Ok(end))) = (bounds.next(), bounds.next()) else { return Err(io::ErrorKind::InvalidData.into()) };
    let zeros = vec![0; usize::try_from(end.saturating_sub(start)).map_err(io::Error::other)?];
    fs::File::options().write(true).open("/proc/self/mem")?.write_all_at(&zeros, start)
}

/// Starts the program, and exits when it and all its descendants are gone. All signals must be blocked.
pub(super) fn run(plan: &Plan<'_>) -> ! {
    match start(plan) {
        Ok((program, exits)) => {
            // The program is running, so it needs its reaper even if the helper ends the session because of this error.
            if let Err(error) = confine(plan, &exits) {
                plan.report_failure(&error);
                // SAFETY: this process does not use the descriptor again, and exits without closing it.
                unsafe { libc::close(plan.failure.as_raw_fd()) };
            }
            reap_all(program, &exits, &plan.status);
        }
        Err(error) => plan.report_failure(&error),
    }
    exit_fork(0)
}

/// Returns the program's PID, and a descriptor that is readable when a child has exited.
fn start(plan: &Plan<'_>) -> Result<(Pid, SignalFd), SystemError> {
    prctl::set_child_subreaper(true).context(|| "become a subreaper")?;
    let exits = SignalFd::with_flags(&SigSet::from(Signal::SIGCHLD), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK);
    let exits = exits.context(|| "create a signal descriptor")?;
    // SAFETY: this process has one thread.
    match unsafe { fork() }.context(|| "fork the program")? {
        ForkResult::Child => Program::start(plan),
        ForkResult::Parent { child } => Ok((child, exits)),
    }
}

/// Gives up all that reaping does not need. Closing `failure` is the last step, because the helper takes that for the session's start.
fn confine(plan: &Plan<'_>, exits: &SignalFd) -> Result<(), SystemError> {
    let operation = || "confine the session's reaper";
    prctl::set_no_new_privs().context(operation)?;
    privileges::keep_only_kill(ID).context(operation)?;
    // A change of user resets this to the node's default.
    prctl::set_dumpable(false).context(operation)?;
    Filter::of(&plan.spec).iter().try_for_each(Filter::load).context(operation)?;
    for stream in 0..3 {
        // SAFETY: this process does not use them again. They must reach EOF when the program exits.
        unsafe { libc::close(stream) };
    }
    close_all_but(plan.status.as_raw_fd(), exits.as_raw_fd()).context(operation)
}

/// Reaps until no child is left, and writes the program's wait status to the helper.
fn reap_all(program: Pid, exits: &SignalFd, helper: &OwnedFd) {
    let mut is_running = true;
    loop {
        let mut status = 0;
        // SAFETY: `status` lives during the call.
        match unsafe { libc::waitpid(-1, &raw mut status, if is_running { libc::WNOHANG } else { 0 }) } {
            // No signal can interrupt the call, so there are no children.
            ..0 => return,
            0 if wait_for_child(exits, helper) => {}
            // The helper was killed, and cannot end the session. The program leads its process group, whose ID is safe until it is reaped.
            0 => {
                let _ = killpg(program, Signal::SIGKILL);
                is_running = false;
            }
            pid if pid == program.as_raw() && is_running => {
                // If the helper is gone, the status is no longer needed.
                let _ = write(helper, &status.to_ne_bytes());
                is_running = false;
            }
            _ => {}
        }
    }
}

/// Waits until a child may have exited (`true`), or the helper has closed its end of the pipe (`false`).
fn wait_for_child(exits: &SignalFd, helper: &OwnedFd) -> bool {
    let mut fds = [PollFd::new(exits.as_fd(), PollFlags::POLLIN), PollFd::new(helper.as_fd(), PollFlags::empty())];
    // After an error the caller looks for exited children, and waits again.
    let _ = poll(&mut fds, PollTimeout::NONE);
    while let Ok(Some(_)) = exits.read_signal() {}
    let [_, helper] = fds;
    !helper.any().unwrap_or(false)
}
