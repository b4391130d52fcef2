//! The init process of a container: starts the task's program, reaps orphans, and reports the program's exit status.
//!
//! It exists because the kernel treats PID 1 of a namespace specially: signals without a handler are ignored, and orphans that it does not
//! reap remain as zombies. Few programs are written for that; one that is can take init's place.
//!
//! Init starts as a fork of the shim that has the task's credentials, cannot be traced, and loads the seccomp filter before it forks. It
//! then replaces itself with `init_program`, if the kernel allows that. It talks to the shim over one socket:
//!
//! | from | message | meaning |
//! |---|---|---|
//! | program, before exec | `HELLO` with credentials | the kernel gives the shim the program's host PID |
//! | shim | `GO` | the shim has recorded the program's identity |
//! | init | 4 bytes | the program's wait status |

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;

use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{ForkResult, execve, fork, pipe2, read, setsid};
use oci_spec::runtime::Spec;

use super::broker::BrokerPlan;
use crate::seccomp::Filter;

/// Message from the task's process to the shim: it is ready to exec.
pub(super) const HELLO: &[u8] = b"H";
/// Message from the shim to the task's process: it may exec.
pub(super) const GO: &[u8] = b"G";

/// What init needs to start the program, prepared before any restriction applies.
pub(super) struct Plan {
    pub(super) path: CString,
    pub(super) argv: Vec<CString>,
    pub(super) envp: Vec<CString>,
    /// Init's end of the socket to the shim.
    pub(super) link: RawFd,
    /// Pipe that receives the errno of a failed exec. A successful exec closes it.
    pub(super) failure: RawFd,
    /// Set if the shim performs some of the task's system calls.
    pub(super) broker: Option<BrokerPlan>,
    /// Whether init has `CAP_SYS_ADMIN` only to load the filters.
    pub(super) drops_sys_admin: bool,
    /// The seccomp filter; without one, all system calls are allowed.
    pub(super) filter: Option<Filter>,
    /// Whether the program itself runs as PID 1.
    pub(super) is_init: bool,
    /// Whether the standard streams are a terminal.
    pub(super) terminal: bool,
    /// Whether the process waits for a signal instead of executing the program.
    pub(super) idle: bool,
}

/// Makes libcontainer start init instead of the program itself. The environment is passed to the program exactly as planned:
/// libcontainer's own copy of it has additions.
#[derive(Clone)]
pub(super) struct InitExecutor {
    plan: Rc<Plan>,
}

impl InitExecutor {
    pub(super) fn new(plan: Plan) -> Self {
        Self { plan: Rc::new(plan) }
    }
}

impl Executor for InitExecutor {
    fn exec(&self, _spec: &Spec) -> Result<(), ExecutorError> {
        let failed = |operation: &str, errno: Errno| ExecutorError::Other(format!("{operation}: {errno}"));
        close_all_but(self.plan.link, self.plan.failure).map_err(|errno| failed("close descriptors", errno))?;
        // The task must not outlive its shim: its exit status and output would be lost.
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).map_err(|errno| failed("tie the task to its shim", errno))?;
        if self.plan.terminal {
            super::enter::terminal::set_up_console(self.plan.link)
                .map_err(|error| ExecutorError::Other(format!("create a terminal: {error}")))?;
        }
        // Init loads the notifier too, because the task may be able to make init run its code.
        let listener = self.plan.broker.as_ref().and_then(BrokerPlan::install);
        let filter = self.plan.broker.as_ref().filter(|_| listener.is_some()).map_or(&self.plan.filter, |broker| &broker.filter);
        filter.iter().try_for_each(Filter::load).map_err(|errno| failed("load the system call filter", errno))?;
        if self.plan.drops_sys_admin {
            super::enter::privileges::drop_sys_admin().map_err(|errno| failed("drop CAP_SYS_ADMIN", errno))?;
        }
        if self.plan.is_init {
            exec_program(&self.plan);
        }
        // The program waits until init closes this pipe, because its first action may be to open /proc/1/fd/1.
        let (wait, ready) = pipe2(OFlag::O_CLOEXEC).map_err(|errno| failed("create a pipe", errno))?;
        // SAFETY: this process has one thread.
        match unsafe { fork() }.map_err(|errno| failed("fork the task's process", errno))? {
            ForkResult::Child => {
                drop(ready);
                let _ = read(&wait, &mut [0]);
                exec_program(&self.plan)
            }
            ForkResult::Parent { child } => {
                drop(listener);
                if std::process::id() == 1 {
                    // This fails under vm.memfd_noexec=2. The task then still runs, but cannot access /proc/1.
                    let _ = super::init_program::exec(child, self.plan.link, ready.as_raw_fd());
                }
                drop((wait, ready));
                reap_until_exit(child.as_raw(), &self.plan)
            }
        }
    }

    fn validate(&self, _spec: &Spec) -> Result<(), ExecutorValidationError> {
        Ok(())
    }

    fn setup_envs(&self, _envs: std::collections::HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}

