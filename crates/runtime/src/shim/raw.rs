//! The `raw_exec` driver: a plain host process in its own cgroup.
//!
//! It forks directly because the standard library's `Command` would fall back to a shell for a file that is not an executable.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{
    ForkResult, Gid, Uid, chdir, dup2_stderr, dup2_stdin, dup2_stdout, execve, fork, pipe2, setgid, setgroups, setsid, setuid,
};

use super::init::reset_signals;
use super::{RunningTask, StartError};
use crate::cgroup::Cgroup;
use crate::command;
use crate::error::{Context, SystemError, chain};
use crate::process::ProcessId;
use crate::spec::TaskSpec;
use crate::user::{self, Identity};

/// Everything the child needs, prepared before the fork.
struct Plan<'a> {
    program: CString,
    argv: Vec<CString>,
    envp: Vec<CString>,
    work_dir: PathBuf,
    cgroup: &'a Cgroup,
    identity: Option<Identity>,
    no_new_privs: bool,
    stdin: OwnedFd,
    stdout: OwnedFd,
    stderr: OwnedFd,
}

/// The child's failure, sent through a pipe: the errno of the exec, or a message about an earlier step.
enum Failure {
    Exec(Errno),
    Preparation(String),
}

const EXEC_TAG: u8 = b'E';
const PREPARATION_TAG: u8 = b'P';

/// Starts the program.
pub(super) fn start(spec: &TaskSpec, cgroup: &Cgroup, stdout: OwnedFd, stderr: OwnedFd) -> Result<RunningTask, StartError> {
    let program = command::prepare(spec, probe)?;
    let work_dir = spec.work_dir.clone().unwrap_or_else(|| spec.task_root());
    command::check_work_dir(&work_dir, probe)?;
    let plan = Plan {
        program: CString::new(program.as_os_str().as_bytes()).map_err(|_| StartError::Nul)?,
        argv: super::argv(spec)?,
        envp: super::envp(spec)?,
        work_dir,
        cgroup,
        identity: spec.user.as_deref().map(user::resolve).transpose()?,
        no_new_privs: spec.no_new_privs,
        stdin: File::open("/dev/null").context(|| "open /dev/null")?.into(),
        stdout,
        stderr,
    };
    let (failure, failure_write) = pipe2(OFlag::O_CLOEXEC).context(|| "create a pipe")?;
    // SAFETY: the shim is single-threaded, so the child may allocate and take locks, and it leaves only through exec or `_exit`.
    match unsafe { fork() }.context(|| "fork the task's process")? {
        ForkResult::Child => {
            drop(failure);
            fail(failure_write, exec_program(&plan))
        }
        ForkResult::Parent { child } => {
            drop((failure_write, plan));
            match read_failure(failure)? {
                None => Ok(RunningTask {
                    task: ProcessId::of(child.as_raw())?,
                    child: child.as_raw(),
                    link: None,
                    broker: None,
                    exit_pipe: None,
                }),
                Some(Failure::Exec(errno)) => Err(StartError::Exec(command::explain_exec_failure(&spec.command, &program, errno as i32))),
                Some(Failure::Preparation(reason)) => {
                    Err(StartError::Exec(format!("prepare the process of command {:?}: {reason}", spec.command)))
                }
            }
        }
    }
}

/// Executes the program in the child. Returns only on failure.
fn exec_program(plan: &Plan<'_>) -> Failure {
    match prepare(plan) {
        Err(error) => Failure::Preparation(chain(&error)),
        Ok(()) => Failure::Exec(execve(&plan.program, &plan.argv, &plan.envp).err().unwrap_or(Errno::EINVAL)),
    }
}

/// Prepares the child process, dropping root only in the last steps.
fn prepare(plan: &Plan<'_>) -> Result<(), SystemError> {
    setsid().context(|| "start a session")?;
    reset_signals();
    plan.cgroup.join()?;
    dup2_stdin(plan.stdin.as_fd())
        .and_then(|()| dup2_stdout(plan.stdout.as_fd()))
        .and_then(|()| dup2_stderr(plan.stderr.as_fd()))
        .context(|| "set up the standard streams")?;
    if let Some(identity) = &plan.identity {
        let groups: Vec<Gid> = identity.groups.iter().map(|group| Gid::from_raw(*group)).collect();
        let (uid, gid) = (Uid::from_raw(identity.uid), Gid::from_raw(identity.gid));
        setgroups(&groups).and_then(|()| setgid(gid)).and_then(|()| setuid(uid)).context(|| "become the task's user")?;
    }
    chdir(&plan.work_dir).context(|| format!("change to {}", plan.work_dir.display()))?;
    if plan.no_new_privs {
        nix::sys::prctl::set_no_new_privs().context(|| "set no_new_privs")?;
    }
    // Set the parent-death signal last, because a change of user clears it. As in a container, the task must not outlive its shim.
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).context(|| "tie the task to its shim")
}

fn fail(pipe: OwnedFd, failure: Failure) -> ! {
    let message = match failure {
        Failure::Exec(errno) => [&[EXEC_TAG][..], &(errno as i32).to_ne_bytes()].concat(),
        Failure::Preparation(reason) => [&[PREPARATION_TAG][..], reason.as_bytes()].concat(),
    };
    // If this write fails, the shim mistakes this exit for the program's, and there is no other channel to report it on.
    drop(File::from(pipe).write_all(&message));
    // SAFETY: exits this fork of the shim without running its cleanup.
    unsafe { libc::_exit(127) }
}

/// Returns `None` if the exec succeeded and closed the pipe.
fn read_failure(pipe: OwnedFd) -> Result<Option<Failure>, SystemError> {
    let mut message = Vec::new();
    File::from(pipe).read_to_end(&mut message).context(|| "wait for the task's program to start")?;
    Ok(match message.split_first() {
        None => None,
        Some((&EXEC_TAG, errno)) => Some(Failure::Exec(Errno::from_raw(errno.try_into().map_or(0, i32::from_ne_bytes)))),
        Some((_, reason)) => Some(Failure::Preparation(String::from_utf8_lossy(reason).into_owned())),
    })
}

pub(super) fn probe(path: &Path) -> io::Result<Option<fs::Metadata>> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}
