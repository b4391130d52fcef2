//! The shim: a small single-threaded process per task. It is the task's parent, outlives the agent, copies the task's output into log files
//! and records its exit status in a file.
//!
//! Rules: no threads and no async runtime (creating a container forks, and forking a multi-threaded process eventually deadlocks); the shim
//! never calls the agent; every exit path goes through `finish`, which leaves no process or cgroup behind.
//!
//! | step | result |
//! |---|---|
//! | the `zygote` forks, and the child starts a new session | `handle.json` |
//! | create the cgroup, the file system, and the container or process | the task's program is running |
//! | write `started.json` | the agent's `spawn` returns |
//! | supervise: copy output, handle signals, reap children | logs |
//! | `finish`: kill remaining processes, write `exit.json`, remove the cgroup | only the records remain |

mod broker;
mod container;
mod devices;
mod enter;
mod exit_cause;
mod external;
mod hook_root;
mod idmap;
mod image;
mod image_volumes;
mod init;
mod init_program;
mod journal;
mod link;
mod low_ports;
mod named_volumes;
mod output;
mod overlay;
mod owners;
mod privileged;
mod raw;
mod rootfs;
mod shared_mounts;
mod sockets;
mod supervise;
mod task_dir;
mod volumes;
mod writable_root;
mod zygote;

use std::ffi::CString;
use std::fs::{self, File};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::unistd::setsid;

use crate::cgroup::{Cgroup, TrackedProcesses};
use crate::error::{Context, SystemError, chain};
use crate::process::ProcessId;
use crate::records::{self, EXIT_FILE, ExitStatus, HANDLE_FILE, STARTED_FILE, Started, TASK_FILE, TaskHandle};
use crate::spec::{Driver, SHIMS_CGROUP, SpecError, TaskSpec};
use crate::user::UserError;
use crate::volumes::VolumeError;

/// How long the agent's `spawn` waits for a task to start, for instance while a network volume is mounted.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps the OOM killer away from the shim, since it is the task that uses the memory.
const SHIM_OOM_SCORE: &str = "-998";
const OOM_SCORE_FILE: &str = "/proc/self/oom_score_adj";

