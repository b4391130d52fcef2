//! Requests and responses, with Nomad's JSON names.

mod acl;
mod allocation;
mod auth;
mod batch;
pub mod consul;
mod csi;
mod failover;
mod identity;
mod node;
mod operator;
mod plan;
mod replicated;
mod rollout;
mod scaling;
mod volume_backups;
mod volumes;

pub use acl::{AclBootstrapRequest, AclPolicy, AclPolicyListStub, AclToken};
pub use allocation::AllocationDetails;
pub use auth::{
    AclRoleLink, AuthMethodListStub, LoginRequest, OidcAuthUrl, OidcRequest, OneTimeToken, OneTimeTokenExchangeRequest,
    OneTimeTokenExchangeResponse, OneTimeTokenResponse,
};
pub use batch::{JobDispatchRequest, JobDispatchResponse, PeriodicStatus, SchedulerConfigResponse, SchedulerUpdateResponse};
pub use csi::{CsiPlugin, CsiSnapshots, CsiVolumeDetails, CsiVolumeStatus, CsiVolumes};
pub use failover::{FailoverAction, FailoverRequest};
pub use identity::{JsonWebKey, JsonWebKeySet, OidcDiscovery};
pub use node::NodeDetails;
pub use operator::{AutopilotConfig, MonitorFrame, Worker, WorkerConfig, Workers};
pub use plan::{JobPlanRequest, JobPlanResponse, PlanAnnotations, PlannedRollout, RegionPlan};
pub use replicated::Listed;
pub use rollout::{
    DeploymentAllocHealthRequest, DeploymentPauseRequest, DeploymentPromoteRequest, DeploymentUpdateResponse, EvalCountResponse,
    EvalDeleteRequest, JobRevertRequest, JobStabilityRequest, JobVersionUpdateResponse, TagVersionRequest,
};
pub use scaling::{JobScaleRequest, JobScaleStatus, ScalingPolicyListStub, TARGET_GROUP, TaskGroupScaleStatus};
pub use volume_backups::{
    BackupProbe, BackupRepositoryStatus, VolumeAcceptRequest, VolumeAcceptResponse, VolumeBackup, VolumeBackupRequest, VolumeLocation,
    VolumeMoveRequest, VolumeOperationDetails, VolumeOverview, VolumeProgress, VolumePurgeRequest, VolumeRestorePart, VolumeRestoreRequest,
    VolumeSelector, VolumeSetMember, VolumeUpgradeDumpRequest,
};
pub use volumes::{HostVolumeDetails, HostVolumeRequest, HostVolumeResponse, HostVolumeStub};

use floe_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, DeploymentId, EvalId, Job, JobId, JobStatus, JobType, Namespace, Nanos,
    Node, NodeId, NodeStatus, StringMap, TaskState, Timestamp,
    alloc::{AllocDeploymentStatus, DesiredTransition, RescheduleTracker},
    diff::JobDiff,
    health::Instance,
    job::{JobSubmission, JobSummary},
    node::{DrainMetadata, DriverInfo, NodeReservedResources, NodeResources, SchedulingEligibility},
    resources::AllocatedResources,
    wire,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

