//! Accepts heartbeats without waiting for the leader control loop, which collects them before it reads its clock.

use floe_control::heartbeat::Timing;
use floe_model::{Nanos, NodeId};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::Instant;

/// The TTL and the arrival time of each node's latest heartbeat.
type Arrivals = BTreeMap<NodeId, (Nanos, Instant)>;

/// The heartbeats that the loop has not collected yet. Clones share them.
#[derive(Clone)]
pub(crate) struct HeartbeatInbox(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    timing: Timing,
    /// The number of watched nodes.
    nodes: usize,
    /// State of the pseudo-random sequence that spreads TTLs. Its quality does not matter.
    jitter: u16,
    arrivals: Arrivals,
}

impl HeartbeatInbox {
    pub(crate) fn new(timing: Timing) -> Self {
        Self(Arc::new(Mutex::new(Shared { timing, ..Shared::default() })))
    }

    /// Records a heartbeat, and returns its TTL.
    pub(crate) fn record(&self, node: NodeId) -> Nanos {
        let mut shared = self.0.lock();
        shared.jitter = (shared.jitter + 379) % 1000;
        let ttl = shared.timing.ttl(shared.nodes, shared.jitter);
        shared.arrivals.insert(node, (ttl, Instant::now()));
        ttl
    }

    /// Takes the recorded heartbeats. Later TTLs are for a cluster of `nodes`.
    pub(crate) fn take(&self, nodes: usize) -> Arrivals {
        let mut shared = self.0.lock();
        shared.nodes = nodes;
        std::mem::take(&mut shared.arrivals)
    }
}
