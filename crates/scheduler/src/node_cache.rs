//! The schedulable nodes by datacenter and pool. Built once per version of the node table, not per evaluation.

use crate::feasible::{self, cache::FeasibilityCache};
use floe_model::{Job, Node, NodeId, NodeStatus, alloc::AllocationMetric};
use floe_state::{State, Table};
use std::{collections::BTreeMap, sync::Arc};

/// A state's schedulable nodes and their cached feasibility results.
#[derive(Debug, Default)]
pub(crate) struct NodeCache {
    /// The node table index that the cache was built from.
    index: u64,
    partitions: BTreeMap<(String, String), Partition>,
    feasibility: FeasibilityCache,
}

/// The nodes of one datacenter and pool.
#[derive(Debug, Default)]
struct Partition {
    schedulable: Vec<Arc<Node>>,
    /// The nodes that take only scratch tasks. Their cache indexes follow.
    ineligible: Vec<Arc<Node>>,
    /// The feasibility cache index of the first node.
    first_index: usize,
    /// Number of nodes, including unschedulable ones.
    total: u64,
    /// Number of ready nodes that are unschedulable because of a storage problem.
    unhealthy: u64,
}

impl NodeCache {
    pub(crate) fn new(view: &State) -> Self {
        let mut partitions: BTreeMap<(String, String), Partition> = BTreeMap::new();
        for node in view.nodes() {
            let key = (node.datacenter.clone(), feasible::pool_of(node).to_owned());
            let partition = partitions.entry(key).or_default();
            partition.total += 1;
            partition.unhealthy += u64::from(node.status == NodeStatus::Ready && !node.status_description.is_empty());
            if node.is_schedulable() {
                partition.schedulable.push(node.clone());
            } else if node.takes_scratch_tasks() && !node.is_outdated() {
                partition.ineligible.push(node.clone());
            }
        }
        let mut node_count = 0;
        for partition in partitions.values_mut() {
            partition.first_index = node_count;
            node_count += partition.schedulable.len() + partition.ineligible.len();
        }
        Self { index: view.table_index(Table::Nodes), partitions, feasibility: FeasibilityCache::new(node_count) }
    }

    /// Whether the node table is unchanged since the cache was built.
    pub(crate) fn is_current(&self, view: &State) -> bool {
        self.index == view.table_index(Table::Nodes)
    }

    /// The nodes in the job's datacenters and pool.
    pub(crate) fn candidates(&mut self, job: &Job) -> Candidates<'_> {
        // Clear a full cache, so that the checks of deleted jobs do not crowd out those of current jobs.
        if self.feasibility.is_full() {
            self.feasibility = self.feasibility.cleared();
        }
        let mut candidates = Candidates {
            partitions: &self.partitions,
            segments: Vec::new(),
            len: 0,
            unhealthy: 0,
            metric: AllocationMetric::default(),
            feasibility: &mut self.feasibility,
        };
        candidates.select(job);
        candidates
    }
}

/// The nodes that a job may use.
#[derive(Debug)]
pub(crate) struct Candidates<'a> {
    partitions: &'a BTreeMap<(String, String), Partition>,
    segments: Vec<Segment<'a>>,
    /// Number of candidates.
    pub(crate) len: usize,
    /// Number of nodes excluded by storage problems.
    pub(crate) unhealthy: u64,
    /// The base for all placement metrics: node counts by pool and datacenter.
    pub(crate) metric: AllocationMetric,
    /// Cached feasibility results for all nodes.
    pub(crate) feasibility: &'a mut FeasibilityCache,
}

/// A contiguous range of candidates.
#[derive(Debug)]
struct Segment<'a> {
    /// The position of the segment's first candidate.
    start: usize,
    /// The feasibility cache index of the first node.
    first_index: usize,
    nodes: &'a [Arc<Node>],
}

