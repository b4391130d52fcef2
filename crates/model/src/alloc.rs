//! Allocations: a task group placed on a node, and its status.

mod outcome;
pub mod pull;
mod reason;

pub use outcome::{BatchOutcome, INTERRUPTED, TIMED_OUT};

use crate::{
    AllocId, DeploymentId, EvalId, Job, JobId, JobKey, Namespace, NodeId, Packed, StringMap, Task,
    group::DelayFunction,
    network::DnsConfig,
    resources::{AllocatedResources, Resources},
    time::{Nanos, Timestamp},
};
use std::{collections::BTreeMap, sync::Arc};

string_enum! {
    /// The status that the servers want an allocation to have.
    pub enum AllocDesiredStatus { Run = "run", Stop = "stop", Evict = "evict" }
    /// The status that the client reports for an allocation. `lost` and `unknown` are set by the servers.
    pub enum AllocClientStatus {
        Pending = "pending", Running = "running", Complete = "complete", Failed = "failed", Lost = "lost", Unknown = "unknown",
    }
    /// The lifecycle state of a task.
    pub enum TaskPhase { Pending = "pending", Running = "running", Dead = "dead" }
}

impl AllocClientStatus {
    /// Whether the allocation has finished running.
    pub fn is_terminal(self) -> bool {
        matches!(self, AllocClientStatus::Complete | AllocClientStatus::Failed | AllocClientStatus::Lost)
    }
}

