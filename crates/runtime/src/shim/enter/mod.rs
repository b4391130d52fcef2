//! The helper process that runs an additional program inside a task. See `crate::enter` for its protocol with the agent.
//!
//! ```text
//! helper (on the host, outside the agent's unit; ends the session when the program exits or the agent disconnects)
//!   entrant (enters the task's namespaces, forks the reaper and exits; the helper adopts the reaper)
//!     reaper (in the task's PID namespace; outlives and reaps the program and all its descendants)
//!       program (in the task's cgroup and user namespace, with the privileges of the task's init)
//! ```
//!
//! The program and its descendants run in a child cgroup of the task's. So the task's limits apply to them, they die with the task, and the
//! helper can kill them without affecting the task. The helper itself never enters the task.

mod network;
pub(super) mod privileges;
mod program;
mod reaper;
pub(super) mod terminal;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, dup2_stderr, dup2_stdin, dup2_stdout, fork, getpid, pipe2, setsid, write};

use super::StartError;
use crate::cgroup::{Cgroup, Entrance, TrackedProcesses};
use crate::enter::{EXITED, EnterRequest, FAILED, STARTED, receive_descriptor};
use crate::error::{Context, SystemError, chain};
use crate::mount::Root;
use crate::process::{parent_of, pidfd_open, wait_for_exit};
use crate::records::{self, TASK_FILE, TaskHandle};
use crate::spec::{DEFAULT_IMAGE_USER, Driver, TaskSpec};
use crate::user;
use privileges::Privileges;

/// How long the helper waits for the reaper after the session's cgroup is empty. The reaper stays longer only for a process that has left
/// that cgroup, and the node's init then adopts it.
const REAPER_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that the helper's descendants need, prepared before the fork.
struct Plan<'a> {
    spec: TaskSpec,
    request: EnterRequest,
    privileges: Option<Privileges>,
    /// Pidfd of the process whose namespaces are entered. For a container this is its init, which never changes namespaces.
    target: OwnedFd,
    session: Entrance,
    control: &'a UnixStream,
    stdin: OwnedFd,
    /// Takes the reason why the program did not start. EOF without one tells the helper that it has.
    failure: OwnedFd,
    /// Takes the program's wait status.
    status: OwnedFd,
}

impl Plan<'_> {
    fn report_failure(&self, error: &(dyn std::error::Error + 'static)) {
        // If this write fails, the helper mistakes the failure for a kill, and there is no other channel to report it on.
        let _ = write(&self.failure, chain(error).as_bytes());
    }
}

