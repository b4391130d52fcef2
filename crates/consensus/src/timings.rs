//! Raft intervals and timeouts, and their validation.

use crate::OpenError;
use std::time::Duration;

/// Raft intervals and timeouts.
#[derive(Clone, Debug)]
pub struct Timings {
    /// Interval between heartbeats. Also the heartbeat response timeout, so it must exceed a round trip.
    pub heartbeat: Duration,
    /// Minimum election timeout. The actual timeout lies between this and `election_max`. Must exceed two heartbeats.
    pub election_min: Duration,
    /// Maximum election timeout. Also how long a leader without a quorum keeps accepting entries.
    pub election_max: Duration,
    /// Timeout for [`crate::Consensus::propose`], [`crate::Consensus::linearizable`] and membership changes.
    pub deadline: Duration,
    /// The part of `deadline` that may be spent waiting for a leader. Must be longer than an election.
    pub leader_wait: Duration,
    /// Time allowed for a single-server cluster to apply its log at startup.
    pub startup: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(700),
            deadline: Duration::from_secs(10),
            leader_wait: Duration::from_secs(2),
            startup: Duration::from_secs(300),
        }
    }
}

impl Timings {
    /// The largest factor for [`Timings::scaled`].
    pub const MAX_FACTOR: u8 = 10;

    /// Multiplies all inter-server timings by `factor`, for slow networks and machines. `factor` must be at most [`Timings::MAX_FACTOR`].
    #[must_use]
    pub fn scaled(mut self, factor: u8) -> Self {
        let factor = u32::from(factor);
        for duration in [&mut self.heartbeat, &mut self.election_min, &mut self.election_max, &mut self.leader_wait] {
            *duration *= factor;
        }
        self.deadline = self.deadline.max(2 * self.leader_wait);
        self
    }

    /// Time without a response after which a server counts as unreachable: long enough for two elections.
    pub(crate) fn contact_timeout(&self) -> Duration {
        2 * self.election_max
    }

    /// Rejects combinations that cannot work.
    pub(crate) fn validate(&self) -> Result<(), OpenError> {
        let invalid = |text: String| Err(OpenError::Config(text));
        if self.heartbeat < Duration::from_millis(1) {
            return invalid(format!("heartbeat is {:?}; make it at least 1 ms", self.heartbeat));
        }
        if self.election_min <= 2 * self.heartbeat {
            let (election, heartbeat) = (self.election_min, self.heartbeat);
            return invalid(format!(
                "election_min is {election:?} and heartbeat {heartbeat:?}, so one lost heartbeat would call an election; make election_min \
                 more than twice heartbeat"
            ));
        }
        if self.election_max <= self.election_min {
            let (min, max) = (self.election_min, self.election_max);
            return invalid(format!(
                "election_max is {max:?} and election_min {min:?}, so servers would call elections at the same time; make election_max \
                 longer than election_min"
            ));
        }
        if self.leader_wait <= self.election_max {
            let (wait, max) = (self.leader_wait, self.election_max);
            return invalid(format!(
                "leader_wait is {wait:?} and election_max {max:?}, so requests would time out during an election; make leader_wait longer \
                 than election_max"
            ));
        }
        if self.deadline < self.leader_wait {
            let (deadline, wait) = (self.deadline, self.leader_wait);
            return invalid(format!("deadline is {deadline:?} and leader_wait {wait:?}; make deadline at least as long as leader_wait"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(change: impl FnOnce(&mut Timings)) -> String {
        let mut timings = Timings::default();
        change(&mut timings);
        timings.validate().err().map(|e| e.to_string()).unwrap_or_default()
    }

    #[test]
    fn invalid_timings_are_rejected_with_advice() {
        let ms = Duration::from_millis;
        assert_eq!(validation_error(|_| {}), "");
        assert!(validation_error(|t| t.heartbeat = ms(0)).contains("at least 1 ms"));
        assert!(validation_error(|t| t.heartbeat = ms(200)).contains("make election_min more than twice heartbeat"));
        assert_eq!(validation_error(|t| t.heartbeat = ms(199)), "");
        assert!(validation_error(|t| t.election_max = ms(400)).contains("make election_max longer than election_min"));
        assert!(validation_error(|t| t.leader_wait = ms(700)).contains("make leader_wait longer than election_max"));
        assert!(validation_error(|t| t.deadline = ms(1999)).contains("make deadline at least as long as leader_wait"));
        assert_eq!(validation_error(|t| t.deadline = ms(2000)), "");
        for factor in 1..=Timings::MAX_FACTOR {
            assert_eq!(validation_error(|t| *t = t.clone().scaled(factor)), "");
        }
    }
}
