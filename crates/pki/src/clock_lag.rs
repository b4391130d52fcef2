//! Detects from peer certificates that the local clock is behind.
//!
//! An agent rejects a certificate that is not yet valid by its own clock. If a trusted CA issued that certificate, one of the two clocks is
//! wrong. Only an operator can fix that, so it deserves more visibility than one failed connection.

use crate::{CLOCK_SKEW, Name};
use floe_model::{Nanos, Timestamp};
use parking_lot::Mutex;
use std::fmt;

/// How long an observation stays current. Rejected agents retry more often than this.
const OBSERVATION_TTL: Nanos = Nanos::from_mins(2);
/// Minimum interval between log warnings.
const LOG_INTERVAL: Nanos = Nanos::from_mins(1);

/// A certificate from a trusted CA that is not yet valid by the local clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockLag {
    /// The certificate's subject.
    pub name: Name,
    /// Start of its validity period: [`CLOCK_SKEW`] before it was issued.
    pub not_before: Timestamp,
    /// The local time of the observation.
    pub now: Timestamp,
}

impl ClockLag {
    /// When the certificate was issued, by the issuing server's clock.
    pub fn issued(&self) -> Timestamp {
        self.not_before.plus(CLOCK_SKEW)
    }

    /// A lower bound on the difference between the two clocks.
    pub fn offset(&self) -> Nanos {
        self.issued().since(self.now)
    }
}

impl fmt::Display for ClockLag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, issued) = (self.offset().to_std().as_secs(), self.issued());
        let offset = if seconds < 7_200 { format!("{} minutes", seconds / 60) } else { format!("{} hours", seconds / 3_600) };
        write!(
            f,
            "this machine's clock is at least {offset} behind: it reads {}, and the certificate of {} was issued at {issued}, so it is \
             refused; set the clock, and synchronize it with chrony or systemd-timesyncd (or, if this clock is correct, set the issuing \
             server's clock)",
            self.now, self.name
        )
    }
}

/// Tracks the latest observation and when it was last logged.
#[derive(Debug, Default)]
pub(crate) struct LagTracker(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: Option<ClockLag>,
    logged_at: Option<Timestamp>,
}

impl LagTracker {
    pub(crate) fn record(&self, lag: ClockLag) {
        self.0.lock().last = Some(lag);
    }

    /// The latest observation, unless it has expired or the clock has since been changed.
    pub(crate) fn current(&self, now: Timestamp) -> Option<ClockLag> {
        let mut state = self.0.lock();
        state.last = state.last.take().filter(|lag| now < lag.not_before && is_within(lag.now, now, OBSERVATION_TTL));
        state.last.clone()
    }

    /// As `current`, but rate-limited: returning an observation counts as logging it.
    pub(crate) fn take_for_log(&self, now: Timestamp) -> Option<ClockLag> {
        let lag = self.current(now)?;
        let mut state = self.0.lock();
        if state.logged_at.is_some_and(|logged_at| is_within(logged_at, now, LOG_INTERVAL)) {
            return None;
        }
        state.logged_at = Some(now);
        Some(lag)
    }
}

/// Whether less than `span` has elapsed since `then`. False if the clock was set back.
fn is_within(then: Timestamp, now: Timestamp, span: Nanos) -> bool {
    (0..span.0).contains(&now.since(then).0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const NOW: Timestamp = Timestamp(1_767_225_600_000_000_000);

    fn lag(now: Timestamp) -> ClockLag {
        ClockLag { name: "s2".parse().unwrap(), not_before: NOW.plus(Nanos::from_mins(60)), now }
    }

    #[test]
    fn message_gives_offset_and_remedy() {
        let message = lag(NOW).to_string();
        assert!(message.contains("at least 65 minutes behind") && message.contains("the certificate of s2"), "{message}");
        assert!(message.contains("chrony") && message.contains("systemd-timesyncd"), "{message}");
        let far = ClockLag { not_before: NOW.plus(Nanos::from_hours(72)), ..lag(NOW) };
        assert!(far.to_string().contains("at least 72 hours behind"), "{far}");
    }

    #[test]
    fn lag_is_logged_once_a_minute_and_expires() {
        let (tracker, at) = (LagTracker::default(), |seconds: i64| NOW.plus(Nanos::from_secs(seconds)));
        assert_eq!(tracker.take_for_log(NOW), None);
        tracker.record(lag(NOW));
        assert_eq!(tracker.take_for_log(NOW), Some(lag(NOW)));
        tracker.record(lag(at(59)));
        assert_eq!(tracker.take_for_log(at(59)), None, "already logged");
        assert_eq!(tracker.current(at(59)), Some(lag(at(59))), "but still current");
        assert_eq!(tracker.take_for_log(at(60)), Some(lag(at(59))));
        assert_eq!(tracker.current(at(59 + 119)), Some(lag(at(59))));
        assert_eq!(tracker.current(at(59 + 120)), None, "expired");
        tracker.record(lag(NOW));
        assert_eq!(tracker.current(at(3_600)), None, "the clock was set");
        tracker.record(lag(NOW));
        assert_eq!(tracker.current(at(-1)), None, "the clock was set back");
        tracker.record(lag(at(-100)));
        assert_eq!(tracker.take_for_log(at(-100)), Some(lag(at(-100))), "a warning from before the clock change is ignored");
    }
}
