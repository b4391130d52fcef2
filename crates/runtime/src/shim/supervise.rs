//! The shim's main loop: handles output, signals and exited children until the task exits.

use std::os::fd::AsFd;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal as UnixSignal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use super::RunningTask;
use super::output::Output;
use crate::cgroup::{Cgroup, TrackedProcesses};
use crate::error::{Context, SystemError};
use crate::process;
use crate::records::{ExitStatus, now_ns};
use crate::spec::TaskSpec;

/// Blocks the relevant signals and returns a signalfd for them, so that none of them terminates the shim.
pub(super) fn block_signals() -> Result<SignalFd, SystemError> {
    let mut set = SigSet::empty();
    for signal in [
        UnixSignal::SIGCHLD,
        UnixSignal::SIGTERM,
        UnixSignal::SIGINT,
        UnixSignal::SIGHUP,
        UnixSignal::SIGQUIT,
        UnixSignal::SIGUSR1,
        UnixSignal::SIGUSR2,
    ] {
        set.add(signal);
    }
    set.thread_block().context(|| "block signals")?;
    SignalFd::with_flags(&set, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK).context(|| "create a signal descriptor")
}

/// Runs until the task has exited, its remaining processes are killed and its output is stored.
pub(super) fn supervise(
    spec: &TaskSpec,
    task: RunningTask,
    cgroup: &Cgroup,
    mut output: Output,
    signals: &SignalFd,
) -> Result<ExitStatus, SystemError> {
    let mut was_interrupted = false;
    let wait_status = loop {
        wait_for_event(signals, &output, &task)?;
        if let Some(broker) = &task.broker {
            broker.serve(spec, cgroup);
        }
        while let Ok(Some(signal)) = signals.read_signal() {
            if i32::try_from(signal.ssi_signo).is_ok_and(|number| number == libc::SIGTERM || number == libc::SIGINT) {
                send_kill_signal(spec, &task);
                was_interrupted = true;
            }
        }
        // Copy output before checking for an exit, so that the output of a task that writes and exits immediately is not truncated by a
        // full pipe.
        output.pump();
        if let Some(status) = reap(task.child) {
            break task.link.as_ref().and_then(super::link::ConnectedLink::wait_status).unwrap_or(status);
        }
    };
    let finished_at_ns = now_ns();
    let mut status = task.exit_pipe.and_then(super::external::read_exit_status).unwrap_or_else(|| decode(wait_status));
    // Report an error if the task exited cleanly after the shim was signalled from outside floe, because its work may be incomplete.
    if was_interrupted && status.is_success() {
        status.error = Some("it was terminated from outside of floe, for example by a machine shutdown".to_owned());
    }
    if status.error.is_none() {
        status.error = super::exit_cause::explain(&status, spec, task.broker.and_then(|broker| broker.denied_port.get()));
    }
    cgroup.kill_all(TrackedProcesses::default(), reap_orphans)?;
    output.drain();
    let usage = cgroup.stats();
    Ok(ExitStatus { oom_killed: status.oom_killed || usage.oom_kills > 0, finished_at_ns, usage: Some(Box::new(usage)), ..status })
}

fn wait_for_event(signals: &SignalFd, output: &Output, task: &RunningTask) -> Result<(), SystemError> {
    let binds = task.broker.as_ref().map(super::broker::Broker::descriptor);
    let mut fds: Vec<PollFd<'_>> =
        std::iter::once(signals.as_fd()).chain(output.pipes()).chain(binds).map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
    match poll(&mut fds, PollTimeout::NONE) {
        Ok(_) | Err(nix::Error::EINTR) => Ok(()),
        Err(error) => Err(SystemError::new("wait for the task", error)),
    }
}

/// Sends the task its kill signal when the shim is told to terminate, as at host shutdown. The shim exits after the task.
fn send_kill_signal(spec: &TaskSpec, task: &RunningTask) {
    if let Ok(Some(pidfd)) = task.task.open() {
        drop(process::send_signal(pidfd.as_fd(), spec.kill_signal));
    }
}

/// Reaps all exited children. Returns the wait status of `child` if it was among them.
fn reap(child: i32) -> Option<i32> {
    let mut found = None;
    loop {
        let mut status = 0;
        // SAFETY: `status` lives during the call.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
        if pid <= 0 {
            return found;
        }
        if pid == child {
            found = Some(status);
        }
    }
}

/// Reaps exited children while a cgroup is being emptied.
pub(super) fn reap_orphans() {
    reap(0);
}

fn decode(wait_status: i32) -> ExitStatus {
    if libc::WIFSIGNALED(wait_status) {
        return ExitStatus { signal: libc::WTERMSIG(wait_status), ..ExitStatus::default() };
    }
    ExitStatus { exit_code: libc::WEXITSTATUS(wait_status), ..ExitStatus::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_statuses() {
        assert_eq!(decode(3 << 8).exit_code, 3);
        assert_eq!(decode(9).signal, 9);
        assert_eq!(decode(11 | 0x80).signal, 11);
    }
}
