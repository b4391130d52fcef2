//! Keeps the network policy that the catalog streams of all nodes share.

use crate::core::{Server, agent_services};
use floe_control::network_policy::{PolicyBuilder, TABLES};
use floe_model::network_policy::Policy;
use floe_os::Work;
use floe_state::{State, Topic};
use parking_lot::Mutex;
use std::{sync::Arc, time::Instant};
use tokio::sync::watch;

/// How many times as long as a build the task pauses after it. That bounds its share of a core.
const PAUSE_FACTOR: u32 = 9;

#[derive(Default)]
pub(super) struct SharedPolicy {
    /// The builder, and the newest table index and the cluster version that it has seen.
    builder: Mutex<(PolicyBuilder, (u64, u32))>,
    latest: watch::Sender<Policy>,
}

impl SharedPolicy {
    /// Follows the state. Most changes of allocations and nodes leave the policy as it is, and then wake no stream.
    pub(super) fn start(server: &Server) -> Arc<Self> {
        let (shared, mut changes) = (Arc::new(Self::default()), server.consensus().subscribe(vec![Topic::Index]));
        let (writer, server, stop) = (shared.clone(), server.clone(), server.stopping().clone());
        tokio::spawn(Work::Essential("network policy").supervise(stop.run_until_cancelled_owned(async move {
            while changes.changed().await.is_ok() {
                let started = Instant::now();
                writer.refresh(&server, &server.view());
                tokio::time::sleep(started.elapsed() * PAUSE_FACTOR).await;
            }
        })));
        shared
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Policy> {
        self.latest.subscribe()
    }

    /// Makes the published policy at least as new as `view`.
    pub(super) fn refresh(&self, server: &Server, view: &State) {
        let inputs = (TABLES.iter().map(|table| view.table_index(*table)).fold(0, u64::max), view.cluster_version());
        let (builder, seen) = &mut *self.builder.lock();
        if *seen < inputs {
            *seen = inputs;
            let built = builder.build(view, agent_services::server_addresses(server));
            self.latest.send_if_modified(|latest| std::mem::replace(latest, built.clone()) != *built);
        }
    }
}
