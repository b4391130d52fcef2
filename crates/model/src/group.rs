//! Task groups: tasks that run together on one node, and their policies.

use crate::{
    StringMap, Task, consul::Consul, job::ScalingPolicy, network::NetworkResource, service::Service, task::LifecycleHook, time::Nanos,
    validate::MAX_JOB_COUNT, volume::VolumeRequest,
};
use std::collections::BTreeMap;

string_enum! {
    /// What happens when a task has used up its restarts within the interval.
    pub enum RestartMode { Fail = "fail", Delay = "delay" }
    /// How a delay grows from one attempt to the next.
    pub enum DelayFunction { Exponential = "exponential", Constant = "constant", Fibonacci = "fibonacci" }
    /// What makes an allocation healthy during an update.
    pub enum HealthCheck { Checks = "checks", TaskStates = "task_states", Manual = "manual" }
}

wire! {
    /// A group of tasks.
    pub struct TaskGroup {
        "Name" name: String,
        "Count" count: Option<i64>,
        "Constraints" constraints: Vec<Constraint>,
        "Affinities" affinities: Vec<Affinity>,
        "Tasks" tasks: Vec<Task>,
        "Spreads" spreads: Vec<Spread>,
        "Volumes" volumes: BTreeMap<String, VolumeRequest>,
        "RestartPolicy" restart_policy: Option<RestartPolicy>,
        "Disconnect" disconnect: Option<DisconnectStrategy>,
        "ReschedulePolicy" reschedule_policy: Option<ReschedulePolicy>,
        "EphemeralDisk" ephemeral_disk: Option<EphemeralDisk>,
        "Update" update: Option<UpdateStrategy>,
        "Migrate" migrate: Option<MigrateStrategy>,
        "Networks" networks: Vec<NetworkResource>,
        "Meta" meta: StringMap,
        "Services" services: Vec<Service>,
        "ShutdownDelay" shutdown_delay: Option<Nanos>,
        "MaxRunDuration" max_run_duration: Option<Nanos>,
        "StopAfterClientDisconnect" stop_after_client_disconnect: Option<Nanos>,
        "MaxClientDisconnect" max_client_disconnect: Option<Nanos>,
        "Scaling" scaling: Option<ScalingPolicy>,
        "Consul" consul: Option<Consul>,
        "PreventRescheduleOnLost" prevent_reschedule_on_lost: Option<bool>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "DependsOn" depends_on: Vec<crate::dependency::Dependency>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Backup" backup: Option<crate::backup_policy::BackupPolicy>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Failover" failover: Option<crate::failover::Failover>,
        /// floe extension, set at submission: the group was first registered with the task defaults of Nomad and Docker.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "NomadDefaults" nomad_defaults: bool,
    }

    /// A placement condition on a node's attributes, or on where the job's other allocations run.
    pub struct Constraint {
        "LTarget" l_target: String,
        "RTarget" r_target: String,
        "Operand" operand: String,
    }

    /// A preference, with a weight from -100 to 100.
    pub struct Affinity {
        "LTarget" l_target: String,
        "RTarget" r_target: String,
        "Operand" operand: String,
        "Weight" weight: Option<i8>,
    }

    /// A preference for spreading allocations over the values of an attribute.
    pub struct Spread {
        "Attribute" attribute: String,
        "Weight" weight: Option<i8>,
        "SpreadTarget" spread_target: Vec<SpreadTarget>,
    }

    /// The desired percentage of allocations for one attribute value of a [`Spread`].
    pub struct SpreadTarget {
        "Value" value: String,
        "Percent" percent: u8,
    }

    /// How a task is restarted on the same node.
    pub struct RestartPolicy {
        "Interval" interval: Option<Nanos>,
        "Attempts" attempts: Option<i64>,
        "Delay" delay: Option<Nanos>,
        "Mode" mode: Option<RestartMode>,
        "RenderTemplates" render_templates: Option<bool>,
    }

    /// What happens when the node is disconnected from the servers.
    pub struct DisconnectStrategy {
        "LostAfter" lost_after: Option<Nanos>,
        "StopOnClientAfter" stop_on_client_after: Option<Nanos>,
        "Replace" replace: Option<bool>,
        "Reconcile" reconcile: String,
    }

    /// How a failed allocation is replaced on another node.
    pub struct ReschedulePolicy {
        "Attempts" attempts: Option<i64>,
        "Interval" interval: Option<Nanos>,
        "Delay" delay: Option<Nanos>,
        "DelayFunction" delay_function: Option<DelayFunction>,
        "MaxDelay" max_delay: Option<Nanos>,
        "Unlimited" unlimited: Option<bool>,
    }

    /// How a new version replaces the old.
    pub struct UpdateStrategy {
        "Stagger" stagger: Option<Nanos>,
        "MaxParallel" max_parallel: Option<i64>,
        "HealthCheck" health_check: Option<HealthCheck>,
        "MinHealthyTime" min_healthy_time: Option<Nanos>,
        "HealthyDeadline" healthy_deadline: Option<Nanos>,
        "ProgressDeadline" progress_deadline: Option<Nanos>,
        "Canary" canary: Option<i64>,
        "AutoRevert" auto_revert: Option<bool>,
        "AutoPromote" auto_promote: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Order" order: Option<crate::rollout::UpdateOrder>,
        /// By how many percentage points the new version's failed requests may exceed the old version's.
        #[serde(skip_serializing_if = "Option::is_none")]
        "MaxErrorRate" max_error_rate: Option<i64>,
        /// floe extension: the same for a fall in the share of status 2xx and 3xx.
        #[serde(skip_serializing_if = "Option::is_none")]
        "MaxSuccessDrop" max_success_drop: Option<i64>,
    }

    /// How allocations move off a draining node.
    pub struct MigrateStrategy {
        "MaxParallel" max_parallel: Option<i64>,
        "HealthCheck" health_check: Option<HealthCheck>,
        "MinHealthyTime" min_healthy_time: Option<Nanos>,
        "HealthyDeadline" healthy_deadline: Option<Nanos>,
    }

    /// The disk that an allocation shares among its tasks.
    pub struct EphemeralDisk {
        "Sticky" sticky: Option<bool>,
        "Migrate" migrate: Option<bool>,
        /// Mebibytes.
        "SizeMB" size_mb: Option<i64>,
        /// floe extension, set at submission: the job specifies no size, so `SizeMB` is reserved but not enforced.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "SizeIsDefault" size_is_default: bool,
    }
}

