//! Machines that the autoscaler created. Apply enforces the rules that must hold whichever leader proposes a change: the limit on their number,
//! and that a machine with work or host volumes is never released for deletion.

use crate::State;
use floe_model::{Nanos, NodeId, Timestamp, scaling::PoolScaling};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The cluster version from which node pools are autoscaled.
pub const POOL_SCALING: u32 = 13;

/// See [`crate::Command::Machine`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineChange {
    /// The node pool.
    pub pool: String,
    /// The machine's name; may be empty for [`MachineAction::Note`].
    pub machine: String,
    /// What happens.
    pub action: MachineAction,
    /// The event to record.
    pub message: String,
    /// Whether the event is an error.
    pub error: bool,
}

/// A step in a machine's life.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineAction {
    /// Only records the event.
    Note,
    /// Counts a machine and creates its join token, before the target is called.
    Reserve {
        /// The maximum number of machines in the pool afterwards.
        limit: usize,
        /// The hash of the join token.
        token_hash: String,
        /// When the token expires.
        expires: Timestamp,
    },
    /// The outcome of the create request is known.
    Created {
        /// The target's ID; empty if the request failed.
        server_id: String,
    },
    /// Its node has registered.
    Joined {
        /// Whether the node is in the pool that the machine was created for.
        in_pool: bool,
    },
    /// Drains its node.
    Drain {
        /// The minimum number of booting and ready machines that must remain.
        keep: usize,
        /// The drain's deadline.
        deadline: Nanos,
        /// Leave system jobs running.
        ignore_system_jobs: bool,
    },
    /// Gives up removing a draining machine.
    Keep,
    /// Releases it for deletion, and revokes its token and node.
    Delete {
        /// Counts as a failure to join.
        timed_out: bool,
    },
    /// The target no longer has it.
    Gone {
        /// Purge its node.
        purge: bool,
    },
}

/// Why a change of a machine was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MachineRefusal {
    /// The pool would have too many or too few machines.
    #[error("the pool is at its limit of {0} machines")]
    Limit(usize),
    /// The decision was made from an older state.
    #[error("the machine or its node has changed")]
    Changed,
    /// Its node has data.
    #[error("the node has the host volume {0:?}")]
    HasVolume(String),
}

impl State {
    /// A pool's machines and scaling events.
    pub fn pool_scaling(&self, pool: &str) -> Option<&Arc<PoolScaling>> {
        self.pool_scaling.get(pool)
    }

    /// The machines and scaling events of all pools.
    pub fn scaled_pools(&self) -> impl Iterator<Item = &Arc<PoolScaling>> {
        self.pool_scaling.values()
    }

    /// The name of a host volume that may hold data on the node: a dynamic one, a writable one of its configuration, or a claimed
    /// named volume.
    pub fn volume_with_data(&self, id: &NodeId) -> Option<&str> {
        let dynamic = self.host_volumes().find(|volume| !id.is_empty() && volume.node_id == *id).map(|volume| volume.name.as_str());
        let named = || self.volume_claims().find(|c| c.named_volume && !c.released && c.node_id == *id).map(|c| c.volume_name.as_str());
        dynamic
            .or_else(named)
            .or_else(|| self.node(id)?.host_volumes.iter().find(|(_, volume)| !volume.read_only).map(|(name, _)| name.as_str()))
    }
}