wire! {
    /// Registers a job.
    pub struct JobRegisterRequest {
        "Job" job: Option<Job>,
        "Submission" submission: Option<JobSubmission>,
        "EnforceIndex" enforce_index: bool,
        "JobModifyIndex" job_modify_index: u64,
        "PreserveCounts" preserve_counts: bool,
        "PreserveResources" preserve_resources: bool,
        "PolicyOverride" policy_override: bool,
        "EvalPriority" eval_priority: i64,
        // Nomad's Go client adds these three fields to every request.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Region" region: String,
        #[serde(skip_serializing_if = "Namespace::is_empty")]
        "Namespace" namespace: Namespace,
        #[serde(skip_serializing_if = "String::is_empty")]
        "SecretID" secret_id: String,
    }

    /// The response to a job registration.
    pub struct JobRegisterResponse {
        "EvalID" eval_id: EvalId,
        "EvalCreateIndex" eval_create_index: u64,
        "JobModifyIndex" job_modify_index: u64,
        "Warnings" warnings: String,
        "Index" index: u64,
        /// The result in each region of a multiregion job. The other fields then describe the requested region, if the job lists it.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        "Regions" regions: Vec<RegionRegistration>,
    }

    /// The registration of a multiregion job in one region.
    pub struct RegionRegistration {
        "Region" region: String,
        "EvalID" eval_id: EvalId,
        "EvalCreateIndex" eval_create_index: u64,
        "JobModifyIndex" job_modify_index: u64,
    }

    /// The response to stopping or evaluating a job.
    pub struct JobDeregisterResponse {
        "EvalID" eval_id: EvalId,
        "EvalCreateIndex" eval_create_index: u64,
        "JobModifyIndex" job_modify_index: u64,
        "Index" index: u64,
    }

    /// Validates a job.
    pub struct JobValidateRequest {
        "Job" job: Option<Job>,
        #[serde(skip_serializing_if = "String::is_empty")]
        "Region" region: String,
        #[serde(skip_serializing_if = "Namespace::is_empty")]
        "Namespace" namespace: Namespace,
        #[serde(skip_serializing_if = "String::is_empty")]
        "SecretID" secret_id: String,
    }

    /// The result of validating a job.
    pub struct JobValidateResponse {
        "DriverConfigValidated" driver_config_validated: bool,
        "ValidationErrors" validation_errors: Vec<String>,
        "Error" error: String,
        "Warnings" warnings: String,
    }

    /// Parses a job file.
    pub struct JobsParseRequest {
        "JobHCL" job_hcl: String,
        "Variables" variables: String,
        "Canonicalize" canonicalize: bool,
    }

    /// Creates a new evaluation of a job.
    pub struct JobEvaluateRequest {
        "JobID" job_id: JobId,
        "EvalOptions" eval_options: EvalOptions,
    }

    /// Options for the evaluation.
    pub struct EvalOptions {
        "ForceReschedule" force_reschedule: bool,
    }

    /// A job in a list.
    pub struct JobListStub {
        "ID" id: JobId,
        "ParentID" parent_id: String,
        "Name" name: String,
        "Namespace" namespace: Namespace,
        "Datacenters" datacenters: Vec<String>,
        "NodePool" node_pool: String,
        "Type" job_type: JobType,
        "Priority" priority: i64,
        "Periodic" periodic: bool,
        "ParameterizedJob" parameterized_job: bool,
        "Stop" stop: bool,
        "Status" status: JobStatus,
        "StatusDescription" status_description: String,
        "JobSummary" job_summary: Option<JobSummary>,
        "Version" version: u64,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        "JobModifyIndex" job_modify_index: u64,
        "SubmitTime" submit_time: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Meta" meta: Option<StringMap>,
    }

    /// A named command that a job defines.
    pub struct JobAction {
        "Name" name: String,
        "TaskName" task_name: String,
        "TaskGroupName" task_group_name: String,
        "Command" command: String,
        "Args" args: Vec<String>,
    }

    /// A job's retained versions, newest first. Each diff compares a version with its predecessor, the next in the list, so there is one
    /// diff fewer than versions, or none if diffs were not requested.
    pub struct JobVersionsResponse {
        "Versions" versions: Vec<Job>,
        "Diffs" diffs: Vec<JobDiff>,
    }

    /// An allocation in a list.
    pub struct AllocationListStub {
        "ID" id: AllocId,
        "EvalID" eval_id: EvalId,
        "Name" name: String,
        "Namespace" namespace: Namespace,
        "NodeID" node_id: NodeId,
        "NodeName" node_name: String,
        "JobID" job_id: JobId,
        "JobType" job_type: JobType,
        "JobVersion" job_version: u64,
        "TaskGroup" task_group: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        "AllocatedResources" allocated_resources: Option<AllocatedResources>,
        "DesiredStatus" desired_status: AllocDesiredStatus,
        "DesiredDescription" desired_description: String,
        "DesiredTransition" desired_transition: DesiredTransition,
        "ClientStatus" client_status: AllocClientStatus,
        "ClientDescription" client_description: String,
        "TaskStates" task_states: BTreeMap<String, TaskState>,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        "Checks" checks: floe_model::service::CheckStates,
        "DeploymentID" deployment_id: DeploymentId,
        "DeploymentStatus" deployment_status: Option<AllocDeploymentStatus>,
        "FollowupEvalID" followup_eval_id: EvalId,
        "NextAllocation" next_allocation: AllocId,
        "PreviousAllocation" previous_allocation: AllocId,
        "RescheduleTracker" reschedule_tracker: Option<RescheduleTracker>,
        "PreemptedAllocations" preempted_allocations: Vec<AllocId>,
        "PreemptedByAllocation" preempted_by_allocation: AllocId,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        "CreateTime" create_time: i64,
        "ModifyTime" modify_time: i64,
    }

    /// The response to stopping an allocation.
    pub struct AllocStopResponse {
        "EvalID" eval_id: EvalId,
        "Index" index: u64,
    }

    /// A node in a list.
    pub struct NodeListStub {
        "Address" address: String,
        "ID" id: NodeId,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Attributes" attributes: Option<StringMap>,
        "Datacenter" datacenter: String,
        "Name" name: String,
        "NodeClass" node_class: String,
        "NodePool" node_pool: String,
        "Version" version: String,
        "Drain" drain: bool,
        "SchedulingEligibility" scheduling_eligibility: SchedulingEligibility,
        "Status" status: NodeStatus,
        "StatusDescription" status_description: String,
        "Drivers" drivers: BTreeMap<String, DriverInfo>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "NodeResources" node_resources: Option<NodeResources>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "ReservedResources" reserved_resources: Option<NodeReservedResources>,
        "LastDrain" last_drain: Option<DrainMetadata>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// The services of a namespace.
    pub struct ServiceListStub {
        "Namespace" namespace: Namespace,
        "Services" services: Vec<ServiceStub>,
    }

    /// One service, with the tags of all its instances.
    pub struct ServiceStub {
        "ServiceName" service_name: String,
        "Tags" tags: Vec<String>,
    }

    /// The members of the cluster.
    pub struct ServerMembers {
        "ServerName" server_name: String,
        "ServerRegion" server_region: String,
        "ServerDC" server_dc: String,
        "Members" members: Vec<AgentMember>,
    }

    /// One server.
    pub struct AgentMember {
        "Name" name: String,
        "Addr" addr: String,
        "Port" port: u16,
        "Tags" tags: StringMap,
        "Status" status: String,
        "ProtocolMin" protocol_min: u8,
        "ProtocolMax" protocol_max: u8,
        "ProtocolCur" protocol_cur: u8,
        "DelegateMin" delegate_min: u8,
        "DelegateMax" delegate_max: u8,
        "DelegateCur" delegate_cur: u8,
    }

    /// A Raft peer.
    pub struct RaftServer {
        "ID" id: String,
        "Node" node: String,
        "Address" address: String,
        "Leader" leader: bool,
        "Voter" voter: bool,
        "RaftProtocol" raft_protocol: String,
    }

    /// The Raft peer set.
    pub struct RaftConfiguration {
        "Servers" servers: Vec<RaftServer>,
        "Index" index: u64,
    }

    /// The result of a leadership transfer.
    pub struct LeadershipTransferResponse {
        "From" from: RaftServer,
        "To" to: RaftServer,
        "Noop" noop: bool,
    }

    /// Server health and the cluster's failure tolerance.
    pub struct OperatorHealthReply {
        "Healthy" healthy: bool,
        "FailureTolerance" failure_tolerance: u64,
        "Servers" servers: Vec<ServerHealth>,
        "Leader" leader: String,
        "Voters" voters: Vec<String>,
    }

    /// One server's health.
    pub struct ServerHealth {
        "ID" id: String,
        "Name" name: String,
        "Address" address: String,
        "SerfStatus" serf_status: String,
        "Version" version: String,
        "Leader" leader: bool,
        #[serde(with = "duration_text")]
        "LastContact" last_contact: Nanos,
        "LastTerm" last_term: u64,
        "LastIndex" last_index: u64,
        "Healthy" healthy: bool,
        "Voter" voter: bool,
        "StableSince" stable_since: Timestamp,
    }

    /// Requests a single-use join token.
    pub struct JoinTokenRequest {
        "Role" role: String,
        "TTL" ttl: Nanos,
    }

    /// A single-use join token.
    pub struct JoinTokenResponse {
        "Token" token: String,
        "Role" role: String,
        "Expires" expires: Timestamp,
        "Servers" servers: Vec<String>,
    }

    /// The result of a snapshot restore.
    pub struct SnapshotRestoreResponse {
        "ContentDigest" content_digest: String,
        /// The index immediately after the restore.
        "Index" index: u64,
        /// Warnings about the restored state.
        "Warnings" warnings: String,
    }

    /// A root key's metadata, without key material.
    pub struct RootKeyMeta {
        "KeyID" key_id: String,
        "Algorithm" algorithm: String,
        /// `ES256` or `RS256`, with which the key signs workload identities; empty if it has no signing key.
        "SigningAlgorithm" signing_algorithm: String,
        /// active, inactive, rekeying or prepublished.
        "State" state: String,
        /// In nanoseconds since 1970.
        "CreateTime" create_time: i64,
        /// When the key becomes active, in nanoseconds since 1970; zero unless it is prepublished.
        "PublishTime" publish_time: i64,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        /// The key-encryption keys that can unwrap this key.
        "WrappedBy" wrapped_by: Vec<String>,
        /// The number of objects encrypted with this key.
        "Sealed" sealed: u64,
        /// Why the responding server cannot unwrap this key; empty if it can.
        "Closed" closed: String,
    }

    /// The root key that a rotation created.
    pub struct KeyringRotateResponse {
        "Key" key: RootKeyMeta,
    }

    /// Starts, updates or cancels a node drain.
    pub struct NodeDrainRequest {
        "NodeID" node_id: NodeId,
        /// `None` cancels the current drain.
        "DrainSpec" drain_spec: Option<DrainSpec>,
        /// Whether to mark the node eligible again when its drain is cancelled.
        "MarkEligible" mark_eligible: bool,
        "Meta" meta: StringMap,
    }

    /// The parameters of a drain.
    pub struct DrainSpec {
        /// How long allocations may take to migrate before they are stopped. Zero means no deadline; a negative value stops them
        /// immediately.
        "Deadline" deadline: Nanos,
        "IgnoreSystemJobs" ignore_system_jobs: bool,
    }

    /// Sets a node's scheduling eligibility.
    pub struct NodeEligibilityRequest {
        "NodeID" node_id: NodeId,
        "Eligibility" eligibility: String,
    }

    /// The response to a node update.
    pub struct NodeUpdateResponse {
        "NodeModifyIndex" node_modify_index: u64,
        "EvalIDs" eval_ids: Vec<EvalId>,
        "EvalCreateIndex" eval_create_index: u64,
        "Index" index: u64,
    }

    /// Restarts an allocation's tasks.
    pub struct AllocRestartRequest {
        "TaskName" task_name: String,
        "AllTasks" all_tasks: bool,
    }

    /// Sends a signal to an allocation's tasks.
    pub struct AllocSignalRequest {
        "Task" task: String,
        "Signal" signal: String,
    }

    /// A variable with its items.
    pub struct Variable {
        "Namespace" namespace: Namespace,
        "Path" path: String,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        /// In nanoseconds since 1970, like `modify_time`.
        "CreateTime" create_time: i64,
        "ModifyTime" modify_time: i64,
        "Items" items: StringMap,
        /// A [`VariableLock`].
        #[serde(skip_serializing_if = "Option::is_none")]
        "Lock" lock: Option<serde_json::Value>,
    }

    /// A variable without its items.
    pub struct VariableMetadata {
        "Namespace" namespace: Namespace,
        "Path" path: String,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        /// In nanoseconds since 1970, like `modify_time`.
        "CreateTime" create_time: i64,
        "ModifyTime" modify_time: i64,
        /// Only visible to the lock holder and to management tokens.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Lock" lock: Option<VariableLock>,
    }

    /// The lock of a variable.
    pub struct VariableLock {
        "ID" id: String,
        "TTL" ttl: floe_model::acl::TextDuration,
        "LockDelay" delay: floe_model::acl::TextDuration,
    }

    /// The cluster's CAs and the progress of a rotation.
    pub struct AuthorityReply {
        "Step" step: String,
        "Begun" begun: Timestamp,
        "Authorities" authorities: Vec<AuthorityStatus>,
        "Pending" pending: Vec<PendingAgent>,
    }

    /// One CA.
    pub struct AuthorityStatus {
        "Fingerprint" fingerprint: String,
        "NotBefore" not_before: Timestamp,
        "NotAfter" not_after: Timestamp,
        "Signs" signs: bool,
        /// The CA certificate, in PEM.
        "Certificate" certificate: String,
        /// The certificate of the CA that signs for browsers, in PEM. Empty while the server lacks this CA's key.
        "BrowserCertificate" browser_certificate: String,
    }

    /// An agent that the current rotation step is waiting for.
    pub struct PendingAgent {
        "ID" id: String,
        "Name" name: String,
        "Role" role: String,
    }
}

/// An agent's information about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentSelf {
    /// The agent's configuration.
    pub config: serde_json::Value,
    /// The agent's member entry, if it is a server.
    pub member: AgentMember,
    /// Statistics by subsystem.
    pub stats: BTreeMap<String, StringMap>,
}

