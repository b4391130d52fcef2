//! Queries on the state.

use crate::{
    ca::CaState,
    fit::Usage,
    tokens::{InitialServers, JoinToken},
};
use floe_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, JobKey, Namespace, Node, NodeId, ServiceRegistration,
    job::{JobSubmission, JobSummary, TaskGroupSummary},
};
use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

pub use crate::tables::{State, Table};
pub(crate) use crate::tables::{TABLES, Tables};

/// The number of table indexes at cluster version 12. The indexes of newer tables are stored only once those tables have been written.
pub(crate) const BASE_TABLES: usize = 12;

/// An index for each table. An array of this length has no `Default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TableIndexes(pub(crate) [u64; TABLES]);

impl Default for TableIndexes {
    fn default() -> Self {
        Self([0; TABLES])
    }
}

/// The number of versions kept per job, in addition to the tagged ones.
pub const TRACKED_JOB_VERSIONS: usize = 6;

/// A service registration's key: namespace, name and ID.
pub(crate) type ServiceKey = (Namespace, String, String);

impl Deref for State {
    type Target = Tables;
    fn deref(&self) -> &Tables {
        &self.0
    }
}

impl DerefMut for State {
    fn deref_mut(&mut self) -> &mut Tables {
        Arc::make_mut(&mut self.0)
    }
}

impl State {
    /// This state with some fields changed.
    pub(crate) fn with(mut self, change: impl FnOnce(&mut Tables)) -> Self {
        change(&mut self);
        self
    }

