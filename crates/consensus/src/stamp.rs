//! The stamp: a timestamp and random seed that the leader adds to each entry. Both sources are traits so that a simulation can control
//! them.

use floe_model::Timestamp;
use floe_state::Stamp;
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

/// A source of wall-clock time.
pub trait Clock: Send + Sync + 'static {
    /// The current time.
    fn now(&self) -> Timestamp;
}

/// A source of random numbers.
pub trait Entropy: Send + Sync + 'static {
    /// 128 random bits.
    fn seed(&self) -> (u64, u64);
}

/// The system clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp(floe_os::unix_nanos())
    }
}

/// The kernel's random number generator.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn seed(&self) -> (u64, u64) {
        let mut bits = [0; 16];
        getrandom::fill(&mut bits).expect("invariant: the kernel of every system that floe runs on has random numbers");
        let bits = u128::from_ne_bytes(bits);
        #[allow(clippy::cast_possible_truncation, reason = "splits the value into two halves")]
        ((bits >> 64) as u64, bits as u64)
    }
}

/// Largest backward clock step, in nanoseconds, across which timestamps stay monotonic.
const MAX_CLOCK_LAG_NS: i64 = 1_000_000_000;

/// Creates stamps. Timestamps stay monotonic across small clock adjustments but follow a large backward step, since the clock may have been
/// wrong before.
pub(crate) struct Stamper {
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    last: AtomicI64,
}

impl Stamper {
    pub(crate) fn new(clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        Self { clock, entropy, last: AtomicI64::new(0) }
    }

    /// 128 random bits, for unique IDs.
    pub(crate) fn random(&self) -> (u64, u64) {
        self.entropy.seed()
    }

    /// The current time. Not monotonic.
    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    pub(crate) fn stamp(&self) -> Stamp {
        let now = self.clock.now().0;
        let latest = self.last.fetch_max(now, Ordering::Relaxed);
        let is_large_step = latest.saturating_sub(now) > MAX_CLOCK_LAG_NS;
        if is_large_step {
            self.last.store(now, Ordering::Relaxed);
        }
        Stamp { now: Timestamp(if is_large_step { now } else { now.max(latest) }), seed: self.entropy.seed() }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::sync::Mutex;

    struct ScriptedClock(Mutex<Vec<i64>>);
    impl Clock for ScriptedClock {
        fn now(&self) -> Timestamp {
            Timestamp(self.0.lock().unwrap().remove(0))
        }
    }

    #[test]
    fn small_clock_regressions_are_ignored_and_seeds_differ() {
        let stamper = Stamper::new(Arc::new(ScriptedClock(Mutex::new(vec![5, 3, 9]))), Arc::new(OsEntropy));
        let stamps = [stamper.stamp(), stamper.stamp(), stamper.stamp()];
        assert_eq!(stamps.map(|s| s.now.0), [5, 5, 9]);
        assert_ne!(stamps.first().unwrap().seed, stamps.last().unwrap().seed);
    }

    #[test]
    fn time_follows_a_corrected_clock() {
        let ahead = 10 + MAX_CLOCK_LAG_NS;
        let stamper = Stamper::new(Arc::new(ScriptedClock(Mutex::new(vec![ahead, 10, 9, 8, 11]))), Arc::new(OsEntropy));
        assert_eq!([(); 5].map(|()| stamper.stamp().now.0), [ahead, ahead, 9, 9, 11]);
    }
}
