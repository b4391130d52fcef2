//! The agent's API for tasks: spawn a shim, reattach to it, query and signal its task, and clean up.
//!
//! All functions block briefly, so an async agent calls them on a blocking thread. To wait for a task without blocking, wait until
//! `TaskProcess::shim_pidfd` is readable, then call `TaskProcess::try_exit`.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use floe_errors::IfExists;

use crate::cgroup::{Cgroup, TaskStats, TrackedProcesses};
use crate::error::{Context, SystemError, chain};
use crate::external;
use crate::process::{self, boot_id};
use crate::records::{self, EXIT_FILE, ExitStatus, SHIM_LOG, STARTED_FILE, Started, TASK_FILE, TaskHandle};
use crate::shim::START_TIMEOUT;
use crate::signal::Signal;
use crate::spec::{SpecError, TaskSpec};
use crate::zygote::Zygote;

/// How much of the end of the shim's log is quoted in an error.
const SHIM_LOG_QUOTE_BYTES: usize = 2_000;
/// How long a shim may take to exit after SIGKILL.
const SHIM_KILL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Why a task could not be started.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    /// The specification is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// A task is already running in the directory.
    #[error("task {id:?} already runs in {dir}: stop it first, or attach to it")]
    AlreadyRunning {
        /// Task ID.
        id: String,
        /// The shim's directory.
        dir: String,
    },
    /// The shim reported a failure, with a message for the user.
    #[error("{0}")]
    Task(String),
    /// The start failed, but a retry may succeed.
    #[error("{0}")]
    Driver(String),
    /// The shim exited without recording a result.
    #[error("the shim of task {id:?} failed: {log}")]
    Shim {
        /// Task ID.
        id: String,
        /// The end of the shim's log.
        log: String,
    },
    /// The task did not start in time.
    #[error("task {id:?} did not start within {seconds} s: look for a volume or network file system that does not respond", seconds = START_TIMEOUT.as_secs())]
    TimedOut {
        /// Task ID.
        id: String,
    },
    /// A system call failed.
    #[error(transparent)]
    System(#[from] SystemError),
}

/// Starts a task: writes `task.json` to `dir`, forks a shim from the zygote, and returns once the task's program is running.
///
/// `dir` belongs to the shim until `destroy`. It may be reused for the same task after that has exited; the previous run's files are
/// removed. Neither `dir` nor the task's directories may be below `/run/floe/shim`, where the shim mounts.
///
/// # Errors
/// If the task could not be started. Only `dir` is left behind then, and the error says what to do.
pub fn spawn(spec: &TaskSpec, dir: &Path, zygote: &Zygote) -> Result<TaskHandle, SpawnError> {
    clear(spec, dir)?;
    floe_os::create_private_dir(dir).context(|| format!("create {}", dir.display()))?;
    records::write(&dir.join(TASK_FILE), spec)?;
    // Reserve space for the two records that are written after the program has started. If either were lost to a full disk, the program
    // would run again.
    [STARTED_FILE, EXIT_FILE].into_iter().try_for_each(|record| records::reserve(&dir.join(record)))?;
    if !wait_ready(&zygote.fork_shim(dir)?)? {
        destroy(dir)?;
        return Err(SpawnError::TimedOut { id: spec.id.clone() });
    }
    let started: Option<Started> = records::read(&dir.join(STARTED_FILE))?;
    match (started, TaskHandle::load(dir)?) {
        (Some(_), Some(handle)) => Ok(handle),
        (_, handle) => {
            // The shim has cleaned up and is exiting. Wait for it, so that the caller can retry immediately.
            if let Some(shim) = handle.map(|handle| handle.shim.open()).transpose()?.flatten() {
                process::wait_for_exit(shim.as_fd(), SHIM_KILL_TIMEOUT)?;
            }
            Err(start_failure(spec, dir))
        }
    }
}

