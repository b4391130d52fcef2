//! The leader control loop. It owns the evaluation broker, the blocked evaluations and the heartbeat timers.
//!
//! While this server leads, the loop reacts to every applied entry. On losing leadership it drops everything, because the next leader
//! rebuilds it all from the state. The loop never waits for the Raft log: it queues commands for its proposer, which proposes them in
//! order. Heartbeats do not pass through its queue, and scans of allocations run beside it.

mod scans;
mod state;

use super::{Controller, Next, Pass};
use crate::{
    client_runtime,
    core::{Server, leader::Request},
};
use floe_consensus::{Consensus, EventError, Events};
use floe_model::Nanos;
use floe_state::Command;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use state::LeaderState;
use std::time::Duration;
use tokio::sync::mpsc;

/// Capacity of the request queue. Callers wait while it is full.
const REQUEST_QUEUE_CAPACITY: usize = 4_096;
/// Capacity of the proposer's queue. If it is full, the loop retries at the next tick.
const COMMAND_QUEUE_CAPACITY: usize = 1_024;
/// How often the loop checks its timers.
const TICK: Duration = Duration::from_millis(250);
/// The same while no timer is near. It must stay well below the gap that counts as a stall.
const QUIET_TICK: Duration = Duration::from_millis(500);

/// The proposer. A failed command is only logged: its cause still holds at the next tick, which proposes it again.
async fn propose_all(consensus: Consensus, mut commands: mpsc::Receiver<Command>) {
    while let Some(command) = commands.recv().await {
        let name = command.name();
        if let Err(error) = consensus.propose_as_leader(command).await {
            tracing::warn!(command = name, %error, "failed to commit a leader command");
        }
    }
}

pub(crate) struct ControlLoop {
    leader: LeaderState,
    inbox: mpsc::Receiver<Request>,
    events: Events,
    tick: tokio::time::Interval,
    proposer: BoxFuture<'static, ()>,
    node_scans: BoxStream<'static, scans::NodeScan>,
}

impl ControlLoop {
    pub(crate) fn new(server: &Server) -> Self {
        let (handle, (requests, inbox)) = (server.leader(), mpsc::channel(REQUEST_QUEUE_CAPACITY));
        handle.requests.send_replace(requests);
        // Subscribe before taking the view, so that no entry is missed in between.
        let events = server.consensus().events();
        let (commands, queued) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        let proposer = Box::pin(propose_all(server.consensus().clone(), queued));
        let mut leader = LeaderState::new(server.config(), commands, handle, server.now());
        leader.rebuild(&server.view(), server.now());
        tracing::info!(server = %server.config().name, "cluster leadership acquired");
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { leader, inbox, events, tick, proposer, node_scans: scans::nodes(server.clone()).boxed() }
    }
}

impl Controller for ControlLoop {
    type Context = Server;
    const NAME: &str = "control-loop";
    const PERIOD: Duration = TICK;
    const DEADLINE: Duration = Duration::from_secs(120);

    /// Handles entries and requests until the next tick.
    async fn pass(&mut self, server: &Server) -> Pass {
        let Self { leader, inbox, events, tick, proposer, node_scans } = self;
        loop {
            // Biased, so that a simulation can replay it deterministically. Rare events come first, because they cannot starve the rest.
            tokio::select! {
                biased;
                _ = tick.tick() => break,
                () = &mut *proposer => return Ok(Next::Done),
                Some(scan) = node_scans.next() => leader.on_node_scan(&server.view(), scan, server.now()),
                event = events.next() => match event {
                    Ok(event) => leader.on_applied(&event.state, &event.effects, server.now()),
                    Err(EventError::Lagged { .. }) => leader.rebuild(&server.view(), server.now()),
                    Err(EventError::Closed) => return Ok(Next::Done),
                },
                Some(request) = inbox.recv() => leader.handle_request(request, server.now()),
            }
        }
        let view = server.view();
        leader.on_client_lag(client_runtime::lag());
        leader.tick(&view, server.now());
        let period = if leader.is_quiet_for(&view, Nanos::from_std(2 * QUIET_TICK)) { QUIET_TICK } else { TICK };
        tick.reset_after(floe_os::until_tick_at(server.now().0, period));
        Ok(Next::Now)
    }

    async fn end(server: &Server) {
        if !server.stopping().is_cancelled() {
            tracing::info!(server = %server.config().name, "cluster leadership lost");
        }
    }
}