wire! {
    /// An allocation in its API form. Times are nanoseconds since the Unix epoch.
    pub struct Allocation {
        "ID" id: AllocId,
        "Namespace" namespace: Namespace,
        "EvalID" eval_id: EvalId,
        "Name" name: String,
        "NodeID" node_id: NodeId,
        "NodeName" node_name: String,
        "JobID" job_id: JobId,
        /// The job as it was when the allocation was placed.
        #[serde(with = "shared_job")]
        "Job" job: Option<Arc<Job>>,
        "TaskGroup" task_group: String,
        "AllocatedResources" allocated_resources: Packed<AllocatedResources>,
        "Metrics" metrics: Packed<AllocationMetric>,
        "DesiredStatus" desired_status: AllocDesiredStatus,
        "DesiredDescription" desired_description: String,
        "DesiredTransition" desired_transition: DesiredTransition,
        "ClientStatus" client_status: AllocClientStatus,
        "ClientDescription" client_description: String,
        "TaskStates" task_states: Packed<BTreeMap<String, TaskState>>,
        "DeploymentID" deployment_id: DeploymentId,
        "DeploymentStatus" deployment_status: Option<AllocDeploymentStatus>,
        "FollowupEvalID" followup_eval_id: EvalId,
        "PreviousAllocation" previous_allocation: AllocId,
        "NextAllocation" next_allocation: AllocId,
        "RescheduleTracker" reschedule_tracker: Option<RescheduleTracker>,
        "NetworkStatus" network_status: Option<AllocNetworkStatus>,
        /// The interpolated fields of the allocation's services, as reported by the client.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        "ServiceValues" service_values: crate::service::ServiceValues,
        /// The statuses of the allocation's health checks, as reported by the client.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        "Checks" checks: crate::service::CheckStates,
        "PreemptedAllocations" preempted_allocations: Vec<AllocId>,
        "PreemptedByAllocation" preempted_by_allocation: AllocId,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        /// The index of the last change by the servers. Client updates do not advance it.
        "AllocModifyIndex" alloc_modify_index: u64,
        "CreateTime" create_time: i64,
        "ModifyTime" modify_time: i64,
    }

    /// Placement metrics: why a node was chosen, or why none was.
    pub struct AllocationMetric {
        "NodesEvaluated" nodes_evaluated: u64,
        "NodesFiltered" nodes_filtered: u64,
        "NodesInPool" nodes_in_pool: u64,
        "NodePool" node_pool: String,
        "NodesAvailable" nodes_available: BTreeMap<String, u64>,
        "ClassFiltered" class_filtered: BTreeMap<String, u64>,
        "ConstraintFiltered" constraint_filtered: BTreeMap<String, u64>,
        "NodesExhausted" nodes_exhausted: u64,
        "ClassExhausted" class_exhausted: BTreeMap<String, u64>,
        "DimensionExhausted" dimension_exhausted: BTreeMap<String, u64>,
        "QuotaExhausted" quota_exhausted: Vec<String>,
        "ResourcesExhausted" resources_exhausted: BTreeMap<String, Resources>,
        "Scores" scores: BTreeMap<String, f64>,
        "AllocationTime" allocation_time: Nanos,
        "CoalescedFailures" coalesced_failures: u64,
        "ScoreMetaData" score_meta_data: Vec<NodeScoreMeta>,
    }

    /// The scores of one node.
    pub struct NodeScoreMeta {
        "NodeID" node_id: NodeId,
        "Scores" scores: BTreeMap<String, f64>,
        "NormScore" norm_score: f64,
    }

    /// Transitions requested for an allocation that the scheduler has yet to act on.
    pub struct DesiredTransition {
        "Migrate" migrate: Option<bool>,
        "Reschedule" reschedule: Option<bool>,
        "ForceReschedule" force_reschedule: Option<bool>,
        "NoShutdownDelay" no_shutdown_delay: Option<bool>,
        "MigrateDisablePlacement" migrate_disable_placement: Option<bool>,
        /// floe extension: the allocation was lost with its node, and keeps running if the node returns before it is replaced.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Adopt" adopt: bool,
        /// floe extension: the allocation failed and was due for garbage collection. It is kept only for its events and logs, and
        /// scheduling ignores it.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Retain" retain: bool,
        /// floe extension: the volume operation for which the node keeps the tasks stopped. They start again when this is empty.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Pause" pause: String,
    }

    /// The health of an allocation within its deployment.
    pub struct AllocDeploymentStatus {
        "Healthy" healthy: Option<bool>,
        "Timestamp" timestamp: Timestamp,
        "Canary" canary: bool,
        "ModifyIndex" modify_index: u64,
    }

    /// The network that the client set up for an allocation.
    pub struct AllocNetworkStatus {
        "InterfaceName" interface_name: String,
        "Address" address: String,
        "AddressIPv6" address_ipv6: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "CNIInterfaces" cni_interfaces: Vec<crate::network::CniInterface>,
        "DNS" dns: Option<DnsConfig>,
    }

    /// The reschedule history of an allocation's predecessors.
    pub struct RescheduleTracker {
        "Events" events: Vec<RescheduleEvent>,
        "LastReschedule" last_reschedule: String,
    }

    /// One replacement of a failed allocation.
    pub struct RescheduleEvent {
        "RescheduleTime" reschedule_time: i64,
        "PrevAllocID" prev_alloc_id: AllocId,
        "PrevNodeID" prev_node_id: NodeId,
        "Delay" delay: Nanos,
    }

    /// The state and recent events of a task.
    pub struct TaskState {
        "State" state: TaskPhase,
        "Failed" failed: bool,
        "Restarts" restarts: u64,
        "LastRestart" last_restart: Timestamp,
        "StartedAt" started_at: Timestamp,
        "FinishedAt" finished_at: Timestamp,
        "Events" events: Vec<TaskEvent>,
    }

    /// An event in a task's lifecycle.
    pub struct TaskEvent {
        "Type" event_type: String,
        "Time" time: i64,
        "DisplayMessage" display_message: String,
        "Details" details: StringMap,
        "Message" message: String,
        "FailsTask" fails_task: bool,
        "RestartReason" restart_reason: String,
        "SetupError" setup_error: String,
        "DriverError" driver_error: String,
        "DriverMessage" driver_message: String,
        "ExitCode" exit_code: i64,
        "Signal" signal: i64,
        "KillReason" kill_reason: String,
        "KillTimeout" kill_timeout: Nanos,
        "KillError" kill_error: String,
        /// Nanoseconds.
        "StartDelay" start_delay: i64,
        "DownloadError" download_error: String,
        "ValidationError" validation_error: String,
        "DiskLimit" disk_limit: i64,
        "DiskSize" disk_size: i64,
        "FailedSibling" failed_sibling: String,
        "VaultError" vault_error: String,
        "TaskSignalReason" task_signal_reason: String,
        "TaskSignal" task_signal: String,
        "GenericSource" generic_source: String,
    }
}

