//! The leader's in-memory state: the state machines from `control`, driven by events. Nothing here blocks or awaits.

use super::{Counts, Request};
use crate::server::ServerConfig;
use floe_api::rpc::{AskTurn, Turn};
use floe_consensus::planted::{self, Bug};
use floe_control::{
    Blocked, Broker, Delivery, Heartbeats, Rolling, absence,
    broker::{self, GivenUp},
    child_queue::ChildQueues,
    clock::{ClockChange, ClockWatch},
    deadline, drain, garbage,
    heartbeat::FAILOVER_TTL,
    periodic::Launcher,
    stall::{ListeningClock, ProgressGrace},
};
use floe_model::{EvalId, EvalStatus, Evaluation, JobType, Nanos, NodeId, NodeStatus, Timestamp};
use floe_state::{Change, Command, Effects, State};
use std::{collections::VecDeque, sync::Arc};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

/// Maximum number of (terminal allocation, blocked evaluation) pairs compared for one log entry.
const MAX_UNBLOCK_CHECKS: usize = 100_000;

pub(super) struct Desk {
    config: ServerConfig,
    broker: Broker,
    blocked: Blocked,
    child_queues: ChildQueues,
    launcher: Launcher,
    is_broker_paused: bool,
    heartbeats: Heartbeats,
    rolling: Rolling,
    idle_workers: VecDeque<(Arc<[JobType]>, oneshot::Sender<Delivery>)>,
    commands: mpsc::Sender<Command>,
    nodes: usize,
    /// The origin of [`LeaderState::steady`].
    began: Instant,
    clock: ListeningClock,
    wall_clock: ClockWatch,
    /// Stall time that has yet to be credited to `progress`.
    stalled: Option<Nanos>,
    progress: ProgressGrace,
    /// The time by which nodes have had a chance to reach this leader, after its election or its last stall.
    reachable_at: Timestamp,
    /// Pseudo-random sequence that spreads heartbeats. Its quality does not matter.
    jitter: u16,
}

impl Desk {
    pub(super) fn new(config: &ServerConfig, commands: mpsc::Sender<Command>, now: Timestamp) -> Self {
        Desk {
            config: config.clone(),
            broker: Broker::default(),
            blocked: Blocked::default(),
            child_queues: ChildQueues::default(),
            launcher: Launcher::default(),
            is_broker_paused: false,
            heartbeats: Heartbeats::new(config.heartbeat),
            rolling: Rolling::new(now),
            idle_workers: VecDeque::new(),
            commands,
            nodes: 0,
            began: Instant::now(),
            clock: ListeningClock::new(now),
            wall_clock: ClockWatch::default(),
            stalled: None,
            progress: ProgressGrace::default(),
            reachable_at: now.plus(FAILOVER_TTL),
            jitter: 0,
        }
    }

    /// Returns the monotonic time, excluding stalls of this server. Node and worker timeouts use it, so that neither a wall clock step nor
    /// a stall counts as their silence.
    fn steady(&mut self) -> Timestamp {
        if let Some(stall) = self.clock.advance(Nanos::from_std(self.began.elapsed())) {
            tracing::warn!(duration_ms = stall.as_millis(), "the leader was stalled; extending heartbeat deadlines");
            // Clients have timed out meanwhile, and need time to reconnect.
            self.reachable_at = self.reachable_at.max(self.clock.now().plus(stall.min(FAILOVER_TTL)));
            self.heartbeats.postpone(self.reachable_at);
            self.stalled = Some(self.stalled.unwrap_or_default().saturating_add(stall));
        }
        self.clock.now()
    }

    /// Rebuilds everything from the state: after an election, after missed entries, or after a snapshot restore.
    pub(super) fn rebuild(&mut self, view: &State, now: Timestamp) {
        // Outstanding deliveries are void, and their tokens must not collide with new ones.
        self.broker = self.broker.emptied();
        self.blocked = Blocked::default();
        self.child_queues = ChildQueues::default();
        self.launcher = Launcher::new(view);
        self.wall_clock.search_soon();
        self.is_broker_paused = view.scheduler_config().pause_eval_broker;
        self.heartbeats = Heartbeats::new(self.config.heartbeat);
        // The previous leader may have died before it acted on freed capacity, so retry every blocked evaluation.
        let _none = self.blocked.capacity_changed(view.index());
        for eval in view.evals().filter(|eval| !eval.is_terminal() && !planted::is_on(Bug::NewDeskForgetsEvaluations)) {
            self.eval_changed(view, &eval.id, now);
        }
        let steady = self.steady();
        // The length of the leaderless period is unknown.
        self.progress.grant(view, Nanos::MAX, steady);
        for node in view.nodes().filter(|n| !n.status.is_unreachable() && !planted::is_on(Bug::NewDeskExpectsNobody)) {
            self.heartbeats.expect(&node.id, steady);
        }
        self.nodes = view.nodes().count();
        self.deliver();
    }

