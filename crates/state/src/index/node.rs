//! The per-node index: a node's allocations and their resource usage.

use super::{IndexEntry, track_id};
use crate::fit::Usage;
use floe_model::{AllocId, Allocation, Node};
use imbl::OrdSet;

/// The index entry of one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NodeIndex {
    /// All allocations, including terminal ones.
    pub(crate) allocs: OrdSet<AllocId>,
    /// The usage of non-terminal allocations, and the node's reserved ports.
    pub(crate) usage: Usage,
}

impl IndexEntry for NodeIndex {
    fn is_empty(&self) -> bool {
        self.allocs.is_empty() && self.usage.is_empty()
    }
}

impl NodeIndex {
    /// Updates the reserved ports. `node` is `None` if the node was removed.
    pub(super) fn reserve(&mut self, node: Option<&Node>) {
        match node {
            Some(node) => self.usage.reserve(node),
            None => self.usage.unreserve(),
        }
    }

    pub(super) fn change_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        track_id(&mut self.allocs, old.map(|a| &a.id), new.map(|a| &a.id));
        if let Some(old) = old.filter(|a| !a.is_terminal()) {
            self.usage.remove(old);
        }
        if let Some(new) = new.filter(|a| !a.is_terminal()) {
            self.usage.add(new);
        }
    }
}

/// Whether a change leaves the node's usage unchanged. Most changes only report that an allocation is still running.
pub(super) fn has_same_usage(old: &Allocation, new: &Allocation) -> bool {
    let was_terminal = old.is_terminal();
    old.node_id == new.node_id && was_terminal == new.is_terminal() && (was_terminal || old.allocated_resources == new.allocated_resources)
}