/// Closes all descriptors except two and the standard streams.
pub(super) fn close_all_but(one: RawFd, other: RawFd) -> nix::Result<()> {
    let (low, high) = (one.min(other), one.max(other));
    for (first, last) in [(3, low - 1), (low + 1, high - 1), (high + 1, RawFd::MAX)] {
        if first <= last {
            // SAFETY: no owner of these descriptors is used again, because this fork of the shim only forks, waits and exits.
            let result = unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
            Errno::result(result)?;
        }
    }
    Ok(())
}

/// Announces this process to the shim, waits for `GO`, and executes the program.
fn exec_program(plan: &Plan) -> ! {
    let attempt = || -> nix::Result<()> {
        // PID 1 is already a session leader.
        if !plan.is_init {
            setsid()?;
        }
        if plan.terminal {
            // SAFETY: the request takes a number.
            Errno::result(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) })?;
        }
        send(plan.link, HELLO)?;
        receive_go(plan.link)?;
        reset_signals();
        if plan.idle {
            // An exec would close them, which tells the shim that the task has started.
            close_all_but(2, 2)?;
            loop {
                nix::unistd::pause();
            }
        }
        execve(&plan.path, &plan.argv, &plan.envp).map(drop)
    };
    let errno = attempt().err().unwrap_or(Errno::EINVAL) as i32;
    let bytes = errno.to_ne_bytes();
    // SAFETY: the buffer outlives the call, and `_exit` skips the shim's cleanup.
    unsafe {
        libc::write(plan.failure, bytes.as_ptr().cast(), bytes.len());
        libc::_exit(127)
    }
}

/// Init's main loop: reaps children until the program exits, then reports its status and exits, which makes the kernel kill the remaining
/// processes.
fn reap_until_exit(program: i32, plan: &Plan) -> ! {
    // SAFETY: closes only descriptors that init does not use. If they stayed open, the shim would see neither a successful exec nor EOF on
    // the output.
    unsafe {
        for fd in [plan.failure, 0, 1, 2] {
            libc::close(fd);
        }
    }
    let mut status = 0;
    loop {
        // SAFETY: `status` lives during the call.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, 0) };
        let failed = pid < 0 && io::Error::last_os_error().raw_os_error() != Some(libc::EINTR);
        if pid == program || failed {
            let _ = send(plan.link, &status.to_ne_bytes());
            // SAFETY: exits this fork without running the shim's cleanup.
            unsafe { libc::_exit(0) }
        }
    }
}

fn send(link: RawFd, message: &[u8]) -> nix::Result<()> {
    // SAFETY: the buffer lives during the call.
    let result = unsafe { libc::send(link, message.as_ptr().cast(), message.len(), libc::MSG_NOSIGNAL) };
    Errno::result(result).map(drop)
}

fn receive_go(link: RawFd) -> nix::Result<()> {
    let mut buffer = [0u8; 8];
    // SAFETY: the buffer lives during the call and its length is passed.
    let length = Errno::result(unsafe { libc::recv(link, buffer.as_mut_ptr().cast(), buffer.len(), 0) })?;
    if buffer.get(..usize::try_from(length).unwrap_or(0)) == Some(GO) { Ok(()) } else { Err(Errno::EPIPE) }
}

/// Restores the default signal handlers and mask, which programs expect. The shim blocks and ignores some signals, and inherits those that
/// the agent's parent ignored.
pub(super) fn reset_signals() {
    // SAFETY: changes only this process's signal state, with a set that lives during the calls.
    unsafe {
        // Use the raw system call, because glibc's wrapper refuses signals 32 and 33, which its posix_spawn leaves ignored. A zeroed kernel
        // `struct sigaction` means SIG_DFL.
        let default = [0u64; 4];
        for signal in 1..=crate::signal::RTMAX {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), 0usize, size_of::<u64>());
        }
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
    }
}
