//! Commands and their outcomes. A command carries every nondeterministic decision, so that applying it is a pure function.

use crate::{
    acl::{AclChange, AclRefusal},
    digest::Digest,
    drain::{DrainChange, DrainRefusal},
    host_volumes::{HostVolumeChange, HostVolumeRefusal},
    keyring::{KeyringChange, KeyringRefusal},
    plan::Plan,
    requests::RequestId,
    restore::{Restore, RestoreRefusal, Restored, StageRestore},
    scaling::{ScaleJob, ScalingRefusal},
    tokens::{BOOTSTRAP_WINDOW, JoinRole, MAX_INITIAL_SERVERS, MAX_JOIN_TOKENS, MAX_REVOKED_AGENTS},
    variables::{VariableChange, VariableRefusal},
};
pub use floe_model::alloc::AllocUpdate;
use floe_model::{
    AllocId, DeploymentId, EvalId, Evaluation, Job, JobKey, Node, NodeId, NodeStatus, Timestamp, VolumeId, deployment::DeploymentStatus,
    job::JobSubmission, phrase::Phrase,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The newest command and snapshot version that this build supports. Raised whenever an older build could not apply what this one writes.
/// [`crate::versions`] has what the earlier ones changed.
pub const CLUSTER_VERSION: u32 = 18;
/// The cluster version of the previous release, which is the oldest at which a cluster serves. Only `apply` sees earlier ones, in old logs.
pub const PREVIOUS_VERSION: u32 = 17;

/// Whether this build takes no write at a cluster version, as beside servers from before the previous release. A new cluster has 0.
pub fn is_too_old(version: u32) -> bool {
    (1..PREVIOUS_VERSION).contains(&version)
}

/// How a cluster gets beyond this version.
pub fn upgrade_advice(version: u32) -> &'static str {
    if version < PREVIOUS_VERSION {
        "that version is too old for a rolling upgrade, so stop floe on all servers, upgrade every agent, and start them; tasks keep running. Remove \
         a server that is gone with floe operator raft remove-peer"
    } else {
        "upgrade or remove the older servers (floe server members), and then run floe operator upgrade finalize"
    }
}

/// The time and randomness that the leader adds to an entry, so that applying it is deterministic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The leader's time when it proposed the entry.
    pub now: Timestamp,
    /// 128 random bits, from which apply generates IDs.
    pub seed: (u64, u64),
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's time and random seed.
    pub stamp: Stamp,
    /// The command to apply.
    pub command: Command,
}

impl std::fmt::Display for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.command.name())
    }
}