/// Maximum number of events kept per task.
pub const MAX_TASK_EVENTS: usize = 10;

/// Task event types. API clients match these strings.
pub mod event {
    #![allow(missing_docs, reason = "each constant is named after its value")]
    pub const RECEIVED: &str = "Received";
    pub const TASK_SETUP: &str = "Task Setup";
    pub const SETUP_FAILURE: &str = "Setup Failure";
    pub const DOWNLOADING_ARTIFACTS: &str = "Downloading Artifacts";
    pub const ARTIFACT_DOWNLOAD_FAILED: &str = "Failed Artifact Download";
    pub const DRIVER_FAILURE: &str = "Driver Failure";
    pub const DRIVER: &str = "Driver";
    pub const STARTED: &str = "Started";
    pub const TERMINATED: &str = "Terminated";
    pub const KILLING: &str = "Killing";
    pub const KILLED: &str = "Killed";
    pub const RESTARTING: &str = "Restarting";
    pub const NOT_RESTARTING: &str = "Not Restarting";
    pub const SIBLING_FAILED: &str = "Sibling Task Failed";
    pub const RESTORE_FAILED: &str = "Failed Restoring Task";
    pub const RESTART_SIGNALED: &str = "Restart Signaled";
    pub const SIGNALING: &str = "Signaling";
    pub const TEMPLATE: &str = "Template";
    /// A token could not be obtained or renewed.
    pub const TOKEN: &str = "Token";
    pub const HOOK_FAILED: &str = "Task hook failed";
    pub const HOOK_MESSAGE: &str = "Task hook message";
    pub const LEADER_DEAD: &str = "Leader Task Dead";
    pub const MAIN_DEAD: &str = "Main Tasks Dead";
    pub const ALLOC_UNHEALTHY: &str = "Alloc Unhealthy";
    pub const DISK_EXCEEDED: &str = "Disk Resources Exceeded";
    pub const WAITING_FOR_SHUTDOWN_DELAY: &str = "Waiting for shutdown delay";
    pub const SKIPPING_SHUTDOWN_DELAY: &str = "Skipping shutdown delay";
    /// floe extension: the allocation's images, packages and artifacts have been fetched to its node.
    pub const FETCHED: &str = "Fetched";
    /// floe extension: the OOM killer killed one of the task's processes.
    pub const OUT_OF_MEMORY: &str = "Out Of Memory";
}

/// Marks a "Restart Signaled" event that deregisters the task's services before the task exits.
pub const DEREGISTERS_DETAIL: &str = "deregisters";
/// Marks the "Restart Signaled" events of a restart that also deregisters the group's services.
pub const GROUP_RESTART_DETAIL: &str = "group_restart";

impl TaskState {
    /// The event of a requested restart that has not yet led to a new process.
    pub fn pending_restart(&self) -> Option<&TaskEvent> {
        self.events.iter().rev().take_while(|e| e.event_type != event::STARTED).find(|e| e.event_type == event::RESTART_SIGNALED)
    }
    /// Appends an event, dropping the oldest beyond [`MAX_TASK_EVENTS`]. The events of open conditions stay.
    pub fn push_event(&mut self, event: TaskEvent) {
        self.events.push(event);
        if self.events.len() > MAX_TASK_EVENTS {
            // Until the task has run, only the `Fetched` event tells the servers that the previous allocation may stop.
            let open = crate::condition::Condition::ALL.map(|condition| self.condition_position(condition));
            let fetched = self.events.iter().position(|e| self.started_at.is_never() && e.event_type == event::FETCHED);
            let oldest = (0..self.events.len()).find(|position| fetched != Some(*position) && !open.contains(&Some(*position)));
            self.events.remove(oldest.unwrap_or(0));
        }
    }
}

