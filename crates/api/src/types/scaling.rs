//! Task group scaling by operators, policies and external autoscalers.

use floe_model::{JobId, Namespace, StringMap, Value, scaling::ScalingEvent, wire};
use std::collections::BTreeMap;

/// The key of [`JobScaleRequest::target`] that names the group.
pub const TARGET_GROUP: &str = "Group";

wire! {
    /// Changes a group's count, or only records a scaling event.
    pub struct JobScaleRequest {
        "Count" count: Option<i64>,
        /// The target. Its [`TARGET_GROUP`] key holds the group name.
        "Target" target: StringMap,
        "Message" message: String,
        "Error" error: bool,
        "Meta" meta: BTreeMap<String, Value>,
        "PolicyOverride" policy_override: bool,
        /// Reject the request unless the job has this modify index. Zero disables the check.
        "JobModifyIndex" job_modify_index: u64,
    }

    /// The counts and scaling events of a job's task groups.
    pub struct JobScaleStatus {
        "JobID" job_id: JobId,
        "Namespace" namespace: Namespace,
        "JobCreateIndex" job_create_index: u64,
        "JobModifyIndex" job_modify_index: u64,
        "JobStopped" job_stopped: bool,
        "TaskGroups" task_groups: BTreeMap<String, TaskGroupScaleStatus>,
    }

    /// The counts and scaling events of one task group.
    pub struct TaskGroupScaleStatus {
        "Desired" desired: i64,
        "Placed" placed: i64,
        "Running" running: i64,
        "Healthy" healthy: i64,
        "Unhealthy" unhealthy: i64,
        /// Newest first.
        "Events" events: Vec<ScalingEvent>,
    }

    /// A scaling policy in a list.
    pub struct ScalingPolicyListStub {
        "ID" id: String,
        "Enabled" enabled: bool,
        "Type" policy_type: String,
        "Target" target: StringMap,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }
}