/// A state change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the cluster version, which determines the commands that may be written. Written at bootstrap and after each upgrade.
    SetClusterVersion {
        /// The new version; never lower than the current one.
        version: u32,
    },
    /// Creates or replaces a job, and creates an evaluation for it.
    RegisterJob(RegisterJob),
    /// Stops a job, and removes it if `purge` is set.
    DeregisterJob {
        /// The job.
        key: JobKey,
        /// Remove the job instead of keeping it as dead.
        purge: bool,
        /// Skip the shutdown delays of its tasks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        no_shutdown_delay: bool,
    },
    /// Creates a new evaluation for a job.
    EvaluateJob {
        /// The job.
        key: JobKey,
    },
    /// Registers a node, or updates its attributes.
    RegisterNode {
        /// The node as its client reports it. Server-managed fields (eligibility, events) are preserved.
        node: Box<Node>,
    },
    /// Updates the status of nodes whose heartbeats resumed or timed out.
    UpdateNodeStatus {
        /// The nodes with their new status.
        updates: Vec<NodeStatusUpdate>,
    },
    /// Adjusts running timers after the leader's clock has jumped; see [`crate::clock`].
    AdjustTimers {
        /// The size of a forward jump; zero for a backward jump.
        forward: floe_model::Nanos,
    },
    /// Purges nodes that are down.
    DeleteNodes {
        /// The nodes.
        ids: Vec<NodeId>,
    },
    /// Applies client allocation updates, batched for all nodes into one command per server tick.
    UpdateAllocs {
        /// The updates.
        updates: Vec<AllocUpdate>,
    },
    /// Stops an allocation at a user's request. The scheduler replaces it.
    StopAlloc {
        /// The allocation.
        id: AllocId,
        /// Skip the shutdown delays of its tasks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        no_shutdown_delay: bool,
    },
    /// Applies the part of a scheduler's plan that still fits.
    Plan(Box<Plan>),
    /// Creates or updates evaluations on behalf of a scheduler.
    UpdateEvals {
        /// The evaluations.
        evals: Vec<Evaluation>,
    },
    /// Garbage-collects terminal evaluations, allocations, jobs and deployments.
    Collect {
        /// Terminal evaluations.
        evals: Vec<EvalId>,
        /// Terminal allocations.
        allocs: Vec<AllocId>,
        /// Dead jobs.
        jobs: Vec<JobKey>,
        /// Finished deployments.
        deployments: Vec<DeploymentId>,
    },
    /// Ends or pauses a deployment.
    UpdateDeployment {
        /// The deployment.
        id: DeploymentId,
        /// Its new status.
        status: DeploymentStatus,
        /// The status description.
        description: String,
    },
    /// Creates a token with which one machine can join the cluster.
    CreateJoinToken {
        /// The hash of the token's secret, in hex.
        hash: String,
        /// The role that the token grants.
        role: JoinRole,
        /// The expiry time.
        expires: Timestamp,
    },
    /// Revokes the ID of a permanently removed server, so that its agent cannot rejoin.
    RefuseAgent {
        /// The agent ID, derived from its key.
        id: String,
    },
    /// Revokes a client's ID and certificate, and marks its node as down.
    RefuseClient {
        /// The client ID, derived from its key.
        id: String,
    },
    /// Lifts the revocation of a removed server, so that it can rejoin with its ID.
    AcceptServer {
        /// The server ID, derived from its key.
        id: String,
    },
    /// Redeems a join token for a joining machine.
    UseJoinToken {
        /// The hash of the token's secret, in hex.
        hash: String,
        /// The requested role.
        role: JoinRole,
        /// The agent ID, derived from its key.
        id: String,
    },
    /// Publishes a server's state digest for the others to compare. Does not change the state.
    ReportDigest(Box<DigestReport>),
    /// Records the initial servers of a cluster that several servers bootstrap together.
    BeginFounding {
        /// The IDs of the initial servers, derived from their keys.
        founders: BTreeSet<String>,
    },
    /// Creates a join token that only one of the initial servers can use.
    AdmitFounder {
        /// The hash of the token's secret, in hex.
        hash: String,
        /// The server ID, derived from its key.
        id: String,
    },
    /// Stages one chunk of a backup for a restore.
    StageRestore(StageRestore),
    /// Assembles the staged chunks and replaces the cluster's content with the backup's.
    Restore(Restore),
    /// Applies a command at most once per request ID, however often it is retried.
    Once {
        /// The idempotency key.
        request: RequestId,
        /// The command to apply; never another [`Command::Once`].
        command: Box<Command>,
    },
    /// Starts a CA rotation.
    BeginRotation {
        /// The current CA's certificate, in DER.
        present: Vec<u8>,
        /// The next CA's certificate, in DER.
        next: Vec<u8>,
    },
    /// Records that an agent has completed the current CA rotation step.
    NoteRotation {
        /// Identifies the step: see [`crate::ca::CaState::round`].
        round: u64,
        /// The agent ID, derived from its key.
        id: String,
    },
    /// Advances the CA rotation to its next step, or completes it.
    AdvanceRotation {
        /// The round of the completed step.
        round: u64,
    },
    /// Cancels the CA rotation.
    CancelRotation {
        /// The round of the current step.
        round: u64,
    },
    /// Changes root keys or encrypted CA keys.
    Keyring(Box<KeyringChange>),
    /// Changes a variable. Its items are already encrypted.
    Variable(Box<VariableChange>),
    /// Changes a node's eligibility or drain.
    Drain(Box<DrainChange>),
    /// Changes a dynamic host volume or a claim on one.
    HostVolume(Box<HostVolumeChange>),
    /// Changes a CSI volume or a claim on one.
    Csi(Box<crate::csi::CsiChange>),
    /// Changes an ACL policy or token.
    Acl(Box<AclChange>),
    /// Sets a task group's count.
    ScaleJob(Box<ScaleJob>),
    /// Changes a machine of an autoscaled node pool.
    Machine(Box<crate::machines::MachineChange>),
    /// An operator's change to a deployment, a job version or evaluations.
    Rollout(Box<crate::rollout::RolloutChange>),
    /// Launches a child of a periodic or parameterized job.
    LaunchChild(Box<crate::children::LaunchChild>),
    /// Changes a namespace, a node pool or the scheduler's settings.
    Tenancy(Box<crate::tenancy::TenancyChange>),
    /// Records that a node's agent stopped and left its tasks running. Replicated so that a new leader also grants the restart grace
    /// period.
    MarkRestarting {
        /// The node.
        node: NodeId,
    },
    /// Marks a disconnected node's allocations as lost once their `lost_after` has passed.
    ExpireDisconnected {
        /// The node.
        node: NodeId,
    },
    /// Changes a role, an auth method, a binding rule or a one-time token.
    Auth(Box<crate::auth::AuthChange>),
    /// Changes the lock of a variable.
    Lock(Box<crate::locks::LockChange>),
    /// Changes problems, silences or queued notifications.
    Problems(Box<crate::problems::ProblemChange>),
    /// Keeps terminal allocations only for their events and logs. See [`crate::retained`].
    RetainAllocs {
        /// Terminal allocations.
        ids: Vec<AllocId>,
    },
    /// Records, removes or garbage-collects pushed images and closures.
    Uploads(Box<crate::uploads::UploadChange>),
    /// Changes a backup, restore or move of a volume, or records results.
    VolumeData(Box<crate::volume_operations::DataChange>),
    /// Changes a link with another region, a federation token or a server's federation address.
    Regions(Box<crate::regions::RegionChange>),
    /// Changes the copies of the authoritative region's objects.
    Replication(Box<crate::replication::ReplicationChange>),
    /// Starts or advances a release.
    Release(Box<crate::releases::ReleaseChange>),
    /// Writes a variable, and replaces the allocations that have its old values.
    ChangeSecret {
        /// The write.
        change: Box<VariableChange>,
        /// The jobs to roll, each with its groups.
        readers: Vec<(JobKey, BTreeSet<String>)>,
        /// The changed keys that any of them names. The others stay encrypted.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        keys: Vec<String>,
    },
    /// Adds a console.
    OpenConsole(Box<Job>),
    /// Extends the lease of a console.
    RenewConsole(JobKey),
    /// Creates or deletes an app.
    App(Box<crate::apps::AppChange>),
    /// Changes a database with failover or an archive.
    Database(Box<crate::databases::DatabaseChange>),
}

