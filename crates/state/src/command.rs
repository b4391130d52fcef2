//! What can be asked of the state. A command is a wish with everything decided that a pure function cannot decide.

use crate::{
    acl::{ACL, AclChange, AclRefusal},
    digest::Digest,
    disconnect::{self, DISCONNECTS},
    drain::{DRAINS, DrainChange, DrainRefusal},
    host_volumes::{self, HOST_VOLUMES, HostVolumeChange, HostVolumeRefusal},
    keyring::{KeyringChange, KeyringRefusal},
    plan::Plan,
    requests::RequestId,
    restore::{Restore, RestoreRefusal, Restored, StageRestore},
    scaling::{SCALING, ScaleJob, ScalingRefusal},
    tokens::{FOUNDING_TIME, JoinRole, MAX_FOUNDERS, MAX_JOIN_TOKENS, MAX_REFUSED_AGENTS},
    variables::{VariableChange, VariableRefusal},
};
pub use floe_model::alloc::AllocUpdate;
use floe_model::{
    AllocId, DeploymentId, EvalId, Evaluation, Job, JobKey, Node, NodeId, NodeStatus, Timestamp, VolumeId, deployment::DeploymentStatus,
    job::JobSubmission,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The version of commands and snapshots that this build writes. Raised when an older build could not apply what we write.
///
/// | version | brings |
/// |---|---|
/// | 1 | the first one |
/// | 2, 3 | what [`Command::since`] says |
/// | 4 | [`crate::restore::ENDED_AFTER_A_PLAN`] |
/// | 5 | variables; [`crate::fit::DEVICES_ARE_HELD`]; [`TASKS_IN_ORDER`] |
/// | 6 | drains of nodes |
/// | 7 | [`crate::succession::FETCHED_FIRST`] |
/// | 8 | [`HOST_VOLUMES`] |
/// | 9 | [`crate::succession::ARTIFACTS_FIRST`] |
/// | 10 | [`crate::fit::CORES_ARE_HELD`] |
/// | 11 | [`ACL`]; [`SCALING`] |
/// | 12 | stops without shutdown delays |
/// | 13 | [`DISCONNECTS`]; [`crate::plan::SYSTEM_DEPLOYMENTS`]; host networks |
/// | 14 | [`crate::volume_claims::DATA_CLAIMS`]; [`crate::clock::CLOCK_STEPS`]; [`crate::rollout::DEPLOYMENT_RETRIES`]; `ingress` blocks |
pub const CLUSTER_VERSION: u32 = 14;

/// From this version of commands on, jobs may hold tasks that wait `after` others, which older servers would drop from the job, and the services of a
/// group are listed while its main tasks do their work.
pub const TASKS_IN_ORDER: u32 = 5;

/// What the leader puts into an entry because a pure function has neither clock nor chance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The leader's time when it proposed the entry.
    pub now: Timestamp,
    /// 128 random bits, from which apply draws ids.
    pub seed: (u64, u64),
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// Time and chance.
    pub stamp: Stamp,
    /// The wish.
    pub command: Command,
}

impl std::fmt::Display for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.command.name())
    }
}

