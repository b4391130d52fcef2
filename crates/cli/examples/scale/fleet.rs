//! All simulated nodes. Every tenth is expendable: these share a thread, so that they can go silent at once without closing a connection.

use crate::{
    cluster::{Api, poll, rpc_address},
    fingerprint,
    join::join,
    node::{self, Newest, Status},
    spawn_runtime,
};
use futures::future::try_join_all;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

/// Concurrent connections that join or read the nodes.
const CONNECTIONS: usize = 16;

pub(crate) struct Fleet {
    /// The nodes that are never lost.
    pub(crate) lasting: Vec<Arc<Status>>,
    /// The nodes that [`Fleet::silence`] takes away.
    expendable: Vec<Arc<Status>>,
    pub(crate) newest: Newest,
    /// The runtimes of the lasting and the expendable nodes.
    runtimes: [Handle; 2],
    /// The runtime of the lasting nodes' heartbeats. A real node has its own processor, so they must not wait for other nodes' work.
    urgent: Handle,
    longest_stall_ms: Arc<AtomicU64>,
}

impl Fleet {
    pub(crate) fn new() -> Self {
        let (runtimes, longest_stall_ms) = (["nodes", "expendable"].map(spawn_runtime), Arc::<AtomicU64>::default());
        let urgent = spawn_runtime("heartbeats");
        for runtime in [&urgent, &runtimes[1]] {
            runtime.spawn(async { raise_priority() });
        }
        urgent.spawn(measure_stalls(longest_stall_ms.clone()));
        Self { lasting: Vec::new(), expendable: Vec::new(), newest: Newest::default(), runtimes, urgent, longest_stall_ms }
    }

    /// Joins and starts `count` nodes with room for `slots` allocations each, spread over the servers.
    pub(crate) async fn start(&mut self, count: usize, slots: i64, servers: usize) -> anyhow::Result<()> {
        let start_share = async |first: usize| {
            let (mut api, mut started) = (Api::new(0), Vec::new());
            for number in (first..count).step_by(CONNECTIONS) {
                let (id, credentials) = join(&rpc_address(0), &api.join_token("client").await?, &fingerprint::name(number)).await?;
                let status = Arc::new(Status { id: id.clone(), ..Status::default() });
                let addresses = (number..number + servers).map(|server| rpc_address(server % servers)).collect();
                let is_expendable = number % 10 == 9;
                let urgent = if is_expendable { &self.runtimes[1] } else { &self.urgent }.clone();
                let node = fingerprint::node(id, number, slots);
                let task = node::run(node, credentials, addresses, status.clone(), self.newest.clone(), urgent);
                self.runtimes[usize::from(is_expendable)].spawn(task);
                started.push((is_expendable, status));
            }
            anyhow::Ok(started)
        };
        let started = try_join_all((0..CONNECTIONS).map(start_share)).await?;
        for (is_expendable, status) in started.into_iter().flatten() {
            if is_expendable { self.expendable.push(status) } else { self.lasting.push(status) }
        }
        Ok(())
    }

    /// The nodes that have not been silenced.
    pub(crate) fn healthy(&self) -> impl Iterator<Item = &Status> {
        self.lasting.iter().chain(&self.expendable).map(|status| &**status)
    }

    /// The number of allocations that healthy nodes run.
    pub(crate) fn running(&self) -> usize {
        self.healthy().map(|node| node.running.load(Relaxed)).sum()
    }

    /// Stops the expendable nodes for good, and returns them.
    pub(crate) fn silence(&mut self) -> Vec<Arc<Status>> {
        self.runtimes[1].spawn(async { std::thread::sleep(Duration::MAX) });
        std::mem::take(&mut self.expendable)
    }

    /// Forgets earlier heartbeats and frames, so that the next ones can be awaited.
    pub(crate) fn reset_contact(&self) {
        for node in self.healthy() {
            node.has_lease.store(false, Relaxed);
            node.has_stream.store(false, Relaxed);
        }
    }

    pub(crate) async fn wait_for_leases(&self) {
        poll(50, async || self.healthy().all(|node| node.has_lease.load(Relaxed))).await;
    }

    pub(crate) async fn wait_for_streams(&self) {
        poll(50, async || self.healthy().all(|node| node.has_stream.load(Relaxed))).await;
    }

    /// The longest time that a heartbeat had to wait for the simulator, since the last call.
    pub(crate) fn take_longest_stall(&self) -> Duration {
        Duration::from_millis(self.longest_stall_ms.swap(0, Relaxed))
    }

    /// Counts the healthy nodes that were ever marked down. Their events show it however soon they came back.
    pub(crate) async fn count_marked_down(&self, server: usize) -> anyhow::Result<usize> {
        let count_share = async |first: usize| {
            let (mut api, mut count) = (Api::new(server), 0);
            for status in self.healthy().skip(first).step_by(CONNECTIONS) {
                let node = api.get(&format!("/v1/node/{}", status.id)).await?;
                let has_missed = node["Events"].as_array().into_iter().flatten().any(|event| event["Message"] == "Node heartbeat missed");
                count += usize::from(has_missed || node["Status"] != "ready");
            }
            anyhow::Ok(count)
        };
        Ok(try_join_all((0..CONNECTIONS).map(count_share)).await?.into_iter().sum())
    }
}

/// Puts the calling thread ahead of the servers and the rest of the simulator.
fn raise_priority() {
    let thread = nix::unistd::gettid().to_string();
    let output = std::process::Command::new("renice").args(["--priority", "-10", "--pid", &thread]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

async fn measure_stalls(longest_ms: Arc<AtomicU64>) {
    const INTERVAL: Duration = Duration::from_millis(100);
    loop {
        let start = Instant::now();
        tokio::time::sleep(INTERVAL).await;
        longest_ms.fetch_max(start.elapsed().saturating_sub(INTERVAL).as_millis().try_into().unwrap(), Relaxed);
    }
}
