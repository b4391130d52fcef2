//! The helper that runs a further program in a task: see `crate::enter` for what it says to the agent.
//!
//! ```text
//! helper (host, waits for the agent's end and for the guide)
//!   guide (in the task's namespaces and cgroup, collects the program)
//!     program (in the task's pid namespace, with the rights of the task's first process)
//! ```
//!
//! Guide, program and all that it starts are in a cgroup of their own below the task's: the task's limits hold for them, they end with the task,
//! and the helper ends them without touching the task. The helper itself never enters the task.

mod inside;
mod rights;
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
use crate::cgroup::{Cgroup, Seen};
use crate::enter::{EXITED, EnterRequest, FAILED, STARTED, receive_descriptor};
use crate::error::{Doing, SystemError, chain};
use crate::mount::Root;
use crate::process::{parent_of, pidfd_open};
use crate::records::{self, TASK, TaskHandle};
use crate::spec::{DEFAULT_IMAGE_USER, Driver, TaskSpec};
use crate::user;
use inside::Program;
use rights::Rights;

/// What the guide needs, complete before it is forked.
struct Plan<'a> {
    spec: TaskSpec,
    request: EnterRequest,
    rights: Option<Rights>,
    /// Whose namespaces are entered: of a container its first process, which never changes its own.
    target: OwnedFd,
    session: &'a Cgroup,
    control: &'a UnixStream,
    stdin: OwnedFd,
    failure: OwnedFd,
    status: OwnedFd,
}

