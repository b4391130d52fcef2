//! Resolves an exec session's program in the task's file system and starts it with the task's privileges.

use std::ffi::CString;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use nix::unistd::{Gid, Uid, chdir, dup2_stderr, dup2_stdin, dup2_stdout, execve, setgid, setgroups, setsid, setuid};

use super::{Plan, exit_fork, terminal};
use crate::command;
use crate::enter::{EnterRequest, TERMINAL, send_descriptor};
use crate::error::{Context, SystemError, chain};
use crate::seccomp::Filter;
use crate::shim::init::reset_signals;
use crate::shim::{StartError, argv, envp, raw};
use crate::spec::{Driver, TaskSpec};
use crate::user::{self, Identity};

/// Value of `TERM` if the task does not set it.
const DEFAULT_TERM: &str = "xterm";

/// A resolved program, with its arguments and environment.
pub(super) struct Program {
    name: String,
    path: PathBuf,
    program: CString,
    argv: Vec<CString>,
    envp: Vec<CString>,
    work_dir: PathBuf,
    /// The user to switch to, for a task without a container.
    identity: Option<Identity>,
    /// The seccomp filter, for a task in a container.
    filter: Option<Filter>,
}

impl Program {
    /// Runs in the reaper's child, which becomes the program.
    pub(super) fn start(plan: &Plan<'_>) -> ! {
        let error = match Self::enter_task(plan).map_err(StartError::from).and_then(|()| Self::resolve(&plan.spec, &plan.request)) {
            Ok(program) => StartError::Exec(program.exec(plan)),
            Err(error) => error,
        };
        plan.report_failure(&error);
        exit_fork(127)
    }

    /// Enters the parts of the task that the reaper stays out of.
    fn enter_task(plan: &Plan<'_>) -> Result<(), SystemError> {
        plan.session.join()?;
        if plan.spec.driver == Driver::RawExec {
            return Ok(());
        }
        let user = if plan.spec.has_user_namespace() { CloneFlags::CLONE_NEWUSER } else { CloneFlags::empty() };
        setns(plan.target.as_fd(), CloneFlags::CLONE_NEWCGROUP | user).context(|| "enter the task's namespaces")
    }

    /// Resolves the command. Must run in the task's mount namespace.
    fn resolve(spec: &TaskSpec, request: &EnterRequest) -> Result<Self, StartError> {
        let is_container = spec.driver != Driver::RawExec;
        let mut spec = spec.clone();
        let mut args = request.command.iter().cloned();
        spec.command = args.next().unwrap_or_default();
        spec.args = args.collect();
        if request.terminal {
            spec.env.entry("TERM".to_owned()).or_insert_with(|| DEFAULT_TERM.to_owned());
        }
        let path = command::resolve(&spec, raw::probe)?;
        let work_dir = spec.work_dir.clone().unwrap_or_else(|| spec.task_root());
        command::check_work_dir(&work_dir, raw::probe)?;
        Ok(Self {
            program: CString::new(path.as_os_str().as_bytes()).map_err(|_| StartError::Nul)?,
            argv: argv(&spec)?,
            envp: envp(&spec)?,
            identity: if is_container { None } else { spec.user.as_deref().map(user::resolve).transpose()? },
            filter: Filter::of(&spec),
            name: spec.command,
            path,
            work_dir,
        })
    }

    /// Executes the program. Returns only if that fails, with the reason.
    fn exec(self, plan: &Plan<'_>) -> String {
        match self.prepare(plan) {
            Err(error) => format!("prepare the process of command {:?}: {}", self.name, chain(&error)),
            Ok(()) => {
                let errno = execve(&self.program, &self.argv, &self.envp).err().unwrap_or(Errno::EINVAL);
                command::explain_exec_failure(&self.name, &self.path, errno as i32)
            }
        }
    }

    fn prepare(&self, plan: &Plan<'_>) -> Result<(), SystemError> {
        setsid().context(|| "start a session")?;
        reset_signals();
        let load_filter = || self.filter.iter().try_for_each(Filter::load).context(|| "load the system call filter");
        if !plan.spec.no_new_privs {
            // This needs CAP_SYS_ADMIN, which is dropped next.
            load_filter()?;
        }
        let operation = || "become the task's user";
        match (&plan.privileges, &self.identity) {
            (Some(privileges), _) => privileges.assume().context(|| "assume the task's privileges")?,
            (None, Some(identity)) => {
                let groups: Vec<Gid> = identity.groups.iter().map(|group| Gid::from_raw(*group)).collect();
                let (uid, gid) = (Uid::from_raw(identity.uid), Gid::from_raw(identity.gid));
                setgroups(&groups).and_then(|()| setgid(gid)).and_then(|()| setuid(uid)).context(operation)?;
            }
            (None, None) => {}
        }
        if plan.spec.no_new_privs {
            nix::sys::prctl::set_no_new_privs().context(|| "set no_new_privs")?;
        }
        self.set_up_streams(plan)?;
        chdir(&self.work_dir).context(|| format!("change to {}", self.work_dir.display()))?;
        // Set the parent-death signal after the change of user, which clears it.
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).context(|| "tie the program to its reaper")?;
        if plan.spec.no_new_privs { load_filter() } else { Ok(()) }
    }

    /// Sets up the standard streams. Without a terminal, output and error are already in place.
    fn set_up_streams(&self, plan: &Plan<'_>) -> Result<(), SystemError> {
        if !plan.request.terminal {
            return dup2_stdin(plan.stdin.as_fd()).context(|| "set up the standard input");
        }
        let operation = || "make a terminal";
        let pty = terminal::create(plan.spec.driver != Driver::RawExec).context(operation)?;
        terminal::set_controlling(&pty.slave).context(operation)?;
        send_descriptor(plan.control, &[TERMINAL], pty.master.as_fd()).context(operation)?;
        let slave = pty.slave.as_fd();
        dup2_stdin(slave).and_then(|()| dup2_stdout(slave)).and_then(|()| dup2_stderr(slave)).context(|| "set up the standard streams")
    }
}