wire! {
    /// The result of a configuration reload. Options are named as in the configuration.
    pub struct AgentReloaded {
        "Changed" changed: Vec<String>,
        "NeedRestart" need_restart: Vec<String>,
    }
}

impl AgentReloaded {
    /// Describes the result of a reload for the operator.
    pub fn summary(&self) -> String {
        let changed = match self.changed.as_slice() {
            [] => "configuration reloaded".to_owned(),
            options => format!("configuration reloaded: {} changed", options.join(", ")),
        };
        match self.need_restart.as_slice() {
            [] => changed,
            options => format!("{changed}; a restart is needed for {}", options.join(", ")),
        }
    }
}

/// The health of an agent's client and server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentHealth {
    /// The client's health, if the agent runs one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<PartHealth>,
    /// The server's health, if the agent runs one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<PartHealth>,
}

/// The health of an agent's client or server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartHealth {
    /// Whether it is healthy.
    pub ok: bool,
    /// A human-readable status.
    pub message: String,
}

impl AllocationListStub {
    /// What a list tells about the allocation's health.
    pub fn instance(&self) -> Instance<'_> {
        let deployment = (!self.deployment_id.is_empty()).then_some(self.deployment_status.as_ref());
        Instance::new(self.client_status, &self.task_states, &self.checks, deployment)
    }
}

