//! Requests and responses for deployments, job versions and evaluations.

use floe_model::{AllocId, DeploymentId, EvalId, JobId, wire};

wire! {
    /// Promotes canaries. Set either `All` or `Groups`.
    pub struct DeploymentPromoteRequest {
        "DeploymentID" deployment_id: DeploymentId,
        "All" all: bool,
        "Groups" groups: Vec<String>,
    }

    /// Pauses or resumes a deployment.
    pub struct DeploymentPauseRequest {
        "DeploymentID" deployment_id: DeploymentId,
        "Pause" pause: bool,
    }

    /// Sets the health of a deployment's allocations.
    pub struct DeploymentAllocHealthRequest {
        "DeploymentID" deployment_id: DeploymentId,
        "HealthyAllocationIDs" healthy: Vec<AllocId>,
        "UnhealthyAllocationIDs" unhealthy: Vec<AllocId>,
    }

    /// The response to a deployment update.
    pub struct DeploymentUpdateResponse {
        "EvalID" eval_id: EvalId,
        "EvalCreateIndex" eval_create_index: u64,
        "DeploymentModifyIndex" deployment_modify_index: u64,
        /// The version that `auto_revert` returned to.
        "RevertedJobVersion" reverted_job_version: Option<u64>,
        "Index" index: u64,
    }

    /// Registers an earlier version of a job again.
    pub struct JobRevertRequest {
        "JobID" job_id: JobId,
        "JobVersion" job_version: Option<u64>,
        /// Refuse unless this is the current version.
        "EnforcePriorVersion" enforce_prior_version: Option<u64>,
    }

    /// Marks a job version as stable or unstable.
    pub struct JobStabilityRequest {
        "JobID" job_id: JobId,
        "JobVersion" job_version: u64,
        "Stable" stable: bool,
    }

    /// Tags a job version.
    pub struct TagVersionRequest {
        /// Defaults to the current version.
        "Version" version: Option<u64>,
        /// Tag the current version if `Version` is 0.
        "Latest" latest: bool,
        "Description" description: String,
    }

    /// The response to changing a job version's tag or stability.
    pub struct JobVersionUpdateResponse {
        "JobModifyIndex" job_modify_index: u64,
        "Index" index: u64,
    }

    /// Deletes evaluations. Set either `EvalIDs` or `Filter`.
    pub struct EvalDeleteRequest {
        "EvalIDs" eval_ids: Vec<EvalId>,
        "Filter" filter: String,
    }

    /// How many evaluations match, or were deleted.
    pub struct EvalCountResponse {
        "Count" count: u64,
    }
}
