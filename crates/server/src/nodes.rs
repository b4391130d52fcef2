//! Transport-independent handling of node requests: registration, heartbeats, allocation reports and desired allocations.

use crate::{
    reports::ReportError,
    server::{Server, ServerError},
};
use floe_api::rpc::{Desired, Lease, Report};
use floe_model::{AllocId, Node, NodeId, Timestamp};
use floe_state::{Change, Command, State, Topic};
use std::collections::BTreeMap;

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
        self.leader().heartbeat(id.clone()).await;
        self.propose(Command::RegisterNode { node: Box::new(node) }).await?;
        if let Some(before) = before {
            tracing::info!(node = %id, name = before.name, "node reconnected; it was {}", before.status);
        }
        Ok(self.lease(id, false).await)
    }

    /// Handles a node's heartbeat. Returns its lease, which may require it to register again, or `None` if this server is not the leader.
    pub async fn heartbeat(&self, id: NodeId) -> Option<Lease> {
        let view = self.view();
        // An unreachable node must register again, so that its capabilities are refreshed and its jobs are evaluated. So must a node whose
        // row comes from a restored snapshot, because that row and its allocations may be out of date.
        let restored = view.restored().index;
        let known =
            view.node(&id).is_some_and(|n| !n.status.is_unreachable() && !n.restarting && (restored == 0 || n.modify_index > restored));
        self.lease(id, !known).await
    }

    async fn lease(&self, id: NodeId, unknown: bool) -> Option<Lease> {
        let ttl_ms = if unknown { 0 } else { self.leader().heartbeat(id).await? };
        Some(Lease { ttl_ms, unknown, servers: self.rpc_addresses() })
    }

    /// Commits a node's allocation report, and returns its index.
    ///
    /// # Errors
    /// If it was not committed. The node then sends it again.
    pub async fn submit_report(&self, report: Report) -> Result<u64, ReportError> {
        self.reports().write(report).await
    }
}

/// The allocations that have been sent to one node, by this server or another.
#[derive(Clone, Debug, Default)]
pub struct SentAllocs {
    known: BTreeMap<AllocId, u64>,
    min_index: u64,
    is_first: bool,
}

impl SentAllocs {
    /// Starts from the allocations that the node already knows, with their modify indexes, as of state index `index`.
    pub fn new(known: BTreeMap<AllocId, u64>, index: u64) -> Self {
        Self { known, min_index: index, is_first: true }
    }

    /// The topics whose changes can produce an update after `state`.
    pub(crate) fn topics(&self, state: &State, node: &NodeId) -> Vec<Topic> {
        // Watch every change while this server lags behind the node, or while an allocation waits for its replacement, which may be on any
        // node.
        if state.index() < self.min_index || state.allocs_of_node(node).any(|alloc| state.awaits_successor(alloc)) {
            return vec![Topic::Index];
        }
        vec![Topic::AllocsOf(node.clone()), Topic::Row(Change::Node(node.clone()))]
    }

    /// Returns the node's next update, or `None` if it is up to date.
    ///
    /// A stop is withheld while the allocation may keep running ([`State::may_keep_running`]). The update that marks an allocation lost is
    /// withheld while the allocation has no replacement and so can resume, because the stream may reach a node before it has registered
    /// again.
    pub fn next_update(&mut self, state: &State, node: &NodeId, now: Timestamp) -> Option<Desired> {
        if state.index() < self.min_index {
            return None;
        }
        let mut desired = Desired { index: state.index(), ..Desired::default() };
        for alloc in state.stored_allocs_of_node(node) {
            let known = self.known.get(&alloc.id);
            let index = known
                .filter(|_| alloc.is_adoptable() || state.may_keep_running(alloc, now))
                .map_or(alloc.alloc_modify_index, |index| *index);
            if known != Some(&index) {
                desired.changed.push((**alloc).clone());
            }
            desired.allocs.insert(alloc.id.clone(), index);
        }
        if !self.is_first && desired.allocs == self.known {
            return None;
        }
        self.known.clone_from(&desired.allocs);
        self.is_first = false;
        Some(desired)
    }
}
