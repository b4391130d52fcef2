//! Tasks of external drivers. The shim's child is a stand-in for the task: it has the driver start it, hands on each signal that it gets itself, and
//! ends when the task has. So the agent finds, signals, counts and kills such a task as any other, and it goes on when agents come and go.
//!
//! ```text
//! agent --signals--> stand-in (in the task's cgroup) --HTTP--> driver ----> the task (in the same cgroup, if the driver puts it there)
//!                    shim <------------------------ named pipes ----------- its output
//! ```
//!
//! A driver that is away is waited for: its tasks may be well. What it has forgotten when it is back has ended.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal as UnixSignal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{ForkResult, fork, getpid, pipe2, setsid};
use serde::{Deserialize, Serialize};

use super::{RunningTask, SHIM_OOM_SCORE, StartError, set_oom_score};
use crate::cgroup::Cgroup;
use crate::error::{Doing, SystemError, chain};
use crate::external::{self, DriverError, ExternalTask, Places, TaskState};
use crate::process::ProcessId;
use crate::records::{self, ExitStatus};
use crate::signal::Signal;
use crate::spec::TaskSpec;

/// How long a driver may think about what became of a task before it says that it runs.
const WAIT: Duration = Duration::from_secs(60);
/// The pause before a driver is asked again that answered at once, or not at all.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long a driver that is away may take to come back and say that a task is gone. A service that starts anew needs less.
const REMOVED_WITHIN: Duration = Duration::from_secs(120);

/// What the stand-in needs, complete before the fork.
struct Plan<'a> {
    spec: &'a TaskSpec,
    task: &'a ExternalTask,
    cgroup: &'a Cgroup,
    stdout: PathBuf,
    stderr: PathBuf,
    /// Its own ends of the pipes: there is a writer as long as it lives.
    streams: [OwnedFd; 2],
}

/// How a start failed, on its way through a pipe.
#[derive(Serialize, Deserialize)]
struct Failure {
    words: String,
    may_pass: bool,
}

/// Has the driver start the task. `ready` is what the agent waits for until the shim closes it: the stand-in must not hold it open.
pub(super) fn start(
    spec: &TaskSpec,
    dir: &Path,
    cgroup: &Cgroup,
    streams: [OwnedFd; 2],
    ready: &mut Option<OwnedFd>,
) -> Result<RunningTask, StartError> {
    let task = spec.external.as_ref().expect("invariant: a validated external task says who runs it");
    cgroup.limit(&spec.resources)?;
    records::write(&dir.join(external::RECORD), &(&task.driver, &spec.id))?;
    let at = |name| if spec.logs.disabled { PathBuf::from("/dev/null") } else { dir.join(name) };
    let plan = Plan { spec, task, cgroup, stdout: at("stdout"), stderr: at("stderr"), streams };
    let pipe = || pipe2(OFlag::O_CLOEXEC).doing(|| "create a pipe");
    let ((failure, failure_write), (outcome, outcome_write)) = (pipe()?, pipe()?);
    // SAFETY: the shim has one thread, so the child may allocate and take locks, and it leaves only by `_exit`.
    match unsafe { fork() }.doing(|| "fork the task's proxy process")? {
        ForkResult::Child => {
            drop((failure, outcome, ready.take()));
            stand_in(&plan, failure_write, outcome_write)
        }
        ForkResult::Parent { child } => {
            drop((failure_write, outcome_write, plan));
            let mut words = Vec::new();
            File::from(failure).read_to_end(&mut words).doing(|| "wait for the driver")?;
            match serde_json::from_slice::<Failure>(&words) {
                Ok(Failure { words, may_pass }) => Err(StartError::Driver { words, may_pass }),
                Err(_) => Ok(RunningTask {
                    task: ProcessId::of(child.as_raw())?,
                    child: child.as_raw(),
                    link: None,
                    broker: None,
                    outcome: Some(outcome.into()),
                }),
            }
        }
    }
}

/// In the child.
fn stand_in(plan: &Plan<'_>, failure: OwnedFd, outcome: OwnedFd) -> ! {
    let mut failure = File::from(failure);
    let status = match begin(plan) {
        Ok(signals) => {
            // By the end of it the shim knows that the task runs.
            drop(failure);
            Some(follow(plan, &signals))
        }
        Err(problem) => {
            // Without the words the shim takes the end for the task's; there is nobody else to tell.
            let _ = serde_json::to_vec(&problem).map(|json| failure.write_all(&json));
            None
        }
    };
    if let Some(json) = status.and_then(|status| serde_json::to_vec(&status).ok()) {
        let _ = File::from(outcome).write_all(&json);
    }
    // SAFETY: ends this copy of the shim without running its clean-up.
    unsafe { libc::_exit(0) }
}

/// Becomes what the agent takes for the task, and has that started.
fn begin(plan: &Plan<'_>) -> Result<SignalFd, Failure> {
    let own = |error: SystemError| Failure { words: chain(&error), may_pass: true };
    let signals = become_stand_in(plan).map_err(own)?;
    let places = Places { stdout: &plan.stdout, stderr: &plan.stderr, cgroups: &plan.cgroup.joined() };
    let told = |error: DriverError| Failure { may_pass: error.may_pass(), words: chain(&error) };
    plan.task.driver.start(plan.spec, plan.task, &places).map_err(told)?;
    Ok(signals)
}

