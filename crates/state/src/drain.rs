//! Work that a node is to have no more: what is asked of it, and when it is not done.

use crate::State;
use floe_model::{AllocId, Allocation, EvalStatus, Nanos, NodeId, StringMap, Timestamp, node::DrainStrategy};
use serde::{Deserialize, Serialize};

/// From this version of commands on, nodes are drained.
pub const DRAINS: u32 = 6;

/// See [`crate::Command::Drain`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainChange {
    /// Whether new work may be placed on a node.
    SetEligible {
        /// The node.
        node: NodeId,
        /// Whether it may.
        eligible: bool,
    },
    /// The node's work is to go elsewhere. One that drains already goes on under the new terms.
    Begin {
        /// The node.
        node: NodeId,
        /// How long its work may take to find another place before it is stopped; zero: as long as it likes; below: no time at all.
        deadline: Nanos,
        /// Leave system jobs alone.
        ignore_system_jobs: bool,
        /// What the user says about it.
        meta: StringMap,
    },
    /// The node keeps what it still has.
    Cancel {
        /// The node.
        node: NodeId,
        /// Whether new work may be placed there again.
        eligible: bool,
        /// What the user says about it.
        meta: StringMap,
    },
    /// The leader: it is these allocations' turn to go elsewhere.
    Move {
        /// The allocations.
        allocs: Vec<AllocId>,
    },
    /// The leader: nothing is left on these nodes.
    Complete {
        /// The nodes.
        nodes: Vec<NodeId>,
    },
}

impl DrainChange {
    /// The name of the change, for logs and metrics.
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

/// What is not done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DrainRefusal {
    /// New work would undo what the drain does.
    #[error("node {0:?} is draining and cannot be made eligible: stop the drain first (floe node drain -disable)")]
    Draining(NodeId),
}

/// Whether the time is up that a drain gives the node's work.
pub fn is_due(drain: &DrainStrategy, now: Timestamp) -> bool {
    !drain.force_deadline.is_never() && drain.force_deadline <= now
}

/// Whether an allocation that is to go elsewhere stays until there is a place for it: its node drains, and its time is not up.
pub fn may_wait(view: &State, alloc: &Allocation, now: Timestamp) -> bool {
    view.node(&alloc.node_id).and_then(|node| node.drain_strategy.as_ref()).is_some_and(|drain| !is_due(drain, now))
}

/// Whether an evaluation is open that moves an allocation marked before it. One that waits for room is of no use when the time is up.
pub fn is_asked(view: &State, alloc: &Allocation, now: Timestamp) -> bool {
    let waits = may_wait(view, alloc, now) && !view.has_healthy_replacement(alloc);
    view.evals_of_job(&alloc.job_key()).any(|eval| match eval.status {
        EvalStatus::Pending => eval.wait_until <= now,
        EvalStatus::Blocked => waits,
        _ => false,
    })
}