/// Default ephemeral disk size, in MiB.
pub const DEFAULT_EPHEMERAL_DISK_MB: i64 = 300;

impl TaskGroup {
    /// The desired number of allocations; one by default.
    pub fn count(&self) -> u32 {
        u32::try_from(self.count.unwrap_or(1)).unwrap_or(0)
    }
    /// Whether scaling is enabled, in which case the job's `count` is only the initial value.
    pub fn is_scaled(&self) -> bool {
        self.scaling.as_ref().is_some_and(|s| s.enabled != Some(false))
    }
    /// The minimum and maximum count that the group may be scaled to.
    pub fn scaling_bounds(&self) -> (i64, i64) {
        self.scaling.as_ref().map_or((0, MAX_JOB_COUNT), |s| (s.min.unwrap_or(0), s.max.unwrap_or(MAX_JOB_COUNT)))
    }
    /// The task called `name`.
    pub fn task(&self, name: &str) -> Option<&Task> {
        self.tasks.iter().find(|t| t.name == name)
    }
    /// The group's first network.
    pub fn network(&self) -> Option<&NetworkResource> {
        self.networks.first()
    }
    /// How long a disconnected client waits before it stops the group's allocations; `None` if it never does.
    pub fn stop_on_client_after(&self) -> Option<Nanos> {
        self.disconnect.as_ref()?.stop_on_client_after.filter(|s| *s > Nanos::ZERO)
    }
    /// Upper bound on the time that the tasks take to stop: the leader first, then the other main tasks, then sidecars, each phase as long
    /// as its slowest task. Poststop tasks are not counted; they exit on their own.
    pub fn max_stop_duration(&self) -> Nanos {
        let slowest = |selects: fn(&Task) -> bool| {
            let durations = self.tasks.iter().filter(|t| t.hook() != Some(LifecycleHook::Poststop) && selects(t));
            durations.map(|t| t.kill_timeout().saturating_add(t.shutdown_delay)).max().unwrap_or_default()
        };
        let phases = [slowest(|t| t.leader), slowest(|t| !t.leader && !t.is_sidecar()), slowest(Task::is_sidecar)];
        phases.into_iter().fold(self.shutdown_delay.unwrap_or_default(), Nanos::saturating_add)
    }
    /// Whether an allocation is stopped for using more than [`TaskGroup::disk_mb`], even if the node has free space.
    pub fn has_disk_limit(&self) -> bool {
        !self.ephemeral_disk.as_ref().is_some_and(|disk| disk.size_is_default)
    }
    /// The requested disk size, in MiB.
    pub fn disk_mb(&self) -> i64 {
        self.ephemeral_disk.as_ref().and_then(|d| d.size_mb).unwrap_or(DEFAULT_EPHEMERAL_DISK_MB)
    }
}
