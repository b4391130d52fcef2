//! Runs tasks of external drivers. The shim's child is a proxy for the task: it tells the driver to start the task, forwards every signal
//! that it receives, and exits when the task does. So the agent can reattach to, signal, measure and kill such a task like any other, and
//! the task survives agent restarts.
//!
//! ```text
//! agent --signals--> proxy (in the task's cgroup) --HTTP--> driver ----> the task (in the same cgroup, if the driver puts it there)
//!                    shim <--------------------- named pipes ----------- its output
//! ```
//!
//! The proxy waits for an unreachable driver, because its tasks may still be healthy. A task that the driver no longer knows when it
//! returns has ended.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal as UnixSignal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{ForkResult, fork, pipe2, setsid};
use serde::{Deserialize, Serialize};

use super::{RunningTask, SHIM_OOM_SCORE, StartError, set_oom_score};
use crate::cgroup::Cgroup;
use crate::error::{Context, SystemError, chain};
use crate::external::{self, DriverError, ExternalTask, TaskPaths, TaskState};
use crate::process::ProcessId;
use crate::records::{self, ExitStatus};
use crate::signal::Signal;
use crate::spec::TaskSpec;

/// How long a driver may hold a long-poll request before it reports that the task is still running.
const LONG_POLL: Duration = Duration::from_secs(60);
/// Delay before the next request to a driver that responded immediately or not at all.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long an unreachable driver has to come back and confirm a task's removal. A service restart takes less.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// Everything the proxy needs, prepared before the fork.
struct Plan<'a> {
    spec: &'a TaskSpec,
    task: &'a ExternalTask,
    cgroup: &'a Cgroup,
    stdout: PathBuf,
    stderr: PathBuf,
    /// The proxy's own write ends, so that the pipes have a writer for as long as it lives.
    streams: [OwnedFd; 2],
}

/// A start failure, sent through a pipe. `words` is the error message, and `may_pass` says whether it is retryable.
#[derive(Serialize, Deserialize)]
struct Failure {
    words: String,
    may_pass: bool,
}

/// Starts the task through its driver. The agent waits for the shim to close `ready`, so the proxy must not keep it open.
pub(super) fn start(
    spec: &TaskSpec,
    dir: &Path,
    cgroup: &Cgroup,
    streams: [OwnedFd; 2],
    ready: &mut Option<OwnedFd>,
) -> Result<RunningTask, StartError> {
    let task = spec.external.as_ref().expect("invariant: a validated external task names its driver");
    cgroup.set_limits(&spec.resources)?;
    records::write(&dir.join(external::RECORD_FILE), &(&task.driver, &spec.id))?;
    let output_path = |name| if spec.logs.disabled { PathBuf::from("/dev/null") } else { dir.join(name) };
    let plan = Plan { spec, task, cgroup, stdout: output_path("stdout"), stderr: output_path("stderr"), streams };
    let pipe = || pipe2(OFlag::O_CLOEXEC).context(|| "create a pipe");
    let ((failure, failure_write), (exit_pipe, exit_write)) = (pipe()?, pipe()?);
    // SAFETY: the shim is single-threaded, so the child may allocate and take locks, and it exits only through `_exit`.
    match unsafe { fork() }.context(|| "fork the task's proxy process")? {
        ForkResult::Child => {
            drop((failure, exit_pipe, ready.take()));
            run_proxy(&plan, failure_write, exit_write)
        }
        ForkResult::Parent { child } => {
            drop((failure_write, exit_write, plan));
            let mut message = Vec::new();
            File::from(failure).read_to_end(&mut message).context(|| "wait for the driver")?;
            match serde_json::from_slice::<Failure>(&message) {
                Ok(Failure { words: message, may_pass: is_retryable }) => Err(StartError::Driver { message, is_retryable }),
                Err(_) => Ok(RunningTask {
                    task: ProcessId::of(child.as_raw())?,
                    child: child.as_raw(),
                    link: None,
                    broker: None,
                    exit_pipe: Some(exit_pipe.into()),
                }),
            }
        }
    }
}

/// Main function of the proxy process.
fn run_proxy(plan: &Plan<'_>, failure: OwnedFd, exit_pipe: OwnedFd) -> ! {
    let mut failure = File::from(failure);
    let status = match start_task(plan) {
        Ok(signals) => {
            // EOF on this pipe tells the shim that the task is running.
            drop(failure);
            Some(wait_for_exit(plan, &signals))
        }
        Err(problem) => {
            // If this write fails, the shim mistakes this exit for the task's, and there is no other channel to report it on.
            let _ = serde_json::to_vec(&problem).map(|json| failure.write_all(&json));
            None
        }
    };
    if let Some(json) = status.and_then(|status| serde_json::to_vec(&status).ok()) {
        let _ = File::from(exit_pipe).write_all(&json);
    }
    // SAFETY: exits this fork of the shim without running its cleanup.
    unsafe { libc::_exit(0) }
}

/// Sets up the proxy process and tells the driver to start the task.
fn start_task(plan: &Plan<'_>) -> Result<SignalFd, Failure> {
    let from_system = |error: SystemError| Failure { words: chain(&error), may_pass: true };
    let signals = set_up_proxy(plan).map_err(from_system)?;
    let paths = TaskPaths { stdout: &plan.stdout, stderr: &plan.stderr, cgroups: &plan.cgroup.member_dirs() };
    let from_driver = |error: DriverError| Failure { may_pass: error.is_retryable(), words: chain(&error) };
    plan.task.driver.start(plan.spec, plan.task, &paths).map_err(from_driver)?;
    Ok(signals)
}

