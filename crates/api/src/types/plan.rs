//! Job plans, which are dry runs of a job registration.

use super::AllocationListStub;
use floe_model::{
    Evaluation, Job, Namespace, Timestamp,
    alloc::AllocationMetric,
    diff::{DesiredUpdates, JobDiff},
    wire,
};
use std::collections::BTreeMap;

wire! {
    /// Requests a job plan.
    pub struct JobPlanRequest {
        "Job" job: Option<Job>,
        /// Whether to include the job diff.
        "Diff" diff: bool,
        "PolicyOverride" policy_override: bool,
        #[serde(skip_serializing_if = "String::is_empty")]
        "Region" region: String,
        #[serde(skip_serializing_if = "Namespace::is_empty")]
        "Namespace" namespace: Namespace,
        #[serde(skip_serializing_if = "String::is_empty")]
        "SecretID" secret_id: String,
    }

    /// The result that registering the job would have had at the response's index.
    pub struct JobPlanResponse {
        /// The check index for registering the job, so that a concurrent change is detected. Zero if the job does not exist.
        "JobModifyIndex" job_modify_index: u64,
        /// The follow-up evaluations that would be created. Their IDs exist only in this response.
        "CreatedEvals" created_evals: Vec<Evaluation>,
        "Diff" diff: Option<JobDiff>,
        "Annotations" annotations: Option<PlanAnnotations>,
        /// Placement failures by task group.
        "FailedTGAllocs" failed_tg_allocs: BTreeMap<String, AllocationMetric>,
        /// The next launch, if the job is periodic.
        "NextPeriodicLaunch" next_periodic_launch: Timestamp,
        "Warnings" warnings: String,
        "Index" index: u64,
        /// The plan of each region, if a multiregion job was planned without naming a region. The other fields then describe the first.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        "Regions" regions: Vec<RegionPlan>,
    }

    /// The plan of a multiregion job in one region.
    pub struct RegionPlan {
        "Region" region: String,
        "Plan" plan: JobPlanResponse,
    }

    /// The changes that the scheduler would make.
    pub struct PlanAnnotations {
        "DesiredTGUpdates" desired_tg_updates: BTreeMap<String, DesiredUpdates>,
        /// The allocations that would be preempted, limited to the ones that the caller may read.
        "PreemptedAllocs" preempted_allocs: Vec<AllocationListStub>,
        /// The groups whose update takes more than one step. `DesiredTGUpdates` describes only the first step.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        "Rollouts" rollouts: BTreeMap<String, PlannedRollout>,
        /// The groups in which a replacement starts before the old allocation stops, so that both run at the same time.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "StartFirst" start_first: Vec<String>,
    }

    /// All steps of a group's rolling update.
    pub struct PlannedRollout {
        /// The allocations that the whole update replaces.
        "Replace" replace: u64,
        /// The part of `Replace` that follows the first step, and is therefore counted in `Ignore`.
        "Deferred" deferred: u64,
        /// How many are replaced at a time; 0 means all at once.
        "MaxParallel" max_parallel: u64,
    }
}