impl From<&Allocation> for AllocationListStub {
    fn from(a: &Allocation) -> Self {
        AllocationListStub {
            id: a.id.clone(),
            eval_id: a.eval_id.clone(),
            name: a.name.clone(),
            namespace: a.namespace.clone(),
            node_id: a.node_id.clone(),
            node_name: a.node_name.clone(),
            job_id: a.job_id.clone(),
            job_type: a.job.as_ref().map(|j| j.job_type).unwrap_or_default(),
            job_version: a.job_version(),
            task_group: a.task_group.clone(),
            allocated_resources: None,
            desired_status: a.desired_status,
            desired_description: a.desired_description.clone(),
            desired_transition: a.desired_transition.clone(),
            client_status: a.client_status,
            client_description: a.client_description.clone(),
            task_states: a.task_states.unpack().into_owned(),
            checks: a.checks.clone(),
            deployment_id: a.deployment_id.clone(),
            deployment_status: a.deployment_status.clone(),
            followup_eval_id: a.followup_eval_id.clone(),
            next_allocation: a.next_allocation.clone(),
            previous_allocation: a.previous_allocation.clone(),
            reschedule_tracker: a.reschedule_tracker.clone(),
            preempted_allocations: a.preempted_allocations.clone(),
            preempted_by_allocation: a.preempted_by_allocation.clone(),
            create_index: a.create_index,
            modify_index: a.modify_index,
            create_time: a.create_time,
            modify_time: a.modify_time,
        }
    }
}

