//! Turns the findings of each moment into stored problems.
//!
//! | transition | condition |
//! |---|---|
//! | opened | found for [`CONFIRM_TIME`] without a break |
//! | due for a notification | found, and not silenced, for the delay or the finding's grace in total |
//! | ended | not found for [`CONFIRM_TIME`] |
//! | recovered | not found for the delay; if it returns sooner, it is the same problem again |
//!
//! The timers count monotonic time on the leader. A new leader resumes them from the stored problems.

use crate::{
    Finding, Kind, Observations,
    finding::Object,
    incidents::{self, Policy, Tracked},
};
use floe_model::{
    JobKey, Nanos, Timestamp,
    problem::{Notified, ObjectType, Problem, Severity},
};
use floe_state::{State, Table, problems::ProblemUpdate};
use std::collections::BTreeMap;

/// Maximum number of open problems. Those that are stored already come first, then the critical ones.
pub const MAX_PROBLEMS: usize = 1_000;
/// Shorter states are part of normal operation.
const CONFIRM_TIME: Nanos = Nanos::from_secs(3);
/// A new leader ends no problem for this long, because its observations are incomplete.
const WARM_UP: Nanos = Nanos::from_secs(15);
/// A longer time between two steps is a stall, during which nothing was observed.
const MAX_STEP: Nanos = Nanos::from_secs(5);

/// The time of one step.
#[derive(Clone, Copy, Debug)]
pub struct Tick {
    /// The wall clock time.
    pub now: Timestamp,
    /// The monotonic time since the previous step.
    pub elapsed: Nanos,
}

#[derive(Clone, Copy, Debug, Default)]
struct Timers {
    first_found: Timestamp,
    /// How long it has been found without a break.
    streak: Nanos,
    /// How long it has been found in total since it was last silenced.
    waited: Nanos,
    /// How long it has not been found; `None` while it is.
    absent: Option<Nanos>,
}

/// The leader's timers for current and recent findings.
#[derive(Debug, Default)]
pub struct Tracker {
    timers: BTreeMap<String, Timers>,
    age: Nanos,
}

impl Tracker {
    /// Advances the timers, and returns the changes to store. If they are not stored, the next step returns them again.
    pub fn step(
        &mut self,
        state: &State,
        observed: &Observations,
        found: Vec<Finding>,
        policy: &Policy,
        tick: Tick,
    ) -> Option<ProblemUpdate> {
        let Tick { now, elapsed } = Tick { elapsed: tick.elapsed.min(MAX_STEP), ..tick };
        let found: BTreeMap<_, _> = within_limit(state, found).into_iter().map(|finding| (finding.problem.id.clone(), finding)).collect();
        self.resume(state, policy, now);
        self.age = self.age.saturating_add(elapsed);
        for (_, timers) in self.timers.iter_mut().filter(|(id, _)| !found.contains_key(*id)) {
            let absent = timers.absent.map_or(Nanos::ZERO, |absent| absent.saturating_add(elapsed));
            (timers.streak, timers.absent) = (Nanos::ZERO, Some(absent));
        }
        let mut tracked: Vec<_> =
            found.into_values().filter_map(|finding| self.track_found(state, finding, policy, (now, elapsed))).collect();
        let absent = state.problems().filter_map(|problem| Some((problem, self.timers.get(&problem.id)?.absent?)));
        tracked.extend(absent.filter_map(|(problem, absent)| self.track_absent(state, observed, problem, (now, absent))));
        self.timers.retain(|id, timers| timers.absent.is_none_or(|absent| absent < policy.delay) || state.problem(id).is_some());
        let notify = incidents::notify(&mut tracked, policy, now);
        let kept: BTreeMap<_, _> = tracked.into_iter().map(|tracked| (tracked.problem.id.clone(), tracked.problem)).collect();
        let remove: Vec<_> = state.problems().map(|problem| problem.id.clone()).filter(|id| !kept.contains_key(id)).collect();
        let put: Vec<_> = kept.into_values().filter(|new| state.problem(&new.id).is_none_or(|stored| **stored != *new)).collect();
        (!put.is_empty() || !remove.is_empty()).then(|| ProblemUpdate {
            check_index: state.table_index(Table::Problems),
            put,
            remove,
            notify,
        })
    }

    /// Starts timers for the problems that an earlier leader stored.
    fn resume(&mut self, state: &State, policy: &Policy, now: Timestamp) {
        for problem in state.problems().filter(|problem| !self.timers.contains_key(&problem.id)).collect::<Vec<_>>() {
            // Credit only the time beyond the delay, so that a long grace does not restart and the failover's own problems share a message.
            let waited = Nanos(now.since(problem.start_time).0.saturating_sub(policy.delay.0).max(0));
            let waited = if problem.silenced { Nanos::ZERO } else { waited };
            self.timers.insert(problem.id.clone(), Timers { first_found: problem.start_time, waited, ..Timers::default() });
        }
    }

