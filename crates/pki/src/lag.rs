//! Detects from peer certificates that the local clock is behind.
//!
//! An agent rejects a certificate that is not yet valid by its own clock. If a trusted CA issued that certificate, one of the two clocks is
//! wrong. Only an operator can fix that, so it deserves more visibility than one failed connection.

use crate::{CLOCK_SKEW, Name};
use floe_model::{Nanos, Timestamp};
use std::{
    fmt,
    sync::{Mutex, PoisonError},
};

/// How long an observation stays current. Rejected agents retry more often than this.
const COUNTS_FOR: Nanos = Nanos::from_mins(2);
/// Minimum interval between log warnings.
const TOLD_FOR: Nanos = Nanos::from_mins(1);

/// A certificate from a trusted CA that is not yet valid by the local clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The certificate's subject.
    pub name: Name,
    /// Start of its validity period: [`CLOCK_SKEW`] before it was issued.
    pub not_before: Timestamp,
    /// The local time of the observation.
    pub now: Timestamp,
}

impl Lag {
    /// When the certificate was issued, by the issuing server's clock.
    pub fn issued(&self) -> Timestamp {
        self.not_before.plus(CLOCK_SKEW)
    }

    /// A lower bound on the difference between the two clocks.
    pub fn by(&self) -> Nanos {
        self.issued().since(self.now)
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, issued) = (self.by().to_std().as_secs(), self.issued());
        let by = if seconds < 7_200 { format!("{} minutes", seconds / 60) } else { format!("{} hours", seconds / 3_600) };
        write!(
            f,
            "this machine's clock is at least {by} behind: it reads {}, and the certificate of {} was issued at {issued}, so it is \
             refused; set the clock, and synchronize it with chrony or systemd-timesyncd (or, if this clock is correct, set the issuing \
             server's clock)",
            self.now, self.name
        )
    }
}

/// Tracks the latest observation and when it was last logged.
#[derive(Debug, Default)]
pub(crate) struct LagWatch(Mutex<Noted>);

#[derive(Debug, Default)]
struct Noted {
    last: Option<Lag>,
    told: Option<Timestamp>,
}

impl LagWatch {
    pub(crate) fn note(&self, lag: Lag) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).last = Some(lag);
    }

    /// The latest observation, unless it has expired or the clock has since been changed.
    pub(crate) fn present(&self, now: Timestamp) -> Option<Lag> {
        let mut noted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        noted.last = noted.last.take().filter(|lag| now < lag.not_before && is_within(lag.now, now, COUNTS_FOR));
        noted.last.clone()
    }

    /// As `current`, but rate-limited: returning an observation counts as logging it.
    pub(crate) fn to_tell(&self, now: Timestamp) -> Option<Lag> {
        let lag = self.present(now)?;
        let mut noted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if noted.told.is_some_and(|told| is_within(told, now, TOLD_FOR)) {
            return None;
        }
        noted.told = Some(now);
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

    fn lag(now: Timestamp) -> Lag {
        Lag { name: "s2".parse().unwrap(), not_before: NOW.plus(Nanos::from_mins(60)), now }
    }

    #[test]
    fn it_says_by_how_much_and_what_to_do() {
        let said = lag(NOW).to_string();
        assert!(said.contains("at least 65 minutes behind") && said.contains("the certificate of s2"), "{said}");
        assert!(said.contains("chrony") && said.contains("systemd-timesyncd"), "{said}");
        let far = Lag { not_before: NOW.plus(Nanos::from_hours(72)), ..lag(NOW) };
        assert!(far.to_string().contains("at least 72 hours behind"), "{far}");
    }

    #[test]
    fn it_is_told_once_a_minute_and_forgotten_when_it_is_over() {
        let (watch, at) = (LagWatch::default(), |seconds: i64| NOW.plus(Nanos::from_secs(seconds)));
        assert_eq!(watch.to_tell(NOW), None);
        watch.note(lag(NOW));
        assert_eq!(watch.to_tell(NOW), Some(lag(NOW)));
        watch.note(lag(at(59)));
        assert_eq!(watch.to_tell(at(59)), None, "it was told");
        assert_eq!(watch.present(at(59)), Some(lag(at(59))), "and counts");
        assert_eq!(watch.to_tell(at(60)), Some(lag(at(59))));
        assert_eq!(watch.present(at(59 + 119)), Some(lag(at(59))));
        assert_eq!(watch.present(at(59 + 120)), None, "long ago");
        watch.note(lag(NOW));
        assert_eq!(watch.present(at(3_600)), None, "the clock was set");
        watch.note(lag(NOW));
        assert_eq!(watch.present(at(-1)), None, "the clock was set back");
        watch.note(lag(at(-100)));
        assert_eq!(watch.to_tell(at(-100)), Some(lag(at(-100))), "what was told by another clock does not count");
    }
}
