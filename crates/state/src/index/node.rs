//! The per-node index: a node's allocations and their resource usage.

use super::{Derived, track};
use crate::fit::Usage;
use floe_model::{AllocId, Allocation, Node};
use imbl::OrdSet;

/// The index entry of one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OfNode {
    /// All allocations, including terminal ones.
    pub(crate) allocs: OrdSet<AllocId>,
    /// The usage of non-terminal allocations, and the node's reserved ports.
    pub(crate) usage: Usage,
}

impl Derived for OfNode {
    fn is_empty(&self) -> bool {
        self.allocs.is_empty() && self.usage.is_empty()
    }
}

impl OfNode {
    /// Updates the reserved ports. `node` is `None` if the node was removed.
    pub(super) fn reserve(&mut self, node: Option<&Node>) {
        match node {
            Some(node) => self.usage.reserve(node),
            None => self.usage.unreserve(),
        }
    }

    pub(super) fn change_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        track(&mut self.allocs, old.map(|a| &a.id), new.map(|a| &a.id));
        if let Some(old) = old.filter(|a| !a.is_terminal()) {
            self.usage.remove(old);
        }
        if let Some(new) = new.filter(|a| !a.is_terminal()) {
            self.usage.add(new);
        }
    }
}

/// Whether a change leaves the node's usage unchanged. Most changes only report that an allocation is still running.
pub(super) fn holds_the_same(old: &Allocation, new: &Allocation) -> bool {
    let over = old.is_terminal();
    old.node_id == new.node_id && over == new.is_terminal() && (over || old.allocated_resources == new.allocated_resources)
}