fn set_up_proxy(plan: &Plan<'_>) -> Result<SignalFd, SystemError> {
    setsid().context(|| "start a session")?;
    nix::sys::prctl::set_name(c"floe-external").context(|| "name the proxy process")?;
    nix::sys::prctl::set_pdeathsig(UnixSignal::SIGKILL).context(|| "tie the proxy process to its shim")?;
    // Protect the proxy from the OOM killer: it is the task that uses the memory.
    set_oom_score(SHIM_OOM_SCORE);
    let all = SigSet::all();
    all.thread_set_mask().context(|| "block signals")?;
    plan.cgroup.join()?;
    SignalFd::with_flags(&all, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK).context(|| "create a signal descriptor")
}

/// Forwards signals until the task exits, and returns its exit status.
fn wait_for_exit(plan: &Plan<'_>, signals: &SignalFd) -> ExitStatus {
    let (driver, id) = (&plan.task.driver, plan.spec.id.as_str());
    let mut forwarder = SignalForwarder { plan, signals, pending: Vec::new() };
    loop {
        let requested_at = Instant::now();
        let state = driver.wait(id, LONG_POLL.as_secs()).and_then(|pending| {
            forwarder.forward_until(Some(pending.fd()), LONG_POLL + RETRY_INTERVAL);
            pending.state()
        });
        match state {
            Ok(TaskState::Exited { exit_code, signal, oom_killed, error }) => {
                return ExitStatus { exit_code, signal, oom_killed, error, ..ExitStatus::default() };
            }
            Ok(TaskState::Unknown) => {
                let error = Some(format!("driver {:?} does not know the task any more, so its exit status is unknown", driver.name));
                return ExitStatus { exit_code: -1, error, ..ExitStatus::default() };
            }
            // The driver may be restarting while its tasks keep running.
            Ok(TaskState::Running) | Err(_) => {}
        }
        forwarder.forward_until(None, RETRY_INTERVAL.saturating_sub(requested_at.elapsed()));
    }
}

/// Forwards the proxy's signals to the driver.
struct SignalForwarder<'a> {
    plan: &'a Plan<'a>,
    signals: &'a SignalFd,
    /// Signals that the driver has not accepted yet, without duplicates.
    pending: Vec<Signal>,
}

impl SignalForwarder<'_> {
    /// Forwards signals until `response` is readable or `timeout` elapses.
    fn forward_until(&mut self, response: Option<BorrowedFd<'_>>, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        loop {
            self.deliver();
            let remaining = deadline.saturating_duration_since(Instant::now());
            // Undelivered signals are retried soon.
            let pause = if self.pending.is_empty() { remaining } else { remaining.min(RETRY_INTERVAL) };
            let signals = PollFd::new(self.signals.as_fd(), PollFlags::POLLIN);
            let mut fds: Vec<PollFd<'_>> = response.iter().map(|fd| PollFd::new(*fd, PollFlags::POLLIN)).chain([signals]).collect();
            // An interrupted poll just ends early.
            let _ = poll(&mut fds, PollTimeout::try_from(pause).unwrap_or(PollTimeout::MAX));
            let has_response = response.is_some() && fds.first().and_then(PollFd::any).unwrap_or(false);
            if has_response || remaining.is_zero() {
                return;
            }
        }
    }

    fn deliver(&mut self) {
        while let Ok(Some(info)) = self.signals.read_signal() {
            let signal = i32::try_from(info.ssi_signo).ok().and_then(|number| number.to_string().parse::<Signal>().ok());
            self.pending.extend(signal.filter(|signal| !self.pending.contains(signal)));
        }
        let (driver, id) = (&self.plan.task.driver, &self.plan.spec.id);
        self.pending.retain(|signal| match driver.signal(id, *signal) {
            Ok(()) => false,
            Err(error) if error.is_retryable() => true,
            Err(error) => {
                self.plan.write_stderr(&format!("{signal} was not sent: {}", chain(&error)));
                false
            }
        });
    }
}

impl Plan<'_> {
    /// Writes a message to the task's standard error.
    fn write_stderr(&self, message: &str) {
        let [_, stderr] = &self.streams;
        let _ = stderr.try_clone().map(|stderr| File::from(stderr).write_all(format!("floe: {message}\n").as_bytes()));
    }
}

/// Reads the exit status that the proxy reported. Returns `None` if the proxy was killed.
pub(super) fn read_exit_status(pipe: File) -> Option<ExitStatus> {
    serde_json::from_reader(pipe).ok()
}

/// Tells the driver to remove the finished task, and waits for confirmation. If the driver stays unreachable too long, a later cleanup
/// retries.
pub(super) fn remove_task(dir: &Path, status: &mut ExitStatus) {
    let deadline = Instant::now() + REMOVE_TIMEOUT;
    while let Err(error) = external::clean_up(dir) {
        if Instant::now() >= deadline {
            status.error.get_or_insert(format!("{}: task processes may still be running", chain(&error)));
            return;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}