fn become_stand_in(plan: &Plan<'_>) -> Result<SignalFd, SystemError> {
    setsid().doing(|| "start a session")?;
    nix::sys::prctl::set_name(c"floe-external").doing(|| "name the proxy process")?;
    nix::sys::prctl::set_pdeathsig(UnixSignal::SIGKILL).doing(|| "tie the proxy process to its shim")?;
    // It is the task that uses the memory.
    set_oom_score(SHIM_OOM_SCORE);
    let all = SigSet::all();
    all.thread_set_mask().doing(|| "block signals")?;
    plan.cgroup.join(getpid().as_raw().unsigned_abs())?;
    SignalFd::with_flags(&all, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK).doing(|| "create a signal descriptor")
}

/// Stays until the task has ended.
fn follow(plan: &Plan<'_>, signals: &SignalFd) -> ExitStatus {
    let (driver, id) = (&plan.task.driver, plan.spec.id.as_str());
    let mut post = Post { plan, signals, waiting: Vec::new() };
    loop {
        let asked = Instant::now();
        let state = driver.wait(id, WAIT.as_secs()).and_then(|waiting| {
            post.watch(Some(waiting.fd()), WAIT + ASK_AGAIN);
            waiting.state()
        });
        match state {
            Ok(TaskState::Exited { exit_code, signal, oom_killed, error }) => {
                return ExitStatus { exit_code, signal, oom_killed, error, ..ExitStatus::default() };
            }
            Ok(TaskState::Unknown) => {
                let error = Some(format!("driver {:?} does not know the task any more, so its exit status is unknown", driver.name));
                return ExitStatus { exit_code: -1, error, ..ExitStatus::default() };
            }
            // It may be starting anew; its tasks may run on meanwhile.
            Ok(TaskState::Running) | Err(_) => {}
        }
        post.watch(None, ASK_AGAIN.saturating_sub(asked.elapsed()));
    }
}

/// Signals on their way to the driver.
struct Post<'a> {
    plan: &'a Plan<'a>,
    signals: &'a SignalFd,
    /// Those that it has not taken yet, each once.
    waiting: Vec<Signal>,
}

impl Post<'_> {
    /// Hands on signals until there is an answer, or the time is over.
    fn watch(&mut self, answer: Option<BorrowedFd<'_>>, time: Duration) {
        let deadline = Instant::now() + time;
        loop {
            self.deliver();
            let left = deadline.saturating_duration_since(Instant::now());
            // What was not taken is offered again soon.
            let pause = if self.waiting.is_empty() { left } else { left.min(ASK_AGAIN) };
            let signals = PollFd::new(self.signals.as_fd(), PollFlags::POLLIN);
            let mut fds: Vec<PollFd<'_>> = answer.iter().map(|fd| PollFd::new(*fd, PollFlags::POLLIN)).chain([signals]).collect();
            // An interrupted wait is one that is over early.
            let _ = poll(&mut fds, PollTimeout::try_from(pause).unwrap_or(PollTimeout::MAX));
            let answered = answer.is_some() && fds.first().and_then(PollFd::any).unwrap_or(false);
            if answered || left.is_zero() {
                return;
            }
        }
    }

    fn deliver(&mut self) {
        while let Ok(Some(got)) = self.signals.read_signal() {
            let signal = i32::try_from(got.ssi_signo).ok().and_then(|number| number.to_string().parse::<Signal>().ok());
            self.waiting.extend(signal.filter(|signal| !self.waiting.contains(signal)));
        }
        let (driver, id) = (&self.plan.task.driver, &self.plan.spec.id);
        self.waiting.retain(|signal| match driver.signal(id, *signal) {
            Ok(()) => false,
            Err(error) if error.may_pass() => true,
            Err(error) => {
                self.plan.complain(&format!("{signal} was not sent: {}", chain(&error)));
                false
            }
        });
    }
}

impl Plan<'_> {
    /// Tells whoever reads the task's standard error.
    fn complain(&self, words: &str) {
        let [_, stderr] = &self.streams;
        let _ = stderr.try_clone().map(|stderr| File::from(stderr).write_all(format!("floe: {words}\n").as_bytes()));
    }
}

/// What the stand-in said before it ended; `None` when it was killed.
pub(super) fn outcome(pipe: File) -> Option<ExitStatus> {
    serde_json::from_reader(pipe).ok()
}

/// The task is over: has the driver remove whatever it has of it, and waits for that. A driver that is away for too long is told by whoever clears up
/// later.
pub(super) fn leave(dir: &Path, status: &mut ExitStatus) {
    let deadline = Instant::now() + REMOVED_WITHIN;
    while let Err(error) = external::clear(dir) {
        if Instant::now() >= deadline {
            status.error.get_or_insert(format!("{}: task processes may still be running", chain(&error)));
            return;
        }
        std::thread::sleep(ASK_AGAIN);
    }
}