/// Removes what the task's previous run has left, as [`spawn`] does first. A cgroup that the caller creates afterwards is the task's.
///
/// # Errors
/// If the spec is invalid, the previous run has not ended, or its remains cannot be removed.
pub fn clear(spec: &TaskSpec, dir: &Path) -> Result<(), SpawnError> {
    spec.validate()?;
    if let Ok(Some(old)) = TaskHandle::load(dir)
        && old.shim.is_running()
    {
        return Err(SpawnError::AlreadyRunning { id: old.id, dir: dir.display().to_string() });
    }
    Ok(destroy(dir)?)
}

/// Waits for the shim to close its end of the `ready` pipe, which happens when the task is running or the shim exits. Returns `false` on
/// timeout.
fn wait_ready(ready: &OwnedFd) -> Result<bool, SystemError> {
    crate::process::poll_readable(ready.as_fd(), START_TIMEOUT).context(|| "wait for the shim")
}

fn start_failure(spec: &TaskSpec, dir: &Path) -> SpawnError {
    match records::read::<ExitStatus>(&dir.join(EXIT_FILE)) {
        Ok(Some(ExitStatus { error: Some(error), may_pass: true, .. })) => SpawnError::Driver(error),
        Ok(Some(ExitStatus { error: Some(error), .. })) => SpawnError::Task(error),
        _ => {
            let log = fs::read(dir.join(SHIM_LOG)).unwrap_or_default();
            let quote = log.get(log.len().saturating_sub(SHIM_LOG_QUOTE_BYTES)..).unwrap_or_default();
            SpawnError::Shim { id: spec.id.clone(), log: String::from_utf8_lossy(quote).trim().to_owned() }
        }
    }
}

/// The state of a task found by `reattach`.
#[derive(Debug)]
pub enum Attached {
    /// The task is running.
    Running(TaskProcess),
    /// The task has exited, and everything except `dir` is cleaned up.
    Exited(ExitStatus),
    /// The task's exit status is unknown, and everything except `dir` is cleaned up.
    Lost {
        /// User-facing reason.
        reason: String,
    },
}

/// Reattaches to a task. If its shim was killed, the task is killed too, because its exit status and output would be lost. Normally the
/// kernel has already done that through the parent-death signal; this function does it if an image's own init cleared that signal by
/// changing its user.
///
/// # Errors
/// If the task's state cannot be determined, or a dead task's processes cannot be killed.
pub fn reattach(handle: &TaskHandle) -> Result<Attached, SystemError> {
    let cgroup = Cgroup::new(&handle.cgroup)?;
    if let Some(shim) = handle.shim.open()? {
        return Ok(Attached::Running(TaskProcess { handle: handle.clone(), shim, cgroup }));
    }
    let exit = read_exit(&handle.dir);
    // Skip the cleanup if the directory was reused, because the cgroup then belongs to the task that runs there now.
    let is_current = TaskHandle::load(&handle.dir).ok().flatten().is_none_or(|current| current.shim == handle.shim);
    if is_current {
        cgroup.kill_all(TrackedProcesses::default(), || ())?;
        external::clean_up(&handle.dir)?;
        cgroup.remove()?;
    }
    Ok(match exit {
        Ok(Some(status)) if is_current => Attached::Exited(status),
        _ => Attached::Lost { reason: lost_reason(handle)? },
    })
}

/// Reads a task's exit status. An external driver need not report an exit code with an OOM kill, and the task has failed even so. The
/// agent decides that, because the shim may be of an earlier release.
pub(crate) fn read_exit(dir: &Path) -> Result<Option<ExitStatus>, SystemError> {
    let Some(mut status) = records::read::<ExitStatus>(&dir.join(EXIT_FILE))? else { return Ok(None) };
    if status.oom_killed
        && status.is_success()
        && records::read::<TaskSpec>(&dir.join(TASK_FILE))?.is_some_and(|spec| spec.external.is_some())
    {
        status.error = Some("OOM Killed".to_owned());
    }
    Ok(Some(status))
}

