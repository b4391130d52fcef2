//! The state with the plan so far applied on top: each node's load if the plan were committed now.

use floe_model::{
    AllocId, Allocation, Job, JobKey, Node, NodeId,
    host_volume::{AccessMode, used_by},
};
use floe_state::{State, fit::Usage, plan::Stop};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A state snapshot plus the changes planned so far.
pub(crate) struct ProposedState<'a> {
    view: &'a State,
    stopped: BTreeSet<AllocId>,
    stops: Vec<Stop>,
    /// The nodes on which stops and preemptions freed capacity, in order.
    freed: Vec<NodeId>,
    placements: Vec<Allocation>,
    updates: Vec<Allocation>,
    /// The nodes that run the job or that the plan changes.
    nodes: BTreeMap<NodeId, NodeOverlay>,
    /// The usage of a node without allocations.
    empty_usage: Usage,
}

/// Planned changes to a node, and the job's allocation counts there.
#[derive(Debug, Default)]
struct NodeOverlay {
    /// The proposed usage; `None` if the plan does not change it.
    usage: Option<Usage>,
    /// The counts of siblings (allocations of the job being scheduled) by group, without zero entries.
    siblings: BTreeMap<String, u32>,
}

/// A node's proposed load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLoad<'b> {
    /// Resources and ports in use.
    pub(crate) usage: &'b Usage,
    siblings: Option<&'b BTreeMap<String, u32>>,
}

impl NodeLoad<'_> {
    /// Number of the scheduled job's allocations of `group` on the node.
    pub(crate) fn siblings(&self, group: &str) -> u32 {
        self.siblings.and_then(|s| s.get(group)).copied().unwrap_or(0)
    }
    /// Whether the node has any allocation of the scheduled job.
    pub(crate) fn has_job(&self) -> bool {
        self.siblings.is_some_and(|s| !s.is_empty())
    }
}

impl<'a> ProposedState<'a> {
    pub(crate) fn new(view: &'a State, job: &JobKey) -> Self {
        let mut proposed = Self {
            view,
            stopped: BTreeSet::new(),
            stops: Vec::new(),
            freed: Vec::new(),
            placements: Vec::new(),
            updates: Vec::new(),
            nodes: BTreeMap::new(),
            empty_usage: Usage::default(),
        };
        for alloc in view.allocs_of_job(job).filter(|a| !a.is_terminal()) {
            proposed.nodes.entry(alloc.node_id.clone()).or_default().add_sibling(&alloc.task_group);
        }
        proposed
    }

