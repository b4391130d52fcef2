//! The hooks that a step can implement, and what each of them receives.

use crate::{
    db::Change,
    events::Event,
    redactor::Redactor,
    task::{
        error::{LaunchError, LaunchFailure, blocking},
        permit::WritePermit,
        render::RenderRecord,
        spec::{Draft, ResolvedTask},
    },
};
use floe_model::{AllocId, Allocation};
use floe_network::Attachment;
use floe_runtime::{TaskProcess, TaskSpec};
use futures::future::BoxFuture;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The future of a hook.
pub(crate) type Hook<'a, T = ()> = BoxFuture<'a, T>;
/// The future of a hook that can fail a task's launch.
pub(crate) type TaskHook<'a> = Hook<'a, Result<(), LaunchFailure>>;

/// One part of setting up an allocation or its tasks. Hooks run in the order of the step list unless they say otherwise, and do nothing by
/// default. The hooks of different tasks run concurrently.
pub(crate) trait Step: Send + Sync {
    /// Fetches what a task needs while the allocation's predecessor still runs. It is retried, and may be cancelled. Runs in reverse order,
    /// so that an error in a driver's configuration is found before artifacts are downloaded.
    fn prefetch<'a>(&'a self, _alloc: &'a Allocation, _task: &'a ResolvedTask<'_>, _events: &'a mpsc::Sender<Event>) -> TaskHook<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Runs before the first task starts; an error fails the allocation. It runs again if the agent restarts before a task has started.
    fn prepare<'a>(&'a self, _preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Rebuilds the step's state after an agent restart. It must not wait for a server, because the node registers only afterwards.
    fn restore<'a>(&'a self, _restoration: &'a mut Restoration) -> Hook<'a> {
        Box::pin(async {})
    }

    /// Reacts to an in-place update. It must not block.
    fn update(&self, _old: &Allocation, _new: &Arc<Allocation>) {}

    /// Runs before each start of a task, and may amend its spec. A stop cancels it at any `await`.
    fn prepare_task<'a>(&'a self, _launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Resumes the background work for a task that a previous agent started. Changes to its spec have no effect.
    fn restore_task<'a>(&'a self, _launch: &'a mut Launch) -> Hook<'a> {
        Box::pin(async {})
    }

    /// Watches a task's process, whichever agent started it. The future is dropped before the exit is reported.
    fn supervise(
        &self,
        _alloc: &Arc<Allocation>,
        _task: &str,
        _process: &Arc<TaskProcess>,
        _events: &mpsc::Sender<Event>,
    ) -> Option<Hook<'static>> {
        None
    }

    /// Runs in reverse order once all tasks have exited, even if this step was never prepared. It logs its own errors. After a crash it may
    /// not run, so agent startup must be able to find and remove the step's leftovers.
    fn clean_up<'a>(&'a self, _cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async {})
    }

    /// Runs after the allocation is marked as finished. It must not block.
    fn finished(&self, _alloc: &Allocation) {}
}

/// The state passed to [`Step::prepare`], before the allocation's first task starts.
pub(crate) struct Preparation {
    pub(crate) alloc: Arc<Allocation>,
    /// The allocations that this one replaces, newest first. Empty after an agent restart, when it already has their data.
    pub(crate) ancestors: Vec<AllocId>,
    /// Cancelled when the allocation is stopped. A step that may wait for a long time should then return.
    pub(crate) stopped: CancellationToken,
    /// The ancestor whose ephemeral disk it inherits.
    pub(crate) data_source: Option<AllocId>,
    pub(crate) attachment: Option<Attachment>,
    /// Messages for the events of all tasks.
    pub(crate) messages: Vec<String>,
    /// Database changes that are written in one transaction with the allocation. After a crash, either all of them are stored or the whole
    /// preparation runs again.
    pub(crate) changes: Vec<Change>,
}

/// The state passed to [`Step::restore`], for an allocation that a previous agent had prepared.
pub(crate) struct Restoration {
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) attachment: Option<Attachment>,
    /// Whether its network disappeared while no agent ran.
    pub(crate) lost_network: bool,
    /// The digests of the rendered templates, by task.
    pub(crate) rendered: BTreeMap<String, RenderRecord>,
    /// Messages for the events of all tasks.
    pub(crate) messages: Vec<String>,
}

/// The state passed to the task hooks for one start of a task.
pub(crate) struct Launch {
    /// The allocation, with its local network status.
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) draft: Draft,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) permit: WritePermit,
    pub(crate) redactor: Redactor,
    /// Whether an earlier start of the task created a process. If not, a missing file may never have been written, as opposed to deleted by
    /// the task.
    pub(crate) is_restart: bool,
    /// Work that begins when the process has started, and is dropped when it exits or fails to start.
    pub(crate) background: Vec<Hook<'static>>,
}

impl Launch {
    /// Amends the spec on a blocking thread.
    pub(crate) async fn update_spec<T: Send + 'static>(
        &mut self,
        update: impl FnOnce(&mut TaskSpec) -> Result<T, LaunchError> + Send + 'static,
    ) -> Result<T, LaunchError> {
        let mut spec = self.draft.spec.clone();
        let (output, spec) = blocking(move || Ok((update(&mut spec)?, spec))).await?;
        self.draft.spec = spec;
        Ok(output)
    }
}

/// The state passed to [`Step::clean_up`], after all of the allocation's tasks have exited.
pub(crate) struct Cleanup {
    pub(crate) alloc: AllocId,
    pub(crate) tasks: Vec<String>,
    /// Database changes that are written after the last step.
    pub(crate) changes: Vec<Change>,
}