fn lost_reason(TaskHandle { shim, dir, .. }: &TaskHandle) -> Result<String, SystemError> {
    if shim.boot_id != boot_id()? {
        return Ok("the machine was restarted while the task ran".to_owned());
    }
    if nix::sys::statvfs::statvfs(dir).is_ok_and(|disk| disk.blocks() > 0 && disk.blocks_available() == 0) {
        return Ok(format!("the task's exit status was not recorded, and the disk of {} is full", dir.display()));
    }
    Ok(format!("the task's shim (process {}) was killed, so the task was ended and its exit status is unknown", shim.pid))
}

/// One run of a task. The next run reuses its directory and cgroup, so whatever acts on those must first check that this run has not ended.
#[derive(Debug)]
pub struct TaskProcess {
    handle: TaskHandle,
    shim: OwnedFd,
    cgroup: Cgroup,
}

/// Why a signal could not be sent.
#[derive(Debug, thiserror::Error)]
pub enum SignalError {
    /// The task has exited.
    #[error("task {id:?} has ended: {signal} was not sent")]
    Ended {
        /// Task ID.
        id: String,
        /// The signal.
        signal: Signal,
    },
    /// The signal would stop an external task's proxy process instead of the task.
    #[error("{0} cannot be forwarded to the task's driver: use a signal that a process can catch")]
    NotForwardable(Signal),
    /// A system call failed.
    #[error(transparent)]
    System(#[from] SystemError),
}

impl TaskProcess {
    /// The handle for reattaching to the task.
    pub fn handle(&self) -> &TaskHandle {
        &self.handle
    }

    /// Becomes readable when the shim has exited, and with it all of the task's processes.
    pub fn shim_pidfd(&self) -> BorrowedFd<'_> {
        self.shim.as_fd()
    }

    /// The task's main process and when it started.
    pub fn started(&self) -> Option<Started> {
        records::read::<Started>(&self.handle.dir.join(STARTED_FILE)).ok().flatten().filter(|started| started.shim == self.handle.shim)
    }

    /// Whether the task's main process is running.
    pub fn is_running(&self) -> bool {
        self.started().is_some_and(|started| started.task.is_running())
    }

    /// Whether the shim has exited.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.wait(std::time::Duration::ZERO), Ok(true))
    }

    /// The task's exit status. `None` while it runs, and permanently if the shim was killed (`reattach` then returns `Lost`).
    pub fn try_exit(&self) -> Option<ExitStatus> {
        read_exit(&self.handle.dir).ok().flatten()
    }

    /// Waits for the shim to exit. Returns `false` on timeout.
    ///
    /// # Errors
    /// If polling fails.
    pub fn wait(&self, timeout: std::time::Duration) -> Result<bool, SystemError> {
        process::wait_for_exit(self.shim.as_fd(), timeout)
    }

    /// Sends a signal to the task's main process, never to another process that has reused its PID.
    ///
    /// # Errors
    /// If the task has exited.
    pub fn signal(&self, signal: Signal) -> Result<(), SignalError> {
        let ended = || SignalError::Ended { id: self.handle.id.clone(), signal };
        if signal == Signal::STOP && self.handle.dir.join(external::RECORD_FILE).exists() {
            return Err(SignalError::NotForwardable(signal));
        }
        let task = self.started().ok_or_else(ended)?.task;
        let pidfd = task.open()?.ok_or_else(ended)?;
        if process::send_signal(pidfd.as_fd(), signal)? { Ok(()) } else { Err(ended()) }
    }

    /// The task's configured kill signal, or `None` if its spec can no longer be read.
    pub fn kill_signal(&self) -> Option<Signal> {
        records::read::<TaskSpec>(&self.handle.dir.join(TASK_FILE)).ok().flatten().map(|spec| spec.kill_signal)
    }

    /// Sends SIGKILL to every process of the task. The shim then records the exit and cleans up.
    pub fn kill_all(&self) {
        if !self.has_ended() {
            self.cgroup.kill_once();
        }
    }

    /// The IDs of the task's processes.
    pub fn pids(&self) -> Vec<i32> {
        if self.has_ended() { Vec::new() } else { self.cgroup.processes() }
    }

    /// Pins the task to `cpus`. An empty list removes the pinning.
    ///
    /// # Errors
    /// If the cgroup cannot be updated, for instance without the `cpuset` controller.
    pub fn set_cpus(&self, cpus: &[u16]) -> Result<(), SystemError> {
        if self.has_ended() { Ok(()) } else { self.cgroup.set_cpus(cpus) }
    }

    /// How many of the task's processes the OOM killer has killed.
    pub fn oom_kills(&self) -> u64 {
        self.cgroup.oom_kills()
    }

    /// The task's current resource usage.
    pub fn stats(&self) -> TaskStats {
        self.cgroup.stats()
    }
}