/// See [`Command::ReportDigest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestReport {
    /// The server's ID.
    pub server: String,
    /// The index at which the digest was computed.
    pub index: u64,
    /// The digest version: [`crate::digest::DIGEST_VERSION`].
    pub form: String,
    /// The digest of the state.
    pub digest: Digest,
    /// The digests of its tables, by name.
    pub tables: Vec<(String, Digest)>,
}

impl Command {
    /// Compresses the bulky parts of the allocations in the command; see [`floe_model::Packed`].
    pub fn pack(&mut self) {
        match self {
            Command::Plan(plan) => plan.placements.iter_mut().for_each(floe_model::Allocation::pack),
            Command::UpdateAllocs { updates } => updates.iter_mut().for_each(|update| update.task_states.pack()),
            _ => {}
        }
    }

    /// The cluster version that must be in force before the command is proposed. Below [`PREVIOUS_VERSION`], a cluster only founds itself,
    /// changes its members and raises its version.
    pub fn since(&self) -> u32 {
        match self {
            Command::VolumeData(change) if change.changes_method() => floe_model::DATA_SAFETY_SINCE,
            Command::VolumeData(change) if change.compares_archive() => floe_model::RECOVERY_SINCE,
            Command::Database(change) if change.is_of_recovery() => floe_model::RECOVERY_SINCE,
            Command::Restore(restore) if restore.keeps_tokens => floe_model::DATA_SAFETY_SINCE,
            Command::Once { command, .. } => command.since().max(2),
            Command::ReportDigest(_) | Command::AcceptServer { .. } | Command::BeginFounding { .. } | Command::AdmitFounder { .. } => 2,
            Command::SetClusterVersion { .. }
            | Command::CreateJoinToken { .. }
            | Command::RefuseAgent { .. }
            | Command::UseJoinToken { .. } => 1,
            _ => PREVIOUS_VERSION,
        }
    }

