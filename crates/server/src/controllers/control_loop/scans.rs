//! The leader's periodic work whose cost grows with the number of allocations. It runs on blocking threads, beside the control loop.

use super::TICK;
use crate::core::Server;
use floe_consensus::executor;
use floe_control::{absence, drain};
use floe_model::{NodeId, NodeStatus};
use floe_state::{Command, State, Table, Topic, drain::DrainChange};
use futures::Stream;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause after a scan of nodes, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 3;

/// The pause while no node needs a scan.
const IDLE_PAUSE: Duration = Duration::from_secs(10);

/// What is due on draining and disconnected nodes.
#[derive(Default)]
pub(super) struct NodeScan {
    pub(super) drains: Vec<Command>,
    pub(super) expired: Vec<(NodeId, NodeStatus)>,
}

/// Scans the draining and disconnected nodes, at most once per tick.
pub(super) fn nodes(server: Server) -> impl Stream<Item = NodeScan> {
    futures::stream::unfold((server, Duration::ZERO), |(server, previous)| async move {
        sleep(TICK.max(previous * PAUSE_FACTOR)).await;
        let mut changes = server.consensus().subscribe(vec![Topic::Table(Table::Nodes)]);
        let (view, now, started) = (server.view(), server.now(), Instant::now());
        if !view.nodes().any(|node| node.drain || node.status == NodeStatus::Disconnected || drain::is_abandoned(node, now)) {
            // Only a node that a drain has left ineligible becomes due without a change. A timeout and a stop need no other handling.
            let _changed = timeout(floe_os::until_tick_at(now.0, IDLE_PAUSE), changes.changed()).await;
            return Some((NodeScan::default(), (server, Duration::ZERO)));
        }
        let scanned = view.clone();
        let scan = executor::blocking(move || NodeScan { drains: drain::steps(&view, now), expired: absence::expired(&view, now) }).await;
        // A panic must not restart the control loop, which would reset its heartbeat timers after every scan.
        let mut scan = scan.inspect_err(|_| server.supervisor().statuses.record_panic("node-scan")).unwrap_or_default();
        drop_outdated(&mut scan.drains, &scanned, &server.view());
        Some((scan, (server, started.elapsed())))
    })
}

/// Removes the steps of drains that were cancelled or changed during the scan.
fn drop_outdated(steps: &mut Vec<Command>, scanned: &State, current: &State) {
    let is_same = |id: &NodeId| scanned.node(id).map(|node| &node.drain_strategy) == current.node(id).map(|node| &node.drain_strategy);
    steps.retain_mut(|step| {
        let Command::Drain(change) = step else { return true };
        match &mut **change {
            DrainChange::Move { allocs } => {
                allocs.retain(|id| current.alloc(id).is_some_and(|alloc| is_same(&alloc.node_id)));
                !allocs.is_empty()
            }
            DrainChange::Complete { nodes } => {
                nodes.retain(is_same);
                !nodes.is_empty()
            }
            _ => true,
        }
    });
}
