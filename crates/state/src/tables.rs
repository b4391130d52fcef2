//! The replicated tables. Snapshots, digests, backups, restores, redaction and watch topics follow from these declarations.
//!
//! A table is a `Rows<Key, Arc<Row>>`. A singleton is an `Option<Arc<Row>>` with the key `()`. The attributes, in this order:
//!
//! - `table`: the first released cluster version that has it, its [`Backup`](crate::declare::Backup) kind, and its redaction.
//! - `topic`: the variants to add to [`Table`] and [`Change`].
//! - `rows`: the row type and its key. The older tables without it have derived indexes or shared rows, and [`crate::encode`] loads them.
//! - `write`: enables `Writer::put` and `Writer::remove`. `put` sets `modify_index`, and the `created` field if one is named.
//!
//! Names and order are part of the snapshot format. Add new tables at the end.

use crate::{
    apps::App,
    archive::redact::{self, clear, edit, keep, separately},
    auth::OneTimeToken,
    ca::CaState,
    children::PeriodicLaunch,
    databases::DatabaseRow,
    declare::tables,
    host_volumes::ClaimKey,
    index::Index,
    keyring::{EncryptedCa, WrappedKey, fingerprint},
    locks::Lock,
    node_trust::LegacyNodeTrust,
    origin::Origin,
    problems::EndedProblem,
    regions::{FederationServer, RegionLink, StoredRegionToken},
    replication::{self, FormerReplicas, Replica, ReplicationSource},
    repository_writers::RepositoryWriters,
    requests::Request,
    restore::{Restored, Staging},
    state::ServiceKey,
    table::Rows,
    tokens::{InitialServers, JoinToken},
};
use floe_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, JobKey, Namespace, Node, NodeId, ServiceRegistration, Variable,
    VariableKey, VolumeId,
    acl::{AclRole, AuthMethod, BindingRule, Policy, Token},
    csi::{CsiKey, CsiVolume},
    host_volume::{HostVolume, VolumeClaim},
    job::JobSubmission,
    keyring::KeyId,
    managed_database::DatabaseKey,
    problem::{Notification, Problem, Silence},
    release::Release,
    scaling::{JobScalingEvents, PoolScaling},
    scheduler_config::SchedulerConfig,
    tenancy::{NamespaceSpec, NodePool},
    upload::Upload,
    volume_mark::VolumeMark,
    volume_operation::{DataOperation, RepositoryStatus, VolumeBackupStatus, VolumeHold, VolumeKey},
};
use imbl::OrdMap;
use std::sync::Arc;

