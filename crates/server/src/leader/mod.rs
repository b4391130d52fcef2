//! The leader control loop. One task owns the evaluation broker, the blocked evaluations and the heartbeat timers, and outlives leadership
//! changes.
//!
//! While this server leads, the loop reacts to every applied entry. On losing leadership it drops everything, because the next leader
//! rebuilds it all from the state. The loop never waits for the Raft log: it queues commands for the proposer task, which proposes them in
//! order. Heartbeats do not pass through its queue, and scans of allocations run beside it.

mod heartbeats;
mod scans;
mod state;

use crate::{client_runtime, server::ServerConfig};
use floe_api::rpc::{AskTurn, Turn};
use floe_consensus::{Consensus, EventError, Leadership, executor};
use floe_control::{Delivery, broker::BrokerCounts};
use floe_model::{EvalId, Evaluation, JobType, NodeId};
use floe_state::{Command, State};
use futures::StreamExt;
use heartbeats::HeartbeatInbox;
use state::LeaderState;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::sync::{mpsc, oneshot};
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
    requests: mpsc::Sender<Request>,
    heartbeats: HeartbeatInbox,
}

impl LeaderHandle {
    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply, reply_rx) = oneshot::channel();
        self.requests.send(request(reply)).await.ok()?;
        reply_rx.await.ok()
    }

    /// Waits for the next evaluation. Returns `None` if leadership changed; the caller should retry.
    pub(crate) async fn dequeue(&self, types: Arc<[JobType]>) -> Option<Delivery> {
        self.call(|reply| Request::Dequeue { types, reply }).await
    }
    pub(crate) async fn ack(&self, delivery: &Delivery) {
        let _ = self.requests.send(Request::Ack { eval: delivery.eval.id.clone(), token: delivery.token }).await;
    }
    pub(crate) async fn reblock(&self, eval: Arc<Evaluation>, token: u64) {
        let _ = self.requests.send(Request::Reblock { eval, token }).await;
    }
    pub(crate) async fn nack(&self, delivery: &Delivery) {
        let _ = self.requests.send(Request::Nack { eval: delivery.eval.id.clone(), token: delivery.token }).await;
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
    let (requests, inbox) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
    let heartbeats = HeartbeatInbox::new(config.heartbeat);
    let (commands, command_rx) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
    drop(executor::spawn(tasks.track_future(propose_all(consensus.clone(), command_rx, stop.clone()))));
    drop(executor::spawn(tasks.track_future(run(config.clone(), consensus.clone(), (inbox, heartbeats.clone()), commands, stop.clone()))));
    LeaderHandle { requests, heartbeats }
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

async fn run(
    config: ServerConfig,
    consensus: Consensus,
    (mut inbox, heartbeats): (mpsc::Receiver<Request>, HeartbeatInbox),
    commands: mpsc::Sender<Command>,
    stop: CancellationToken,
) {
    let mut leadership = consensus.leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_leader;
        if is_leader {
            let end = run_as_leader(&config, &consensus, (&mut inbox, &heartbeats), &commands, &mut leadership, &stop).await;
            if end.is_break() {
                return;
            }
            continue;
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            // Dropping a request tells the caller that this server is not the leader.
            request = inbox.recv() => if request.is_none() { return },
        }
    }
}

/// Leads until leadership is lost (`Continue`) or the server stops (`Break`).
async fn run_as_leader(
    config: &ServerConfig,
    consensus: &Consensus,
    (inbox, heartbeats): (&mut mpsc::Receiver<Request>, &HeartbeatInbox),
    commands: &mpsc::Sender<Command>,
    leadership: &mut tokio::sync::watch::Receiver<Leadership>,
    stop: &CancellationToken,
) -> std::ops::ControlFlow<()> {
    // Subscribe before taking the view, so that no entry is missed in between.
    let mut events = consensus.events();
    let mut leader = LeaderState::new(config, commands.clone(), heartbeats.clone(), consensus.now());
    leader.rebuild(&consensus.view(), consensus.now());
    tracing::info!(server = %config.name, "cluster leadership acquired");
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut gc, mut node_scans) = (pin!(scans::collect_garbage(consensus, config.gc_thresholds)), pin!(scans::nodes(consensus)));
    loop {
        // Biased, so that a simulation can replay it deterministically. Rare events come first, because they cannot starve the rest.
        tokio::select! {
            biased;
            () = stop.cancelled() => return std::ops::ControlFlow::Break(()),
            changed = leadership.changed() => {
                if changed.is_err() {
                    return std::ops::ControlFlow::Break(());
                }
                if !leadership.borrow_and_update().is_leader {
                    tracing::info!(server = %config.name, "cluster leadership lost");
                    return std::ops::ControlFlow::Continue(());
                }
            }
            _ = tick.tick() => {
                leader.on_client_lag(client_runtime::lag());
                leader.tick(&consensus.view(), consensus.now());
            }
            () = &mut gc => {}
            Some(scan) = node_scans.next() => leader.on_node_scan(&consensus.view(), scan, consensus.now()),
            event = events.next() => match event {
                Ok(event) => leader.on_applied(&event.state, &event.effects, consensus.now()),
                Err(EventError::Lagged { .. }) => leader.rebuild(&consensus.view(), consensus.now()),
                Err(EventError::Closed) => return std::ops::ControlFlow::Break(()),
            },
            request = inbox.recv() => match request {
                Some(request) => leader.handle_request(request, consensus.now()),
                None => return std::ops::ControlFlow::Break(()),
            },
        }
    }
}
