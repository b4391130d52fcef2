//! Secondary indexes and aggregates: the rows that belong to each node and job, and totals over them.
//!
//! Every row change passes through here with the old and the new row, so that queries about a node or a job need not scan its allocations.
//! The index is never encoded; loading a snapshot rebuilds it row by row. It depends only on the rows, not on their insertion order.

mod children;
mod job;
mod node;
mod subsets;
mod variables;

use crate::{digest::Digest, encode::WorkItem, state::ServiceKey};
use floe_model::{AllocId, Allocation, Deployment, Evaluation, JobKey, KeyId, Node, NodeId, ServiceRegistration, Variable};
use imbl::{OrdMap, OrdSet};
pub(crate) use job::JobIndex;
pub(crate) use node::NodeIndex;
use std::sync::Arc;
use variables::VariableTotals;

/// All data that is derived from the tables.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Index {
    nodes: OrdMap<NodeId, Arc<NodeIndex>>,
    jobs: OrdMap<JobKey, Arc<JobIndex>>,
    services_by_alloc: OrdMap<AllocId, OrdSet<ServiceKey>>,
    variables: VariableTotals,
    children: OrdMap<JobKey, Arc<children::Children>>,
    pub(crate) subsets: subsets::Subsets,
}

/// The index entry of one node or job. Empty entries are removed.
trait IndexEntry: Clone + Default {
    fn is_empty(&self) -> bool;
}

impl Index {
    /// A node's entry; `None` if it would be empty.
    pub(crate) fn node(&self, id: &NodeId) -> Option<&NodeIndex> {
        self.nodes.get(id).map(|n| &**n)
    }

    /// A job's entry; `None` if it would be empty.
    pub(crate) fn job(&self, key: &JobKey) -> Option<&JobIndex> {
        self.jobs.get(key).map(|j| &**j)
    }

    /// The keys of an allocation's service registrations.
    pub(crate) fn services(&self, id: &AllocId) -> Option<&OrdSet<ServiceKey>> {
        self.services_by_alloc.get(id)
    }

    /// Records a node change. `new` is `None` for a removal.
    pub(crate) fn change_node(&mut self, id: &NodeId, new: Option<&Node>) {
        edit(&mut self.nodes, id.clone(), |entry| entry.reserve(new));
    }

    /// Records an allocation change. An existing allocation may have moved to another node.
    pub(crate) fn change_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        self.subsets.change_alloc(old, new);
        reindex(&mut self.jobs, Allocation::job_key, old, new, JobIndex::change_alloc);
        if !old.zip(new).is_some_and(|(old, new)| node::has_same_usage(old, new)) {
            reindex(&mut self.nodes, |a| a.node_id.clone(), old, new, NodeIndex::change_alloc);
        }
    }

    /// Returns the work items that index a batch of new, distinct allocations.
    pub(crate) fn add_allocs<'a>(&'a mut self, allocs: &'a [(Arc<Allocation>, Digest)]) -> Vec<WorkItem<'a>> {
        let Index { nodes, jobs, subsets, .. } = self;
        let add_to_jobs = || allocs.iter().for_each(|(a, _)| edit(jobs, a.job_key(), |entry| entry.change_alloc(None, Some(a))));
        let add_to_nodes = || allocs.iter().for_each(|(a, _)| edit(nodes, a.node_id.clone(), |entry| entry.change_alloc(None, Some(a))));
        let add_to_subsets = || allocs.iter().for_each(|(a, _)| subsets.change_alloc(None, Some(a)));
        vec![Box::new(add_to_jobs), Box::new(add_to_nodes), Box::new(add_to_subsets)]
    }

    /// Records an evaluation change.
    pub(crate) fn change_eval(&mut self, old: Option<&Arc<Evaluation>>, new: Option<&Arc<Evaluation>>) {
        reindex(&mut self.jobs, |eval| eval.job_key(), old, new, JobIndex::change_eval);
    }

    /// Records a deployment change.
    pub(crate) fn change_deployment(&mut self, old: Option<&Deployment>, new: Option<&Deployment>) {
        reindex(&mut self.jobs, Deployment::job_key, old, new, JobIndex::change_deployment);
    }

    /// The number of variables encrypted with a root key.
    pub(crate) fn variable_count(&self, key: &KeyId) -> usize {
        self.variables.count(key)
    }

    /// The total size of the encrypted items of all variables, in bytes.
    pub(crate) fn encrypted_bytes(&self) -> u64 {
        self.variables.bytes()
    }

    /// Records a variable change.
    pub(crate) fn change_variable(&mut self, old: Option<&Variable>, new: Option<&Variable>) {
        self.variables.change(old, new);
    }

    /// Indexes a service registration.
    pub(crate) fn add_service(&mut self, key: ServiceKey, service: &ServiceRegistration) {
        self.services_by_alloc.entry(service.alloc_id.clone()).or_default().insert(key);
    }

    /// Removes a service registration from the index.
    pub(crate) fn remove_service(&mut self, key: &ServiceKey, service: &ServiceRegistration) {
        if let Some(keys) = self.services_by_alloc.get_mut(&service.alloc_id) {
            keys.remove(key);
            if keys.is_empty() {
                self.services_by_alloc.remove(&service.alloc_id);
            }
        }
    }
}

/// Applies a row change to the entry that the row belonged to and to the one that it belongs to now; only once if they are the same.
fn reindex<K: Ord + Clone, V: IndexEntry, R>(
    map: &mut OrdMap<K, Arc<V>>,
    key: impl Fn(&R) -> K,
    old: Option<&R>,
    new: Option<&R>,
    change: impl Fn(&mut V, Option<&R>, Option<&R>),
) {
    let (from, to) = (old.map(&key), new.map(&key));
    if from == to {
        if let Some(key) = to {
            edit(map, key, |entry| change(entry, old, new));
        }
        return;
    }
    if let Some(key) = from {
        edit(map, key, |entry| change(entry, old, None));
    }
    if let Some(key) = to {
        edit(map, key, |entry| change(entry, None, new));
    }
}

fn edit<K: Ord + Clone, V: IndexEntry>(map: &mut OrdMap<K, Arc<V>>, key: K, change: impl FnOnce(&mut V)) {
    let Some(existing) = map.get_mut(&key) else {
        let mut created = V::default();
        change(&mut created);
        if !created.is_empty() {
            map.insert(key, Arc::new(created));
        }
        return;
    };
    change(Arc::make_mut(existing));
    if existing.is_empty() {
        map.remove(&key);
    }
}

/// Adds the ID of an inserted row, or removes the ID of a deleted one.
fn track_id<I: Ord + Clone>(ids: &mut OrdSet<I>, old: Option<&I>, new: Option<&I>) {
    match (old, new) {
        (None, Some(id)) => _ = ids.insert(id.clone()),
        (Some(id), None) => _ = ids.remove(id),
        _ => {}
    }
}