/// Why a task could not be started. The messages are user-facing.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error(transparent)]
    System(#[from] SystemError),
    #[error(transparent)]
    Spec(#[from] SpecError),
    #[error(transparent)]
    User(#[from] UserError),
    #[error(transparent)]
    Command(#[from] crate::command::CommandError),
    #[error("{0}")]
    Exec(String),
    #[error("{message}")]
    Driver { message: String, is_retryable: bool },
    #[error("user id {uid} or group id {gid} is above {max}, the largest ID in a container: choose another user for the task", max = crate::ids::MAX_ID)]
    IdOutOfRange { uid: u32, gid: u32 },
    #[error("unknown capability {0:?}: use a name such as CAP_NET_BIND_SERVICE")]
    UnknownCapability(String),
    #[error(transparent)]
    WorkDir(#[from] crate::command::WorkDirError),
    #[error("the file system of {0} does not support id-mapped mounts, which images need: move data_dir to ext4, xfs, btrfs or tmpfs")]
    NoIdMap(String),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(
        "the file system of {0} does not support id-mapped mounts, so new files would get wrong owners: set client.host_namespaces = true \
         on the node, or userns_mode = \"host\" in the task if the node has that already, or make the mount read-only (read_only, ro)"
    )]
    UnmappableMount(String),
    #[error(
        "later mounts below volume {0} would not propagate to the task, because mounts there are private on this node: make them shared \
         (mount --make-rshared), or use propagation_mode \"private\""
    )]
    PrivateVolume(String),
    #[error("the image's /{0} is not a directory: mounting over it could allow an escape from the image")]
    UnsafeMountPoint(&'static str),
    #[error("unknown ulimit {0:?}: use a name such as nofile")]
    UnknownUlimit(String),
    #[error("ulimit {name:?} of {hard} is above the node's {max}: lower it, or raise the limit of floe's service there")]
    UlimitAboveNode { name: String, hard: u64, max: u64 },
    #[error("command, arguments and environment must not contain a NUL byte")]
    Nul,
    #[error("port {0} is also another task's, and moving it needs seccomp notifications, which this node lacks: use separate groups")]
    CannotMovePort(u16),
    #[error("the container has no init process")]
    NoInit,
    #[error("build the container's configuration")]
    Configuration(#[from] oci_spec::OciSpecError),
    #[error("create the container")]
    Container(#[from] libcontainer::error::LibcontainerError),
}

impl StartError {
    fn status(&self) -> ExitStatus {
        const RESOURCE_ERRORS: [i32; 5] = [libc::ENOSPC, libc::EDQUOT, libc::ENOMEM, libc::EAGAIN, libc::ENFILE];
        let is_retryable = match self {
            StartError::Driver { is_retryable, .. } => *is_retryable,
            StartError::System(error) => error.io().raw_os_error().is_some_and(|errno| RESOURCE_ERRORS.contains(&errno)),
            _ => false,
        };
        ExitStatus { may_pass: is_retryable, ..ExitStatus::failed_to_start(chain(self)) }
    }
}

/// A task whose program is running.
struct RunningTask {
    /// The task's main process.
    task: ProcessId,
    /// The shim's direct child, which exits when the task does: the program itself, or the container's init.
    child: i32,
    /// Connection over which init reports the program's wait status.
    link: Option<link::ConnectedLink>,
    /// Performs some system calls for the task.
    broker: Option<broker::Broker>,
    /// Pipe over which the proxy process of an external task reports the exit status.
    exit_pipe: Option<File>,
}

/// Entry point of `<agent> shim <dir>`. Call it first in `main`, before starting threads, runtimes or loggers.
///
/// In the zygote it returns when the agent exits, and in a shim when the task exits. In an exec helper (`TaskProcess::enter`) it returns
/// when the helper's program exits.
pub fn main(dir: &Path) -> ExitCode {
    if std::env::var_os(crate::enter::HELPER_ENV).is_some() {
        return enter::main(dir);
    }
    match zygote::main() {
        Ok(code) => code,
        Err(error) => {
            log_error(&chain(&error));
            ExitCode::FAILURE
        }
    }
}

/// Writes to standard error, which in a shim is `shim.log` in its directory.
fn log_error(text: &str) {
    #[allow(clippy::print_stderr)]
    {
        eprintln!("shim: {text}");
    }
}

/// Runs a shim from setup to cleanup.
fn run(dir: &Path, ready: OwnedFd) -> ExitCode {
    let (spec, cgroup) = match set_up(dir) {
        Ok(set_up) => set_up,
        Err(error) => return record_exit(dir, &error.status()),
    };
    let mut ready = Some(ready);
    let status = run_task(&spec, dir, &cgroup, &mut ready).unwrap_or_else(|error| error.status());
    let code = finish(dir, &cgroup, status);
    // Closing `ready` wakes the agent, so a failed start is reported only now, after cleanup.
    drop(ready);
    code
}

fn set_up(dir: &Path) -> Result<(TaskSpec, Cgroup), StartError> {
    setsid().context(|| "start a session")?;
    nix::sys::prctl::set_child_subreaper(true).context(|| "become a subreaper")?;
    nix::sys::prctl::set_name(c"floe-shim").context(|| "name the shim")?;
    let spec: TaskSpec = records::read(&dir.join(TASK_FILE))?.ok_or_else(|| {
        SystemError::new(format!("read {}", dir.join(TASK_FILE).display()), std::io::Error::from(std::io::ErrorKind::NotFound))
    })?;
    spec.validate()?;
    let cgroup = Cgroup::new(spec.cgroup())?;
    let shim = ProcessId::of(own_pid())?;
    records::write(&dir.join(HANDLE_FILE), &TaskHandle { id: spec.id.clone(), shim, dir: dir.to_owned(), cgroup: spec.cgroup() })?;
    leave_unit(&spec)?;
    Ok((spec, cgroup))
}

/// Leaves the agent's service unit, so that stopping the unit does not kill the shims.
fn leave_unit(spec: &TaskSpec) -> Result<(), SystemError> {
    Cgroup::new(Path::new(&spec.cgroup_parent).join(SHIMS_CGROUP))?.leave_unit()
}

fn own_pid() -> i32 {
    nix::unistd::getpid().as_raw()
}

fn run_task(spec: &TaskSpec, dir: &Path, cgroup: &Cgroup, ready: &mut Option<OwnedFd>) -> Result<ExitStatus, StartError> {
    let signals = supervise::block_signals()?;
    let (mut output, stdout, stderr) = output::open(&spec.logs, (spec.driver == Driver::External).then_some(dir))?;
    spec.options.journal.iter().try_for_each(|journal| output.copy_to(journal))?;
    cgroup.create()?;
    cgroup.set_cpus(&spec.resources.cpus)?;
    let inherited_score = fs::read_to_string(OOM_SCORE_FILE).context(|| format!("read {OOM_SCORE_FILE}"))?;
    set_oom_score(&crate::oom::initial_score(spec)?.to_string());
    enter_network_namespace(spec)?;
    let task = match spec.driver {
        Driver::Exec | Driver::Image => container::start(spec, dir, cgroup, &mut output, [stdout, stderr])?,
        Driver::RawExec => raw::start(spec, cgroup, stdout, stderr)?,
        Driver::External => external::start(spec, dir, cgroup, [stdout, stderr], ready)?,
    };
    // A shim that may not go as low as it wants must not keep the task's score.
    set_oom_score(&inherited_score);
    set_oom_score(SHIM_OOM_SCORE);
    let started = Started { task: task.task.clone(), shim: ProcessId::of(own_pid())?, started_at_ns: records::now_ns() };
    records::write(&dir.join(STARTED_FILE), &started)?;
    *ready = None;
    Ok(supervise::supervise(spec, task, cgroup, output, &signals)?)
}

/// Joins the task's network namespace, if it has one. The shim joins and the task inherits it, because a container with its own user
/// namespace may not join a namespace that it does not own. The shim itself does not use the network.
fn enter_network_namespace(spec: &TaskSpec) -> Result<(), SystemError> {
    let Some(path) = &spec.netns else { return Ok(()) };
    let operation = || format!("enter network namespace {}", path.display());
    let namespace = File::open(path).context(operation)?;
    setns(namespace.as_fd(), CloneFlags::CLONE_NEWNET).context(operation)
}

/// Sets this process's `oom_score_adj`. Best effort: without the privilege to lower it, the score stays unchanged.
fn set_oom_score(score: &str) {
    drop(fs::write(OOM_SCORE_FILE, score));
}

/// Cleans up after the task, leaving only the state files. The exit status is written before the cgroup is removed, so that a later failure
/// cannot lose it.
fn finish(dir: &Path, cgroup: &Cgroup, mut status: ExitStatus) -> ExitCode {
    let killed = cgroup.kill_all(TrackedProcesses::default(), supervise::reap_orphans);
    if status.oom_killed
        && let Err(error) = crate::oom::record_limit_ooms(dir, cgroup)
    {
        log_error(&chain(&error));
    }
    external::remove_task(dir, &mut status);
    let code = record_exit(dir, &status);
    let cleaned = killed.and_then(|()| cgroup.remove());
    if let Err(error) = cleaned {
        let text = chain(&error);
        log_error(&text);
        status.error.get_or_insert(format!("clean up after the task: {text}"));
        return record_exit(dir, &status);
    }
    code
}

fn record_exit(dir: &Path, status: &ExitStatus) -> ExitCode {
    match records::write_exit(&dir.join(EXIT_FILE), status) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log_error(&format!("{}: the status was {status:?}", chain(&error)));
            ExitCode::FAILURE
        }
    }
}

/// The program's arguments; the first is the command as the user wrote it.
fn argv(spec: &TaskSpec) -> Result<Vec<CString>, StartError> {
    std::iter::once(&spec.command).chain(&spec.args).map(|arg| c_string(arg)).collect()
}

/// The program's environment.
fn envp(spec: &TaskSpec) -> Result<Vec<CString>, StartError> {
    spec.env.iter().map(|(key, value)| c_string(&format!("{key}={value}"))).collect()
}

fn c_string(text: &str) -> Result<CString, StartError> {
    CString::new(text).map_err(|_| StartError::Nul)
}

/// Opens a device that discards the output of a task with disabled logs. Not `/dev/null`, because libcontainer replaces any standard stream
/// that is `/dev/null` with the container's own, opened read-only.
fn discard_device() -> Result<OwnedFd, SystemError> {
    Ok(File::options().write(true).open("/dev/zero").context(|| "open /dev/zero")?.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::errno::Errno;

    #[test]
    fn start_failure_on_a_full_disk_is_retryable() {
        let is_retryable = |errno| StartError::System(SystemError::new("open the log", errno)).status().may_pass;
        assert_eq!([Errno::ENOSPC, Errno::EDQUOT, Errno::ENOENT].map(is_retryable), [true, true, false]);
    }
}