    /// Handles an applied log entry.
    pub(super) fn applied(&mut self, state: &State, effects: &Effects, now: Timestamp) {
        if effects.changes.contains(&Change::Everything) && !planted::is_on(Bug::DeskMissesRestore) {
            return self.rebuild(state, now);
        }
        let (mut room, mut ended) = (false, Vec::new());
        for change in &effects.changes {
            match change {
                Change::Eval(id) => self.eval_changed(state, id, now),
                Change::Job(key) | Change::PeriodicLaunch(key) => self.launcher.update(state, key),
                Change::SchedulerConfig => {
                    self.is_broker_paused = state.scheduler_config().pause_eval_broker;
                    // Blocked jobs may now be allowed to preempt.
                    room = true;
                }
                Change::Node(id) => {
                    let status = state.node(id).map(|n| n.status);
                    room |= status == Some(NodeStatus::Ready);
                    if status.is_none_or(NodeStatus::is_unreachable) {
                        self.heartbeats.forget(id);
                    } else if !self.heartbeats.watches(id) {
                        self.heartbeats.expect(id, self.clock.now());
                    }
                    self.nodes = state.nodes().count();
                }
                Change::Alloc(id) => match state.alloc(id) {
                    Some(alloc) => ended.extend(alloc.is_terminal().then_some(alloc)),
                    None => room = true,
                },
                // A volume may have become available, or changed hands.
                Change::HostVolume(_) | Change::VolumeClaim(_) | Change::CsiVolume(_) => room = true,
                _ => {}
            }
        }
        if room || !ended.is_empty() {
            // Comparing every pair would hold up this loop when a large job ends.
            let wakes_all = room || ended.len().saturating_mul(self.blocked.len()) > MAX_UNBLOCK_CHECKS;
            let may_fit = |eval: &Evaluation| wakes_all || ended.iter().any(|alloc| floe_scheduler::may_unblock(state, eval, alloc));
            for eval in self.blocked.capacity_freed(state.index(), may_fit) {
                self.broker.enqueue(eval, now);
            }
        }
        self.deliver();
    }

    fn eval_changed(&mut self, state: &State, id: &EvalId, now: Timestamp) {
        let ready = self.child_queues.update(state, id);
        if ready.iter().all(|eval| eval.id != *id) {
            self.blocked.forget(id);
            self.broker.forget(id);
        }
        for eval in ready {
            self.take(eval, now);
        }
    }

    fn take(&mut self, eval: Arc<Evaluation>, now: Timestamp) {
        if broker::wants(&eval) {
            self.broker.forget_if_moved(&eval);
            self.broker.enqueue(eval, now);
        } else if eval.status == EvalStatus::Blocked {
            // A worker rewrites a blocked evaluation when the reasons for blocking have changed.
            self.broker.forget(&eval.id);
            if let Some(eval) = self.blocked.block(eval) {
                self.broker.enqueue(eval, now);
            }
        }
    }

    pub(super) fn request(&mut self, request: Request, now: Timestamp) {
        match request {
            Request::Dequeue { types, reply } => self.idle_workers.push_back((types, reply)),
            Request::Ack { eval, token } => {
                self.broker.ack(&eval, token);
            }
            Request::Reblock { eval, token } => {
                if self.broker.ack(&eval.id, token) {
                    self.take(eval, now);
                }
            }
            Request::Nack { eval, token } if planted::is_on(Bug::FailedEvaluationIsDone) => {
                self.broker.ack(&eval, token);
            }
            Request::Nack { eval, token } => {
                let steady = self.steady();
                self.broker.nack(&eval, token, steady);
            }
            Request::IsOutstanding { eval, token, reply } => {
                let _ = reply.send(self.broker.is_outstanding(&eval, token));
            }
            Request::Heard { node, reply } => {
                let _ = reply.send(self.heard(&node));
            }
            Request::Turn { view, asked, reply } => {
                let _ = reply.send(self.turn(&view, &asked, now));
            }
            Request::Counts { reply } => {
                let counts = Counts {
                    broker: self.broker.counts(),
                    blocked: self.blocked.len() + self.child_queues.waiting(),
                    watched_nodes: self.heartbeats.len(),
                };
                let _ = reply.send(counts);
            }
        }
        self.deliver();
    }

    fn heard(&mut self, node: &NodeId) -> u64 {
        self.jitter = (self.jitter + 379) % 1000;
        let ttl = self.heartbeats.ttl(self.nodes, self.jitter);
        let steady = self.steady();
        self.heartbeats.heard(node, ttl, steady);
        u64::try_from(ttl.as_millis()).unwrap_or(0)
    }

