//! The leader's periodic work whose cost grows with the number of allocations. It runs on blocking threads, beside the control loop.

use super::TICK;
use crate::{
    Server,
    controller::{Context, Controller, HOUR, NEVER, Next, Pass, blocking},
};
use floe_consensus::executor;
use floe_control::{absence, drain, garbage};
use floe_model::{NodeId, NodeStatus};
use floe_state::{Command, State, drain::DrainChange};
use futures::Stream;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause after a scan of nodes, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 3;

/// Collects garbage at intervals. It proposes one command at a time, so that the loop's commands do not queue behind a long round.
#[derive(Default)]
pub(crate) struct GarbageCollector {
    /// A new leader first waits for one interval.
    has_waited: bool,
}

impl Controller for GarbageCollector {
    type Context = Server;
    const NAME: &str = "gc";
    const PERIOD: Duration = NEVER;
    const DEADLINE: Duration = HOUR;

    async fn pass(&mut self, server: &Server) -> Pass {
        let (view, now, thresholds) = (server.view(), server.now(), server.config().gc_thresholds);
        if std::mem::replace(&mut self.has_waited, true) {
            for command in blocking(move || garbage::collect(&view, now, thresholds)).await {
                server.consensus().propose(command).await.map_err(|error| format!("failed to collect garbage: {error}"))?;
            }
        }
        Ok(Next::After(thresholds.interval().to_std()))
    }

    /// Long, because each pass reads the whole state.
    fn backoff(&self) -> (Duration, Duration) {
        (Duration::from_secs(10), Duration::from_secs(300))
    }
}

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
        let (view, now, started) = (server.view(), server.now(), Instant::now());
        if !view.nodes().any(|node| node.drain || node.status == NodeStatus::Disconnected) {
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