/// A change of the state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a cluster, and each upgrade: which version of commands may be written from here on.
    SetClusterVersion {
        /// The version; never lower than the present one.
        version: u32,
    },
    /// Creates or replaces a job and asks the scheduler to look at it.
    RegisterJob(RegisterJob),
    /// Stops a job, and forgets it when `purge` is set.
    DeregisterJob {
        /// The job.
        key: JobKey,
        /// Forget it, rather than keep it as dead.
        purge: bool,
        /// Let its tasks end without their shutdown delays.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        no_shutdown_delay: bool,
    },
    /// Asks the scheduler to look at a job again.
    EvaluateJob {
        /// The job.
        key: JobKey,
    },
    /// A node registers, or registers again with other attributes.
    RegisterNode {
        /// The node as its client sees it; what the servers decide (eligibility, events) is kept.
        node: Box<Node>,
    },
    /// Nodes were heard of again, or not heard of for too long.
    UpdateNodeStatus {
        /// The nodes with their new status.
        updates: Vec<NodeStatusUpdate>,
    },
    /// The leader's clock has stepped; see [`crate::clock`].
    AdjustTimers {
        /// The size of a step forward; zero for a step back.
        forward: floe_model::Nanos,
    },
    /// Forgets nodes that are down.
    DeleteNodes {
        /// The nodes.
        ids: Vec<NodeId>,
    },
    /// Clients report on their allocations: one command per server tick for all nodes.
    UpdateAllocs {
        /// The reports.
        updates: Vec<AllocUpdate>,
    },
    /// A user stops an allocation; the scheduler replaces it.
    StopAlloc {
        /// The allocation.
        id: AllocId,
        /// Let its tasks end without their shutdown delays.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        no_shutdown_delay: bool,
    },
    /// The scheduler's proposal; the part that still fits is done.
    Plan(Box<Plan>),
    /// The scheduler says what became of evaluations, or makes new ones.
    UpdateEvals {
        /// The evaluations.
        evals: Vec<Evaluation>,
    },
    /// Forgets what is over: evaluations with their allocations, jobs, deployments.
    Collect {
        /// Terminal evaluations.
        evals: Vec<EvalId>,
        /// Terminal allocations.
        allocs: Vec<AllocId>,
        /// Dead jobs.
        jobs: Vec<JobKey>,
        /// Deployments that are over.
        deployments: Vec<DeploymentId>,
    },
    /// A deployment ends or pauses.
    UpdateDeployment {
        /// The deployment.
        id: DeploymentId,
        /// Its new status.
        status: DeploymentStatus,
        /// Why.
        description: String,
    },
    /// Lets one machine join the cluster.
    CreateJoinToken {
        /// The hash of the token's secret, as hexadecimal digits.
        hash: String,
        /// What the machine joins as.
        role: JoinRole,
        /// When the token ends.
        expires: Timestamp,
    },
    /// An agent is not to come back under its id: its server was removed for good.
    RefuseAgent {
        /// Its id, from its key.
        id: String,
    },
    /// A client is not to come back under its id: its certificate counts no more. Its node is down from now on.
    RefuseClient {
        /// Its id, from its key.
        id: String,
    },
    /// A server that was removed for good may come back under its id after all.
    AcceptServer {
        /// Its id, from its key.
        id: String,
    },
    /// A machine joins.
    UseJoinToken {
        /// The hash of the token's secret, as hexadecimal digits.
        hash: String,
        /// What the machine joins as.
        role: JoinRole,
        /// Its id, from its key.
        id: String,
    },
    /// A server says what its state amounts to, so that all can compare. Changes nothing.
    ReportDigest(Box<DigestReport>),
    /// A cluster that several servers begin together: who they are.
    BeginFounding {
        /// Their ids, from their keys.
        founders: BTreeSet<String>,
    },
    /// One of those servers is to join, by a token that is its own.
    AdmitFounder {
        /// The hash of the token's secret, as hexadecimal digits.
        hash: String,
        /// Its id, from its key.
        id: String,
    },
    /// A piece of a backup that is to be restored; kept until the last one.
    StageRestore(StageRestore),
    /// All pieces came: the backup's content takes the place of the present one.
    Restore(Restore),
    /// A write that is done at most once under its id, however often it comes.
    Once {
        /// Which write it is.
        request: RequestId,
        /// What to do; never another [`Command::Once`].
        command: Box<Command>,
    },
    /// Another authority is to take the place of the present one.
    BeginRotation {
        /// The certificate of the present authority, in DER.
        present: Vec<u8>,
        /// That of the next one.
        next: Vec<u8>,
    },
    /// An agent has done what the present step of the rotation asks.
    NoteRotation {
        /// Of which step it speaks: see [`crate::authorities::Authorities::round`].
        round: u64,
        /// Its id, from its key.
        id: String,
    },
    /// The rotation goes on with its next step, or is over.
    AdvanceRotation {
        /// Which step is over.
        round: u64,
    },
    /// The rotation is given up.
    CancelRotation {
        /// In which step.
        round: u64,
    },
    /// Root keys, and what is sealed with them.
    Keyring(Box<KeyringChange>),
    /// A variable, whose items are sealed.
    Variable(Box<VariableChange>),
    /// Whether a node takes new work, and whether it keeps what it has.
    Drain(Box<DrainChange>),
    /// A host volume that is made through the API, or a claim of one.
    HostVolume(Box<HostVolumeChange>),
    /// A CSI volume, or a claim of one.
    Csi(Box<crate::csi::CsiChange>),
    /// Policies and tokens of access control.
    Acl(Box<AclChange>),
    /// How many allocations a group of a job is to have.
    ScaleJob(Box<ScaleJob>),
    /// Changes a machine of an autoscaled node pool.
    Machine(Box<crate::machines::MachineChange>),
    /// An operator's change to a deployment, a job version or evaluations.
    Rollout(Box<crate::rollout::RolloutChange>),
    /// Launches a child of a periodic or parameterized job.
    LaunchChild(Box<crate::children::LaunchChild>),
    /// Changes a namespace, a node pool or the scheduler's settings.
    Tenancy(Box<crate::tenancy::TenancyChange>),
    /// A node's agent stopped and left its tasks running. It is in the log so that a new leader grants the restart grace too.
    MarkRestarting {
        /// The node.
        node: NodeId,
    },
    /// A `lost_after` has passed on a disconnected node.
    ExpireDisconnected {
        /// The node.
        node: NodeId,
    },
    /// Changes a role, an auth method, a binding rule or a one-time token.
    Auth(Box<crate::auth::AuthChange>),
    /// Changes the lock of a variable.
    Lock(Box<crate::locks::LockChange>),
}

