//! Takes a node out of scheduling while its client reports a storage problem.

use super::writer::Writer;
use crate::versions;
use floe_model::{Node, node::STORAGE_PROBLEM};

impl Writer<'_> {
    /// Sets a registering node's status description to its reported storage problem, and adds a node event if that changed. Returns whether
    /// the node has recovered.
    pub(super) fn record_problem(&self, node: &mut Node, old: Option<&Node>) -> bool {
        let problem = node.attributes.get(STORAGE_PROBLEM).filter(|_| self.state.cluster_version() >= versions::STORAGE_PROBLEMS_SINCE);
        node.status_description = problem.cloned().unwrap_or_default();
        if node.status_description == old.map_or("", |old| old.status_description.as_str()) {
            return false;
        }
        let recovers = node.status_description.is_empty();
        let message = if recovers { "Node is healthy again".to_owned() } else { format!("Node is unhealthy: {}", node.status_description) };
        node.push_event(self.node_event(&message, "Storage"));
        recovers
    }
}