impl Allocation {
    /// Compresses the bulky fields; see [`Packed`].
    pub fn pack(&mut self) {
        self.allocated_resources.pack();
        self.metrics.pack();
        self.task_states.pack();
    }
    /// Whether the bulky fields are held only in compressed form.
    pub fn is_packed(&self) -> bool {
        self.allocated_resources.is_packed() && self.metrics.is_packed() && self.task_states.is_packed()
    }
    /// The key of the allocation's job.
    pub fn job_key(&self) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: self.job_id.clone() }
    }
    /// Whether the servers want the allocation stopped, or its client status is terminal.
    pub fn is_terminal(&self) -> bool {
        self.is_server_terminal() || self.client_status.is_terminal()
    }
    /// Whether the servers want the allocation stopped.
    pub fn is_server_terminal(&self) -> bool {
        self.desired_status != AllocDesiredStatus::Run
    }
    /// Whether the allocation still holds its node's resources, which it does until its client status is terminal.
    pub fn holds_resources(&self) -> bool {
        !self.client_status.is_terminal()
    }
    /// Whether the allocation is kept only for its events and logs.
    pub fn is_retained(&self) -> bool {
        self.desired_transition.retain
    }
    /// Whether the allocation ended badly: it failed, was unhealthy in its deployment or, in a batch job, timed out or was lost.
    pub fn ended_in_failure(&self) -> bool {
        match self.client_status {
            AllocClientStatus::Failed => true,
            AllocClientStatus::Complete => self.is_unhealthy() || self.batch_outcome() == Some(BatchOutcome::TimedOut),
            AllocClientStatus::Lost => self.job.as_ref().is_some_and(|job| job.job_type.is_batch()),
            AllocClientStatus::Pending | AllocClientStatus::Running | AllocClientStatus::Unknown => false,
        }
    }
    /// The job version that the allocation runs.
    pub fn job_version(&self) -> u64 {
        self.job.as_ref().map_or(0, |j| j.version)
    }
    /// The allocation's index within its group, parsed from its name.
    pub fn index(&self) -> Option<u32> {
        crate::ids::alloc_index(&self.name)
    }
    /// Whether the allocation ended without a failed task, even if it was stopped. Use [`Allocation::batch_outcome`] to find out whether a
    /// batch allocation finished its work.
    pub fn ran_successfully(&self) -> bool {
        self.client_status == AllocClientStatus::Complete
    }
    /// Whether the allocation is marked healthy in its deployment.
    pub fn is_healthy(&self) -> bool {
        self.deployment_status.as_ref().and_then(|s| s.healthy) == Some(true)
    }
    /// Whether the allocation is marked unhealthy in its deployment.
    pub fn is_unhealthy(&self) -> bool {
        self.deployment_status.as_ref().and_then(|s| s.healthy) == Some(false)
    }
    /// Whether the node prefetches this allocation's images, packages and (if `with_artifacts`) artifacts before the previous allocation
    /// stops. False if the previous allocation failed, since there is nothing to keep running.
    pub fn needs_prefetch(&self, with_artifacts: bool) -> bool {
        let group = || self.job.as_deref()?.group(&self.task_group);
        let needs_fetch = |task: &Task| task.needs_fetch() || (with_artifacts && !task.artifacts.is_empty());
        self.may_have_running_predecessor() && group().is_some_and(|g| g.tasks.iter().any(needs_fetch))
    }
    pub(crate) fn may_have_running_predecessor(&self) -> bool {
        let previous = &self.previous_allocation;
        let failed = self.reschedule_tracker.as_ref().and_then(|t| t.events.last()).is_some_and(|e| e.prev_alloc_id == *previous);
        !previous.is_empty() && !failed
    }
    /// Whether the node has reported that the allocation's directories are set up, including any data kept from the previous allocation.
    pub fn was_prepared(&self) -> bool {
        let has_setup_event = |s: &TaskState| s.events.iter().any(|e| e.event_type == event::TASK_SETUP);
        self.task_states.unpack().values().any(|s| !s.started_at.is_never() || s.restarts > 0 || has_setup_event(s))
    }
    /// Whether the node has reported that prefetching is complete.
    pub fn has_fetched(&self) -> bool {
        self.task_states.unpack().values().flat_map(|s| &s.events).any(|e| e.event_type == event::FETCHED)
    }
    /// When the last task ended. `None` if the allocation is not terminal or no task ever ended.
    pub fn finished_at(&self) -> Option<Timestamp> {
        if !self.client_status.is_terminal() {
            return None;
        }
        self.task_states.unpack().values().map(|s| s.finished_at).max().filter(|t| !t.is_never())
    }
}

