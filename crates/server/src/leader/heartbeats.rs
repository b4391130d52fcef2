//! Accepts heartbeats without waiting for the leader control loop, which collects them before it reads its clock.

use floe_control::heartbeat::Timing;
use floe_model::{Nanos, NodeId};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;

/// The TTL and the arrival time of each node's latest heartbeat.
type Arrivals = BTreeMap<NodeId, (Nanos, Instant)>;

/// The heartbeats that the loop has not collected yet. Clones share them.
#[derive(Clone)]
pub(super) struct HeartbeatInbox(Arc<Mutex<Shared>>);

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
    pub(super) fn new(timing: Timing) -> Self {
        Self(Arc::new(Mutex::new(Shared { timing, ..Shared::default() })))
    }

    /// Records a heartbeat, and returns its TTL.
    pub(super) fn record(&self, node: NodeId) -> Nanos {
        let mut shared = self.lock();
        shared.jitter = (shared.jitter + 379) % 1000;
        let ttl = shared.timing.ttl(shared.nodes, shared.jitter);
        shared.arrivals.insert(node, (ttl, Instant::now()));
        ttl
    }

    /// Takes the recorded heartbeats. Later TTLs are for a cluster of `nodes`.
    pub(super) fn take(&self, nodes: usize) -> Arrivals {
        let mut shared = self.lock();
        shared.nodes = nodes;
        std::mem::take(&mut shared.arrivals)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
