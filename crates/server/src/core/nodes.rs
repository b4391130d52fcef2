//! Transport-independent handling of node requests: registration, heartbeats, allocation reports and desired allocations.

use super::{Server, ServerError, reports::ReportError};
use floe_api::rpc::{Desired, Lease, Report};
use floe_model::{AllocId, Allocation, Node, NodeId, Timestamp};
use floe_state::{Command, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Validates and normalizes a node's registration before it enters the state.
pub(crate) fn validate(mut node: Node) -> Result<Node, String> {
    let missing = [("id", node.id.is_empty()), ("name", node.name.is_empty()), ("datacenter", node.datacenter.is_empty())];
    if let Some((field, _)) = missing.into_iter().find(|(_, empty)| *empty) {
        return Err(format!("register node: {field} is missing"));
    }
    node.restarting = false;
    if node.node_pool.is_empty() {
        floe_model::ids::DEFAULT_NODE_POOL.clone_into(&mut node.node_pool);
    }
    Ok(node)
}

impl Server {
    /// Registers a node, on the leader. Returns its lease, or `None` if this server is no longer the leader.
    ///
    /// # Errors
    /// If the registration was not committed.
    pub async fn register(&self, node: Node) -> Result<Option<Lease>, ServerError> {
        let id = node.id.clone();
        let before = self.view().node(&id).filter(|n| n.status.is_unreachable()).cloned();
        // Count the registration as a heartbeat now, because the write may take long.
        self.lease(id.clone(), false);
        self.propose(Command::RegisterNode { node: Box::new(node) }).await?;
        if let Some(before) = before {
            tracing::info!(node = %id, name = before.name, "node reconnected; it was {}", before.status);
        }
        Ok(self.lease(id, false))
    }

    /// Handles a node's heartbeat. Returns its lease, which may require it to register again, or `None` if this server is not the leader.
    pub async fn heartbeat(&self, id: NodeId) -> Option<Lease> {
        let view = self.view();
        // An unreachable node must register again, so that its capabilities are refreshed and its jobs are evaluated. So must a node whose
        // row comes from a restored snapshot, because that row and its allocations may be out of date.
        let restored = view.restored().index;
        let known =
            view.node(&id).is_some_and(|n| !n.status.is_unreachable() && !n.restarting && (restored == 0 || n.modify_index > restored));
        // Servers of an earlier cluster version dropped what the node reported about its volumes.
        let lacks_report = view.node(&id).is_some_and(|node| view.lacks_report_of(node));
        self.lease(id, !known || lacks_report)
    }

    fn lease(&self, id: NodeId, unknown: bool) -> Option<Lease> {
        let is_leading = self.is_leader() && !self.stopping().is_cancelled();
        let ttl_ms = if unknown { 0 } else { is_leading.then(|| self.leader().heartbeat(id))? };
        Some(Lease { ttl_ms, unknown, servers: self.rpc_addresses() })
    }

    /// Commits a node's allocation report, and returns its index.
    ///
    /// # Errors
    /// If it was not committed. The node then sends it again.
    pub async fn submit_report(&self, report: Report) -> Result<u64, ReportError> {
        self.reports().write(report, None).await
    }
}

/// The allocations that have been sent to one node, by this server or another, and the changes that wait to be sent.
///
/// A stop is withheld while the allocation may keep running ([`State::may_keep_running`]). The update that marks an allocation lost is
/// withheld while the allocation has no replacement and so can resume, because the stream may reach a node before it has registered again.
#[derive(Clone, Debug, Default)]
pub struct SentAllocs {
    /// The node's list once it has received `unsent`.
    known: BTreeMap<AllocId, u64>,
    /// `None` for a removal.
    unsent: BTreeMap<AllocId, Option<Arc<Allocation>>>,
    withheld: BTreeSet<AllocId>,
    /// The index of the newest state that was compared. Older states are ignored.
    index: u64,
    is_first: bool,
}

/// The changes between two updates of a node.
pub(crate) struct AllocChanges {
    pub(crate) index: u64,
    pub(crate) is_first: bool,
    pub(crate) changed: Vec<Arc<Allocation>>,
    pub(crate) removed: Vec<AllocId>,
}

impl SentAllocs {
    /// Starts from the allocations that the node already knows, with their modify indexes, as of state index `index`.
    pub fn new(known: BTreeMap<AllocId, u64>, index: u64) -> Self {
        Self { known, index, is_first: true, ..Self::default() }
    }

    /// Accepts `latest`, the result of a linearizable read, even if the node has seen a higher index. That happens when the log has lost
    /// entries, as in a recovery from quorum loss.
    pub fn rewind_to(&mut self, latest: &State) {
        self.index = self.index.min(latest.index());
    }

    /// Compares all of the node's allocations, and returns its next update, or `None` if it is up to date.
    pub fn next_update(&mut self, state: &State, node: &NodeId, now: Timestamp) -> Option<Desired> {
        (self.compare_all(state, node, now) && self.has_update()).then(|| self.take_whole())
    }

    /// Whether `state` is older than what the node has.
    pub(crate) fn is_ahead_of(&self, state: &State) -> bool {
        state.index() < self.index
    }

    /// Compares all of the node's allocations. Returns false if `state` is too old for that.
    pub(crate) fn compare_all(&mut self, state: &State, node: &NodeId, now: Timestamp) -> bool {
        if self.is_ahead_of(state) {
            return false;
        }
        self.index = state.index();
        self.withheld.clear();
        let mut previous = std::mem::take(&mut self.known);
        let allocs = state.stored_allocs_of_node(node);
        self.known = allocs.map(|alloc| (alloc.id.clone(), self.compare(state, alloc, previous.remove(&alloc.id), now))).collect();
        self.unsent.extend(previous.into_keys().map(|id| (id, None)));
        true
    }

    /// Compares the allocations `ids` and the withheld ones. No other may have changed since the last comparison. Returns false if
    /// `state` is too old to decide about the withheld ones.
    pub(crate) fn compare_some(&mut self, state: &State, node: &NodeId, ids: Vec<AllocId>, now: Timestamp) -> bool {
        if self.is_ahead_of(state) {
            return self.withheld.is_empty();
        }
        self.index = state.index();
        for id in std::mem::take(&mut self.withheld).into_iter().chain(ids) {
            if let Some(alloc) = state.alloc(&id).filter(|alloc| alloc.node_id == *node) {
                let index = self.compare(state, alloc, self.known.get(&id).copied(), now);
                self.known.insert(id, index);
            } else if self.known.remove(&id).is_some() {
                self.unsent.insert(id, None);
            }
        }
        true
    }

    /// Queues or withholds the allocation if the node's copy differs. Returns the index that the node will have.
    fn compare(&mut self, state: &State, alloc: &Arc<Allocation>, known: Option<u64>, now: Timestamp) -> u64 {
        match known {
            Some(index) if index == alloc.alloc_modify_index => index,
            Some(index) if alloc.is_adoptable() || state.may_keep_running(alloc, now) => {
                self.withheld.insert(alloc.id.clone());
                index
            }
            _ => {
                self.unsent.insert(alloc.id.clone(), Some(alloc.clone()));
                alloc.alloc_modify_index
            }
        }
    }

    pub(crate) fn has_update(&self) -> bool {
        self.is_first || !self.unsent.is_empty()
    }

    /// The node's list after the last update.
    pub(crate) fn list(&self) -> &BTreeMap<AllocId, u64> {
        &self.known
    }

    /// Takes the next update, as changes.
    pub(crate) fn take_changes(&mut self) -> AllocChanges {
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        for (id, alloc) in std::mem::take(&mut self.unsent) {
            match alloc {
                Some(alloc) => changed.push(alloc),
                None => removed.push(id),
            }
        }
        AllocChanges { index: self.index, is_first: std::mem::take(&mut self.is_first), changed, removed }
    }

    /// Takes the next update, with the whole list.
    pub(crate) fn take_whole(&mut self) -> Desired {
        let AllocChanges { index, changed, .. } = self.take_changes();
        Desired { index, allocs: self.known.clone(), changed: changed.into_iter().map(Arc::unwrap_or_clone).collect() }
    }
}