/// See [`Command::ReportDigest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestReport {
    /// The server's id.
    pub server: String,
    /// The entry after which its state had this digest.
    pub index: u64,
    /// What the digest was made of: [`crate::digest::FORM`].
    pub form: String,
    /// The digest of the state.
    pub digest: Digest,
    /// The digests of its tables, by name.
    pub tables: Vec<(String, Digest)>,
}

impl Command {
    /// The first cluster version in which all servers know this command. It must not be written before.
    pub fn since(&self) -> u32 {
        match self {
            Command::DeregisterJob { no_shutdown_delay: true, .. } | Command::StopAlloc { no_shutdown_delay: true, .. } => 12,
            Command::AdjustTimers { .. } => crate::clock::CLOCK_STEPS,
            Command::RegisterJob(r) if r.job.task_groups.iter().any(|g| !g.has_disk_limit()) => floe_model::group::DEFAULT_DISK_SINCE,
            Command::MarkRestarting { .. } | Command::ExpireDisconnected { .. } => DISCONNECTS,
            Command::LaunchChild(_) => crate::children::CHILD_JOBS,
            Command::RegisterJob(r) if r.job.is_template() && r.job.job_type.is_batch() => crate::children::CHILD_JOBS,
            Command::Csi(_) => crate::csi::CSI_VOLUMES,
            Command::RegisterJob(r) if r.job.task_groups.iter().any(|group| group.uses_csi()) => crate::csi::CSI_VOLUMES,
            Command::Rollout(_) => crate::rollout::ROLLOUTS,
            Command::RegisterJob(r) if r.job.uses_rollout_features() => crate::rollout::ROLLOUTS,
            command if crate::identity::is_needed_by(command) => floe_model::identity::SINCE_VERSION,
            Command::Tenancy(_) => crate::tenancy::TENANCY,
            Command::Auth(_) => crate::auth::AUTH,
            command if crate::auth::is_needed_by(command) => crate::auth::AUTH,
            Command::Lock(_) => crate::locks::LOCKS,
            Command::Acl(change) if crate::tenancy::has_pool_capabilities(change) => crate::tenancy::TENANCY,
            Command::RegisterJob(r) if disconnect::is_asked_for(&r.job) => DISCONNECTS,
            Command::Acl(_) => ACL,
            Command::ScaleJob(_) => SCALING,
            Command::Machine(_) => crate::machines::POOL_SCALING,
            Command::HostVolume(_) => HOST_VOLUMES,
            Command::Drain(_) => DRAINS,
            Command::Variable(_) => 5,
            Command::Keyring(_) => 3,
            Command::ReportDigest(_)
            | Command::AcceptServer { .. }
            | Command::RefuseClient { .. }
            | Command::BeginRotation { .. }
            | Command::NoteRotation { .. }
            | Command::AdvanceRotation { .. }
            | Command::CancelRotation { .. }
            | Command::BeginFounding { .. }
            | Command::AdmitFounder { .. }
            | Command::StageRestore(_)
            | Command::Restore(_) => 2,
            Command::Once { command, .. } => command.since().max(2),
            Command::RegisterJob(r) if r.job.task_groups.iter().any(|g| g.scaling.is_some()) => SCALING,
            Command::RegisterJob(r) if host_volumes::is_asked_for(&r.job) => HOST_VOLUMES,
            Command::RegisterJob(r) if r.job.task_groups.iter().flat_map(|g| &g.tasks).any(|t| !t.after.is_empty()) => TASKS_IN_ORDER,
            Command::SetClusterVersion { .. }
            | Command::RegisterJob(_)
            | Command::DeregisterJob { .. }
            | Command::EvaluateJob { .. }
            | Command::RegisterNode { .. }
            | Command::UpdateNodeStatus { .. }
            | Command::DeleteNodes { .. }
            | Command::UpdateAllocs { .. }
            | Command::StopAlloc { .. }
            | Command::Plan(_)
            | Command::UpdateEvals { .. }
            | Command::Collect { .. }
            | Command::UpdateDeployment { .. }
            | Command::CreateJoinToken { .. }
            | Command::RefuseAgent { .. }
            | Command::UseJoinToken { .. } => 1,
        }
    }