    fn track_found(&mut self, state: &State, finding: Finding, policy: &Policy, (now, elapsed): (Timestamp, Nanos)) -> Option<Tracked> {
        let Finding { problem, grace, rollback_time } = finding;
        let timers =
            self.timers.entry(problem.id.clone()).or_insert(Timers { first_found: now, absent: Some(Nanos::ZERO), ..Timers::default() });
        let elapsed = if timers.absent.take().is_some() { Nanos::ZERO } else { elapsed };
        let stored = state.problem(&problem.id);
        let silenced = state.silences().any(|silence| silence.covers(&problem, now));
        // A problem that becomes more severe waits again, so that a moment's outage of a degraded job is not notified.
        let is_worse = stored.is_some_and(|stored| stored.severity < problem.severity);
        timers.streak = timers.streak.saturating_add(elapsed);
        timers.waited = if silenced || is_worse { Nanos::ZERO } else { timers.waited.saturating_add(elapsed) };
        let wait = policy.delay.max(grace);
        if stored.is_none() && timers.streak < CONFIRM_TIME && timers.waited < wait {
            return None;
        }
        // A rollback by a leader whose clock was ahead must not be notified at every step.
        let is_outdated = |notified: &Notified| rollback_time.is_some_and(|time| notified.time < time && time <= now);
        let problem = Problem {
            start_time: timers.first_found,
            end_time: None,
            silenced,
            notified: stored.and_then(|stored| stored.notified.clone()).filter(|notified| !is_outdated(notified)),
            modify_index: stored.map_or(0, |stored| stored.modify_index),
            ..problem
        };
        Some(Tracked {
            problem,
            due_in: (!silenced).then(|| Nanos(wait.0 - timers.waited.0)),
            absent: None,
            is_rollback: rollback_time.is_some(),
        })
    }

    fn track_absent(&self, state: &State, observed: &Observations, stored: &Problem, (now, absent): (Timestamp, Nanos)) -> Option<Tracked> {
        let mut problem = stored.clone();
        if absent < CONFIRM_TIME || self.age < WARM_UP {
            return Some(Tracked { problem, due_in: None, absent: None, is_rollback: false });
        }
        stored.notified.as_ref()?;
        if problem.is_open() {
            (problem.end_time, problem.resolution) = (Some(now.plus(Nanos(-absent.0))), resolution(state, observed, stored).to_owned());
        }
        Some(Tracked { problem, due_in: None, absent: Some(absent), is_rollback: false })
    }
}

/// Why a problem ended, if its object did not recover.
fn resolution(state: &State, observed: &Observations, problem: &Problem) -> &'static str {
    let id = problem.object_id.as_str();
    match problem.object_type {
        ObjectType::Volume if problem.job_id.is_empty() => "",
        ObjectType::Job | ObjectType::Hostname | ObjectType::Volume => {
            match state.job(&JobKey::new(problem.namespace.clone(), problem.job_id.clone())) {
                None => "The job was removed.",
                Some(job) if job.stop => "The job was stopped.",
                Some(_) => "",
            }
        }
        ObjectType::Node => match state.node(&id.into()) {
            Some(node) if !state.is_agent_revoked(id) && node.status.is_unreachable() => "The node is down or was replaced.",
            Some(_) if !state.is_agent_revoked(id) => "",
            _ => "The node was removed from the cluster.",
        },
        ObjectType::Server if observed.servers.iter().all(|server| server.id != id) => "The server was removed from the cluster.",
        ObjectType::Server | ObjectType::Cluster | ObjectType::Receiver => "",
    }
}

fn within_limit(state: &State, mut found: Vec<Finding>) -> Vec<Finding> {
    let total = found.len();
    if total <= MAX_PROBLEMS {
        return found;
    }
    found.sort_by_cached_key(|finding| (state.problem(&finding.problem.id).is_none(), std::cmp::Reverse(finding.problem.severity)));
    found.truncate(MAX_PROBLEMS);
    let summary = format!("There are more than {MAX_PROBLEMS} problems");
    let excess = Finding::new(Object::named(ObjectType::Cluster, "problems"), Kind::TooManyProblems, Severity::Critical, &summary);
    found.push(excess.cause(format!("{} are not listed.", total - MAX_PROBLEMS)).next("Resolve the listed ones first.", "floe problems"));
    found
}