/// Kills whatever is left of a task and removes its cgroup, its records and `dir` itself. Idempotent.
///
/// # Errors
/// If processes cannot be killed or `dir` cannot be removed. Calling it again resumes the cleanup.
pub fn destroy(dir: &Path) -> Result<(), SystemError> {
    let handle = TaskHandle::load(dir).ok().flatten();
    // A shim that was killed early left no handle, so fall back to the spec for the cgroup path.
    let from_task =
        || records::read::<TaskSpec>(&dir.join(TASK_FILE)).ok().flatten().filter(|spec| spec.validate().is_ok()).map(|spec| spec.cgroup());
    let cgroup = handle.as_ref().map(|handle| handle.cgroup.clone()).or_else(from_task).map(Cgroup::new).transpose()?;
    // The task's processes may start to exit as soon as the shim dies, so track them first.
    let mut tracked = TrackedProcesses::default();
    cgroup.iter().for_each(|cgroup| _ = cgroup.track(&mut tracked));
    if let Some(shim) = handle.as_ref().map(|handle| handle.shim.open()).transpose()?.flatten() {
        // Kill the shim first, because it could be about to start a process.
        process::send_signal(shim.as_fd(), Signal::KILL)?;
        process::wait_for_exit(shim.as_fd(), SHIM_KILL_TIMEOUT)?;
    }
    if let Some(cgroup) = cgroup {
        cgroup.kill_all(tracked, || ())?;
        cgroup.remove()?;
    }
    external::clean_up(dir)?;
    remove_records(dir).if_exists().map(drop).map_err(|error| SystemError::new(format!("remove {}", dir.display()), error))
}

/// Removes `task.json` last, so that [`destroy_unknown_tasks`] still recognizes the directory if the agent dies midway.
fn remove_records(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)?.flatten().filter(|entry| entry.file_name() != TASK_FILE) {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir_all(dir)
}

/// Destroys every task below `root` (one shim directory each) whose ID is not in `known_ids`. Returns the destroyed IDs and the failures.
///
/// # Errors
/// If `root` cannot be read. A missing `root` is not an error.
pub fn destroy_unknown_tasks(root: &Path, known_ids: &BTreeSet<String>) -> Result<CleanupReport, SystemError> {
    let mut report = CleanupReport::default();
    let Some(entries) = fs::read_dir(root).if_exists().context(|| format!("read {}", root.display()))? else { return Ok(report) };
    for entry in entries.flatten() {
        let dir = entry.path();
        // Only shim directories are destroyed; foreign ones are kept.
        if !dir.join(TASK_FILE).is_file() {
            // An empty directory is left if an agent died just before removing it.
            let _ = fs::remove_dir(&dir);
            continue;
        }
        let id = match records::read::<TaskSpec>(&dir.join(TASK_FILE)) {
            Ok(Some(spec)) => spec.id,
            _ => entry.file_name().to_string_lossy().into_owned(),
        };
        if known_ids.contains(&id) {
            continue;
        }
        match destroy(&dir) {
            Ok(()) => report.destroyed.push(id),
            Err(error) => report.failed.push((id, chain(&error))),
        }
    }
    Ok(report)
}

/// Result of cleaning up tasks that the agent no longer knows.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct CleanupReport {
    /// IDs of the destroyed tasks.
    pub destroyed: Vec<String>,
    /// IDs of tasks that could not be fully removed, each with the error.
    pub failed: Vec<(String, String)>,
}
