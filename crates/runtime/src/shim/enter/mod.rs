//! The helper process that runs an additional program inside a task. See `crate::enter` for its protocol with the agent.
//!
//! ```text
//! helper (on the host; waits for the supervisor or for the agent to disconnect)
//!   supervisor (in the task's namespaces and cgroup; reaps the program)
//!     program (in the task's PID namespace, with the privileges of the task's init)
//! ```
//!
//! The supervisor, the program and its descendants run in a child cgroup of the task's. So the task's limits apply to them, they die with
//! the task, and the helper can kill them without affecting the task. The helper itself never enters the task.

pub(super) mod privileges;
mod program;
pub(super) mod terminal;

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use nix::unistd::{ForkResult, dup2_stderr, dup2_stdin, dup2_stdout, fork, getpid, getppid, pipe2};

use super::StartError;
use crate::cgroup::{Cgroup, TrackedProcesses};
use crate::enter::{EXITED, EnterRequest, FAILED, STARTED, receive_descriptor};
use crate::error::{Context, SystemError, chain};
use crate::mount::Root;
use crate::process::{parent_of, pidfd_open};
use crate::records::{self, TASK_FILE, TaskHandle};
use crate::spec::{DEFAULT_IMAGE_USER, Driver, TaskSpec};
use crate::user;
use privileges::Privileges;
use program::Program;

/// Everything the supervisor needs, prepared before the fork.
struct Plan<'a> {
    spec: TaskSpec,
    request: EnterRequest,
    privileges: Option<Privileges>,
    /// Pidfd of the process whose namespaces are entered. For a container this is its init, which never changes namespaces.
    target: OwnedFd,
    session: &'a Cgroup,
    control: &'a UnixStream,
    stdin: OwnedFd,
    failure: OwnedFd,
    status: OwnedFd,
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
    let session = Cgroup::new(handle.cgroup.join(format!("enter-{}", getpid())))?;
    session.create_nested()?;
    let result = run(SessionArgs { spec, request, privileges, target, stdin }, control, &session);
    // Clean up regardless of the result.
    session.kill_all(TrackedProcesses::default(), super::supervise::reap_orphans)?;
    session.remove()?;
    if let Some(status) = result? {
        let _ = (&*control).write_all(&[&[EXITED][..], &status.to_ne_bytes()].concat());
    }
    Ok(())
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
}

/// Runs the program to completion and returns its wait status, or `None` if the agent disconnected first.
fn run(args: SessionArgs, control: &UnixStream, session: &Cgroup) -> Result<Option<i32>, StartError> {
    let pipe = || pipe2(OFlag::O_CLOEXEC).context(|| "create a pipe");
    let ((failure_read, failure), (status_read, status)) = (pipe()?, pipe()?);
    let SessionArgs { spec, request, privileges, target, stdin } = args;
    let plan = Plan { spec, request, privileges, target, session, control, stdin, failure, status };
    let helper = getpid();
    // SAFETY: the shim is single-threaded, so the child may allocate and take locks, and it exits only through `_exit`.
    let supervisor = match unsafe { fork() }.context(|| "fork the exec supervisor")? {
        ForkResult::Child => supervise(plan, helper),
        ForkResult::Parent { child } => child,
    };
    drop(plan);
    // Redirect the helper's standard streams to /dev/null, because its copies would keep the program's streams open.
    let null = File::options().read(true).write(true).open("/dev/null").context(|| "open /dev/null")?;
    dup2_stdin(&null).and_then(|()| dup2_stdout(&null)).and_then(|()| dup2_stderr(&null)).context(|| "close the streams")?;
    let mut message = String::new();
    File::from(failure_read).read_to_string(&mut message).context(|| "wait for the program to start")?;
    if !message.is_empty() {
        return Err(StartError::Exec(message));
    }
    (&*control).write_all(&[STARTED]).context(|| "report that the program started")?;
    let supervisor = pidfd_open(supervisor.as_raw()).context(|| "watch the exec supervisor")?;
    if !wait_for_supervisor(control, supervisor.as_ref())? {
        return Ok(None);
    }
    let mut wait_status = [0; 4];
    match File::from(status_read).read_exact(&mut wait_status) {
        Ok(()) => Ok(Some(i32::from_ne_bytes(wait_status))),
        // The supervisor was killed along with the task.
        Err(_) => Ok(Some(libc::SIGKILL)),
    }
}

