//! A clock that pauses while the leader process is stalled, so that deadlines for incoming messages do not expire because of the stall.
//!
//! The leader reads it several times a second. A longer gap between two readings means that the process was stopped, swapped out or starved
//! of CPU, and that messages may be waiting in its sockets.

use floe_model::{DeploymentId, Nanos, Timestamp, deployment::DeploymentStatus};
use floe_state::{Command, State};
use std::collections::BTreeMap;

/// A gap between two readings that is longer than this counts as a stall.
pub const STALL_THRESHOLD: Nanos = Nanos::from_secs(1);

/// Monotonic time that excludes stalls.
#[derive(Debug)]
pub struct StallAwareClock {
    now: Timestamp,
    elapsed: Nanos,
}

impl StallAwareClock {
    /// Creates a clock that starts at `now`.
    pub fn new(now: Timestamp) -> Self {
        StallAwareClock { now, elapsed: Nanos::ZERO }
    }

    /// The time at the last reading.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Advances to `elapsed`, the monotonic time since [`StallAwareClock::new`]. Returns the length of the stall that has just ended, if
    /// any.
    pub fn advance(&mut self, elapsed: Nanos) -> Option<Nanos> {
        let gap = Nanos(elapsed.0.saturating_sub(self.elapsed.0));
        self.elapsed = elapsed;
        if gap > STALL_THRESHOLD {
            return Some(gap);
        }
        self.now = self.now.plus(gap);
        None
    }
}

/// Grace periods for deployments that could not progress while there was no leader. Their progress deadlines are stored as wall-clock
/// times, which keep running during an outage.
#[derive(Debug, Default)]
pub struct ProgressGrace {
    until: BTreeMap<DeploymentId, Timestamp>,
}

impl ProgressGrace {
    /// Grants each running deployment a grace period of `span` from `now`, capped at its longest `progress_deadline`.
    pub fn grant(&mut self, view: &State, span: Nanos, now: Timestamp) {
        self.until.retain(|_, until| *until > now);
        for deployment in view.deployments().filter(|d| d.status == DeploymentStatus::Running) {
            let longest = deployment.task_groups.values().map(|g| g.progress_deadline).max().unwrap_or_default();
            let until = self.until.entry(deployment.id.clone()).or_insert(now);
            *until = (*until).max(now.plus(span.min(longest)));
        }
    }

    /// Whether `command` must be held back, because it fails a deployment for lack of progress during that deployment's grace period.
    pub fn defers(&self, command: &Command, now: Timestamp) -> bool {
        let Command::UpdateDeployment { id, description, .. } = command else { return false };
        description == crate::deadline::NO_PROGRESS && self.until.get(id).is_some_and(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::{Deployment, deployment::DeploymentState};
    use floe_state::{Entry, Plan, Stamp};

    fn at(seconds: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_secs(seconds))
    }

    #[test]
    fn stall_is_reported_and_excluded_from_clock() {
        let mut clock = StallAwareClock::new(at(0));
        let stalls = [1, 26, 27].map(|seconds| clock.advance(Nanos::from_secs(seconds)));
        assert_eq!((stalls, clock.now()), ([None, Some(Nanos::from_secs(25)), None], at(2)));
    }

    #[test]
    fn new_leader_extends_expired_deployment_by_one_progress_deadline() {
        let group = DeploymentState {
            desired_total: 1,
            progress_deadline: Nanos::from_secs(60),
            require_progress_by: at(60),
            ..Default::default()
        };
        let task_groups = [("g".to_owned(), group)].into();
        let deployment = Deployment { id: "d".into(), status: DeploymentStatus::Running, task_groups, ..Deployment::default() };
        let command = Command::Plan(Box::new(Plan { deployment: Some(deployment), ..Plan::default() }));
        let mut state = State::default();
        state.apply(1, &Entry { stamp: Stamp::default(), command });
        let mut grace = ProgressGrace::default();
        grace.grant(&state, Nanos::MAX, at(100));
        grace.grant(&state, Nanos::from_secs(2), at(101));
        let fails = |now| crate::deadline::expired(&state, now).iter().any(|command| !grace.defers(command, now));
        assert_eq!([fails(at(159)), fails(at(160))], [false, true]);
    }
}