    /// The command name for logs and metrics.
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
            Command::RetainAllocs { .. } => "retain-allocs",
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
            Command::Database(_) => "database",
            Command::Replication(_) => "replication",
            Command::Problems(_) => "problems",
            Command::Uploads(_) => "uploads",
            Command::Release(_) => "release",
            Command::App(_) => "app",
            Command::ChangeSecret { .. } => "change-secret",
            Command::OpenConsole(_) => "open-console",
            Command::RenewConsole(_) => "renew-console",
            Command::Regions(_) => "regions",
            Command::VolumeData(_) => "volume-data",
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
    /// The job's source.
    pub submission: Option<JobSubmission>,
    /// Refuse unless the job has this modify index. Zero means that the job must not exist.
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
    /// The message of the node event.
    pub message: String,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Success, with no return value.
    Done,
    /// A job was registered, stopped or queued for evaluation.
    Job {
        /// The new evaluation; empty if none was needed.
        eval_id: EvalId,
        /// The job's current modify index.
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
        /// The job version that `auto_revert` rolled back to.
        reverted_to: Option<u64>,
    },
    /// Evaluations were created, updated or deleted.
    Evals(Vec<EvalId>),
    /// A plan was applied.
    Plan {
        /// Nodes on which the placements no longer fit. Nothing was placed on them.
        rejected: Vec<NodeId>,
    },
    /// A variable was written; its modify index is that of the entry.
    Variable {
        /// The index at which the variable was created.
        create_index: u64,
        /// The creation time, in nanoseconds since the Unix epoch.
        create_time: i64,
        /// The modification time, in nanoseconds since the Unix epoch.
        modify_time: i64,
    },
    /// The result of a [`Command::Database`].
    Store(floe_model::managed_database::StoreOutcome),
    /// Creation or update of this host volume has started.
    HostVolume(VolumeId),
    /// The role, binding rule, silence or volume operation with this ID was written.
    Id(String),
    /// A backup was restored.
    Restored(Restored),
    /// A request with the same ID was already applied, and was not applied again.
    Repeated {
        /// The index of the original entry.
        index: u64,
        /// The original outcome.
        outcome: Box<Outcome>,
    },
    /// The command was refused, and nothing changed.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The job does not exist.
    #[error("job {0:?} not found")]
    JobNotFound(JobKey),
    /// The request ID was used for a different request.
    #[error("the idempotency token {0:?} was used for another request: generate a new one for each request")]
    RequestIdReused(String),
    /// The node does not exist.
    #[error("node {0:?} not found")]
    NodeNotFound(NodeId),
    /// The allocation does not exist.
    #[error("allocation {0:?} not found")]
    AllocNotFound(AllocId),
    /// The deployment does not exist or has finished.
    #[error("deployment {0:?} not found or already finished")]
    DeploymentNotFound(DeploymentId),
    /// The job was modified concurrently. Clients match on the message's prefix.
    #[error("{} {wanted}: {}", Phrase::IndexMismatch, if *.found == 0 { "job does not exist".to_owned() } else { format!("job exists with conflicting job modify index: {found}") })]
    IndexConflict {
        /// The index that the caller expected.
        wanted: u64,
        /// The job's actual index; zero if it does not exist.
        found: u64,
    },
    /// The cluster version cannot be lowered.
    #[error("cluster version {wanted} is lower than the current version {present}")]
    VersionGoesBack {
        /// The requested version.
        wanted: u32,
        /// The current version.
        present: u32,
    },
    /// The node to purge is still reachable.
    #[error("node {0:?} is not down; only down nodes can be purged")]
    NodeNotDown(NodeId),
    /// The table is at [`MAX_JOIN_TOKENS`].
    #[error("{MAX_JOIN_TOKENS} join tokens are already outstanding: wait for some to expire")]
    TooManyJoinTokens,
    /// The token was not issued by this cluster, or has expired and been removed.
    #[error("unknown join token: create a new one on a server (floe server token)")]
    JoinTokenUnknown,
    /// The token has expired.
    #[error("the join token has expired: create a new one on a server (floe server token)")]
    JoinTokenExpired,
    /// Another machine has used the token.
    #[error("the join token was already used by {0}: create a new one on a server (floe server token)")]
    JoinTokenUsed(String),
    /// The machine was permanently removed, and its ID is revoked.
    #[error(
        "{0} was removed from the cluster for good: to rejoin, stop its agent and run `floe operator reset -data-dir DIR` there; a server \
         can also be added back with its current state (floe operator raft add-peer)"
    )]
    AgentRefused(String),
    /// The revocation list is full.
    #[error("the revocation list is full ({MAX_REVOKED_AGENTS} machines)")]
    TooManyRefusedAgents,
    /// The server is not one of the cluster's initial servers.
    #[error("{0} is not one of this cluster's initial servers: join it with a token (floe server token -server, set as join_token_file)")]
    NotFounder(String),
    /// The bootstrap window has closed.
    #[error(
        "the bootstrap secret expired {BOOTSTRAP_WINDOW} after the cluster was bootstrapped: join this server with a token (floe server token \
         -server, set as join_token_file)"
    )]
    FoundingOver,
    /// Too many initial servers.
    #[error("{0} servers cannot bootstrap a cluster together: the limit is {MAX_INITIAL_SERVERS}")]
    TooManyFounders(usize),
    /// A restore was refused.
    #[error(transparent)]
    Restore(#[from] RestoreRefusal),
    /// Another CA rotation is in progress.
    #[error("a CA rotation is already in progress: floe operator ca status shows its progress")]
    RotationUnderWay,
    /// The proposing server's CA has been replaced.
    #[error("this server's CA is not the cluster's current CA: wait until it has caught up, and try again")]
    OtherAuthority,
    /// No CA rotation is in progress, or it has advanced to another step.
    #[error("this CA rotation step is not in progress: floe operator ca status shows the current step")]
    NoSuchRotation,
    /// The next CA is already signing certificates.
    #[error("the new CA is already signing, so the rotation cannot be cancelled: let it finish, then rotate again")]
    RotationTooFar,
    /// A keyring change was refused.
    #[error(transparent)]
    Keyring(#[from] KeyringRefusal),
    /// A variable change was refused.
    #[error(transparent)]
    Variable(#[from] VariableRefusal),
    /// A drain or eligibility change was refused.
    #[error(transparent)]
    Drain(#[from] DrainRefusal),
    /// A CSI volume change was refused.
    #[error(transparent)]
    Csi(#[from] crate::csi::CsiRefusal),
    /// A host volume change was refused.
    #[error(transparent)]
    HostVolume(#[from] HostVolumeRefusal),
    /// A change to an ACL policy or token was refused.
    #[error(transparent)]
    Acl(#[from] AclRefusal),
    /// A deployment, a job version or a dependency prevents the change.
    #[error(transparent)]
    Rollout(#[from] crate::rollout::RolloutRefusal),
    /// A scaling request was refused.
    #[error(transparent)]
    Scaling(#[from] ScalingRefusal),
    /// A change to an autoscaled machine was refused.
    #[error(transparent)]
    Machine(#[from] crate::machines::MachineRefusal),
    /// A child job was not launched.
    #[error(transparent)]
    Launch(#[from] crate::children::LaunchRefusal),
    /// A namespace, node pool or scheduler setting prevents the change.
    #[error(transparent)]
    Tenancy(#[from] crate::tenancy::TenancyRefusal),
    /// A change to a role, an auth method, a binding rule or a one-time token was refused.
    #[error(transparent)]
    Auth(#[from] crate::auth::AuthRefusal),
    /// The token grants a different role.
    #[error("the join token is for a {given}, but this machine joins as a {wanted}: create one with -{wanted}")]
    JoinTokenRole {
        /// The requested role.
        wanted: JoinRole,
        /// The token's role.
        given: JoinRole,
    },
    /// A change to an upload was refused.
    #[error(transparent)]
    Upload(#[from] crate::uploads::UploadRefusal),
    /// A volume operation or hold prevents the change.
    #[error(transparent)]
    VolumeData(#[from] crate::volume_operations::DataRefusal),
    /// A change to a region link or a federation token was refused.
    #[error(transparent)]
    Region(#[from] crate::regions::RegionRefusal),
    /// The app's latest release changed after the command was decided.
    #[error("the releases of app {0:?} changed meanwhile: try again")]
    ReleaseChanged(String),
}