impl From<&Node> for NodeListStub {
    fn from(n: &Node) -> Self {
        NodeListStub {
            address: node::advertised_host(n),
            id: n.id.clone(),
            attributes: None,
            datacenter: n.datacenter.clone(),
            name: n.name.clone(),
            node_class: n.node_class.clone(),
            node_pool: n.node_pool.clone(),
            version: n.attributes.get("nomad.version").cloned().unwrap_or_default(),
            drain: n.drain,
            scheduling_eligibility: n.scheduling_eligibility,
            status: n.status,
            status_description: n.status_description.clone(),
            drivers: n.drivers.clone(),
            node_resources: None,
            reserved_resources: None,
            last_drain: n.last_drain.clone(),
            create_index: n.create_index,
            modify_index: n.modify_index,
        }
    }
}

impl JobListStub {
    /// Builds a job's list entry, with its summary.
    pub fn new(job: &Job, summary: Option<JobSummary>) -> Self {
        JobListStub {
            id: job.id.clone(),
            parent_id: job.parent_id.clone(),
            name: job.name.clone(),
            namespace: job.namespace.clone(),
            datacenters: job.datacenters.clone(),
            node_pool: job.node_pool.clone(),
            job_type: job.job_type,
            priority: job.priority(),
            periodic: job.periodic.is_some(),
            parameterized_job: job.is_parameterized(),
            stop: job.stop,
            status: job.status,
            status_description: job.status_description.clone(),
            job_summary: summary,
            version: job.version,
            create_index: job.create_index,
            modify_index: job.modify_index,
            job_modify_index: job.job_modify_index,
            submit_time: job.submit_time,
            meta: None,
        }
    }
}

/// Writes a duration as text, such as `"1.5ms"`, and reads text or nanoseconds.
mod duration_text {
    use floe_model::Nanos;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(duration: &Nanos, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(duration)
    }

    /// Deserializes through `Value`, so that the generated OpenAPI document does not declare the field as an integer.
    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Nanos, D::Error> {
        Nanos::deserialize(serde_json::Value::deserialize(deserializer)?).map_err(Error::custom)
    }
}
