//! Asks each machine for its clock and disks.

use super::Monitor;
use crate::{
    controllers::{Controller, HOUR, Next, Pass, Term},
    core::{
        Environment,
        problems::tags::{DISK_TAG, ROOT_KEYS_TAG, UPLOADS_TAG},
    },
};
use floe_api::{
    CLOCK_TAG,
    node::{HostDiskStats, HostStats},
    problems::RECEIVERS_TAG,
};
use floe_model::{Nanos, Node, NodeStatus, StringMap, Timestamp, wire};
use floe_problems::{Disk, Machine};
use futures::{StreamExt, stream};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

/// The time between probes is the notification delay, within these bounds.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// Large clusters are probed less often.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENCY: usize = 16;
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// How far `time`, which a machine read between the two local times, is outside them.
fn clock_offset(time: i64, (before, after): (Timestamp, Timestamp)) -> Nanos {
    Nanos(time.saturating_sub(time.max(before.0).min(after.0)))
}

fn of_server(name: &str, tags: &StringMap, window: (Timestamp, Timestamp)) -> Option<Machine> {
    let disk = tags.get(DISK_TAG).and_then(|text| text.split_once(' ')).and_then(|(space, inodes)| {
        Some(Disk { path: "data_dir".to_owned(), used_percent: space.parse().ok()?, inodes_used_percent: inodes.parse().ok()? })
    });
    Some(Machine {
        name: name.to_owned(),
        clock_offset: clock_offset(tags.get(CLOCK_TAG)?.parse().ok()?, window),
        disks: Vec::from_iter(disk),
        unavailable_root_keys: tags.get(ROOT_KEYS_TAG).and_then(|count| count.parse().ok()).unwrap_or(0),
        missing_uploads: tags.get(UPLOADS_TAG).cloned(),
        receivers: tags.get(RECEIVERS_TAG).cloned(),
        tags: tags.clone(),
        ..Machine::default()
    })
}

fn of_node(node: &Node, stats: HostStats, window: (Timestamp, Timestamp)) -> Machine {
    let disk =
        |d: &HostDiskStats| Disk { path: d.mountpoint.clone(), used_percent: d.used_percent, inodes_used_percent: d.inodes_used_percent };
    let disks = stats.writable_disks().into_iter().map(disk).collect();
    let failing = stats.log_forwarders.into_iter().filter(|forwarder| !forwarder.problem.is_empty());
    Machine {
        name: node.name.clone(),
        clock_offset: clock_offset(stats.timestamp, window),
        disks,
        forwarder_errors: failing.map(|forwarder| (forwarder.name, forwarder.problem)).collect(),
        ..Machine::default()
    }
}

/// Reads a path of a node's API.
pub(super) async fn read(env: &dyn Environment, node: &Node, path: &str) -> Result<bytes::Bytes, String> {
    let request = env.read_node(node, path, MAX_RESPONSE_BYTES);
    timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(|_| Err(format!("node {} does not respond", node.name)))
}

pub(crate) struct Probe;

impl Controller for Probe {
    type Context = Term;
    const NAME: &str = "machine-probes";
    const PERIOD: Duration = INTERVAL.1;
    const DEADLINE: Duration = HOUR;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let nodes: Vec<_> = server.view().nodes().filter(|node| node.status == NodeStatus::Ready).cloned().collect();
        let pause = server.notification_config().delay.to_std().clamp(INTERVAL.0, INTERVAL.1);
        let pause = pause.max(INTERVAL_PER_NODE * u32::try_from(nodes.len()).unwrap_or(u32::MAX));
        Monitor { server, env }.probe_once(nodes).await;
        Ok(Next::After(pause))
    }

    async fn end(term: &Term) {
        term.server.observed().monitor.lock().machines.clear();
    }
}

impl Monitor<'_> {
    async fn probe_once(&self, nodes: Vec<Arc<Node>>) {
        let (status, before) = (self.server.consensus().status(), self.server.now());
        let tags = self.env.server_tags(&status.peers, &status.id).await;
        let window = (before, self.server.now());
        let servers = status.peers.iter().map(|peer| &peer.server);
        let mut results: BTreeMap<String, Option<Machine>> = servers
            .map(|server| (server.id.to_string(), tags.get(&server.id).and_then(|tags| of_server(&server.address.name, tags, window))))
            .collect();
        let probes: Vec<_> = nodes.into_iter().map(|node| self.probe_node(node)).collect();
        for (id, probed) in stream::iter(probes).buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await {
            let entry = results.entry(id).or_default();
            *entry = match (entry.take(), probed) {
                (Some(server), Some(node)) => Some(Machine { disks: node.disks, forwarder_errors: node.forwarder_errors, ..server }),
                (server, node) => server.or(node),
            };
        }
        // A machine that does not respond keeps its last result, so that one lost request does not end a problem.
        let mut shared = self.shared();
        let mut previous = std::mem::take(&mut shared.machines);
        shared.machines =
            results.into_iter().filter_map(|(id, result)| Some((id.clone(), result.or_else(|| previous.remove(&id))?))).collect();
    }

    async fn probe_node(&self, node: Arc<Node>) -> (String, Option<Machine>) {
        let before = self.server.now();
        let stats = match self.env.local_node(&node.id) {
            Some(local) => local.host_usage().await.map_err(|error| error.to_string()),
            None => read(&**self.env, &node, "/v1/client/stats")
                .await
                .and_then(|body| wire::from_slice(&body).map(|decoded| decoded.value).map_err(|error| error.to_string())),
        };
        let stats = stats.inspect_err(|error| tracing::debug!(node = node.name, error, "failed to read a node's statistics"));
        (node.id.to_string(), stats.ok().map(|stats| of_node(&node, stats, (before, self.server.now()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_response_is_not_a_clock_offset() {
        let offsets = [97, 100, 105, 110, 140].map(|time| clock_offset(time, (Timestamp(100), Timestamp(110))).0);
        assert_eq!(offsets, [-3, 0, 0, 0, 30]);
    }
}
