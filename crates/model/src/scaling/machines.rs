//! The replicated record of the machines that the autoscaler created for a node pool.

use crate::{NodeId, Timestamp};
use std::collections::BTreeMap;

/// How many of a pool's events are kept.
pub const MAX_POOL_EVENTS: usize = 100;

string_enum! {
    /// The lifecycle state of a machine.
    pub enum MachineState { Booting = "booting", Ready = "ready", Draining = "draining", Deleting = "deleting" }
}

wire! {
    /// A pool's machines and scaling decisions.
    pub struct PoolScaling {
        "NodePool" pool: String,
        /// The machines, by name. A machine is added before it is requested from the provider, and removed once its deletion is confirmed.
        "Machines" machines: BTreeMap<String, Machine>,
        /// The newest first.
        "Events" events: Vec<PoolEvent>,
        /// The last time that a machine was requested or drained.
        "LastScaled" last_scaled: Timestamp,
        /// How many machines in a row failed to join the pool.
        "JoinFailures" join_failures: u32,
        "LastJoinFailure" last_join_failure: Timestamp,
        /// Recently deleted machines, by provider server ID, or by name if the ID is unknown. If the provider later lists a server that
        /// matches an entry, that server is deleted too.
        "Deleted" deleted: Vec<String>,
        /// When each deleted machine's node was revoked, by node ID.
        "Revoked" revoked: BTreeMap<String, Timestamp>,
        "ModifyIndex" modify_index: u64,
    }

    /// A machine that the autoscaler created.
    pub struct Machine {
        "State" state: MachineState,
        /// The provider's ID for the machine. Absent while the outcome of the create request is unknown; empty if the request failed.
        "ServerID" server_id: Option<String>,
        /// The node that joined with this machine's join token.
        "NodeID" node_id: NodeId,
        /// The hash of the machine's join token. Empty in API responses.
        "TokenHash" token_hash: String,
        "CreateTime" created: Timestamp,
        "ModifyTime" modified: Timestamp,
    }

    /// A decision about a pool, or an error.
    pub struct PoolEvent {
        "Time" time: Timestamp,
        /// Empty if the event concerns the whole pool.
        "Machine" machine: String,
        "Message" message: String,
        "Error" error: bool,
    }
}

impl PoolScaling {
    /// How many machines are in one of these states.
    pub fn count(&self, states: &[MachineState]) -> usize {
        self.machines.values().filter(|machine| states.contains(&machine.state)).count()
    }

    /// How many machines are not being removed.
    pub fn active(&self) -> usize {
        self.count(&[MachineState::Booting, MachineState::Ready])
    }
}