    /// The proposed load of `node`.
    pub(crate) fn load(&self, node: &Node) -> NodeLoad<'_> {
        let overlay = self.nodes.get(&node.id);
        let usage = overlay.and_then(|n| n.usage.as_ref()).or_else(|| self.view.usage_of_node(&node.id));
        NodeLoad { usage: usage.unwrap_or(&self.empty_usage), siblings: overlay.map(|n| &n.siblings) }
    }

    fn add_load(&mut self, alloc: &Allocation) {
        let overlay = self.nodes.entry(alloc.node_id.clone()).or_default();
        overlay.usage_mut(self.view, &alloc.node_id).add(alloc);
        overlay.add_sibling(&alloc.task_group);
    }

    fn remove_load(&mut self, alloc: &Allocation) {
        let overlay = self.nodes.entry(alloc.node_id.clone()).or_default();
        overlay.usage_mut(self.view, &alloc.node_id).remove(alloc);
        overlay.remove_sibling(&alloc.task_group);
    }

    /// Stops an existing allocation and frees its resources.
    pub(crate) fn stop(&mut self, alloc: &Allocation, stop: Stop) {
        if self.stopped.insert(alloc.id.clone()) {
            if !alloc.is_terminal() {
                self.remove_load(alloc);
            }
            self.stops.push(stop);
            self.freed.push(alloc.node_id.clone());
        }
    }

    /// Reverts the last stop, because its replacement could not be placed.
    pub(crate) fn undo_stop(&mut self, alloc: &Allocation) {
        if self.stops.pop_if(|s| s.id == alloc.id).is_some() {
            self.freed.pop();
            self.stopped.remove(&alloc.id);
            if !alloc.is_terminal() {
                self.add_load(alloc);
            }
        }
    }

    /// Frees the resources of another job's allocation.
    pub(crate) fn evict(&mut self, alloc: &Allocation) {
        self.stopped.insert(alloc.id.clone());
        self.nodes.entry(alloc.node_id.clone()).or_default().usage_mut(self.view, &alloc.node_id).remove(alloc);
    }

    /// Reverts [`ProposedState::evict`].
    pub(crate) fn undo_evict(&mut self, alloc: &Allocation) {
        self.stopped.remove(&alloc.id);
        self.nodes.entry(alloc.node_id.clone()).or_default().usage_mut(self.view, &alloc.node_id).add(alloc);
    }

    /// Records the evicted allocations on the last placement, and marks its node as freed, since the evictions may have freed more than the
    /// placement needs.
    pub(crate) fn record_preemption(&mut self, victims: &[&Allocation]) {
        if let Some(placement) = self.placements.last_mut() {
            placement.preempted_allocations = victims.iter().map(|victim| victim.id.clone()).collect();
            self.freed.push(placement.node_id.clone());
        }
    }

    /// Adds an allocation to the job's allocation count on its node, or removes it, without changing the node's usage.
    pub(crate) fn count_sibling(&mut self, alloc: &Allocation, is_counted: bool) {
        let overlay = self.nodes.entry(alloc.node_id.clone()).or_default();
        if is_counted { overlay.add_sibling(&alloc.task_group) } else { overlay.remove_sibling(&alloc.task_group) }
    }

    /// Places a new allocation.
    pub(crate) fn place(&mut self, alloc: Allocation) {
        self.add_load(&alloc);
        self.placements.push(alloc);
    }

    /// The new allocations.
    pub(crate) fn placements(&self) -> &[Allocation] {
        &self.placements
    }

    /// Updates an allocation in place. Its resources do not change.
    pub(crate) fn update(&mut self, alloc: Allocation) {
        self.updates.push(alloc);
    }

    /// The volumes that a node's proposed allocations use, excluding allocation `except`. `job` is the job being scheduled.
    pub(crate) fn volumes_of(&self, node: &NodeId, job: &Job, except: &AllocId) -> Vec<(String, AccessMode)> {
        let remains = |a: &&Arc<Allocation>| !a.is_terminal() && a.id != *except && !self.stopped.contains(&a.id);
        let existing = self.view.allocs_of_node(node).filter(remains).filter_map(|a| Some(used_by(a.job.as_deref()?, a)));
        let placed = self.placements.iter().filter(|a| a.node_id == *node).map(|a| used_by(a.job.as_deref().unwrap_or(job), a));
        existing.chain(placed).flatten().collect()
    }

    /// Why a new allocation cannot have its CSI volumes on `node`.
    pub(crate) fn csi_filter_reason(&self, requester: floe_state::host_volumes::PendingAlloc<'_>, node: &Node) -> Option<String> {
        self.view.csi_filter_reason(requester, node, &self.placements, &|id| self.stopped.contains(id))
    }

    /// The nodes on which stops and preemptions freed capacity, in order.
    pub(crate) fn freed(&self) -> &[NodeId] {
        &self.freed
    }

    /// Whether the plan stops this allocation.
    pub(crate) fn is_stopped(&self, id: &AllocId) -> bool {
        self.stopped.contains(id)
    }

    /// Returns the stops, and the placements followed by the in-place updates.
    pub(crate) fn finish(self) -> (Vec<Stop>, Vec<Allocation>) {
        let mut placements = self.placements;
        placements.extend(self.updates);
        (self.stops, placements)
    }
}

impl NodeOverlay {
    /// The proposed usage, copied from the state on first access.
    fn usage_mut(&mut self, view: &State, id: &NodeId) -> &mut Usage {
        self.usage.get_or_insert_with(|| view.usage_of_node(id).cloned().unwrap_or_default())
    }

    /// Counts an allocation of the scheduled job.
    fn add_sibling(&mut self, group: &str) {
        match self.siblings.get_mut(group) {
            Some(n) => *n += 1,
            None => _ = self.siblings.insert(group.to_owned(), 1),
        }
    }

    /// Removes an allocation of the scheduled job from the count.
    fn remove_sibling(&mut self, group: &str) {
        if let Some(n) = self.siblings.get_mut(group) {
            *n -= 1;
            if *n == 0 {
                self.siblings.remove(group);
            }
        }
    }
}