    fn turn(&mut self, view: &State, asked: &AskTurn, wall: Timestamp) -> Turn {
        let now = self.steady();
        match asked.is_well {
            Some(is_well) => Turn { is_given: self.rolling.acts(view, &asked.alloc, is_well, now), ..Turn::default() },
            None => match self.rolling.take(view, &asked.alloc, now, wall) {
                Ok(()) => Turn { is_given: true, ..Turn::default() },
                Err(why) => Turn { is_given: false, why },
            },
        }
    }

    /// Delivers evaluations to idle workers.
    fn deliver(&mut self) {
        if self.is_broker_paused {
            return;
        }
        let steady = self.steady();
        for _ in 0..self.idle_workers.len() {
            let Some((types, reply)) = self.idle_workers.pop_front() else { return };
            if reply.is_closed() {
                continue;
            }
            match self.broker.dequeue(&types, steady) {
                Some(delivery) => {
                    let (id, token) = (delivery.eval.id.clone(), delivery.token);
                    if reply.send(delivery).is_err() {
                        self.broker.nack(&id, token, steady);
                    }
                }
                None => self.idle_workers.push_back((types, reply)),
            }
        }
    }

    /// Runs the time-based work.
    pub(super) fn tick(&mut self, view: &State, now: Timestamp) {
        self.check_clock(view, now);
        let mut evals = Vec::new();
        let steady = self.steady();
        for given_up in self.broker.tick(now, steady) {
            evals.push(match given_up {
                GivenUp::Failed(eval) => Evaluation {
                    status: EvalStatus::Failed,
                    status_description: format!(
                        "evaluation was delivered to workers {} times without acknowledgement",
                        broker::DELIVERY_LIMIT
                    ),
                    ..(*eval).clone()
                },
                GivenUp::Superseded { eval, by } => Evaluation {
                    status: EvalStatus::Canceled,
                    status_description: format!("superseded by evaluation {by}"),
                    ..(*eval).clone()
                },
            });
        }
        if !evals.is_empty() {
            self.propose(Command::UpdateEvals { evals });
        }
        self.check_nodes(view, now);
        // Index 0: no capacity changed, so evaluations in progress need not be repeated.
        for eval in self.blocked.capacity_freed(0, |eval| view.is_released(eval)) {
            self.broker.enqueue(eval, now);
        }
        for launch in self.launcher.due(now, steady) {
            self.propose(launch);
        }
        if let Some(stall) = self.stalled.take() {
            self.progress.grant(view, stall, steady);
        }
        for command in deadline::expired(view, now).into_iter().chain(drain::steps(view, now)) {
            if self.wall_clock.is_settled() && !self.progress.defers(&command, steady) {
                self.propose(command);
            }
        }
        self.deliver();
    }

    /// Adjusts stored timers after a step of the wall clock.
    fn check_clock(&mut self, view: &State, now: Timestamp) {
        let Some(change) = self.wall_clock.tick(view, now, Nanos::from_std(self.began.elapsed())) else { return };
        let command = change.command(view);
        let action = if command.is_some() { "adjusting timers" } else { "timers cannot be adjusted until all servers are upgraded" };
        match change {
            ClockChange::Stepped(by) => tracing::warn!(step_ms = by.as_millis(), "the leader's clock stepped; {action}"),
            ClockChange::Behind => tracing::warn!("the leader's clock is behind the start of stored timers; {action}"),
        }
        command.into_iter().for_each(|command| self.propose(command));
    }

    /// Marks nodes as disconnected or down.
    fn check_nodes(&mut self, view: &State, now: Timestamp) {
        let steady = self.clock.now();
        let name = |id: &NodeId| view.node(id).map_or("", |node| node.name.as_str());
        let updates = absence::missed(&mut self.heartbeats, view, steady);
        for update in &updates {
            tracing::warn!(node = %update.id, name = name(&update.id), "node missed its heartbeat; marking it {}", update.status);
        }
        if !updates.is_empty() {
            self.propose(Command::UpdateNodeStatus { updates });
        }
        if steady < self.reachable_at || !self.wall_clock.is_settled() {
            return;
        }
        for (node, status) in absence::expired(view, now) {
            tracing::warn!(%node, name = name(&node), "node did not reconnect within lost_after; it is {status}");
            self.propose(Command::ExpireDisconnected { node });
        }
    }

    /// Garbage-collects terminal objects.
    pub(super) fn collect(&mut self, view: &State, now: Timestamp) {
        for command in garbage::collect(view, now, self.config.keep) {
            self.propose(command);
        }
    }

    fn propose(&mut self, command: Command) {
        if let Err(error) = self.commands.try_send(command) {
            tracing::warn!(%error, "too many commands are waiting to be committed");
        }
    }
}
