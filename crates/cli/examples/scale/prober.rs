//! Measures linearizable reads of a node, a job and an allocation during a phase.
//!
//! Reads start at a fixed rate, whether or not earlier ones have finished, so a stall weighs as much as it lasts.

use crate::{cluster::Api, node::Newest, row};
use floe_model::NodeId;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_millis(20);
/// A read that takes this long has failed.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Prober {
    nodes: Vec<NodeId>,
    newest: Newest,
    /// Idle connections, by server.
    idle: Vec<Mutex<Vec<Api>>>,
}

/// A read's latency, and whether it succeeded.
pub(crate) type Sample = (Duration, bool);

impl Prober {
    pub(crate) fn new(nodes: Vec<NodeId>, newest: Newest, servers: usize) -> Arc<Self> {
        Arc::new(Self { nodes, newest, idle: (0..servers).map(|_| Mutex::default()).collect() })
    }

    /// Reads until `stop` is cancelled. Without nodes there is nothing to read.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) -> Vec<Sample> {
        let (mut ticks, mut reads) = (tokio::time::interval(INTERVAL), JoinSet::new());
        while !self.nodes.is_empty() && stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let (prober, number) = (self.clone(), reads.len());
            reads.spawn(async move {
                let start = Instant::now();
                let is_ok = tokio::time::timeout(TIMEOUT, prober.read(number)).await.unwrap_or(false);
                (start.elapsed(), is_ok)
            });
        }
        reads.join_all().await
    }

    /// Tries each server once, as a load balancer would.
    async fn read(&self, number: usize) -> bool {
        let newest = self.newest.lock().unwrap().clone();
        let path = match (number % 3, newest) {
            (0, Some((alloc, _))) => format!("/v1/allocation/{alloc}"),
            (1, Some((_, job))) => format!("/v1/job/{job}"),
            _ => format!("/v1/node/{}", self.nodes[number % self.nodes.len()]),
        };
        for attempt in 0..self.idle.len() {
            let server = (number / 3 + attempt) % self.idle.len();
            let mut api = self.idle[server].lock().unwrap().pop().unwrap_or_else(|| Api::new(server));
            if api.download(&path).await.is_ok() {
                self.idle[server].lock().unwrap().push(api);
                return true;
            }
        }
        false
    }
}

/// Prints the percentiles. A failed read counts only if it timed out, because a quick refusal would improve them.
pub(crate) fn report(samples: &[Sample]) {
    let mut latencies: Vec<Duration> = samples.iter().filter(|(latency, is_ok)| *is_ok || *latency >= TIMEOUT).map(|s| s.0).collect();
    latencies.sort_unstable();
    if !latencies.is_empty() {
        let [p50, p99, max] = [50, 99, 100].map(|percent| latencies[(latencies.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1000.0);
        row("reads: p50, p99, max (ms)", format!("{p50:.1}, {p99:.1}, {max:.1}"));
    }
    if !samples.is_empty() {
        row("reads that failed", format!("{} of {}", samples.iter().filter(|(_, is_ok)| !is_ok).count(), samples.len()));
    }
}
