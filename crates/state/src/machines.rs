//! Machines that the autoscaler created through a backend, such as a cloud provider.
//!
//! The state machine enforces the rules that must hold whichever leader proposes a change: a pool stays within its machine limit, and a
//! machine with allocations or host volumes is never marked for deletion.

use crate::State;
use crate::versions;
use floe_model::{Nanos, NodeId, Timestamp, scaling::PoolScaling};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// See [`crate::Command::Machine`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineChange {
    /// The node pool.
    pub pool: String,
    /// The machine's name; may be empty for [`MachineAction::Note`].
    pub machine: String,
    /// The change to apply.
    pub action: MachineAction,
    /// The message of the pool event to record.
    pub message: String,
    /// Whether the event is an error.
    pub error: bool,
}

/// A transition in a machine's lifecycle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineAction {
    /// Only records the event.
    Note,
    /// Adds a machine to the pool and creates its join token, before the backend is asked to create the machine.
    Reserve {
        /// The maximum number of machines in the pool afterwards.
        limit: usize,
        /// The hash of the join token.
        token_hash: String,
        /// When the token expires.
        expires: Timestamp,
    },
    /// Records the result of the backend's create request.
    Created {
        /// The machine's ID in the backend; empty if the request failed.
        server_id: String,
    },
    /// The machine's node has registered.
    Joined {
        /// Whether the node is in the pool that the machine was created for.
        in_pool: bool,
    },
    /// Drains the machine's node.
    Drain {
        /// The minimum number of booting and ready machines that must remain.
        keep: usize,
        /// The drain's deadline.
        deadline: Nanos,
        /// Leave system jobs running.
        ignore_system_jobs: bool,
    },
    /// Cancels the removal of a draining machine.
    Keep,
    /// Marks the machine for deletion, and revokes its join token and node.
    Delete {
        /// Whether the machine timed out before joining, which counts as a join failure.
        timed_out: bool,
    },
    /// The machine no longer exists in the backend.
    Gone {
        /// Whether to purge its node.
        purge: bool,
    },
}

/// Why a [`MachineChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MachineRefusal {
    /// The pool would have too many or too few machines.
    #[error("the pool is at its limit of {0} machines")]
    Limit(usize),
    /// The change was based on stale state.
    #[error("the machine or its node has changed")]
    Changed,
    /// The machine's node has this volume, which may hold data.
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

    /// The name of a volume that may hold data on the node: a dynamic host volume, a writable static host volume, or a container's named
    /// volume that has not been deleted.
    pub fn volume_with_data(&self, id: &NodeId) -> Option<&str> {
        let dynamic = self.host_volumes().find(|volume| !id.is_empty() && volume.node_id == *id).map(|volume| volume.name.as_str());
        let named = || self.volume_claims().find(|c| c.named_volume && !c.released && c.node_id == *id).map(|c| c.volume_name.as_str());
        dynamic
            .or_else(named)
            .or_else(|| self.node(id)?.host_volumes.iter().find(|(_, volume)| !volume.read_only).map(|(name, _)| name.as_str()))
            .or_else(|| self.recorded_volume(id))
    }

    /// A named volume that no job uses any more, or a claimed volume that the node does not offer now, as when its disk is missing.
    fn recorded_volume(&self, id: &NodeId) -> Option<&str> {
        if self.cluster_version() < versions::UNUSED_VOLUMES_KEEP_MACHINES || self.node(id).is_none() {
            return None;
        }
        let claim = self.volume_claims().find(|claim| claim.node_id == *id && (claim.named_volume || !claim.released));
        let mut recorded = self.volume_statuses().map(|status| &status.volume).chain(self.volume_holds().map(|hold| &hold.volume));
        let named = || recorded.find(|volume| volume.is_named() && volume.node_id == *id).map(|volume| volume.name.as_str());
        claim.map(|claim| claim.volume_name.as_str()).or_else(named)
    }
}
