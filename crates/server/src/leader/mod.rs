//! The leader control loop. It owns the evaluation broker, the blocked evaluations and the heartbeat timers.
//!
//! While this server leads, the loop reacts to every applied entry. On losing leadership it drops everything, because the next leader
//! rebuilds it all from the state. The loop never waits for the Raft log: it queues commands for the proposer task, which proposes them in
//! order. Heartbeats do not pass through its queue, and scans of allocations run beside it.

mod heartbeats;
mod scans;
mod state;

pub(crate) use scans::GarbageCollector;

use crate::{
    Server, client_runtime,
    controller::{Controller, Next, Pass},
    server::ServerConfig,
};
use floe_api::rpc::{AskTurn, Turn};
use floe_consensus::{Consensus, EventError, Events, executor};
use floe_control::{Delivery, broker::BrokerCounts};
use floe_model::{EvalId, Evaluation, JobType, NodeId};
use floe_state::{Command, State};
use futures::{StreamExt, stream::BoxStream};
use heartbeats::HeartbeatInbox;
use state::LeaderState;
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Capacity of the request queue. Callers wait while it is full.
const REQUEST_QUEUE_CAPACITY: usize = 4_096;
/// Capacity of the proposer's queue. If it is full, the loop retries at the next tick.
const COMMAND_QUEUE_CAPACITY: usize = 1_024;
/// How often the loop checks its timers.
const TICK: Duration = Duration::from_millis(250);

/// A request to the leader control loop.
pub(crate) enum Request {
    Dequeue { types: Arc<[JobType]>, reply: oneshot::Sender<Delivery> },
    Ack { eval: EvalId, token: u64 },
    Reblock { eval: Arc<Evaluation>, token: u64 },
    Nack { eval: EvalId, token: u64 },
    IsOutstanding { eval: EvalId, token: u64, reply: oneshot::Sender<bool> },
    RollingPermit { view: Box<State>, request: AskTurn, reply: oneshot::Sender<Turn> },
    Counts { reply: oneshot::Sender<Counts> },
}

/// Statistics of the leader control loop.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) broker: BrokerCounts,
    pub(crate) blocked: usize,
    pub(crate) watched_nodes: usize,
}

/// Handle for sending requests to the leader control loop.
#[derive(Clone)]
pub(crate) struct LeaderHandle {
    /// The queue of the latest loop. It is closed while none runs.
    requests: watch::Sender<mpsc::Sender<Request>>,
    commands: mpsc::Sender<Command>,
    heartbeats: HeartbeatInbox,
}

impl LeaderHandle {
    fn queue(&self) -> mpsc::Sender<Request> {
        self.requests.borrow().clone()
    }

    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply, reply_rx) = oneshot::channel();
        let queue = self.queue();
        queue.send(request(reply)).await.ok()?;
        // A request that arrives while the loop ends may stay in the closed queue.
        tokio::select! {
            biased;
            reply = reply_rx => reply.ok(),
            () = queue.closed() => None,
        }
    }

    /// Waits for the next evaluation. Returns `None` if leadership changed; the caller should retry.
    pub(crate) async fn dequeue(&self, types: Arc<[JobType]>) -> Option<Delivery> {
        self.call(|reply| Request::Dequeue { types, reply }).await
    }
    pub(crate) async fn ack(&self, delivery: &Delivery) {
        let _ = self.queue().send(Request::Ack { eval: delivery.eval.id.clone(), token: delivery.token }).await;
    }
    pub(crate) async fn reblock(&self, eval: Arc<Evaluation>, token: u64) {
        let _ = self.queue().send(Request::Reblock { eval, token }).await;
    }
    pub(crate) async fn nack(&self, delivery: &Delivery) {
        let _ = self.queue().send(Request::Nack { eval: delivery.eval.id.clone(), token: delivery.token }).await;
    }
    /// True while the worker still holds the evaluation, so that its plan may be proposed.
    pub(crate) async fn is_outstanding(&self, delivery: &Delivery) -> bool {
        let (eval, token) = (delivery.eval.id.clone(), delivery.token);
        self.call(|reply| Request::IsOutstanding { eval, token, reply }).await.unwrap_or(false)
    }
    /// Records a node's heartbeat, and returns its TTL in milliseconds.
    pub(crate) fn heartbeat(&self, node: NodeId) -> u64 {
        u64::try_from(self.heartbeats.record(node).as_millis()).unwrap_or(0)
    }
    /// Requests a rolling-update slot, which an allocation needs before it applies a change that affects its whole group. Returns `None` if
    /// this server is not the leader.
    pub(crate) async fn rolling_permit(&self, view: State, request: AskTurn) -> Option<Turn> {
        self.call(|reply| Request::RollingPermit { view: Box::new(view), request, reply }).await
    }
    pub(crate) async fn counts(&self) -> Counts {
        self.call(|reply| Request::Counts { reply }).await.unwrap_or_default()
    }
}

