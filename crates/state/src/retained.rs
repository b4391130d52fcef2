//! Failed allocations that are kept for their events and logs after they were due for garbage collection.
//!
//! [`State::allocs_of_job`] and [`State::allocs_of_node`] leave them out, so that scheduling proceeds as if they had been collected.

use crate::State;
use floe_model::{Allocation, JobKey, NodeId};
use std::sync::Arc;

impl State {
    /// A job's allocations, including retained ones. For display; not for scheduling.
    pub fn stored_allocs_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        self.derived.job(key).into_iter().flat_map(|j| &j.allocs).filter_map(|a| self.allocs.get(a))
    }

    /// A node's allocations, including retained ones. For display and for the node itself; not for scheduling.
    pub fn stored_allocs_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.derived.node(id).into_iter().flat_map(|n| &n.allocs).filter_map(|a| self.allocs.get(a))
    }

    /// Whether the job has allocations and all of them are retained.
    pub(crate) fn has_only_retained_allocs(&self, key: &JobKey) -> bool {
        self.allocs_of_job(key).next().is_none() && self.stored_allocs_of_job(key).next().is_some()
    }
}
