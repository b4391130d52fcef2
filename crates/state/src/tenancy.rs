//! Namespaces, node pools and the scheduler's settings. Built-in values have no rows, so upgraded and restored clusters have them too.

use crate::State;
use crate::versions;
use floe_model::{
    Allocation, Job, JobStatus, Namespace,
    ids::{ALL_NODE_POOL, DEFAULT_NAMESPACE, DEFAULT_NODE_POOL},
    scheduler_config::{PreemptionConfig, SchedulerConfig},
    tenancy::{NamespaceSpec, NodePool},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The maximum number of namespaces, and separately of node pools.
pub const MAX_ENTRIES: usize = 10_000;

/// A change of a namespace, a node pool or the scheduler's settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TenancyChange {
    /// Creates or replaces a namespace.
    PutNamespace(NamespaceSpec),
    /// Deletes an unused namespace.
    DeleteNamespace(Namespace),
    /// Creates or replaces a node pool.
    PutNodePool(NodePool),
    /// Deletes an unused node pool.
    DeleteNodePool(String),
    /// Replaces the scheduler's settings.
    SetScheduler {
        /// The new settings.
        config: SchedulerConfig,
        /// The modify index that the current settings must have.
        cas: Option<u64>,
    },
}

/// Why a [`TenancyChange`] was refused. Objects are described by kind and name, such as `namespace "apps"`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TenancyRefusal {
    /// A job or volume names a namespace that does not exist.
    #[error("namespace {0:?} does not exist: create it with floe namespace apply")]
    UnknownNamespace(Namespace),
    /// The object to delete does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The object is built in.
    #[error("{0} is built in and cannot be {1}")]
    BuiltIn(String, String),
    /// The object (first field) still has contents (second field). Nomad's Terraform provider retries if the message contains "has
    /// non-terminal" or "has nodes".
    #[error("cannot delete {0}: it has {1}")]
    InUse(String, String),
    /// The table is at [`MAX_ENTRIES`].
    #[error("the cluster already has {MAX_ENTRIES} {0}: delete some first")]
    TooMany(String),
    /// The check-and-set index did not match.
    #[error("the scheduler configuration has another modify index")]
    Conflict,
}

impl State {
    /// The namespace, if it exists.
    pub fn namespace(&self, name: &Namespace) -> Option<Arc<NamespaceSpec>> {
        let built_in = || NamespaceSpec { name: name.clone(), description: "Default namespace".to_owned(), ..NamespaceSpec::default() };
        self.namespaces.get(name).cloned().or_else(|| (*name == DEFAULT_NAMESPACE).then(|| Arc::new(built_in())))
    }

    /// All namespaces, the default one first.
    pub fn namespaces(&self) -> impl Iterator<Item = Arc<NamespaceSpec>> {
        let others = self.namespaces.values().filter(|namespace| namespace.name != DEFAULT_NAMESPACE).cloned();
        self.namespace(&DEFAULT_NAMESPACE.into()).into_iter().chain(others)
    }

    /// Checks that jobs and volumes can be created in a namespace.
    ///
    /// # Errors
    /// When it does not exist.
    pub fn require_namespace(&self, name: &Namespace) -> Result<(), TenancyRefusal> {
        let exists = name.is_empty() || *name == DEFAULT_NAMESPACE || self.namespaces.contains_key(name);
        if exists { Ok(()) } else { Err(TenancyRefusal::UnknownNamespace(name.clone())) }
    }

    /// All node pools by name: stored pools, built-in pools, and pools that exist only because a node refers to them.
    pub fn node_pools(&self) -> BTreeMap<&str, Arc<NodePool>> {
        let mut pools: BTreeMap<_, _> = self.node_pools.values().map(|pool| (pool.name.as_str(), pool.clone())).collect();
        let node_named = self.nodes().map(|node| (node.node_pool.as_str(), "")).filter(|(name, _)| !name.is_empty());
        for (name, description) in
            [(ALL_NODE_POOL, "Every node"), (DEFAULT_NODE_POOL, "Nodes that name no pool")].into_iter().chain(node_named)
        {
            let implicit = || Arc::new(NodePool { name: name.to_owned(), description: description.to_owned(), ..NodePool::default() });
            pools.entry(name).or_insert_with(implicit);
        }
        pools
    }

    fn live_jobs_reason(&self, matches: impl Fn(&Job) -> bool) -> Option<String> {
        self.jobs().any(|job| job.status != JobStatus::Dead && matches(job)).then(|| "non-terminal jobs".to_owned())
    }

    /// What keeps a namespace from being deleted, if anything.
    pub(crate) fn namespace_user(&self, name: &Namespace) -> Option<String> {
        // The allocations of a purged job count as stopping even before the scheduler has marked them.
        let is_stopping = |alloc: &Allocation| {
            self.cluster_version() >= versions::DELETE_WHILE_STOPPING && (alloc.is_terminal() || self.job(&alloc.job_key()).is_none())
        };
        let is_running = |alloc: &Allocation| alloc.namespace == *name && !alloc.client_status.is_terminal() && !is_stopping(alloc);
        self.live_jobs_reason(|job| job.namespace == *name)
            .or_else(|| {
                self.allocs().find(|alloc| is_running(alloc)).map(|alloc| format!("non-terminal allocations, such as {}", alloc.id))
            })
            .or_else(|| self.variables().find(|v| v.key.namespace == *name).map(|v| format!("variable {:?}", v.key.path)))
            .or_else(|| self.csi_volumes().find(|v| v.namespace == *name).map(|v| format!("volume {:?}", v.id)))
            .or_else(|| self.host_volumes().find(|v| v.namespace == *name).map(|v| format!("volume {:?}", v.name)))
            .or_else(|| {
                self.running_data_operations()
                    .find(|o| o.volume.namespace == *name)
                    .map(|o| format!("a running {} of {}", o.kind, o.volume))
            })
    }

    /// What keeps a node pool from being deleted, if anything.
    pub(crate) fn node_pool_user(&self, name: &str) -> Option<String> {
        let nodes = self.nodes().any(|node| node.node_pool == name).then(|| "nodes".to_owned());
        nodes.or_else(|| self.live_jobs_reason(|job| job.node_pool == name))
    }

    /// The cluster's scheduler settings.
    pub fn scheduler_config(&self) -> SchedulerConfig {
        let initial = || SchedulerConfig {
            preemption: PreemptionConfig { system: self.cluster_version() >= versions::TENANCY, ..PreemptionConfig::default() },
            memory_oversubscription: true,
            ..SchedulerConfig::default()
        };
        self.scheduler_config.as_ref().map_or_else(initial, |config| (**config).clone())
    }

    /// The scheduler settings for a job: the cluster's, with the overrides of the job's pool.
    pub fn scheduler_config_for(&self, job: &Job) -> SchedulerConfig {
        let mut config = self.scheduler_config();
        if let Some(pool) = self.node_pools.get(&job.node_pool).and_then(|pool| pool.scheduler.as_ref()) {
            config.algorithm = pool.algorithm.parse().ok().filter(|_| !pool.algorithm.is_empty()).unwrap_or(config.algorithm);
            config.memory_oversubscription = pool.memory_oversubscription.unwrap_or(config.memory_oversubscription);
        }
        config
    }
}