/// Random bits, for uses outside the replicated state.
pub(crate) fn seed() -> (u64, u64) {
    uuid::Uuid::new_v4().as_u64_pair()
}

pub(crate) fn start(config: &ServerConfig, consensus: &Consensus, stop: &CancellationToken, tasks: &TaskTracker) -> LeaderHandle {
    let heartbeats = HeartbeatInbox::new(config.heartbeat);
    let (commands, command_rx) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
    drop(executor::spawn(tasks.track_future(propose_all(consensus.clone(), command_rx, stop.clone()))));
    LeaderHandle { requests: watch::Sender::new(mpsc::channel(1).0), commands, heartbeats }
}

/// The proposer task. A failed command is only logged: its cause still holds at the next tick, which proposes it again.
async fn propose_all(consensus: Consensus, mut commands: mpsc::Receiver<Command>, stop: CancellationToken) {
    while let Some(Some(command)) = stop.run_until_cancelled(commands.recv()).await {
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
    node_scans: BoxStream<'static, scans::NodeScan>,
}

impl ControlLoop {
    pub(crate) fn new(server: &Server) -> Self {
        let (handle, (requests, inbox)) = (server.leader(), mpsc::channel(REQUEST_QUEUE_CAPACITY));
        handle.requests.send_replace(requests);
        // Subscribe before taking the view, so that no entry is missed in between.
        let events = server.consensus().events();
        let mut leader = LeaderState::new(server.config(), handle.commands.clone(), handle.heartbeats.clone(), server.now());
        leader.rebuild(&server.view(), server.now());
        tracing::info!(server = %server.config().name, "cluster leadership acquired");
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { leader, inbox, events, tick, node_scans: scans::nodes(server.clone()).boxed() }
    }
}

impl Controller for ControlLoop {
    type Context = Server;
    const NAME: &str = "control-loop";
    const PERIOD: Duration = TICK;
    const DEADLINE: Duration = Duration::from_secs(120);

    /// Handles entries and requests until the next tick.
    async fn pass(&mut self, server: &Server) -> Pass {
        let Self { leader, inbox, events, tick, node_scans } = self;
        loop {
            // Biased, so that a simulation can replay it deterministically. Rare events come first, because they cannot starve the rest.
            tokio::select! {
                biased;
                _ = tick.tick() => break,
                Some(scan) = node_scans.next() => leader.on_node_scan(&server.view(), scan, server.now()),
                event = events.next() => match event {
                    Ok(event) => leader.on_applied(&event.state, &event.effects, server.now()),
                    Err(EventError::Lagged { .. }) => leader.rebuild(&server.view(), server.now()),
                    Err(EventError::Closed) => return Ok(Next::Done),
                },
                Some(request) = inbox.recv() => leader.handle_request(request, server.now()),
            }
        }
        leader.on_client_lag(client_runtime::lag());
        leader.tick(&server.view(), server.now());
        Ok(Next::Now)
    }

    async fn end(server: &Server) {
        if !server.stopping().is_cancelled() {
            tracing::info!(server = %server.config().name, "cluster leadership lost");
        }
    }
}