impl<'a> Candidates<'a> {
    /// Replaces the candidates with the nodes in `job`'s datacenters and pool.
    pub(crate) fn select(&mut self, job: &Job) {
        self.segments.clear();
        (self.len, self.unhealthy, self.metric) = (0, 0, AllocationMetric::default());
        self.metric.node_pool.clone_from(&job.node_pool);
        for ((datacenter, pool), partition) in self.partitions {
            if !feasible::covers_pool(job, pool) {
                continue;
            }
            self.metric.nodes_in_pool += partition.total;
            if !feasible::covers_datacenter(job, datacenter) {
                continue;
            }
            self.unhealthy += partition.unhealthy;
            *self.metric.nodes_available.entry(datacenter.clone()).or_default() += partition.schedulable.len() as u64;
            if !partition.schedulable.is_empty() {
                self.segments.push(Segment { start: self.len, first_index: partition.first_index, nodes: &partition.schedulable });
                self.len += partition.schedulable.len();
            }
            if !partition.ineligible.is_empty() && job.scratch_operation().is_some() {
                let first_index = partition.first_index + partition.schedulable.len();
                self.segments.push(Segment { start: self.len, first_index, nodes: &partition.ineligible });
                self.len += partition.ineligible.len();
            }
        }
        self.report_missing_datacenters(job);
    }

    /// The node at `i`.
    pub(crate) fn get(&self, i: usize) -> Option<&'a Arc<Node>> {
        let segment = self.segment(i)?;
        segment.nodes.get(i - segment.start)
    }

    /// The feasibility cache index of the node at `i`.
    pub(crate) fn cache_index(&self, i: usize) -> Option<usize> {
        let segment = self.segment(i)?;
        Some(segment.first_index + (i - segment.start))
    }

    fn segment(&self, i: usize) -> Option<&Segment<'a>> {
        self.segments.get(self.segments.partition_point(|s| s.start <= i).checked_sub(1)?)
    }

    /// The position of a node among the candidates.
    pub(crate) fn position(&self, id: &NodeId) -> Option<usize> {
        // Each segment is in node table order, which is sorted by ID.
        self.segments.iter().find_map(|s| s.nodes.binary_search_by(|n| n.id.cmp(id)).ok().map(|at| s.start + at))
    }

    /// Lists the job's datacenters that have no nodes in the metrics, with a count of zero. `*` is skipped.
    fn report_missing_datacenters(&mut self, job: &Job) {
        for pattern in job.datacenters.iter().filter(|p| *p != "*") {
            if !self.metric.nodes_available.keys().any(|dc| floe_model::matches_glob(pattern, dc)) {
                self.metric.nodes_available.insert(pattern.clone(), 0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_state::{Command, Entry, Stamp};

    fn state(nodes: &[(&str, &str, &str)]) -> State {
        let mut state = State::default();
        for (i, (id, dc, pool)) in (1..).zip(nodes) {
            let node = Node { id: (*id).into(), datacenter: (*dc).to_owned(), node_pool: (*pool).to_owned(), ..Node::default() };
            let command = Command::RegisterNode { node: Box::new(node) };
            state.apply(i, &Entry { stamp: Stamp::default(), command });
        }
        state
    }

    #[test]
    fn nodes_are_found_by_datacenter_and_pool() {
        let mut cache = NodeCache::new(&state(&[("a", "dc1", ""), ("b", "dc2", ""), ("c", "dc1", "gpu"), ("d", "dc1", "default")]));
        let mut ids = |datacenters: &[&str], pool: &str| {
            let job =
                Job { datacenters: datacenters.iter().map(|d| (*d).to_owned()).collect(), node_pool: pool.to_owned(), ..Job::default() };
            let c = cache.candidates(&job);
            let by_index: Vec<String> = (0..c.len).map(|i| c.get(i).unwrap().id.to_string()).collect();
            assert!(c.get(c.len).is_none());
            assert!((0..c.len).all(|i| c.position(&c.get(i).unwrap().id) == Some(i)) && c.position(&"zz".into()).is_none());
            (by_index.join(" "), c.metric.nodes_in_pool)
        };
        assert_eq!(ids(&["*"], "default"), ("a d b".to_owned(), 3));
        assert_eq!(ids(&[], ""), ("a d b".to_owned(), 3));
        assert_eq!(ids(&["dc1"], "all"), ("a d c".to_owned(), 4));
        assert_eq!(ids(&["dc2"], "gpu"), (String::new(), 1));
        assert_eq!(ids(&["dc3"], "none"), (String::new(), 0));
    }

    #[test]
    fn missing_datacenters_are_reported() {
        let mut cache = NodeCache::new(&state(&[("a", "dc1", "")]));
        let job = Job { datacenters: vec!["dc1".to_owned(), "eu-*".to_owned()], ..Job::default() };
        assert_eq!(cache.candidates(&job).metric.nodes_available, [("dc1".to_owned(), 1), ("eu-*".to_owned(), 0)].into());
    }
}
