//! Measures linearizable reads of a node, a job and an allocation during a phase.
//!
//! Reads start at a fixed rate, whether or not earlier ones have finished, so a stall weighs as much as it lasts. Like a load
//! balancer, the prober prefers the servers whose `/readyz` succeeds.

use crate::{cluster::Api, node::Newest, row};
use floe_model::NodeId;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_millis(20);
/// A read that takes this long has failed.
const TIMEOUT: Duration = Duration::from_secs(10);
const READY_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Prober {
    nodes: Vec<NodeId>,
    newest: Newest,
    /// Idle connections, by server.
    idle: Vec<Mutex<Vec<Api>>>,
    is_unready: Vec<AtomicBool>,
}

/// A read's latency, and whether it succeeded.
pub(crate) type Sample = (Duration, bool);

impl Prober {
    pub(crate) fn new(nodes: Vec<NodeId>, newest: Newest, servers: usize) -> Arc<Self> {
        let (idle, is_unready) = (0..servers).map(|_| Default::default()).unzip();
        Arc::new(Self { nodes, newest, idle, is_unready })
    }

    /// Reads until `stop` is cancelled. Without nodes there is nothing to read.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) -> Vec<Sample> {
        let (mut ticks, mut reads) = (tokio::time::interval(INTERVAL), JoinSet::new());
        let _checks: JoinSet<()> = (0..self.idle.len()).map(|server| self.clone().check_readiness(server)).collect();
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

    async fn check_readiness(self: Arc<Self>, server: usize) {
        let mut api = Api::new(server);
        loop {
            let is_unready = api.download("/readyz").await.is_err();
            self.is_unready[server].store(is_unready, Ordering::Relaxed);
            if is_unready {
                api = Api::new(server);
            }
            tokio::time::sleep(READY_INTERVAL).await;
        }
    }

    /// Tries each server once, the ready ones first.
    async fn read(&self, number: usize) -> bool {
        let newest = self.newest.lock().unwrap().clone();
        let path = match (number % 3, newest) {
            (0, Some((alloc, _))) => format!("/v1/allocation/{alloc}"),
            (1, Some((_, job))) => format!("/v1/job/{job}"),
            _ => format!("/v1/node/{}", self.nodes[number % self.nodes.len()]),
        };
        let mut servers: Vec<usize> = (0..self.idle.len()).map(|attempt| (number / 3 + attempt) % self.idle.len()).collect();
        servers.sort_by_cached_key(|server| self.is_unready[*server].load(Ordering::Relaxed));
        for server in servers {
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