    /// The public index of the last applied entry, as used in rows and API responses. It never decreases, and is at least the index of
    /// every row, including restored ones.
    pub fn index(&self) -> u64 {
        self.log_index.saturating_add(self.offset)
    }
    /// The Raft log index of the last applied entry. Only for use with Raft; everything else must use [`State::index`].
    pub fn log_index(&self) -> u64 {
        self.log_index
    }
    /// The index of the last entry that changed `table`.
    pub fn table_index(&self, table: Table) -> u64 {
        self.table_index.0.get(table as usize).copied().unwrap_or(0).max(self.restored.index)
    }
    /// The table indexes for snapshots and digests.
    pub(crate) fn stored_table_indexes(&self) -> &[u64] {
        let unused = self.table_index.0.iter().skip(BASE_TABLES).rev().take_while(|index| **index == 0).count();
        self.table_index.0.split_at(TABLES - unused).0
    }
    /// The cluster version, which determines the commands that may be written; zero before the first entry.
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    /// The job, if it exists.
    pub fn job(&self, key: &JobKey) -> Option<&Arc<Job>> {
        self.jobs.get(key)
    }
    /// All jobs, in order of namespace and ID.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values()
    }
    /// One version of a job, which may be the current one.
    pub fn job_version(&self, key: &JobKey, version: u64) -> Option<&Arc<Job>> {
        self.job_versions.get(&(key.clone(), version))
    }
    /// The retained versions of a job, newest first.
    pub fn job_versions(&self, key: &JobKey) -> Vec<Arc<Job>> {
        let mut all: Vec<_> = self.job_versions.range((key.clone(), 0)..=(key.clone(), u64::MAX)).map(|(_, j)| j.clone()).collect();
        all.reverse();
        all
    }
    /// The source of a job version.
    pub fn submission(&self, key: &JobKey, version: u64) -> Option<&Arc<JobSubmission>> {
        self.submissions.get(&(key.clone(), version))
    }

    /// The node, if it exists.
    pub fn node(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id)
    }
    /// All nodes, in order of ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// The allocation, if it exists.
    pub fn alloc(&self, id: &AllocId) -> Option<&Arc<Allocation>> {
        self.allocs.get(id)
    }
    /// All allocations, in order of ID.
    pub fn allocs(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocs.values()
    }
    /// The allocations whose ID starts with `prefix`, in order of ID. Reads no other rows.
    pub fn allocs_with_prefix<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = &'s Arc<Allocation>> {
        let from_prefix = self.allocs.range(AllocId::from(prefix)..);
        from_prefix.take_while(move |(id, _)| prefix.is_empty() || id.as_str().starts_with(prefix)).map(|(_, alloc)| alloc)
    }
    /// A node's allocations, including terminal ones but not [retained](crate::retained) ones.
    pub fn allocs_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.stored_allocs_of_node(id).filter(|a| !a.is_retained())
    }
    /// A node's usage: its non-terminal allocations and reserved ports. `None` if it has no allocations or reserved ports.
    pub fn usage_of_node(&self, id: &NodeId) -> Option<&Usage> {
        self.derived.node(id).map(|n| &n.usage)
    }
    /// A job's allocations, including terminal ones but not [retained](crate::retained) ones.
    pub fn allocs_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        self.stored_allocs_of_job(key).filter(|a| !a.is_retained())
    }

    /// The evaluation, if it exists.
    pub fn eval(&self, id: &EvalId) -> Option<&Arc<Evaluation>> {
        self.evals.get(id)
    }
    /// All evaluations, in order of ID.
    pub fn evals(&self) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.evals.values()
    }
    /// The evaluations whose ID starts with `prefix`, in order of ID. Reads no other rows.
    pub fn evals_with_prefix<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = &'s Arc<Evaluation>> {
        let from_prefix = self.evals.range(EvalId::from(prefix)..);
        from_prefix.take_while(move |(id, _)| prefix.is_empty() || id.as_str().starts_with(prefix)).map(|(_, eval)| eval)
    }
    /// A job's non-terminal evaluations.
    pub fn open_evals_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.derived.job(key).into_iter().flat_map(|j| &j.open_evals).filter_map(|e| self.evals.get(e))
    }
    /// The evaluations of a job.
    pub fn evals_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.derived.job(key).into_iter().flat_map(|j| &j.evals).filter_map(|e| self.evals.get(e))
    }

    /// The deployment, if it exists.
    pub fn deployment(&self, id: &DeploymentId) -> Option<&Arc<Deployment>> {
        self.deployments.get(id)
    }
    /// All deployments, in order of ID.
    pub fn deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployments.values()
    }
    /// The deployments of a job.
    pub fn deployments_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Deployment>> {
        self.derived.job(key).into_iter().flat_map(|j| &j.deployments).filter_map(|d| self.deployments.get(d))
    }
    /// The newest deployment of a job.
    pub fn latest_deployment(&self, key: &JobKey) -> Option<&Arc<Deployment>> {
        self.deployments_of_job(key).max_by_key(|d| d.create_index)
    }

    /// All service registrations, in order of namespace, name and ID.
    pub fn services(&self) -> impl Iterator<Item = &Arc<ServiceRegistration>> {
        self.services.values()
    }
    /// The instances of one service.
    pub fn service(&self, namespace: &Namespace, name: &str) -> impl Iterator<Item = &Arc<ServiceRegistration>> {
        let first = (namespace.clone(), name.to_owned(), String::new());
        self.services.range(first..).map(|(_, s)| s).take_while(move |s| s.service_name == name && s.namespace == *namespace)
    }
    /// An allocation's service registrations.
    pub fn services_of_alloc(&self, id: &AllocId) -> impl Iterator<Item = &Arc<ServiceRegistration>> {
        self.derived.services(id).into_iter().flatten().filter_map(|k| self.services.get(k))
    }

    /// All stored join tokens, in order of hash.
    pub fn join_tokens(&self) -> impl Iterator<Item = &Arc<JoinToken>> {
        self.join_tokens.values()
    }

    /// The join token whose secret has this hash.
    pub fn join_token(&self, hash: &str) -> Option<&Arc<JoinToken>> {
        self.join_tokens.get(hash)
    }

    /// Whether the server or client with this ID was permanently removed.
    pub fn is_agent_revoked(&self, id: &str) -> bool {
        self.refused_agents.contains_key(id) || self.refused_clients.contains_key(id)
    }

    /// Whether the server with this ID was permanently removed.
    pub fn is_server_revoked(&self, id: &str) -> bool {
        self.refused_agents.contains_key(id)
    }

    /// The servers that bootstrapped the cluster together; `None` if a single server did.
    pub fn initial_servers(&self) -> Option<&Arc<InitialServers>> {
        self.founding.as_ref()
    }

    /// The cluster's CA state; `None` until the first rotation starts.
    pub fn ca_state(&self) -> Option<&Arc<CaState>> {
        self.authorities.as_ref()
    }

    /// Counts of a job's allocations by group and status; `None` when the job has no row.
    pub fn job_summary(&self, key: &JobKey) -> Option<JobSummary> {
        self.jobs.get(key).map(|job| self.summary_of(job))
    }

    /// [`State::job_summary`] for a job of this state.
    pub fn summary_of(&self, job: &Job) -> JobSummary {
        let key = &job.key();
        let mut summary = JobSummary {
            job_id: key.id.clone(),
            namespace: key.namespace.clone(),
            create_index: job.create_index,
            modify_index: job.modify_index,
            children: Some(self.children_summary(key)),
            ..JobSummary::default()
        };
        for group in &job.task_groups {
            summary.summary.insert(group.name.clone(), TaskGroupSummary::default());
        }
        let Some(derived) = self.derived.job(key) else { return summary };
        summary.modify_index = summary.modify_index.max(derived.max_modify_index());
        summary.summary.extend(derived.groups.iter().map(|(group, counts)| (group.to_string(), counts.clone())));
        for (group, queued) in derived.latest_processed_eval().into_iter().flat_map(|e| &e.queued_allocations) {
            summary.summary.entry(group.clone()).or_default().queued = i64::try_from(*queued).unwrap_or(i64::MAX);
        }
        summary
    }
}