/// A client's status update for one allocation. Used in RPCs, the Raft log and the client's database.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct AllocUpdate {
    /// The allocation ID.
    pub id: AllocId,
    /// The reporting node. An update for another node's allocation is ignored.
    pub node_id: NodeId,
    /// The client status.
    pub client_status: AllocClientStatus,
    /// Human-readable description of the status.
    pub client_description: String,
    /// The task states, by task name.
    pub task_states: Packed<BTreeMap<String, TaskState>>,
    /// Deployment health, once known.
    pub deployment_status: Option<AllocDeploymentStatus>,
    /// The network status, once the network is set up.
    pub network_status: Option<AllocNetworkStatus>,
    /// The interpolated fields of the allocation's services.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_values: crate::service::ServiceValues,
    /// The statuses of the allocation's health checks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: crate::service::CheckStates,
}

/// The delay before reschedule attempt number `attempts` (zero-based) under the given delay function.
pub fn reschedule_delay(function: DelayFunction, base: Nanos, max: Nanos, attempts: u32) -> Nanos {
    let capped = |n: i64| if max.0 > 0 { n.min(max.0) } else { n };
    match function {
        DelayFunction::Constant => base,
        DelayFunction::Exponential => {
            Nanos(capped(base.0.saturating_mul(1i64.checked_shl(attempts).filter(|n| *n > 0).unwrap_or(i64::MAX))))
        }
        DelayFunction::Fibonacci => {
            let (mut a, mut b) = (base.0, base.0);
            for _ in 0..attempts.min(100) {
                (a, b) = (b, a.saturating_add(b));
            }
            Nanos(capped(a))
        }
    }
}

mod shared_job {
    //! Serializes an `Arc<Job>` as a plain job.
    use super::{Arc, Job};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(job: &Option<Arc<Job>>, s: S) -> Result<S::Ok, S::Error> {
        job.as_deref().serialize(s)
    }
    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Arc<Job>>, D::Error> {
        Ok(Option::<Job>::deserialize(d)?.map(Arc::new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_by_their_function_up_to_the_maximum() {
        let (base, max) = (Nanos::from_secs(5), Nanos::from_secs(60));
        let secs = |f, n| reschedule_delay(f, base, max, n).0 / 1_000_000_000;
        assert_eq!([0, 1, 2, 3, 4, 9].map(|n| secs(DelayFunction::Exponential, n)), [5, 10, 20, 40, 60, 60]);
        assert_eq!([0, 1, 2, 3, 4, 9].map(|n| secs(DelayFunction::Fibonacci, n)), [5, 5, 10, 15, 25, 60]);
        assert_eq!([0, 9].map(|n| secs(DelayFunction::Constant, n)), [5, 5]);
        assert_eq!(reschedule_delay(DelayFunction::Exponential, base, Nanos::ZERO, 200).0, i64::MAX);
    }
}