tables! {
    /// The replicated state. A clone is an O(1) snapshot that later writes do not affect.
    #[derive(Clone, Debug, Default)]
    pub struct State {
        /// The log index of the last applied entry.
        log_index: u64,
        /// How far the public index is ahead of `log_index`; grows with each restore.
        offset: u64,
        cluster_version: u32,
        table_index: crate::state::TableIndexes,
        /// The latest restore.
        restored: Restored,
        /// The chunks of a restore in progress.
        staging: Option<Arc<Staging>>,
        /// The IDs of `requests` by index, oldest first. Derived; never encoded.
        request_order: OrdMap<u64, String>,
        /// Derived from the tables; never encoded.
        derived: Index,

        #[table(since = 12, backup = Content, redact = separately)]
        #[topic(Jobs, Job(JobKey))]
        jobs: Rows<JobKey, Arc<Job>>,

        #[table(since = 12, backup = Content, redact = separately)]
        job_versions: Rows<(JobKey, u64), Arc<Job>>,

        #[table(since = 12, backup = Content, redact = separately)]
        submissions: Rows<(JobKey, u64), Arc<JobSubmission>>,

        #[table(since = 12, backup = Content, redact = keep)]
        #[topic(Nodes, Node(NodeId))]
        nodes: Rows<NodeId, Arc<Node>>,

        #[table(since = 12, backup = Content, redact = separately)]
        #[topic(Allocs, Alloc(AllocId))]
        allocs: Rows<AllocId, Arc<Allocation>>,

        #[table(since = 12, backup = Content, redact = keep)]
        #[topic(Evals, Eval(EvalId))]
        evals: Rows<EvalId, Arc<Evaluation>>,

        #[table(since = 12, backup = Content, redact = keep)]
        #[topic(Deployments, Deployment(DeploymentId))]
        deployments: Rows<DeploymentId, Arc<Deployment>>,

        #[table(since = 12, backup = Content, redact = separately)]
        #[topic(Services, Service { namespace: Namespace, name: String })]
        services: Rows<ServiceKey, Arc<ServiceRegistration>>,

        #[table(since = 12, backup = Content, redact = separately)]
        #[topic(Variables, Variable(VariableKey))]
        variables: Rows<VariableKey, Arc<Variable>>,

        #[table(since = 12, backup = Content, redact = |rows| edit(rows, |row| row.parameters.values_mut().for_each(redact::hide)))]
        #[topic(HostVolumes, HostVolume(VolumeId))]
        #[rows(HostVolume, key = |row| row.id.clone())]
        #[write(change = |row| Change::HostVolume(row.id.clone()))]
        host_volumes: Rows<VolumeId, Arc<HostVolume>>,

        #[table(since = 12, backup = Content, redact = keep)]
        #[topic(VolumeClaims, VolumeClaim(String))]
        #[rows(VolumeClaim, key = ClaimKey::of)]
        #[write(change = |row| Change::VolumeClaim(row.id.clone()))]
        volume_claims: Rows<ClaimKey, Arc<VolumeClaim>>,

        #[table(since = 12, backup = Content, redact = keep)]
        #[topic(AclPolicies, Policy(String))]
        #[rows(Policy, key = |row| row.name.clone())]
        #[write(change = |row| Change::Policy(row.name.clone()), created = create_index)]
        acl_policies: Rows<String, Arc<Policy>>,

        #[table(since = 12, backup = Content, redact = |rows| edit(rows, redact::token))]
        #[topic(AclTokens, Token(String))]
        #[rows(Token, key = |row| row.hash.clone())]
        #[write(change = |row| Change::Token(row.accessor.clone()))]
        acl_tokens: crate::acl::Tokens,

        #[table(since = 12, backup = Content, redact = |rows| edit(rows, redact::scaling_events))]
        #[topic(ScalingEvents, Scaling(JobKey))]
        #[rows(JobScalingEvents, key = JobScalingEvents::key)]
        #[write(change = |row| Change::Scaling(row.key()))]
        scaling_events: Rows<JobKey, Arc<JobScalingEvents>>,

        #[table(since = 12, backup = Excluded, redact = clear)]
        #[rows(JoinToken, key = |row| row.hash.clone())]
        join_tokens: Rows<String, Arc<JoinToken>>,

        /// Revoked servers. The revocation also covers a client that runs in the same agent.
        #[table(since = 12, backup = Merged, redact = keep)]
        refused_agents: Rows<String, ()>,

        #[table(since = 12, backup = Merged, redact = keep)]
        refused_clients: Rows<String, ()>,

        #[table(since = 12, backup = Excluded, redact = clear)]
        #[rows(InitialServers, key = |_| ())]
        founding: Option<Arc<InitialServers>>,

        #[table(since = 12, backup = Kept, redact = clear)]
        #[rows(CaState, key = |_| ())]
        authorities: Option<Arc<CaState>>,

        #[table(since = 12, backup = Replaced, redact = keep)]
        requests: Rows<String, Arc<Request>>,

        #[table(since = 12, backup = Merged, redact = clear)]
        #[rows(WrappedKey, key = |row| row.id.clone())]
        root_keys: Rows<KeyId, Arc<WrappedKey>>,

        #[table(since = 12, backup = Kept, redact = clear)]
        #[rows(EncryptedCa, key = |row| fingerprint(&row.certificate))]
        sealed_authorities: Rows<String, Arc<EncryptedCa>>,

        #[table(since = 13, backup = Content, redact = keep)]
        #[topic(PeriodicLaunches, PeriodicLaunch(JobKey))]
        #[rows(PeriodicLaunch, key = |row| row.job.clone())]
        #[write(change = |row| Change::PeriodicLaunch(row.job.clone()))]
        periodic_launches: Rows<JobKey, Arc<PeriodicLaunch>>,

        #[table(since = 13, backup = Content, redact = |rows| edit(rows, |row| row.meta.values_mut().for_each(redact::hide)))]
        #[topic(Namespaces, Namespace(Namespace))]
        #[rows(NamespaceSpec, key = |row| row.name.clone())]
        #[write(change = |row| Change::Namespace(row.name.clone()))]
        namespaces: Rows<Namespace, Arc<NamespaceSpec>>,

        #[table(since = 13, backup = Content, redact = |rows| edit(rows, |row| row.meta.values_mut().for_each(redact::hide)))]
        #[topic(NodePools, NodePool(String))]
        #[rows(NodePool, key = |row| row.name.clone())]
        #[write(change = |row| Change::NodePool(row.name.clone()))]
        node_pools: Rows<String, Arc<NodePool>>,

        #[table(since = 13, backup = Content, redact = keep)]
        #[topic(SchedulerConfig, SchedulerConfig)]
        #[rows(SchedulerConfig, key = |_| ())]
        #[write(change = |_| Change::SchedulerConfig)]
        scheduler_config: Option<Arc<SchedulerConfig>>,

        #[table(since = 13, backup = Content, redact = keep)]
        #[topic(AclRoles, Role(String))]
        #[rows(AclRole, key = |row| row.id.clone())]
        #[write(change = |row| Change::Role(row.id.clone()), created = create_index)]
        acl_roles: Rows<String, Arc<AclRole>>,

        #[table(since = 13, backup = Content, redact = keep)]
        #[topic(AuthMethods, AuthMethod(String))]
        #[rows(AuthMethod, key = |row| row.name.clone())]
        #[write(change = |row| Change::AuthMethod(row.name.clone()), created = create_index)]
        auth_methods: Rows<String, Arc<AuthMethod>>,

        #[table(since = 13, backup = Content, redact = keep)]
        #[topic(BindingRules, BindingRule(String))]
        #[rows(BindingRule, key = |row| row.id.clone())]
        #[write(change = |row| Change::BindingRule(row.id.clone()), created = create_index)]
        binding_rules: Rows<String, Arc<BindingRule>>,

        #[table(since = 13, backup = Excluded, redact = clear)]
        #[rows(OneTimeToken, key = |row| row.hash.clone())]
        one_time_tokens: Rows<String, Arc<OneTimeToken>>,

        /// A restore keeps the current locks, because their holders are still running.
        #[table(since = 13, backup = Excluded, redact = clear)]
        #[rows(Lock, key = |row| row.key.clone())]
        variable_locks: Rows<VariableKey, Arc<Lock>>,

        #[table(since = 13, backup = Content, redact = |rows| edit(rows, redact::csi_volume))]
        #[topic(CsiVolumes, CsiVolume(CsiKey))]
        #[rows(CsiVolume, key = CsiVolume::key)]
        #[write(change = |row| Change::CsiVolume(row.key()), created = create_index)]
        csi_volumes: Rows<CsiKey, Arc<CsiVolume>>,

        /// Not in backups: a cluster restored from another's backup must not delete that cluster's machines.
        #[table(since = 13, backup = Excluded, redact = clear)]
        #[topic(PoolScaling, PoolScaling(String))]
        #[rows(PoolScaling, key = |row| row.pool.clone())]
        #[write(change = |row| Change::PoolScaling(row.pool.clone()))]
        pool_scaling: Rows<String, Arc<PoolScaling>>,

        #[table(since = 14, backup = Replaced, redact = keep)]
        #[rows(LegacyNodeTrust, key = |_| ())]
        legacy_node_trust: Option<Arc<LegacyNodeTrust>>,

        /// A restore keeps the current problems, silences and notifications, because they describe the running cluster.
        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(Problems, Problem(String))]
        #[rows(Problem, key = |row| row.id.clone())]
        #[write(change = |row| Change::Problem(row.id.clone()))]
        problems: Rows<String, Arc<Problem>>,

        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(Silences, Silence(String))]
        #[rows(Silence, key = |row| row.id.clone())]
        #[write(change = |row| Change::Silence(row.id.clone()))]
        silences: Rows<String, Arc<Silence>>,

        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(Notifications, Notification(String))]
        #[rows(Notification, key = |row| (row.receiver.clone(), row.sequence))]
        #[write(change = |row| Change::Notification(row.id.clone()))]
        notifications: Rows<(String, u64), Arc<Notification>>,

        #[table(since = 14, backup = Content, redact = keep)]
        #[topic(Uploads, Upload(String))]
        #[rows(Upload, key = Upload::key)]
        #[write(change = |row| Change::Upload(row.digest.clone()))]
        uploads: Rows<(Namespace, String), Arc<Upload>>,

        /// A restore keeps the current operations, because nodes are still carrying them out.
        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(DataOperations, DataOperation(String))]
        #[rows(DataOperation, key = |row| row.id.clone())]
        #[write(change = |row| Change::DataOperation(row.id.clone()), created = create_index)]
        data_operations: Rows<String, Arc<DataOperation>>,

        /// `apply::volume_restore` merges this table and the next.
        #[table(since = 14, backup = Merged, redact = keep)]
        #[topic(VolumeHolds, VolumeHold(VolumeKey))]
        #[rows(VolumeHold, key = |row| row.volume.key())]
        #[write(change = |row| Change::VolumeHold(row.volume.key()))]
        volume_holds: Rows<VolumeKey, Arc<VolumeHold>>,

        #[table(since = 14, backup = Merged, redact = clear)]
        #[topic(VolumeStatuses, VolumeStatus(VolumeKey))]
        #[rows(VolumeBackupStatus, key = |row| row.volume.key())]
        #[write(change = |row| Change::VolumeStatus(row.volume.key()))]
        volume_statuses: Rows<VolumeKey, Arc<VolumeBackupStatus>>,

        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(RepositoryStatus, RepositoryStatus)]
        #[rows(RepositoryStatus, key = |_| ())]
        #[write(change = |_| Change::RepositoryStatus)]
        repository_status: Option<Arc<RepositoryStatus>>,

        #[table(since = 14, backup = Replaced, redact = keep)]
        #[rows(RepositoryWriters, key = |_| ())]
        repository_writers: Option<Arc<RepositoryWriters>>,

        /// Not in backups, like the next two tables: a restore must not revive a revoked link or a used token.
        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(RegionLinks, RegionLink(String))]
        #[rows(RegionLink, key = |row| row.name.clone())]
        #[write(change = |row| Change::RegionLink(row.name.clone()), created = create_index)]
        region_links: Rows<String, Arc<RegionLink>>,

        #[table(since = 14, backup = Excluded, redact = clear)]
        #[topic(RegionTokens, RegionToken)]
        #[rows(StoredRegionToken, key = |row| row.hash.clone())]
        #[write(change = |_| Change::RegionToken)]
        region_tokens: Rows<String, Arc<StoredRegionToken>>,

        #[table(since = 14, backup = Excluded, redact = clear)]
        #[rows(FederationServer, key = |row| row.endpoint.id.clone())]
        federation_servers: Rows<String, Arc<FederationServer>>,

        /// A backup has the replicas to tell their rows from own objects. A restore then brings them up to date from the cluster's.
        #[table(since = 14, backup = Replaced, redact = clear)]
        #[topic(Replicas, Replicas)]
        #[rows(Replica, key = |row| row.object.key())]
        #[write(change = |_| Change::Replicas)]
        replicas: Rows<replication::Key, Arc<Replica>>,

        #[table(since = 14, backup = Replaced, redact = clear)]
        #[rows(ReplicationSource, key = |_| ())]
        replication_source: Option<Arc<ReplicationSource>>,

        #[table(since = 14, backup = Replaced, redact = clear)]
        #[rows(FormerReplicas, key = |_| ())]
        former_replicas: Option<Arc<FormerReplicas>>,

        /// `apply::volume_relearning` merges this table.
        #[table(since = 15, backup = Merged, redact = clear)]
        #[topic(VolumeMarks, VolumeMark(VolumeKey))]
        #[rows(VolumeMark, key = |row| row.record.volume.key())]
        #[write(change = |row| Change::VolumeMark(row.record.volume.key()))]
        volume_marks: Rows<VolumeKey, Arc<VolumeMark>>,

        #[table(since = 15, backup = Content, redact = |rows| edit(rows, redact::release))]
        #[topic(Releases, Release(String))]
        #[rows(Release, key = Release::key)]
        #[write(change = |row| Change::Release(row.app.clone()), created = create_index)]
        releases: Rows<(Namespace, String, u64), Arc<Release>>,

        #[table(since = 15, backup = Excluded, redact = clear)]
        #[topic(EndedProblems, EndedProblems)]
        #[rows(EndedProblem, key = EndedProblem::key)]
        #[write(change = |_| Change::EndedProblems)]
        ended_problems: Rows<(String, u64), Arc<EndedProblem>>,

        #[table(since = 15, backup = Replaced, redact = keep)]
        #[rows(Origin, key = |_| ())]
        origin: Option<Arc<Origin>>,

        #[table(since = 16, backup = Content, redact = keep)]
        #[topic(Apps, App(String))]
        #[rows(App, key = App::key)]
        #[write(change = |row| Change::App(row.name.clone()), created = create_index)]
        apps: Rows<(Namespace, String), Arc<App>>,

        /// A restore keeps the current rows: an old `sync` key could make a stale standby the primary.
        #[table(since = 17, backup = Excluded, redact = clear)]
        #[topic(Databases, Database(DatabaseKey))]
        #[rows(DatabaseRow, key = |row| row.key.clone())]
        #[write(change = |row| Change::Database(row.key.clone()))]
        databases: Rows<DatabaseKey, Arc<DatabaseRow>>,

        // New tables go above this line.
    }
}