    /// The name of the kind of command, for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Command::SetClusterVersion { .. } => "set-cluster-version",
            Command::RegisterJob(_) => "register-job",
            Command::DeregisterJob { .. } => "deregister-job",
            Command::EvaluateJob { .. } => "evaluate-job",
            Command::RegisterNode { .. } => "register-node",
            Command::UpdateNodeStatus { .. } => "update-node-status",
            Command::AdjustTimers { .. } => "adjust-timers",
            Command::DeleteNodes { .. } => "delete-nodes",
            Command::UpdateAllocs { .. } => "update-allocs",
            Command::StopAlloc { .. } => "stop-alloc",
            Command::Plan(_) => "plan",
            Command::UpdateEvals { .. } => "update-evals",
            Command::Collect { .. } => "collect",
            Command::UpdateDeployment { .. } => "update-deployment",
            Command::CreateJoinToken { .. } => "create-join-token",
            Command::RefuseAgent { .. } => "refuse-agent",
            Command::RefuseClient { .. } => "refuse-client",
            Command::AcceptServer { .. } => "accept-server",
            Command::UseJoinToken { .. } => "use-join-token",
            Command::ReportDigest(_) => "report-digest",
            Command::BeginFounding { .. } => "begin-founding",
            Command::AdmitFounder { .. } => "admit-founder",
            Command::StageRestore(_) => "stage-restore",
            Command::Restore(_) => "restore",
            Command::Once { command, .. } => command.name(),
            Command::BeginRotation { .. } => "begin-rotation",
            Command::NoteRotation { .. } => "note-rotation",
            Command::AdvanceRotation { .. } => "advance-rotation",
            Command::CancelRotation { .. } => "cancel-rotation",
            Command::Keyring(change) => change.name(),
            Command::Variable(change) => change.name(),
            Command::Csi(_) => "csi-volume",
            Command::Drain(change) => change.name(),
            Command::HostVolume(change) => change.name(),
            Command::Acl(change) => change.name(),
            Command::ScaleJob(_) => "scale-job",
            Command::Machine(_) => "machine",
            Command::Rollout(_) => "rollout",
            Command::LaunchChild(_) => "launch-child",
            Command::Tenancy(_) => "tenancy",
            Command::Auth(_) => "auth",
            Command::Lock(_) => "lock",
            Command::MarkRestarting { .. } => "mark-restarting",
            Command::ExpireDisconnected { .. } => "expire-disconnected",
        }
    }
}