/// Waits until the supervisor exits (`true`) or the agent disconnects (`false`).
fn wait_for_supervisor(control: &UnixStream, supervisor: Option<&OwnedFd>) -> Result<bool, SystemError> {
    let Some(supervisor) = supervisor else { return Ok(true) };
    loop {
        let mut fds = [PollFd::new(control.as_fd(), PollFlags::POLLIN), PollFd::new(supervisor.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, PollTimeout::NONE) {
            Err(nix::Error::EINTR) => continue,
            result => result.context(|| "wait for the program")?,
        };
        let [agent, supervisor] = fds.map(|fd| fd.any().unwrap_or(false));
        if supervisor || agent {
            return Ok(supervisor);
        }
    }
}

/// Runs in the helper's child: enters the task, starts the program, and exits when the program does.
fn supervise(plan: Plan<'_>, helper: nix::unistd::Pid) -> ! {
    let started = enter_and_fork(&plan, helper);
    let Plan { failure, status, stdin, .. } = plan;
    drop(stdin);
    match started {
        Ok(program) => {
            // EOF on this pipe tells the helper that the program has started.
            drop(failure);
            close_standard_streams();
            let wait_status = wait(program.as_raw());
            // If the helper is gone, the status is no longer needed.
            let _ = File::from(status).write_all(&wait_status.to_ne_bytes());
        }
        // If this write fails, the helper mistakes this exit for the program's, and there is no other channel to report it on.
        Err(error) => drop(File::from(failure).write_all(chain(&error).as_bytes())),
    }
    // SAFETY: exits this fork of the shim without running its cleanup.
    unsafe { libc::_exit(0) }
}

/// Enters the task and forks the program. Returns the child's PID; its exec may still fail.
fn enter_and_fork(plan: &Plan<'_>, helper: nix::unistd::Pid) -> Result<nix::unistd::Pid, StartError> {
    let is_container = plan.spec.driver != Driver::RawExec;
    plan.session.join()?;
    plan.session.join_parent_in_other_hierarchies(getpid().as_raw().unsigned_abs())?;
    super::set_oom_score(&plan.spec.resources.oom_score_adj.to_string());
    if let Some(privileges) = &plan.privileges {
        privileges.apply_limits().context(|| "apply the task's limits")?;
    }
    // Processes in the task must not be able to inspect this copy of the agent binary.
    nix::sys::prctl::set_dumpable(false).context(|| "protect the exec supervisor from other processes")?;
    // From here on, paths are resolved as the task sees them.
    let mut namespaces = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET;
    if is_container {
        namespaces |= CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWCGROUP;
    }
    if is_container && plan.spec.has_user_namespace() {
        namespaces |= CloneFlags::CLONE_NEWUSER;
    }
    setns(plan.target.as_fd(), namespaces).context(|| "enter the task's namespaces")?;
    // Set the parent-death signal after the change of credentials, which clears it.
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).context(|| "tie the exec supervisor to its helper")?;
    if getppid() != helper {
        return Err(StartError::Exec("the helper has ended".to_owned()));
    }
    let program = Program::resolve(&plan.spec, &plan.request)?;
    // SAFETY: this process has one thread.
    match unsafe { fork() }.context(|| "fork the program")? {
        ForkResult::Child => program.exec(plan),
        ForkResult::Parent { child } => Ok(child),
    }
}

/// Closes this process's copies, so that the streams reach EOF when the program exits.
fn close_standard_streams() {
    for stream in 0..3 {
        // SAFETY: this process does not use them again, except to close them on exit.
        unsafe { libc::close(stream) };
    }
}

fn wait(child: i32) -> i32 {
    let mut status = 0;
    loop {
        // SAFETY: `status` lives during the call.
        let ended = unsafe { libc::waitpid(child, &raw mut status, 0) };
        if ended == child || io::Error::last_os_error().raw_os_error() != Some(libc::EINTR) {
            return status;
        }
    }
}
