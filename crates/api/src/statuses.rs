//! Requests and responses of `/v1/jobs/statuses`.

use floe_model::{
    AllocClientStatus, AllocId, DeploymentId, EvalId, JobId, JobStatus, JobType, Namespace, NodeId, deployment::DeploymentStatus, wire,
};

wire! {
    /// The jobs to report on.
    pub struct JobStatusesRequest {
        "Jobs" jobs: Vec<NamespacedId>,
        "IncludeChildren" include_children: bool,
    }

    /// Identifies a job.
    pub struct NamespacedId {
        "ID" id: JobId,
        "Namespace" namespace: Namespace,
    }

    /// A job with the status of its allocations, children and latest deployment.
    pub struct JobOverview {
        "ID" id: JobId,
        "Namespace" namespace: Namespace,
        "Name" name: String,
        "Type" job_type: JobType,
        "NodePool" node_pool: String,
        "Datacenters" datacenters: Vec<String>,
        "Priority" priority: i64,
        "Version" version: u64,
        "SubmitTime" submit_time: i64,
        "ModifyIndex" modify_index: u64,
        "Allocs" allocs: Vec<AllocOverview>,
        "GroupCountSum" group_count_sum: i64,
        /// Null unless the job is periodic or parameterized.
        "ChildStatuses" child_statuses: Option<Vec<JobStatus>>,
        "ParentID" parent_id: String,
        "LatestDeployment" latest_deployment: Option<DeploymentOverview>,
        "Stop" stop: bool,
        "IsPack" is_pack: bool,
        "Status" status: JobStatus,
        /// Whether a service or system job works; earlier servers leave it out.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Verdict" verdict: Option<floe_model::health::Verdict>,
    }

    /// The status of an allocation.
    pub struct AllocOverview {
        "ID" id: AllocId,
        "Group" group: String,
        "ClientStatus" client_status: AllocClientStatus,
        "NodeID" node_id: NodeId,
        "DeploymentStatus" deployment_status: AllocHealth,
        "JobVersion" job_version: u64,
        "FollowupEvalID" followup_eval_id: EvalId,
    }

    /// An allocation's deployment status.
    pub struct AllocHealth {
        "Canary" canary: bool,
        "Healthy" healthy: Option<bool>,
    }

    /// The status of a deployment.
    pub struct DeploymentOverview {
        "ID" id: DeploymentId,
        "IsActive" is_active: bool,
        "JobVersion" job_version: u64,
        "Status" status: DeploymentStatus,
        "StatusDescription" status_description: String,
        "AllAutoPromote" all_auto_promote: bool,
        "RequiresPromotion" requires_promotion: bool,
    }
}
