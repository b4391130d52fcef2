//! Node drains and scheduling eligibility: commands, refusals and queries.

use crate::State;
use floe_model::{AllocId, Allocation, EvalStatus, Nanos, NodeId, StringMap, Timestamp, node::DrainStrategy};
use serde::{Deserialize, Serialize};

/// The key of a drain's meta with the time after its completion at which the node becomes eligible again.
pub const ELIGIBLE_AFTER_KEY: &str = "floe.eligible_after";

/// See [`crate::Command::Drain`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainChange {
    /// Sets whether new allocations may be placed on a node.
    SetEligible {
        /// The node.
        node: NodeId,
        /// Whether the node is eligible.
        eligible: bool,
    },
    /// Starts draining a node, or updates the settings of a drain in progress.
    Begin {
        /// The node.
        node: NodeId,
        /// How long allocations may take to migrate before they are stopped. Zero means no deadline; a negative value stops them
        /// immediately.
        deadline: Nanos,
        /// Leave system jobs running.
        ignore_system_jobs: bool,
        /// User-supplied metadata.
        meta: StringMap,
    },
    /// Cancels a drain. The remaining allocations stay on the node.
    Cancel {
        /// The node.
        node: NodeId,
        /// Whether to make the node eligible again.
        eligible: bool,
        /// User-supplied metadata.
        meta: StringMap,
    },
    /// Marks the next allocations for migration. Proposed by the leader.
    Move {
        /// The allocations.
        allocs: Vec<AllocId>,
    },
    /// Completes the drains of nodes that have nothing left to migrate. Proposed by the leader.
    Complete {
        /// The nodes.
        nodes: Vec<NodeId>,
    },
}

impl DrainChange {
    /// The command name for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            DrainChange::SetEligible { .. } => "set-eligibility",
            DrainChange::Begin { .. } => "begin-drain",
            DrainChange::Cancel { .. } => "cancel-drain",
            DrainChange::Move { .. } => "move-allocs",
            DrainChange::Complete { .. } => "complete-drain",
        }
    }
}

/// Why a [`DrainChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DrainRefusal {
    /// A draining node cannot be made eligible.
    #[error("node {0:?} is draining and cannot be made eligible: stop the drain first (floe node drain -disable)")]
    Draining(NodeId),
}

/// Whether the drain's deadline has passed.
pub fn is_past_deadline(drain: &DrainStrategy, now: Timestamp) -> bool {
    !drain.force_deadline.is_never() && drain.force_deadline <= now
}

/// Whether a migrating allocation may keep running until its replacement can be placed: its node is draining and the deadline has not
/// passed.
pub fn may_await_replacement(state: &State, alloc: &Allocation, now: Timestamp) -> bool {
    // A member whose data keeps it on its node has no replacement to wait for, and the others stand in for it.
    !(alloc.role().is_some() && state.is_pinned(alloc))
        && state.node(&alloc.node_id).and_then(|node| node.drain_strategy.as_ref()).is_some_and(|drain| !is_past_deadline(drain, now))
}

/// Whether an open evaluation will migrate an allocation that was marked before it. A blocked evaluation does not count once the deadline
/// has passed.
pub fn has_migration_eval(state: &State, alloc: &Allocation, now: Timestamp) -> bool {
    let waits = may_await_replacement(state, alloc, now) && !state.has_healthy_replacement(alloc);
    state.evals_of_job(&alloc.job_key()).any(|eval| match eval.status {
        EvalStatus::Pending => eval.wait_until <= now,
        EvalStatus::Blocked => waits,
        _ => false,
    })
}