/// The helper. Its standard input is the socket to the agent, the others are the program's.
pub(super) fn main(dir: &Path) -> ExitCode {
    let control = match io::stdin().as_fd().try_clone_to_owned() {
        Ok(socket) => UnixStream::from(socket),
        Err(_) => return ExitCode::FAILURE,
    };
    if let Err(error) = serve(dir, &control) {
        // An agent that left needs no words.
        let _ = (&control).write_all(&[&[FAILED][..], chain(&error).as_bytes()].concat());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn serve(dir: &Path, control: &UnixStream) -> Result<(), StartError> {
    nix::sys::prctl::set_name(c"floe-enter").doing(|| "name the helper")?;
    nix::sys::prctl::set_child_subreaper(true).doing(|| "become a subreaper")?;
    let (request, stdin) = read_request(control)?;
    let ended = || StartError::Exec("the task has ended".to_owned());
    let mut spec: TaskSpec = records::read(&dir.join(TASK))?.ok_or_else(ended)?;
    if let Some(task) = &spec.external {
        return Err(StartError::Exec(format!("not supported yet: exec in tasks of the external driver {:?}", task.driver.name)));
    }
    let started: records::Started = records::read(&dir.join(records::STARTED))?.ok_or_else(ended)?;
    let handle = TaskHandle::load(dir)?.ok_or_else(ended)?;
    let (target, rights) = find(&spec, &started)?.ok_or_else(ended)?;
    if let Some(rights) = &rights {
        know_image(&mut spec, rights)?;
    }
    let session = Cgroup::new(handle.cgroup.join(format!("enter-{}", getpid())))?;
    session.create_below_processes()?;
    let result = run(Parts { spec, request, rights, target, stdin }, control, &session);
    // Whatever happened, nothing of it stays.
    session.kill_all(Seen::default(), super::supervise::reap_orphans)?;
    session.remove()?;
    if let Some(status) = result? {
        let _ = (&*control).write_all(&[&[EXITED][..], &status.to_ne_bytes()].concat());
    }
    Ok(())
}

fn read_request(mut control: &UnixStream) -> Result<(EnterRequest, OwnedFd), SystemError> {
    let what = || "read what is to run";
    let mut length = [0; 4];
    let (read, stdin) = receive_descriptor(control, &mut length).doing(what)?;
    let stdin = stdin.filter(|_| read == 4).ok_or_else(|| SystemError::new(what(), io::Error::from(io::ErrorKind::UnexpectedEof)))?;
    let mut json = vec![0; usize::try_from(u32::from_le_bytes(length)).unwrap_or(0)];
    control.read_exact(&mut json).doing(what)?;
    let request = serde_json::from_slice(&json).map_err(io::Error::other).doing(what)?;
    Ok((request, stdin))
}

/// Whose namespaces are entered, and with which rights; `None` when the task has ended.
fn find(spec: &TaskSpec, started: &records::Started) -> Result<Option<(OwnedFd, Option<Rights>)>, SystemError> {
    let task = &started.task;
    let Some(program) = task.open()? else { return Ok(None) };
    if spec.driver == Driver::RawExec {
        return Ok(Some((program, None)));
    }
    let what = || "find the task's init process";
    let is_init = spec.image.as_ref().is_some_and(|image| image.is_init);
    let init = if is_init { task.pid } else { parent_of(task.pid).doing(what)? };
    // Among the node's processes a task can end its first one, and belongs to its shim then, which has all rights.
    if init == started.shim.pid {
        return Ok(None);
    }
    let target = pidfd_open(init).doing(what)?;
    let rights = Rights::of(init, spec.first_id()).doing(|| "read the task's privileges");
    // As long as the program lives its first process does, so this was that one and no later process of its number.
    match (task.is_running(), target) {
        (true, Some(target)) => Ok(Some((target, Some(rights?)))),
        _ => Ok(None),
    }
}

/// What programs of images count on: the name of their host, and a place for their user, which only the image knows. It is looked up from outside,
/// where this process has a /proc that knows it.
fn know_image(spec: &mut TaskSpec, rights: &Rights) -> Result<(), StartError> {
    if spec.image.is_some() {
        let root = Root::open(&Path::new("/proc").join(rights.pid().to_string()).join("root/."))?;
        let home = user::resolve_in(&root, spec.user.as_deref().unwrap_or(DEFAULT_IMAGE_USER))?.home;
        let hostname = spec.seen_hostname();
        spec.env.entry("HOSTNAME".to_owned()).or_insert(hostname);
        spec.env.entry("HOME".to_owned()).or_insert(home);
    }
    Ok(())
}

struct Parts {
    spec: TaskSpec,
    request: EnterRequest,
    rights: Option<Rights>,
    target: OwnedFd,
    stdin: OwnedFd,
}

/// Runs the program to its end; `None` when the agent left before.
fn run(parts: Parts, control: &UnixStream, session: &Cgroup) -> Result<Option<i32>, StartError> {
    let pipe = || pipe2(OFlag::O_CLOEXEC).doing(|| "create a pipe");
    let ((failure_read, failure), (status_read, status)) = (pipe()?, pipe()?);
    let Parts { spec, request, rights, target, stdin } = parts;
    let plan = Plan { spec, request, rights, target, session, control, stdin, failure, status };
    let helper = getpid();
    // SAFETY: a shim has one thread, so the child may allocate and take locks, and it leaves only by `_exit`.
    let guide = match unsafe { fork() }.doing(|| "fork the exec supervisor")? {
        ForkResult::Child => guide(plan, helper),
        ForkResult::Parent { child } => child,
    };
    drop(plan);
    // The helper's copies would keep the program's streams open.
    let nothing = File::options().read(true).write(true).open("/dev/null").doing(|| "open /dev/null")?;
    dup2_stdin(&nothing).and_then(|()| dup2_stdout(&nothing)).and_then(|()| dup2_stderr(&nothing)).doing(|| "close the streams")?;
    let mut words = String::new();
    File::from(failure_read).read_to_string(&mut words).doing(|| "wait for the program to start")?;
    if !words.is_empty() {
        return Err(StartError::Exec(words));
    }
    (&*control).write_all(&[STARTED]).doing(|| "report that the program started")?;
    let guide = pidfd_open(guide.as_raw()).doing(|| "watch the exec supervisor")?;
    if !wait_end(control, guide.as_ref())? {
        return Ok(None);
    }
    let mut told = [0; 4];
    match File::from(status_read).read_exact(&mut told) {
        Ok(()) => Ok(Some(i32::from_ne_bytes(told))),
        // Killed with the task.
        Err(_) => Ok(Some(libc::SIGKILL)),
    }
}

/// Waits until the guide has ended, or the agent has let go.
fn wait_end(control: &UnixStream, guide: Option<&OwnedFd>) -> Result<bool, SystemError> {
    let Some(guide) = guide else { return Ok(true) };
    loop {
        let mut fds = [PollFd::new(control.as_fd(), PollFlags::POLLIN), PollFd::new(guide.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, PollTimeout::NONE) {
            Err(nix::Error::EINTR) => continue,
            result => result.doing(|| "wait for the program")?,
        };
        let [agent, guide] = fds.map(|fd| fd.any().unwrap_or(false));
        if guide || agent {
            return Ok(guide);
        }
    }
}

/// In the child of the helper: goes into the task, starts the program, and ends when that does.
fn guide(plan: Plan<'_>, helper: nix::unistd::Pid) -> ! {
    let started = go(&plan, helper);
    let Plan { failure, status, stdin, .. } = plan;
    drop(stdin);
    match started {
        Ok(program) => {
            // By the end of it the helper knows that the program has started.
            drop(failure);
            close_standard_streams();
            let told = wait(program.as_raw());
            // A helper that is gone has nobody to tell.
            let _ = File::from(status).write_all(&told.to_ne_bytes());
        }
        // Without the words the helper takes the end for the program's; there is nobody else to tell.
        Err(error) => drop(File::from(failure).write_all(chain(&error).as_bytes())),
    }
    // SAFETY: ends this copy of the shim without running its clean-up.
    unsafe { libc::_exit(0) }
}

/// Gives the program's process, which may still fail to become it.
fn go(plan: &Plan<'_>, helper: nix::unistd::Pid) -> Result<nix::unistd::Pid, StartError> {
    let container = plan.spec.driver != Driver::RawExec;
    plan.session.join(getpid().as_raw().unsigned_abs())?;
    plan.session.join_parents_beside(getpid().as_raw().unsigned_abs())?;
    super::set_oom_score(&plan.spec.resources.oom_score_adj.to_string());
    if let Some(rights) = &plan.rights {
        rights.take_limits().doing(|| "apply the task's limits")?;
    }
    // Nothing in the task may look into this copy of the agent's program.
    nix::sys::prctl::set_dumpable(false).doing(|| "protect the exec supervisor from other processes")?;
    // A task's files are looked up as it sees them, so from here on.
    let mut namespaces = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET;
    if container {
        namespaces |= CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWCGROUP;
    }
    if container && plan.spec.has_own_users() {
        namespaces |= CloneFlags::CLONE_NEWUSER;
    }
    setns(plan.target.as_fd(), namespaces).doing(|| "enter the task's namespaces")?;
    // After the change of credentials, which forgets it.
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).doing(|| "tie the exec supervisor to its helper")?;
    if getppid() != helper {
        return Err(StartError::Exec("the helper has ended".to_owned()));
    }
    let program = Program::resolve(&plan.spec, &plan.request)?;
    // SAFETY: this process has one thread.
    match unsafe { fork() }.doing(|| "fork the program")? {
        ForkResult::Child => program.become_it(plan),
        ForkResult::Parent { child } => Ok(child),
    }
}

/// The program's streams end with the program.
fn close_standard_streams() {
    for stream in 0..3 {
        // SAFETY: nothing in this copy uses them again but to be closed at its end.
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
