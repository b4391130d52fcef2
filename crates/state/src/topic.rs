//! Watch topics, and the mapping from changes to topics.

use crate::{Change, State, Table};
use floe_model::NodeId;
use std::collections::BTreeSet;

/// A part of the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Every applied entry.
    Index,
    /// Any row of a table.
    Table(Table),
    /// One row, including its creation and deletion.
    Row(Change),
    /// The allocations of a node.
    AllocsOf(NodeId),
}

impl Topic {
    /// The topics of the changes that led from `before` to `after`. `None` means all topics.
    pub fn changed(changes: Vec<Change>, before: &State, after: &State) -> Option<BTreeSet<Topic>> {
        let mut topics = BTreeSet::from([Topic::Index]);
        for change in changes {
            if let Change::Alloc(id) = &change {
                topics.extend(after.alloc(id).or_else(|| before.alloc(id)).map(|alloc| Topic::AllocsOf(alloc.node_id.clone())));
            }
            topics.extend([Topic::Table(change.table()?), Topic::Row(change)]);
        }
        Some(topics)
    }
}
