//! The restart policy: whether, and after what delay, an exited task is restarted on its node.
//!
//! Attempts are counted within an interval that starts with the first of them. Beyond the allowed number, mode `fail` gives up and mode
//! `delay` waits for the end of the interval. The delay before an attempt is the policy's plus up to 25% jitter, so that many tasks do not
//! start in lockstep. Defaults are filled in by `floe_model::canonical`.

use floe_model::{
    JobType, Nanos, Task, Timestamp,
    group::{RestartMode, RestartPolicy},
};

/// The reason for a restart within the policy. API clients match on this text.
pub const WITHIN_POLICY: &str = "Restart within policy";

/// The policy's decision about an exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The task has completed, and is not restarted.
    Done,
    /// Restart after a delay.
    Restart {
        /// The delay.
        delay: Nanos,
        /// The reason, for the task's events.
        reason: String,
    },
    /// Give up.
    Fail {
        /// The reason, for the task's events.
        reason: String,
    },
}

/// What a successful exit means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnSuccess {
    /// The work is done.
    Done,
    /// The task should keep running, so it is restarted.
    Restart,
}

impl OnSuccess {
    /// The behaviour for this task in a job of this type.
    pub fn of(task: &Task, job_type: JobType) -> Self {
        if task.runs_to_completion(job_type) { OnSuccess::Done } else { OnSuccess::Restart }
    }
}

/// Counts restarts within the interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracker {
    attempts: i64,
    interval: Nanos,
    delay: Nanos,
    mode: RestartMode,
    on_success: OnSuccess,
    count: i64,
    interval_start: Timestamp,
}

impl Tracker {
    /// A tracker for a canonical policy; a missing field is taken as zero attempts, which gives up at the first failure.
    pub fn new(policy: Option<&RestartPolicy>, on_success: OnSuccess) -> Self {
        let policy = policy.cloned().unwrap_or_default();
        Tracker {
            attempts: policy.attempts.unwrap_or(0),
            interval: policy.interval.unwrap_or_default(),
            delay: policy.delay.unwrap_or_default(),
            mode: policy.mode.unwrap_or_default(),
            on_success,
            count: 0,
            interval_start: Timestamp::NEVER,
        }
    }

    /// A tracker with the same counts and a new policy.
    pub fn with_policy(&self, policy: Option<&RestartPolicy>) -> Self {
        Tracker { count: self.count, interval_start: self.interval_start, ..Tracker::new(policy, self.on_success) }
    }

    /// Records an exit and decides what follows. `jitter` is a random number from 0 to 1000.
    pub fn record_exit(&mut self, success: bool, now: Timestamp, jitter: u16) -> Verdict {
        if success && self.on_success == OnSuccess::Done {
            return Verdict::Done;
        }
        if self.interval_start.is_never() || now.since(self.interval_start) > self.interval {
            self.count = 0;
            self.interval_start = now;
        }
        self.count += 1;
        if self.count <= self.attempts {
            let delay = Nanos(self.delay.0.saturating_add(self.delay.0 / 4000 * i64::from(jitter.min(1000))));
            return Verdict::Restart { delay, reason: WITHIN_POLICY.to_owned() };
        }
        match self.mode {
            RestartMode::Fail if self.attempts == 0 => Verdict::Fail { reason: "Policy allows no restarts".to_owned() },
            RestartMode::Fail => Verdict::Fail {
                reason: format!("Exceeded allowed attempts {} in interval {} and mode is \"fail\"", self.attempts, self.interval),
            },
            RestartMode::Delay => {
                let delay = Nanos(self.interval_start.plus(self.interval).since(now).0.max(0));
                Verdict::Restart {
                    delay,
                    reason: format!("Exceeded allowed attempts {} in interval {}, applying a delay", self.attempts, self.interval),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic)]
    use super::*;

    fn at(s: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_secs(s))
    }
    fn policy(attempts: i64, mode: RestartMode) -> RestartPolicy {
        RestartPolicy {
            attempts: Some(attempts),
            interval: Some(Nanos::from_secs(100)),
            delay: Some(Nanos::from_secs(8)),
            mode: Some(mode),
            render_templates: None,
        }
    }
    fn delay(v: Verdict) -> i64 {
        match v {
            Verdict::Restart { delay, .. } => delay.0 / 1_000_000_000,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn fails_after_the_attempts_and_resets_after_the_interval() {
        let mut t = Tracker::new(Some(&policy(2, RestartMode::Fail)), OnSuccess::Restart);
        assert_eq!(delay(t.record_exit(false, at(0), 0)), 8);
        assert_eq!(delay(t.record_exit(true, at(1), 1000)), 10, "a service restarts after a successful exit, with 25% jitter");
        assert_eq!(
            t.record_exit(false, at(2), 0),
            Verdict::Fail { reason: "Exceeded allowed attempts 2 in interval 1m40s and mode is \"fail\"".to_owned() }
        );
        assert_eq!(delay(t.record_exit(false, at(101), 0)), 8);
    }

    #[test]
    fn mode_delay_waits_for_the_end_of_the_interval() {
        let mut t = Tracker::new(Some(&policy(1, RestartMode::Delay)), OnSuccess::Restart);
        assert_eq!(delay(t.record_exit(false, at(0), 0)), 8);
        assert_eq!(delay(t.record_exit(false, at(30), 0)), 70);
    }

    #[test]
    fn successful_batch_task_is_done() {
        let mut t = Tracker::new(Some(&policy(3, RestartMode::Fail)), OnSuccess::Done);
        assert_eq!(t.record_exit(true, at(0), 0), Verdict::Done);
        assert_eq!(delay(t.record_exit(false, at(0), 0)), 8);
    }

    #[test]
    fn no_attempts_means_no_restart() {
        let mut t = Tracker::new(Some(&policy(0, RestartMode::Fail)), OnSuccess::Restart);
        assert_eq!(t.record_exit(false, at(0), 0), Verdict::Fail { reason: "Policy allows no restarts".to_owned() });
    }
}
