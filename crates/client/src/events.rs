//! The messages that an allocation's runner receives.

use floe_api::node::{ActError, ActRequest};
use floe_model::{Allocation, Nanos, Timestamp, task::ChangeScript};
use floe_network::Attachment;
use floe_runtime::TaskProcess;
use floe_storage::disk::Excess;
use floe_tasks::{CheckResult, Exit, NodeShortage};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::DropGuard;

/// A message to a runner.
#[derive(Debug)]
pub(crate) enum Event {
    /// The servers updated the allocation in place.
    Updated(Arc<Allocation>),
    /// The allocation was saved with the named pause.
    PauseSaved(String),
    /// Skip the shutdown delays of the stop that follows.
    SkipShutdownDelay,
    /// The servers have deregistered the allocation's services; a stop follows.
    Deregistered,
    /// Stop the allocation, for this reason.
    Stop(String),
    /// No server has been reachable for this long, the allocation's `stop_on_client_after`.
    Disconnected(Nanos),
    /// The allocation exceeds its disk limit.
    DiskExceeded(Excess),
    /// The node's disk is nearly full, and this allocation is furthest over its reservation.
    DiskPressure(Excess),
    /// Images, packages and artifacts have been prefetched.
    Prefetched,
    /// Prefetching for a task failed, and will be retried.
    PrefetchFailed {
        task: String,
        error: String,
        /// Whether an artifact download failed, rather than an image or package.
        is_artifact: bool,
    },
    /// Preparation succeeded, with the network attachment and messages for the task events.
    Prepared(Option<Attachment>, Vec<String>),
    PrepareFailed(String),
    /// A service could not be registered in Consul.
    RegistrationFailed(String),
    /// A setup message for the events of all tasks.
    SetupMessage(String),
    /// A driver's progress message about a starting task: the task name and the message.
    DriverMessage(String, String),
    /// The task, and the progress of its pull that has no timeout.
    Pulling(String, String),
    /// An event from a task's templates.
    Templates(String, TemplateEvent),
    Started(String, Arc<TaskProcess>, Timestamp),
    /// The task started at this time and exited before the runner could attach to it.
    ExitedEarly(String, Timestamp, Exit),
    StartFailed {
        task: String,
        error: String,
        fatal: bool,
    },
    /// The artifacts of a task are being downloaded.
    Downloading(String),
    DownloadFailed {
        task: String,
        error: String,
        fatal: bool,
    },
    Exited(String, Exit),
    /// The OOM killer has killed this many processes since the task started, the last perhaps for the node's memory.
    OomKills(String, u64, Option<NodeShortage>),
    /// The result of the check with this ID.
    CheckCompleted(String, CheckResult),
    /// A request to remove the allocation's secret values from a text.
    Redact(String, oneshot::Sender<String>),
    /// A request for the latest check results.
    GetChecks(oneshot::Sender<floe_api::node::AllocChecks>),
    /// A request to restart or signal running tasks.
    RestartOrSignal(ActRequest, oneshot::Sender<Result<(), ActError>>),
    /// A request for the processes of the running tasks.
    GetProcesses(oneshot::Sender<BTreeMap<String, Arc<TaskProcess>>>),
    CleanedUp,
}

/// An event from a task's templates or credentials.
#[derive(Debug)]
pub(crate) enum TemplateEvent {
    /// A message for the task's events.
    Message(String),
    /// A token could not be obtained.
    TokenError(String),
    /// The cause of a condition, or `None` if the task does not have it.
    Condition(floe_model::condition::Condition, Option<String>),
    /// The rendered output changed while the task is running.
    Changed {
        restart: bool,
        reads_services: bool,
        signals: BTreeSet<String>,
        scripts: Vec<ChangeScript>,
        /// A description of the change, for the task's events.
        reason: String,
        /// Dropped when the change has been applied.
        done: DropGuard,
    },
    /// The task has started after the first render, so these scripts must run now. The guard is dropped when they have finished.
    FirstRender(Vec<ChangeScript>, DropGuard),
    /// The servers allowed the allocation to apply a rolling template change, but no change was left to apply.
    SlotUnused,
    /// A `change_script` has finished.
    ScriptFinished(ScriptOutcome),
}

/// The outcome of a script.
#[derive(Debug)]
pub(crate) struct ScriptOutcome {
    /// A description for the task's events.
    pub(crate) message: String,
    /// `None` on success. Otherwise, whether the failure also fails the task.
    pub(crate) failed: Option<bool>,
}

/// Sends an event to a runner, unless it has finished.
pub(crate) async fn send(events: &mpsc::Sender<Event>, event: Event) {
    let _ = events.send(event).await;
}
