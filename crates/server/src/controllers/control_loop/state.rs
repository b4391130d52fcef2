//! The leader's in-memory state: the state machines from `control`, driven by events. Nothing here blocks or awaits.

use super::scans::NodeScan;
use crate::core::{
    ServerConfig,
    leader::{Counts, LeaderHandle, Request, heartbeats::HeartbeatInbox},
};
use floe_api::rpc::{AskTurn, Turn};
use floe_consensus::fault_injection::{self, Bug};
use floe_control::{
    Blocked, Broker, Delivery, Heartbeats, UpdateSlots, absence,
    broker::{self, Abandoned, BrokerCounts},
    child_queue::ChildQueues,
    clock::{ClockChange, ClockWatch},
    deadline,
    heartbeat::FAILOVER_TTL,
    periodic::Launcher,
    stall::{ProgressGrace, STALL_THRESHOLD, StallAwareClock},
};
use floe_model::{EvalId, EvalStatus, Evaluation, JobKey, JobType, Nanos, NodeId, NodeStatus, Timestamp};
use floe_state::{Change, Command, Effects, State, ids::IdSource};
use std::{
    collections::{BTreeSet, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::{Arc, atomic::Ordering},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

/// Maximum number of (terminal allocation, blocked evaluation) pairs compared for one log entry.
const MAX_UNBLOCK_CHECKS: usize = 100_000;
/// With more blocked evaluations than this, only the tick looks for those whose dependencies are met.
const MAX_PROMPT_DEPENDENTS: usize = 256;
/// Maximum number of evaluations that one command ends, which keeps it within a log entry.
const MAX_ENDED_EVALS: usize = 1_000;
/// Maximum number of nodes that one command marks as down. Each one creates evaluations.
const MAX_DOWN_NODES: usize = 64;
const LAG_WARNING_INTERVAL: Nanos = Nanos::from_secs(10);
/// How long after a failed evaluation its job is evaluated again.
const FOLLOW_UP_DELAY: Nanos = Nanos::from_mins(1);

pub(super) struct LeaderState {
    config: ServerConfig,
    broker: Broker,
    blocked: Blocked,
    child_queues: ChildQueues,
    launcher: Launcher,
    is_broker_paused: bool,
    heartbeats: Heartbeats,
    arrivals: HeartbeatInbox,
    rolling: UpdateSlots,
    idle_workers: VecDeque<(Arc<[JobType]>, oneshot::Sender<Delivery>)>,
    commands: mpsc::Sender<Command>,
    /// The zero point of the monotonic clock; see [`LeaderState::monotonic_now`].
    started: Instant,
    clock: StallAwareClock,
    wall_clock: ClockWatch,
    /// How long this server was stalled, not yet added to the deployments' grace period in `progress`.
    stalled: Option<Nanos>,
    progress: ProgressGrace,
    /// The time by which nodes have had a chance to reach this leader, after its election or its last stall.
    reachable_at: Timestamp,
    /// The earliest time for the next warning that clients' requests are waiting.
    next_lag_warning: Timestamp,
}

/// Fails an evaluation that no worker finished. Without a follow-up, its change, such as a stop, would never be carried out.
fn fail_with_follow_up(view: &State, eval: &Evaluation, now: Timestamp) -> [Evaluation; 2] {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&eval.id);
    let follow_up = Evaluation {
        id: IdSource::new((hash, view.index())).next_uuid().into(),
        status: EvalStatus::Pending,
        previous_eval: eval.id.clone(),
        wait_until: now.plus(FOLLOW_UP_DELAY),
        create_index: 0,
        ..eval.clone()
    };
    let status_description = format!("evaluation was delivered to workers {} times without acknowledgement", broker::DELIVERY_LIMIT);
    let failed = Evaluation { status: EvalStatus::Failed, status_description, next_eval: follow_up.id.clone(), ..eval.clone() };
    [follow_up, failed]
}

/// Whether a group of the evaluation's job waits for one of these jobs, which may be its own.
fn depends_on_any(state: &State, eval: &Evaluation, jobs: &BTreeSet<JobKey>) -> bool {
    let Some(job) = state.job(&eval.job_key()) else { return false };
    let dependencies = job.task_groups.iter().flat_map(|group| &group.depends_on);
    dependencies.filter_map(|dependency| state.dependency_target(job, dependency)).any(|target| jobs.contains(&target.key()))
}

impl LeaderState {
    pub(super) fn new(config: &ServerConfig, commands: mpsc::Sender<Command>, handle: &LeaderHandle, now: Timestamp) -> Self {
        let arrivals = handle.heartbeats.clone();
        // Discard the heartbeats that were left from an earlier term.
        arrivals.take(0);
        LeaderState {
            config: config.clone(),
            broker: Broker::of_round(handle.rounds.fetch_add(1, Ordering::Relaxed)),
            blocked: Blocked::default(),
            child_queues: ChildQueues::default(),
            launcher: Launcher::default(),
            is_broker_paused: false,
            heartbeats: Heartbeats::new(config.heartbeat),
            arrivals,
            rolling: UpdateSlots::new(now),
            idle_workers: VecDeque::new(),
            commands,
            started: Instant::now(),
            clock: StallAwareClock::new(now),
            wall_clock: ClockWatch::default(),
            stalled: None,
            progress: ProgressGrace::default(),
            reachable_at: now.plus(FAILOVER_TTL),
            next_lag_warning: now,
        }
    }

    /// Returns the monotonic time, excluding stalls of this server. Node and worker timeouts use it, so that neither a wall clock step nor
    /// a stall makes them expire. All heartbeats until then have been counted.
    fn monotonic_now(&mut self) -> Timestamp {
        let (previous, stall) = (self.clock.now(), self.clock.advance(Nanos::from_std(self.started.elapsed())));
        for (node, (ttl, arrived)) in self.arrivals.take(self.heartbeats.len()) {
            let age = Nanos::from_std(arrived.elapsed());
            self.heartbeats.renew(&node, ttl, self.clock.now().plus(Nanos(-age.0)).max(previous));
        }
        if let Some(stall) = stall {
            tracing::warn!(duration_ms = stall.as_millis(), "the leader was stalled; extending heartbeat deadlines");
            self.extend_heartbeat_deadlines(stall);
            self.stalled = Some(self.stalled.unwrap_or_default().saturating_add(stall));
        }
        self.clock.now()
    }

    /// Gives nodes time to reconnect after their requests went unanswered for `delay`.
    fn extend_heartbeat_deadlines(&mut self, delay: Nanos) {
        self.reachable_at = self.reachable_at.max(self.clock.now().plus(delay.min(FAILOVER_TTL)));
        self.heartbeats.postpone(self.reachable_at);
    }

    /// Takes note that requests from clients have been waiting for `lag`. Heartbeats may be among them.
    pub(super) fn on_client_lag(&mut self, lag: Nanos) {
        if lag <= STALL_THRESHOLD {
            return;
        }
        let now = self.monotonic_now();
        self.extend_heartbeat_deadlines(lag);
        if now >= self.next_lag_warning {
            self.next_lag_warning = now.plus(LAG_WARNING_INTERVAL);
            tracing::warn!(duration_ms = lag.as_millis(), "requests from clients are waiting for CPU time; extending heartbeat deadlines");
        }
    }

    /// Rebuilds everything from the state: after an election, after missed entries, or after a snapshot restore.
    pub(super) fn rebuild(&mut self, view: &State, now: Timestamp) {
        // Clear the broker instead of replacing it: outstanding deliveries are void, but their tokens must not collide with new ones.
        self.broker = self.broker.cleared();
        self.blocked = Blocked::default();
        self.child_queues = ChildQueues::default();
        self.launcher = Launcher::new(view);
        self.wall_clock.request_scan();
        self.is_broker_paused = view.scheduler_config().pause_eval_broker;
        // The previous leader may have died before it acted on freed capacity, so retry every blocked evaluation.
        let _none = self.blocked.capacity_changed(view.index());
        if !fault_injection::is_on(Bug::NewLeaderDropsEvaluations) {
            view.evals().filter(|eval| !eval.is_terminal()).for_each(|eval| self.eval_changed(view, &eval.id, now));
        }
        let monotonic_now = self.monotonic_now();
        self.heartbeats = Heartbeats::new(self.config.heartbeat);
        // Give deployments the maximum grace period, because the length of the leaderless period is unknown.
        self.progress.grant(view, Nanos::MAX, monotonic_now);
        for node in view.nodes().filter(|n| !n.status.is_unreachable() && !fault_injection::is_on(Bug::NewLeaderSkipsHeartbeatTimers)) {
            self.heartbeats.watch(&node.id, monotonic_now);
        }
        self.deliver();
    }

    /// Handles an applied log entry.
    pub(super) fn on_applied(&mut self, state: &State, effects: &Effects, now: Timestamp) {
        if effects.changes.contains(&Change::Everything) && !fault_injection::is_on(Bug::LeaderMissesRestore) {
            return self.rebuild(state, now);
        }
        let (mut has_capacity, mut terminal) = (false, Vec::new());
        for change in &effects.changes {
            match change {
                Change::Eval(id) => self.eval_changed(state, id, now),
                Change::Job(key) | Change::PeriodicLaunch(key) => self.launcher.update(state, key),
                Change::SchedulerConfig => {
                    self.is_broker_paused = state.scheduler_config().pause_eval_broker;
                    // Blocked jobs may now be allowed to preempt.
                    has_capacity = true;
                }
                Change::Node(id) => {
                    let status = state.node(id).map(|n| n.status);
                    has_capacity |= status == Some(NodeStatus::Ready);
                    // Jobs wait for the report of a node only while it is ready.
                    has_capacity |= state.node(id).is_some_and(|node| state.lacks_report_of(node));
                    if status.is_none_or(NodeStatus::is_unreachable) {
                        self.heartbeats.unwatch(id);
                    } else if !self.heartbeats.is_watched(id) {
                        self.heartbeats.watch(id, self.clock.now());
                    }
                }
                Change::Alloc(id) => match state.alloc(id) {
                    Some(alloc) => terminal.extend(alloc.is_terminal().then_some(alloc)),
                    None => has_capacity = true,
                },
                // A volume may have become available, or been claimed by another allocation.
                Change::HostVolume(_) | Change::VolumeClaim(_) | Change::VolumeHold(_) | Change::CsiVolume(_) => has_capacity = true,
                _ => {}
            }
        }
        if has_capacity || !terminal.is_empty() {
            // Above the limit, unblock every evaluation: comparing every pair would hold up this loop when a large job ends.
            let wakes_all = has_capacity || terminal.len().saturating_mul(self.blocked.len()) > MAX_UNBLOCK_CHECKS;
            let may_fit = |eval: &Evaluation| wakes_all || terminal.iter().any(|alloc| floe_scheduler::may_unblock(state, eval, alloc));
            for eval in self.blocked.capacity_freed(state.index(), may_fit) {
                self.broker.enqueue(eval, now);
            }
        }
        self.unblock_dependents(state, &effects.changes, now);
        self.deliver();
    }

    /// Requeues the evaluations whose dependencies this entry has met, so that no level of `depends_on` waits for the tick.
    fn unblock_dependents(&mut self, state: &State, changes: &[Change], now: Timestamp) {
        if self.blocked.is_empty() || self.blocked.len() > MAX_PROMPT_DEPENDENTS {
            return;
        }
        let job_of = |change: &Change| match change {
            Change::Alloc(id) => state.alloc(id).map(|alloc| alloc.job_key()),
            Change::Job(key) => Some(key.clone()),
            _ => None,
        };
        let changed: BTreeSet<JobKey> = changes.iter().filter_map(job_of).collect();
        // An evaluation that has only just been blocked may have missed the entry that it waits for.
        let is_affected = |eval: &Evaluation| changes.contains(&Change::Eval(eval.id.clone())) || depends_on_any(state, eval, &changed);
        for eval in self.blocked.capacity_freed(0, |eval| is_affected(eval) && state.has_unblocked_group(eval)) {
            self.broker.enqueue(eval, now);
        }
    }

    fn eval_changed(&mut self, state: &State, id: &EvalId, now: Timestamp) {
        let ready = self.child_queues.update(state, id);
        if ready.iter().all(|eval| eval.id != *id) {
            self.blocked.untrack(id);
            self.broker.remove(id);
        }
        for eval in ready {
            self.track(eval, now);
        }
    }

    /// Tracks the evaluations that a full queue dropped. One that was unblocked before is still `blocked` in the state.
    fn track_dropped(&mut self, view: &State, now: Timestamp) {
        for eval in view.evals().filter(|eval| !eval.is_terminal()) {
            if !self.broker.contains(&eval.id) && !self.blocked.contains(&eval.id) {
                self.eval_changed(view, &eval.id, now);
            }
        }
    }

    fn track(&mut self, eval: Arc<Evaluation>, now: Timestamp) {
        if broker::should_enqueue(&eval) {
            self.broker.remove_if_rescheduled(&eval);
            self.broker.enqueue(eval, now);
        } else if eval.status == EvalStatus::Blocked {
            // A worker rewrites a blocked evaluation when the reasons for blocking have changed.
            self.broker.remove(&eval.id);
            if let Some(eval) = self.blocked.block(eval) {
                self.broker.enqueue(eval, now);
            }
        }
    }

    pub(super) fn handle_request(&mut self, message: Request, now: Timestamp) {
        match message {
            Request::Dequeue { types, reply } => self.idle_workers.push_back((types, reply)),
            Request::Ack { eval, token } => {
                self.broker.ack(&eval, token);
            }
            Request::Reblock { eval, token } => {
                if self.broker.ack(&eval.id, token) {
                    self.track(eval, now);
                }
            }
            Request::Nack { eval, token } if fault_injection::is_on(Bug::NackedEvaluationCompleted) => {
                self.broker.ack(&eval, token);
            }
            Request::Nack { eval, token } => {
                let monotonic_now = self.monotonic_now();
                self.broker.nack(&eval, token, monotonic_now);
            }
            Request::IsOutstanding { eval, token, reply } => {
                let _ = reply.send(self.broker.is_outstanding(&eval, token));
            }
            Request::RollingPermit { view, request, reply } => {
                let _ = reply.send(self.rolling_permit(&view, &request, now));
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

    fn rolling_permit(&mut self, view: &State, request: &AskTurn, wall: Timestamp) -> Turn {
        let now = self.monotonic_now();
        match request.is_well {
            Some(is_healthy) => Turn { is_given: self.rolling.report_health(view, &request.alloc, is_healthy, now), ..Turn::default() },
            None => match self.rolling.acquire(view, &request.alloc, now, wall) {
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
        let monotonic_now = self.monotonic_now();
        for _ in 0..self.idle_workers.len() {
            let Some((types, reply)) = self.idle_workers.pop_front() else { return };
            if reply.is_closed() {
                continue;
            }
            match self.broker.dequeue(&types, monotonic_now) {
                Some(delivery) => {
                    let (id, token) = (delivery.eval.id.clone(), delivery.token);
                    if reply.send(delivery).is_err() {
                        self.broker.nack(&id, token, monotonic_now);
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
        let monotonic_now = self.monotonic_now();
        for abandoned in self.broker.tick(now, monotonic_now) {
            match abandoned {
                Abandoned::Failed(eval) => evals.extend(fail_with_follow_up(view, &eval, now)),
                Abandoned::Superseded { eval, by } => evals.push(Evaluation {
                    status: EvalStatus::Canceled,
                    status_description: format!("superseded by evaluation {by}"),
                    ..(*eval).clone()
                }),
            }
        }
        self.check_nodes(view);
        evals.chunks(MAX_ENDED_EVALS).for_each(|evals| self.propose(Command::UpdateEvals { evals: evals.to_vec() }));
        if self.broker.take_dropped() || self.blocked.take_dropped() {
            self.track_dropped(view, now);
        }
        // Requeue evaluations whose dependencies are now met. Pass index 0, because no capacity changed, so evaluations in progress need
        // not be repeated.
        for eval in self.blocked.capacity_freed(0, |eval| view.has_unblocked_group(eval)) {
            self.broker.enqueue(eval, now);
        }
        for launch in self.launcher.due(now, monotonic_now) {
            if !matches!(&launch, Command::LaunchChild(child) if view.holds_launches(&child.parent)) {
                self.propose(launch);
            }
        }
        if let Some(stall) = self.stalled.take() {
            self.progress.grant(view, stall, monotonic_now);
        }
        for command in deadline::expired(view, now) {
            if self.wall_clock.can_enforce_deadlines() && !self.progress.defers(&command, monotonic_now) {
                self.propose(command);
            }
        }
        self.deliver();
    }

    /// Whether the next tick can have nothing to do within `span`, unless an entry is applied.
    pub(super) fn is_quiet_for(&self, view: &State, span: Nanos) -> bool {
        let has_evals = self.broker.counts() != BrokerCounts::default() || !self.blocked.is_empty();
        let has_deadlines = view.deployments().any(|deployment| deployment.is_active());
        !has_evals && !has_deadlines && self.heartbeats.next_deadline().is_none_or(|deadline| deadline > self.clock.now().plus(span))
    }

    /// Adjusts stored timers after a step of the wall clock.
    fn check_clock(&mut self, view: &State, now: Timestamp) {
        let Some(change) = self.wall_clock.tick(view, now, Nanos::from_std(self.started.elapsed())) else { return };
        match change {
            ClockChange::Stepped(by) => tracing::warn!(step_ms = by.as_millis(), "the leader's clock stepped; adjusting timers"),
            ClockChange::Behind => tracing::warn!("the leader's clock is behind the start of stored timers; adjusting timers"),
        }
        self.propose(change.command());
    }

    /// Marks nodes as disconnected or down.
    fn check_nodes(&mut self, view: &State) {
        let monotonic_now = self.clock.now();
        let name = |id: &NodeId| view.node(id).map_or("", |node| node.name.as_str());
        let updates = absence::missed(&mut self.heartbeats, view, monotonic_now);
        for update in &updates {
            tracing::warn!(node = %update.id, name = name(&update.id), "node missed its heartbeat; marking it {}", update.status);
        }
        updates.chunks(MAX_DOWN_NODES).for_each(|updates| self.propose(Command::UpdateNodeStatus { updates: updates.to_vec() }));
    }

    /// Advances drains, and expires disconnected nodes.
    pub(super) fn on_node_scan(&mut self, view: &State, scan: NodeScan, now: Timestamp) {
        // The clock may have stepped since the last tick, and misled the scan.
        self.check_clock(view, now);
        if !self.wall_clock.can_enforce_deadlines() {
            return;
        }
        scan.drains.into_iter().for_each(|step| self.propose(step));
        if self.monotonic_now() < self.reachable_at {
            return;
        }
        for (node, status) in scan.expired {
            let name = view.node(&node).map_or("", |node| node.name.as_str());
            tracing::warn!(%node, name, "node did not reconnect within lost_after; it is {status}");
            self.propose(Command::ExpireDisconnected { node });
        }
    }

    fn propose(&mut self, command: Command) {
        if let Err(error) = self.commands.try_send(command) {
            tracing::warn!(%error, "too many commands are waiting to be committed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_control::heartbeat::Timing;
    use floe_model::{Job, Node};
    use floe_scheduler::Scheduler;
    use floe_state::{Entry, Stamp, command::RegisterJob};
    use serde_json::json;
    use std::time::Duration;

    /// Whether a node whose heartbeat is overdue is marked down within `ticks` of 10 ms.
    fn is_marked_down(client_lag: Nanos, ticks: u32) -> bool {
        let mut view = State::default();
        let command = Command::RegisterNode { node: Box::new(Node { id: "n".into(), ..Node::default() }) };
        view.apply(1, &Entry { stamp: Stamp::default(), command });
        let heartbeat = Timing { min_ttl: Nanos::from_millis(1), grace: Nanos::ZERO, ..Timing::default() };
        let config = ServerConfig { heartbeat, ..ServerConfig::default() };
        let handle = LeaderHandle::new(&config);
        let (commands, mut proposed) = mpsc::channel(16);
        let start = Timestamp(1);
        let mut leader = LeaderState::new(&config, commands, &handle, start);
        handle.heartbeat("n".into());
        (0..ticks).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            leader.on_client_lag(client_lag);
            leader.tick(&view, start.plus(Nanos::from_std(leader.started.elapsed())));
            matches!(proposed.try_recv(), Ok(Command::UpdateNodeStatus { .. }))
        })
    }

    #[test]
    fn dropped_evaluations_are_tracked_again_even_if_blocked() {
        let eval = |id: &str, status| Evaluation { id: id.into(), job_id: id.into(), status, ..Evaluation::default() };
        let (mut view, evals) = (State::default(), vec![eval("a", EvalStatus::Pending), eval("b", EvalStatus::Blocked)]);
        view.apply(1, &Entry { stamp: Stamp::default(), command: Command::UpdateEvals { evals } });
        let (commands, _proposed) = mpsc::channel(16);
        let mut leader = LeaderState::new(&ServerConfig::default(), commands, &LeaderHandle::new(&ServerConfig::default()), Timestamp(1));
        assert_eq!(leader.blocked.capacity_changed(2), []);
        leader.broker.dropped = 2;
        leader.tick(&view, Timestamp(1));
        assert_eq!(leader.broker.counts().ready, 2);
    }

    #[test]
    fn a_worker_of_an_earlier_leadership_holds_no_evaluation() {
        let config = ServerConfig::default();
        let handle = LeaderHandle::new(&config);
        let eval = Arc::new(Evaluation { status: EvalStatus::Pending, ..Evaluation::default() });
        let lead = || {
            let mut broker = LeaderState::new(&config, mpsc::channel(1).0, &handle, Timestamp(1)).broker;
            broker.enqueue(eval.clone(), Timestamp(1));
            (broker.dequeue(&[eval.job_type], Timestamp(1)).expect("a delivery").token, broker)
        };
        let (old, _) = lead();
        let (new, broker) = lead();
        assert_eq!([old, new].map(|token| broker.is_outstanding(&eval.id, token)), [false, true]);
    }

    #[test]
    fn the_entry_that_meets_a_dependency_requeues_its_dependent_without_a_tick() {
        let (config, now, mut view) = (ServerConfig::default(), Timestamp(1), State::default());
        let mut leader = LeaderState::new(&config, mpsc::channel(16).0, &LeaderHandle::new(&config), now);
        let apply = |leader: &mut LeaderState, view: &mut State, command| {
            let index = view.index() + 1;
            let applied = view.apply(index, &Entry { stamp: Stamp { now, seed: (index, 1) }, command });
            leader.on_applied(view, &applied.effects, now);
        };
        let register = |id: &str, count: u32, depends_on: &[&str]| {
            let task = json!({ "Name": "t", "Driver": "exec", "Config": { "command": "true" } });
            let depends_on = Vec::from_iter(depends_on.iter().map(|job| json!({ "Job": job })));
            let group = json!({ "Name": "g", "Count": count, "Tasks": [task], "DependsOn": depends_on });
            let mut job: Box<Job> = serde_json::from_value(json!({ "ID": id, "TaskGroups": [group] })).expect("a job");
            floe_admission::validate(&mut job, &[]).expect("a valid job");
            Command::RegisterJob(RegisterJob { job, submission: None, enforce_index: None, eval_priority: None })
        };
        apply(&mut leader, &mut view, register("web", 1, &["db"]));
        let Delivery { eval, token } = leader.broker.dequeue(&[JobType::Service], now).expect("an evaluation");
        let decision = Scheduler::default().schedule(floe_scheduler::Request { view: &view, eval: &eval, now, seed: (1, 2) });
        apply(&mut leader, &mut view, Command::Plan(Box::new(decision.plan)));
        leader.broker.ack(&eval.id, token);
        apply(&mut leader, &mut view, register("other", 0, &[]));
        assert_eq!(leader.blocked.len(), 1);
        apply(&mut leader, &mut view, register("db", 0, &[]));
        assert_eq!((leader.blocked.len(), leader.broker.counts().ready), (0, 3));
    }

    #[test]
    fn no_node_is_marked_down_while_requests_from_clients_wait() {
        assert!(!is_marked_down(Nanos::from_secs(2), 20));
        assert!(is_marked_down(STALL_THRESHOLD, 3_000));
    }
}
