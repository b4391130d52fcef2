//! Starts a task's process on its cores, and waits for it to exit.

use super::error::LaunchError;
use crate::{cores::Cores, history::Recorder};
use floe_model::{AllocId, Allocation, Timestamp};
use floe_node::{clock, crash, paths::NodePaths};
use floe_runtime::{Attached, SpawnError, TaskHandle, TaskProcess, TaskSpec, TaskStats, Zygote};
use floe_tasks::Exit;
use std::{path::Path, sync::Arc, time::Duration};
use tokio::io::{Interest, unix::AsyncFd};

/// The result of a successful launch.
pub(crate) enum Launched {
    Running(TaskHandle, Arc<TaskProcess>),
    /// The task started at this time and has already exited.
    Exited(Timestamp, Exit),
}

/// Starts the node's task processes, and keeps their cores assigned.
pub(crate) struct Processes {
    pub(crate) paths: NodePaths,
    /// The process that the tasks' shims are forked from.
    pub(crate) zygote: Zygote,
    pub(crate) cores: Cores,
    pub(crate) history: Arc<Recorder>,
    pub(crate) filter: Arc<crate::networking::PacketFilter>,
}

impl Processes {
    /// Starts a task. Blocks.
    pub(crate) fn spawn(&self, alloc: &Allocation, task: &str, mut spec: TaskSpec) -> Result<Launched, LaunchError> {
        let cpus = self.cores.add(&alloc.id, task, spec.resources.cpus);
        spec.resources.cpus = self.cores.restrict(alloc, task).unwrap_or(cpus);
        let launched = self.spawn_shim(task, alloc, &spec);
        match &launched {
            Ok(Launched::Running(_, process)) => self.cores.set_process(&alloc.id, task, process.clone()),
            Ok(Launched::Exited(..)) | Err(_) if self.cores.remove(&alloc.id, task) => self.cores.rebalance(),
            Ok(Launched::Exited(..)) | Err(_) => {}
        }
        launched
    }

    fn spawn_shim(&self, task: &str, alloc: &Allocation, spec: &TaskSpec) -> Result<Launched, LaunchError> {
        let (dir, started) = (self.paths.shim(&alloc.id, task), clock::now());
        crash::point("start: before the shim");
        let handle = self.start_filtered(alloc, spec, &dir)?;
        crash::point("start: the shim runs");
        match floe_runtime::reattach(&handle) {
            Ok(Attached::Running(process)) => {
                let process = Arc::new(process);
                self.history.track(alloc, task, process.clone(), (started, TaskStats::default()));
                Ok(Launched::Running(handle, process))
            }
            Ok(Attached::Exited(mut status)) => {
                self.history.add_short_run(alloc, task, started, status.usage.take());
                Ok(exited(to_exit(&status, &dir)))
            }
            Ok(Attached::Lost { reason }) => Ok(exited(lost(reason))),
            Err(error) => Err(LaunchError { message: floe_errors::chain(&error), fatal: false }),
        }
    }

    /// Starts the shim of one of the allocation's processes. In the node's network, the filter knows it by its cgroup. Blocks.
    pub(crate) fn start_filtered(&self, alloc: &Allocation, spec: &TaskSpec, dir: &Path) -> Result<TaskHandle, LaunchError> {
        let failed = |error: SpawnError| LaunchError {
            fatal: matches!(error, SpawnError::Spec(_) | SpawnError::Task(_)),
            message: floe_errors::chain(&error),
        };
        if spec.netns.is_none() {
            floe_runtime::clear(spec, dir).map_err(failed)?;
            self.filter.add_cgroup(alloc, &spec.id).map_err(|message| LaunchError { message, fatal: false })?;
        }
        floe_runtime::spawn(spec, dir, &self.zygote).map_err(failed)
    }

    /// Records the cores of a task that a previous agent started, and follows its usage.
    pub(crate) fn restore(&self, alloc: &Allocation, task: &str, process: Arc<TaskProcess>) {
        self.history.track(alloc, task, process.clone(), (clock::now(), process.stats()));
        let reserved = alloc.allocated_resources.tasks.get(task).map(|resources| resources.cpu.reserved_cores.clone());
        self.cores.restore(&alloc.id, task, reserved.unwrap_or_default(), process);
        self.cores.restrict(alloc, task);
    }

    /// Frees the cores of a task that has exited.
    pub(crate) fn release(self: &Arc<Self>, alloc: &AllocId, task: &str) {
        if self.cores.remove(alloc, task) {
            let processes = self.clone();
            floe_node::spawn_blocking(move || processes.cores.rebalance());
        }
    }
}

/// Converts the exit status in the shim directory `dir` for the state machine.
pub(crate) fn to_exit(status: &floe_runtime::ExitStatus, dir: &Path) -> Exit {
    let at = i64::try_from(status.finished_at_ns).ok().filter(|n| *n > 0).map_or_else(clock::now, Timestamp);
    // Report a signal as 128 plus its number, as shells do.
    let code = if status.signal == 0 { status.exit_code } else { 128 + status.signal };
    let node_shortage = status.oom_killed.then(|| super::oom::unwatched_shortage(dir)).flatten();
    Exit { code, signal: status.signal, oom_killed: status.oom_killed, node_shortage, at, error: status.error.clone() }
}

/// Builds the result for a task that exited before the agent attached. `spawn` succeeded, so the task did start, shortly before now.
fn exited(exit: Exit) -> Launched {
    Launched::Exited(clock::now().min(exit.at), exit)
}

fn lost(reason: String) -> Exit {
    Exit { code: -1, at: clock::now(), error: Some(reason), ..Exit::default() }
}

/// Waits for a task's shim to exit, at which point all of the task's processes are gone.
pub(crate) async fn wait(process: Arc<TaskProcess>) -> Exit {
    let readable = async {
        #[expect(
            deprecated,
            reason = "its replacement is unsafe because a caller may close the descriptor early; an OwnedFd cannot be closed early"
        )]
        let fd = AsyncFd::with_interest(process.shim_pidfd().try_clone_to_owned()?, Interest::READABLE)?;
        fd.readable().await.map(drop)
    };
    if let Err(error) = readable.await {
        tracing::warn!(%error, "falling back to polling for the task's exit");
        while let Ok(false) = blocking_wait(process.clone()).await {}
    }
    crash::point("stop: the shim has ended");
    let status = floe_node::spawn_blocking(move || match process.try_exit() {
        Some(status) => to_exit(&status, &process.handle().dir),
        None => match floe_runtime::reattach(process.handle()) {
            Ok(Attached::Exited(status)) => to_exit(&status, &process.handle().dir),
            Ok(Attached::Lost { reason }) => lost(reason),
            Ok(Attached::Running(_)) => lost("the shim was reported as exited but is still running".to_owned()),
            Err(error) => lost(floe_errors::chain(&error)),
        },
    });
    status.await.unwrap_or_else(|e| lost(format!("read the task's exit status: {e}")))
}

/// Waits up to five seconds. Returns false if the shim is still running.
async fn blocking_wait(process: Arc<TaskProcess>) -> Result<bool, ()> {
    let wait = move || process.wait(Duration::from_secs(5)).map_err(|_| ());
    floe_node::spawn_blocking(wait).await.map_err(|_| ())?
}