/// See [`Command::RegisterJob`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RegisterJob {
    /// The job: canonical, validated and supported.
    pub job: Box<Job>,
    /// The text that it was made from.
    pub submission: Option<JobSubmission>,
    /// Refuse unless the job's modify index is this (zero: unless it does not exist).
    pub enforce_index: Option<u64>,
    /// The priority of the evaluation, when it differs from the job's.
    pub eval_priority: Option<i64>,
}

/// A node's new status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeStatusUpdate {
    /// The node.
    pub id: NodeId,
    /// Its new status.
    pub status: NodeStatus,
    /// What happened, for the node's events.
    pub message: String,
}

/// What a command came to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done; nothing to say.
    Done,
    /// A job was registered, stopped or is to be evaluated.
    Job {
        /// The evaluation that was made; empty when none was needed.
        eval_id: EvalId,
        /// The job's modify index now.
        job_modify_index: u64,
    },
    /// A child job was launched, or found by its idempotency token.
    Child {
        /// The child's ID.
        id: floe_model::JobId,
        /// The new evaluation, if there is one.
        eval_id: EvalId,
        /// The child's create index.
        create_index: u64,
    },
    /// An operator changed a deployment.
    Deployment {
        /// The evaluation that acts on the change.
        eval_id: EvalId,
        /// The job version that `auto_revert` returned to.
        reverted_to: Option<u64>,
    },
    /// Evaluations were made, or deleted.
    Evals(Vec<EvalId>),
    /// A plan was applied.
    Plan {
        /// Nodes where placements did not fit any more; nothing was placed there.
        rejected: Vec<NodeId>,
    },
    /// A variable was written; its modify index is that of the entry.
    Variable {
        /// When it was made.
        create_index: u64,
        /// The same as a time, in nanoseconds since 1970.
        create_time: i64,
        /// When it was written, in nanoseconds since 1970.
        modify_time: i64,
    },
    /// A host volume is to be made, or made again.
    HostVolume(VolumeId),
    /// The role or binding rule with this ID was written.
    Id(String),
    /// A backup was restored.
    Restored(Restored),
    /// It was done before, under the same id. Not done again.
    Repeated {
        /// The index of its entry.
        index: u64,
        /// What it came to then.
        outcome: Box<Outcome>,
    },
    /// Nothing was changed, because the wish cannot be met.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The job does not exist.
    #[error("job {0:?} not found")]
    JobNotFound(JobKey),
    /// The id belongs to another write.
    #[error("the idempotency token {0:?} was used for another request: generate a new one for each request")]
    RequestIdReused(String),
    /// The node does not exist.
    #[error("node {0:?} not found")]
    NodeNotFound(NodeId),
    /// The allocation does not exist.
    #[error("allocation {0:?} not found")]
    AllocNotFound(AllocId),
    /// The deployment does not exist or is over.
    #[error("deployment {0:?} not found or already finished")]
    DeploymentNotFound(DeploymentId),
    /// Somebody else changed the job in between. (The prefix is what clients match.)
    #[error("Enforcing job modify index {wanted}: {}", if *.found == 0 { "job does not exist".to_owned() } else { format!("job exists with conflicting job modify index: {found}") })]
    IndexConflict {
        /// The index that the caller saw.
        wanted: u64,
        /// The index that the job has (zero: it does not exist).
        found: u64,
    },
    /// A command of a newer version than the cluster runs.
    #[error("cluster version {wanted} is lower than the current version {present}")]
    VersionGoesBack {
        /// The version asked for.
        wanted: u32,
        /// The present version.
        present: u32,
    },
    /// Deregistering a node that still runs.
    #[error("node {0:?} is not down; only down nodes can be purged")]
    NodeNotDown(NodeId),
    /// More join tokens than anybody needs.
    #[error("{MAX_JOIN_TOKENS} join tokens are already outstanding: wait for some to expire")]
    TooManyJoinTokens,
    /// A token that this cluster did not make, or that expired long ago.
    #[error("unknown join token: create a new one on a server (floe server token)")]
    JoinTokenUnknown,
    /// A token past its time.
    #[error("the join token has expired: create a new one on a server (floe server token)")]
    JoinTokenExpired,
    /// A token that let another machine in.
    #[error("the join token was already used by {0}: create a new one on a server (floe server token)")]
    JoinTokenUsed(String),
    /// A machine that was removed for good.
    #[error(
        "{0} was removed from the cluster for good: to rejoin, stop its agent and run `floe operator reset -data-dir DIR` there; a server \
         can also be added back with its current state (floe operator raft add-peer)"
    )]
    AgentRefused(String),
    /// More removed machines than anybody has.
    #[error("the revocation list is full ({MAX_REFUSED_AGENTS} machines)")]
    TooManyRefusedAgents,
    /// A server that did not begin the cluster.
    #[error("{0} is not one of this cluster's initial servers: join it with a token (floe server token -server, set as join_token_file)")]
    NotFounder(String),
    /// A server that came too late.
    #[error(
        "the bootstrap secret expired {FOUNDING_TIME} after the cluster was bootstrapped: join this server with a token (floe server token \
         -server, set as join_token_file)"
    )]
    FoundingOver,
    /// More servers than can begin a cluster.
    #[error("{0} servers cannot bootstrap a cluster together: the limit is {MAX_FOUNDERS}")]
    TooManyFounders(usize),
    /// A backup that is not restored.
    #[error(transparent)]
    Restore(#[from] RestoreRefusal),
    /// One at a time.
    #[error("a CA rotation is already in progress: floe operator ca status shows its progress")]
    RotationUnderWay,
    /// The server that asks has an authority that was replaced.
    #[error("this server's CA is not the cluster's current CA: wait until it has caught up, and try again")]
    OtherAuthority,
    /// There is none, or it has gone on.
    #[error("this CA rotation step is not in progress: floe operator ca status shows the current step")]
    NoSuchRotation,
    /// Agents have certificates of the next authority.
    #[error("the new CA is already signing, so the rotation cannot be cancelled: let it finish, then rotate again")]
    RotationTooFar,
    /// What is not done to the root keys.
    #[error(transparent)]
    Keyring(#[from] KeyringRefusal),
    /// What is not done to a variable.
    #[error(transparent)]
    Variable(#[from] VariableRefusal),
    /// What is not done to a node.
    #[error(transparent)]
    Drain(#[from] DrainRefusal),
    /// Why a CSI volume was not changed.
    #[error(transparent)]
    Csi(#[from] crate::csi::CsiRefusal),
    /// What is not done to a host volume.
    #[error(transparent)]
    HostVolume(#[from] HostVolumeRefusal),
    /// What is not done to policies and tokens.
    #[error(transparent)]
    Acl(#[from] AclRefusal),
    /// A deployment, a job version or a dependency prevents the change.
    #[error(transparent)]
    Rollout(#[from] crate::rollout::RolloutRefusal),
    /// Why a count stays.
    #[error(transparent)]
    Scaling(#[from] ScalingRefusal),
    /// A machine of an autoscaled node pool stays as it is.
    #[error(transparent)]
    Machine(#[from] crate::machines::MachineRefusal),
    /// A child job was not launched.
    #[error(transparent)]
    Launch(#[from] crate::children::LaunchRefusal),
    /// A namespace, node pool or scheduler setting prevents the change.
    #[error(transparent)]
    Tenancy(#[from] crate::tenancy::TenancyRefusal),
    /// Why a role, an auth method, a binding rule or a one-time token was not changed.
    #[error(transparent)]
    Auth(#[from] crate::auth::AuthRefusal),
    /// A token for the other role.
    #[error("the join token is for a {given}, but this machine joins as a {wanted}: create one with -{wanted}")]
    JoinTokenRole {
        /// What the machine joins as.
        wanted: JoinRole,
        /// What the token is for.
        given: JoinRole,
    },
}