/// Entry point of the helper. Standard input is the socket to the agent; standard output and error belong to the program.
pub(super) fn main(dir: &Path) -> ExitCode {
    let control = match io::stdin().as_fd().try_clone_to_owned() {
        Ok(socket) => UnixStream::from(socket),
        Err(_) => return ExitCode::FAILURE,
    };
    if let Err(error) = serve(dir, &control) {
        // The write fails if the agent has disconnected, which is fine.
        let _ = (&control).write_all(&[&[FAILED][..], chain(&error).as_bytes()].concat());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn serve(dir: &Path, control: &UnixStream) -> Result<(), StartError> {
    nix::sys::prctl::set_name(c"floe-enter").context(|| "name the helper")?;
    nix::sys::prctl::set_child_subreaper(true).context(|| "become a subreaper")?;
    let (request, stdin) = read_request(control)?;
    let stop_signals = catch_signals()?;
    let ended = || StartError::Exec("the task has ended".to_owned());
    let mut spec: TaskSpec = records::read(&dir.join(TASK_FILE))?.ok_or_else(ended)?;
    if let Some(task) = &spec.external {
        return Err(StartError::Exec(format!("not supported yet: exec in tasks of the external driver {:?}", task.driver.name)));
    }
    let started: records::Started = records::read(&dir.join(records::STARTED_FILE))?.ok_or_else(ended)?;
    let handle = TaskHandle::load(dir)?.ok_or_else(ended)?;
    let (target, privileges) = find_target(&spec, &started, dir)?.ok_or_else(ended)?;
    if let Some(privileges) = &privileges {
        add_image_env(&mut spec, privileges)?;
    }
    // The service manager may kill all of the unit at once, and the session's processes would then go to the task's PID 1.
    super::leave_unit(&spec)?;
    let session = Cgroup::new(handle.cgroup.join(format!("enter-{}", getpid())))?;
    session.create_nested()?;
    let mut reaper = None;
    let result = run(SessionArgs { spec, request, privileges, target, stdin, stop_signals }, control, &session, &mut reaper);
    // Clean up regardless of the result.
    session.kill_all(TrackedProcesses::default(), super::supervise::reap_orphans)?;
    if let Some(reaper) = reaper {
        // A task's PID 1 cannot exit until every process of its namespace is reaped.
        wait_for_exit(reaper.as_fd(), REAPER_TIMEOUT)?;
        super::supervise::reap_orphans();
    }
    session.remove()?;
    if let Some(status) = result? {
        let _ = (&*control).write_all(&[&[EXITED][..], &status.to_ne_bytes()].concat());
    }
    Ok(())
}

/// Keeps all signals that can be blocked from the helper and the reaper. Returns a descriptor for those that ask for the session's end.
fn catch_signals() -> Result<SignalFd, SystemError> {
    // Ctrl-C and Ctrl-Z in the terminal of an agent go to its whole process group.
    setsid().context(|| "start a session")?;
    SigSet::all().thread_block().context(|| "block signals")?;
    let stop = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    SignalFd::with_flags(&stop, SfdFlags::SFD_CLOEXEC).context(|| "create a signal descriptor")
}

fn read_request(mut control: &UnixStream) -> Result<(EnterRequest, OwnedFd), SystemError> {
    let operation = || "read what is to run";
    let mut length = [0; 4];
    let (read, stdin) = receive_descriptor(control, &mut length).context(operation)?;
    let stdin = stdin.filter(|_| read == 4).ok_or_else(|| SystemError::new(operation(), io::Error::from(io::ErrorKind::UnexpectedEof)))?;
    let mut json = vec![0; usize::try_from(u32::from_le_bytes(length)).unwrap_or(0)];
    control.read_exact(&mut json).context(operation)?;
    let request = serde_json::from_slice(&json).map_err(io::Error::other).context(operation)?;
    Ok((request, stdin))
}

/// Returns the process whose namespaces to enter and the privileges to assume, or `None` if the task has exited.
fn find_target(spec: &TaskSpec, started: &records::Started, dir: &Path) -> Result<Option<(OwnedFd, Option<Privileges>)>, SystemError> {
    let task = &started.task;
    let Some(program) = task.open()? else { return Ok(None) };
    if spec.driver == Driver::RawExec {
        return Ok(Some((program, None)));
    }
    let operation = || "find the task's init process";
    let is_init = spec.image.as_ref().is_some_and(|image| image.is_init);
    let init = if is_init { task.pid } else { parent_of(task.pid).context(operation)? };
    // Treat the task as exited if its parent is the shim, whose full privileges must not be copied. That happens when a task in the host's
    // PID namespace kills its init.
    if init == started.shim.pid {
        return Ok(None);
    }
    let target = pidfd_open(init).context(operation)?;
    let first_id = spec.host_root_id();
    let privileges = if spec.options.exec_as_started { Privileges::saved(init, first_id, dir) } else { Privileges::of(init, first_id) };
    let privileges = privileges.context(|| "read the task's privileges");
    // Init outlives the program, so if the program is still running, init's PID cannot have been reused.
    match (task.is_running(), target) {
        (true, Some(target)) => Ok(Some((target, Some(privileges?)))),
        _ => Ok(None),
    }
}

/// Sets `HOSTNAME` and `HOME`, which programs in images expect. The home directory comes from the image, and is looked up before entering,
/// while /proc still contains this process.
fn add_image_env(spec: &mut TaskSpec, privileges: &Privileges) -> Result<(), StartError> {
    if spec.image.is_some() {
        let root = Root::open(&Path::new("/proc").join(privileges.pid().to_string()).join("root/."))?;
        let home = user::resolve_in_image(&root, spec.user.as_deref().unwrap_or(DEFAULT_IMAGE_USER))?.home;
        let hostname = spec.container_hostname();
        spec.env.entry("HOSTNAME".to_owned()).or_insert(hostname);
        spec.env.entry("HOME".to_owned()).or_insert(home);
    }
    Ok(())
}

struct SessionArgs {
    spec: TaskSpec,
    request: EnterRequest,
    privileges: Option<Privileges>,
    target: OwnedFd,
    stdin: OwnedFd,
    stop_signals: SignalFd,
}

/// Runs the program to completion and returns its wait status, or `None` if the agent disconnected first. `reaper` gets that process's
/// pidfd, also if the program does not start.
fn run(args: SessionArgs, control: &UnixStream, session: &Cgroup, reaper: &mut Option<OwnedFd>) -> Result<Option<i32>, StartError> {
    let pipe = || pipe2(OFlag::O_CLOEXEC).context(|| "create a pipe");
    let ((failure_read, failure), (status_read, status)) = (pipe()?, pipe()?);
    let SessionArgs { spec, request, privileges, target, stdin, stop_signals } = args;
    let plan = Plan { spec, request, privileges, target, session: session.open_entrance()?, control, stdin, failure, status };
    let reaper_pid = start_reaper(&plan)?;
    *reaper = reaper_pid.map(pidfd_open).transpose().context(|| "watch the session's reaper")?.flatten();
    drop(plan);
    // Redirect the helper's standard streams to /dev/null, because its copies would keep the program's streams open.
    let null = File::options().read(true).write(true).open("/dev/null").context(|| "open /dev/null")?;
    dup2_stdin(&null).and_then(|()| dup2_stdout(&null)).and_then(|()| dup2_stderr(&null)).context(|| "close the streams")?;
    let mut message = String::new();
    File::from(failure_read).read_to_string(&mut message).context(|| "wait for the program to start")?;
    if !message.is_empty() {
        return Err(StartError::Exec(message));
    }
    reaper_pid.into_iter().for_each(protect_from_oom_killer);
    (&*control).write_all(&[STARTED]).context(|| "report that the program started")?;
    Ok(wait_for_program(control, status_read, &stop_signals)?)
}

/// Starts the reaper through the entrant, and returns its PID on the host. Without one, the plan's `failure` has the reason.
fn start_reaper(plan: &Plan<'_>) -> Result<Option<i32>, SystemError> {
    let operation = || "start the session's reaper";
    let (pid_read, pid_write) = pipe2(OFlag::O_CLOEXEC).context(operation)?;
    // SAFETY: the shim is single-threaded, so the child may allocate and take locks, and it exits only through `_exit`.
    let ForkResult::Parent { child: entrant } = unsafe { fork() }.context(operation)? else {
        let sent = enter_and_fork(plan).and_then(|reaper| write(&pid_write, &reaper.as_raw().to_ne_bytes()).context(operation));
        if let Err(error) = &sent {
            plan.report_failure(error);
        }
        exit_fork(sent.is_err().into())
    };
    if waitpid(entrant, None).context(operation)? != nix::sys::wait::WaitStatus::Exited(entrant, 0) {
        return Ok(None);
    }
    let mut pid = [0; 4];
    File::from(pid_read).read_exact(&mut pid).context(operation)?;
    Ok(Some(i32::from_ne_bytes(pid)))
}

/// Runs in the entrant. Enters the task, except for its user and cgroup namespaces, which only the program enters, and forks the reaper.
fn enter_and_fork(plan: &Plan<'_>) -> Result<Pid, SystemError> {
    let is_container = plan.spec.driver != Driver::RawExec;
    super::set_oom_score(&crate::oom::initial_score(&plan.spec)?.to_string());
    reaper::erase_command_line().context(|| "erase the helper's command line")?;
    if let Some(privileges) = &plan.privileges {
        privileges.apply_limits().context(|| "apply the task's limits")?;
    }
    // Processes in the task must not be able to inspect this copy of the agent binary.
    nix::sys::prctl::set_dumpable(false).context(|| "protect the session's reaper from other processes")?;
    // From here on, paths are resolved as the task sees them.
    let mut namespaces = CloneFlags::CLONE_NEWNS | network::join_other()?;
    if is_container {
        namespaces |= CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS;
    }
    setns(plan.target.as_fd(), namespaces).context(|| "enter the task's namespaces")?;
    // SAFETY: this process has one thread.
    match unsafe { fork() }.context(|| "fork the session's reaper")? {
        ForkResult::Child => reaper::run(plan),
        ForkResult::Parent { child } => Ok(child),
    }
}

/// Gives the reaper the helper's OOM score in place of the task's, which the program has inherited through it.
fn protect_from_oom_killer(reaper: i32) {
    // Best effort, as for a shim: the reaper may have exited, and a sandbox may forbid the change.
    drop(fs::read("/proc/self/oom_score_adj").and_then(|score| fs::write(format!("/proc/{reaper}/oom_score_adj"), score)));
}

/// Returns the program's wait status, or `None` if the agent disconnects first.
fn wait_for_program(control: &UnixStream, status: OwnedFd, stop_signals: &SignalFd) -> Result<Option<i32>, SystemError> {
    let mut fds = [status.as_fd(), control.as_fd(), stop_signals.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
    while let Err(error) = poll(&mut fds, PollTimeout::NONE) {
        if error != nix::Error::EINTR {
            return Err(SystemError::new("wait for the program", error));
        }
    }
    let mut wait_status = [0; 4];
    Ok(match fds.map(|fd| fd.any().unwrap_or(false)) {
        [true, ..] if File::from(status).read_exact(&mut wait_status).is_ok() => Some(i32::from_ne_bytes(wait_status)),
        [false, true, _] => None,
        // The reaper was killed along with the task, or the helper was told to stop and now kills the program.
        _ => Some(libc::SIGKILL),
    })
}

/// Exits a fork of the helper without running the helper's cleanup.
fn exit_fork(code: i32) -> ! {
    // SAFETY: the call takes a number, and does not return.
    unsafe { libc::_exit(code) }
}
