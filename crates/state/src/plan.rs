//! Scheduler plans. Apply rechecks each affected node and commits the part that still fits.

use floe_model::{AllocClientStatus, AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, deployment::DeploymentStatus};
use serde::{Deserialize, Serialize};

/// A proposal to change allocations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// The evaluation that produced the plan.
    pub eval_id: EvalId,
    /// The index of the state snapshot that the plan is based on.
    pub based_on: u64,
    /// All placements or none.
    pub all_at_once: bool,
    /// The job version used by the placements. Sent once, not with each allocation. `None` if the plan only stops allocations.
    pub job: Option<Box<Job>>,
    /// Allocations to stop.
    pub stops: Vec<Stop>,
    /// New allocations, and existing ones (same ID) to update in place. An allocation's `job` field is set only if it runs an earlier
    /// version than the plan's `job`.
    pub placements: Vec<Allocation>,
    /// A deployment to create, or an existing one with new desired totals.
    pub deployment: Option<Deployment>,
    /// Deployments to end.
    pub deployment_updates: Vec<DeploymentUpdate>,
    /// Follow-up evaluations that the stops refer to. Written even if some placements are rejected.
    pub evals: Vec<Evaluation>,
    /// Evaluations to write only if every placement is accepted: this plan's evaluation, marked complete, and a blocked evaluation for any
    /// unplaced allocations. They share the plan's log entry, so that an evaluation costs one disk write.
    pub on_commit: Vec<Evaluation>,
}

impl Plan {
    /// Whether the plan changes no allocation and no deployment.
    pub fn is_empty(&self) -> bool {
        self.stops.is_empty() && self.placements.is_empty() && self.deployment.is_none() && self.deployment_updates.is_empty()
    }
}

/// An allocation to stop.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stop {
    /// The allocation.
    pub id: AllocId,
    /// A human-readable reason.
    pub description: String,
    /// Set to `lost` when the client is unreachable and cannot report a status itself.
    pub client_status: Option<AllocClientStatus>,
    /// The evaluation that will replace it later.
    pub followup_eval_id: EvalId,
    /// An existing allocation that takes its place.
    #[serde(skip_serializing_if = "AllocId::is_empty")]
    pub successor: AllocId,
}

/// A final status for a deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeploymentUpdate {
    /// The deployment.
    pub id: DeploymentId,
    /// Its new status.
    pub status: DeploymentStatus,
    /// The status description.
    pub description: String,
}
