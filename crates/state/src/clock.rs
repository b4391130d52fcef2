//! Adjusts running timers after the leader's clock has jumped (a clock step).
//!
//! A timer is stored as a wall-clock time. After a forward jump it is moved by the same amount, so that it does not expire early. After a
//! backward jump it restarts, so that it never has more than its full duration left. There is no way to tell which time was right, so
//! historical timestamps and token expiry are left unchanged.

use crate::{State, children::PeriodicLaunch, locks::Lock};
use floe_model::{
    Deployment, Evaluation, Nanos, Node, Timestamp,
    scaling::{MachineState, PoolScaling},
};

/// Clocks that differ by at most this much count as equal.
pub const TOLERANCE: Nanos = Nanos::from_secs(5);

/// Whether `time` is more than [`TOLERANCE`] after `now`. For a timestamp that should be in the past, this means that it came from a clock
/// that was ahead.
pub fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time > now.plus(TOLERANCE)
}

/// A jump of the leader's clock. `now` is the time after the jump.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockStep {
    pub(crate) now: Timestamp,
    /// The size of a forward jump; zero for a backward jump.
    pub(crate) forward: Nanos,
}

impl ClockStep {
    /// The new deadline of a timer that runs for `duration`; `None` if it is unchanged.
    fn deadline(self, deadline: Timestamp, duration: Nanos) -> Option<Timestamp> {
        let latest = self.now.plus(duration.max(Nanos::ZERO));
        let moves = self.forward > Nanos::ZERO || is_future(deadline, latest);
        (moves && !deadline.is_never()).then(|| deadline.plus(self.forward).min(latest))
    }

    /// The new start time of a timer; `None` if it is unchanged.
    fn start(self, start: Timestamp) -> Option<Timestamp> {
        self.deadline(start, Nanos::ZERO)
    }

    fn lock(self, lock: &Lock) -> Option<Lock> {
        self.deadline(lock.expires, lock.ttl).map(|expires| Lock { expires, ..lock.clone() })
    }

    /// Adjusts a node's drain deadline, and the status timestamp from which `lost_after` is measured.
    fn node(self, node: &Node) -> Option<Node> {
        let deadline = node.drain_strategy.as_ref().and_then(|drain| self.deadline(drain.force_deadline, drain.deadline));
        let since = self.start(Timestamp(Nanos::from_secs(node.status_updated_at).0)).filter(|_| node.status.is_unreachable());
        let mut node = deadline.or(since).map(|_| node.clone())?;
        node.drain_strategy.iter_mut().zip(deadline).for_each(|(drain, deadline)| drain.force_deadline = deadline);
        node.status_updated_at = since.map_or(node.status_updated_at, |since| since.0 / Nanos::from_secs(1).0);
        Some(node)
    }

    fn deployment(self, old: &Deployment) -> Option<Deployment> {
        let mut new = old.clone();
        for group in new.task_groups.values_mut() {
            group.require_progress_by =
                self.deadline(group.require_progress_by, group.progress_deadline).unwrap_or(group.require_progress_by);
        }
        (new != *old).then_some(new)
    }

    /// Adjusts a delayed evaluation after a backward jump. After a forward jump it is left to run early.
    fn eval(self, eval: &Evaluation) -> Option<Evaluation> {
        let created = Timestamp(eval.create_time);
        let is_late = !eval.is_terminal() && eval.wait_until > self.now && is_future(created, self.now);
        is_late.then(|| Evaluation { wait_until: self.now.plus(eval.wait_until.since(created)), create_time: self.now.0, ..eval.clone() })
    }

    /// Adjusts the creation times of booting machines, from which `join_timeout` is measured.
    fn pool(self, old: &PoolScaling) -> Option<PoolScaling> {
        let mut new = old.clone();
        for machine in new.machines.values_mut().filter(|machine| machine.state == MachineState::Booting) {
            machine.created = self.start(machine.created).unwrap_or(machine.created);
        }
        (new != *old).then_some(new)
    }
}

/// A row with adjusted timers.
#[derive(Debug)]
pub(crate) enum AdjustedRow {
    Lock(Lock),
    Launch(PeriodicLaunch),
    Node(Box<Node>),
    Deployment(Box<Deployment>),
    Eval(Box<Evaluation>),
    Pool(Box<PoolScaling>),
}

impl State {
    /// Whether any timer was started by a clock that was ahead of `now`.
    pub fn has_future_timers(&self, now: Timestamp) -> bool {
        self.adjusted_rows(ClockStep { now, forward: Nanos::ZERO }).next().is_some()
    }

    /// The rows whose timers a clock jump changes, with their new values.
    pub(crate) fn adjusted_rows(&self, step: ClockStep) -> impl Iterator<Item = AdjustedRow> {
        let launches = self.jobs().filter(|job| job.is_scheduled()).filter_map(move |job| {
            let until = self.last_launch_time(job);
            is_future(until, step.now).then(|| PeriodicLaunch {
                job: job.key(),
                time: step.now,
                rewound_from: Some(until),
                modify_index: 0,
            })
        });
        let deployments = self.deployments().filter(|deployment| deployment.is_active());
        launches
            .map(AdjustedRow::Launch)
            .chain(self.variable_locks.values().filter_map(move |lock| step.lock(lock)).map(AdjustedRow::Lock))
            .chain(self.nodes().filter_map(move |node| step.node(node)).map(|row| AdjustedRow::Node(row.into())))
            .chain(deployments.filter_map(move |deployment| step.deployment(deployment)).map(|row| AdjustedRow::Deployment(row.into())))
            .chain(self.evals().filter_map(move |eval| step.eval(eval)).map(|row| AdjustedRow::Eval(row.into())))
            .chain(self.pool_scaling.values().filter_map(move |pool| step.pool(pool)).map(|row| AdjustedRow::Pool(row.into())))
    }
}
