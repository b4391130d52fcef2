//! Deployments: the rollout of a new version of a service job.

use crate::{
    AllocId, DeploymentId, JobId, JobKey, Namespace,
    time::{Nanos, Timestamp},
};
use std::collections::BTreeMap;

/// The status description of a healthy deployment that waits for the verdict of `max_error_rate`.
pub const AWAITS_REQUESTS: &str = "Deployment is running pending a check of its requests";
/// The start of the description after a bad verdict.
pub const FAILED_BY_REQUESTS: &str = "Failed due to request errors";

string_enum! {
    /// The status of a deployment.
    pub enum DeploymentStatus {
        Running = "running",
        Paused = "paused",
        Failed = "failed",
        Successful = "successful",
        Cancelled = "cancelled",
        Initializing = "initializing",
        Pending = "pending",
        Blocked = "blocked",
        Unblocking = "unblocking",
    }
}

wire! {
    /// A deployment in its API form.
    pub struct Deployment {
        "ID" id: DeploymentId,
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "JobVersion" job_version: u64,
        "JobModifyIndex" job_modify_index: u64,
        "JobSpecModifyIndex" job_spec_modify_index: u64,
        "JobCreateIndex" job_create_index: u64,
        "IsMultiregion" is_multiregion: bool,
        "TaskGroups" task_groups: BTreeMap<String, DeploymentState>,
        "Status" status: DeploymentStatus,
        "StatusDescription" status_description: String,
        "EvalPriority" eval_priority: i64,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        "CreateTime" create_time: i64,
        "ModifyTime" modify_time: i64,
    }

    /// The deployment state of one task group.
    pub struct DeploymentState {
        "PlacedCanaries" placed_canaries: Vec<AllocId>,
        "AutoRevert" auto_revert: bool,
        "AutoPromote" auto_promote: bool,
        "ProgressDeadline" progress_deadline: Nanos,
        "RequireProgressBy" require_progress_by: Timestamp,
        "Promoted" promoted: bool,
        "DesiredCanaries" desired_canaries: i64,
        "DesiredTotal" desired_total: i64,
        "PlacedAllocs" placed_allocs: i64,
        "HealthyAllocs" healthy_allocs: i64,
        "UnhealthyAllocs" unhealthy_allocs: i64,
    }
}

impl Deployment {
    /// The key of the deployment's job.
    pub fn job_key(&self) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: self.job_id.clone() }
    }
    /// Whether the deployment has not reached a terminal status.
    pub fn is_active(&self) -> bool {
        !matches!(self.status, DeploymentStatus::Failed | DeploymentStatus::Successful | DeploymentStatus::Cancelled)
    }
    /// Whether every group has all its allocations healthy and its canaries, if any, promoted.
    pub fn is_complete(&self) -> bool {
        self.task_groups.values().all(|g| g.healthy_allocs >= g.desired_total && (g.desired_canaries == 0 || g.promoted))
    }
}
