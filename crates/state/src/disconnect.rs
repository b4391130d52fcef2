//! Rules for the allocations of nodes that miss their heartbeats.
//!
//! | event | allocation that its disconnect [`Policy`] keeps | any other allocation |
//! |---|---|---|
//! | the node misses its heartbeat | `unknown`; the scheduler may place a replacement alongside it | `lost`, and replaced |
//! | `lost_after` passes | `lost`, unless `replace = false` | |
//! | the node registers again | `unknown` until the node reports it | adopted (back to `unknown`) if it has no replacement, else stopped |
//! | the node reports it | `disconnect.reconcile` stops it or its replacement | keeps running |
//!
//! A node is `disconnected` until the longest `lost_after` of its allocations has passed, then `down`.

use crate::State;
use crate::versions;
use floe_model::{AllocClientStatus, Allocation, Job, Nanos, Node, NodeId, NodeStatus, Timestamp, disconnect::Policy};
use std::sync::Arc;

/// How long an unreachable node has had its current status. The status time is stored in whole seconds, so the result may be up to a second
/// too short, but never too long.
pub fn downtime(node: &Node, now: Timestamp) -> Nanos {
    now.since(Timestamp(node.status_updated_at.saturating_add(1).saturating_mul(1_000_000_000))).max(Nanos::ZERO)
}

impl State {
    /// The status of a node that has been unreachable for `downtime`.
    pub fn status_after_downtime(&self, node: &NodeId, downtime: Nanos) -> NodeStatus {
        let waits = |a: &Arc<Allocation>| !a.is_terminal() && downtime < Policy::of(a).lost_after;
        if self.cluster_version() >= versions::DISCONNECTS && self.allocs_of_node(node).any(waits) {
            NodeStatus::Disconnected
        } else {
            NodeStatus::Down
        }
    }

    /// A node's `unknown` allocations that must be marked lost once it has been unreachable for `downtime`.
    pub fn expired_allocs(&self, node: &NodeId, downtime: Nanos) -> Vec<Arc<Allocation>> {
        let unknown = self.allocs_of_node(node).filter(|a| a.client_status == AllocClientStatus::Unknown && !a.is_server_terminal());
        unknown.filter(|a| !Policy::of(a).stays_unknown(downtime)).cloned().collect()
    }

    /// Whether a node is down, disconnected or purged.
    pub fn is_unreachable(&self, node: &NodeId) -> bool {
        self.node(node).is_none_or(|n| n.status.is_unreachable())
    }

    /// Whether a lost allocation would keep running if its node returned now: its job still has its group, and no other allocation has
    /// taken its name.
    pub fn would_adopt(&self, alloc: &Allocation) -> bool {
        if !alloc.is_adoptable() {
            return false;
        }
        let is_same = |job: &&Arc<Job>| alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index);
        let Some(job) = self.job(&alloc.job_key()).filter(is_same) else { return false };
        !job.stop && job.group(&alloc.task_group).is_some() && (job.job_type.is_system() || self.replacement_of(alloc).is_none())
    }

    /// The allocation of a service or batch job that has replaced `alloc`. It is looked up by name, because garbage collection breaks
    /// `next_allocation` chains.
    pub(crate) fn replacement_of(&self, alloc: &Allocation) -> Option<Arc<Allocation>> {
        let key = alloc.job_key();
        let others = self.allocs_of_job(&key).filter(|a| a.name == alloc.name && a.id != alloc.id && a.next_allocation.is_empty());
        others
            .filter(|a| !a.is_terminal() || a.create_index > alloc.create_index)
            .max_by_key(|a| (!a.is_terminal(), a.create_index))
            .cloned()
    }
}
