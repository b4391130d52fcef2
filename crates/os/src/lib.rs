//! File and clock operations and the supervision of tasks, shared by all crates that do I/O. Uses only the standard library, and builds for any Unix.
#![forbid(unsafe_code)]

mod files;
mod supervision;

pub use files::{Durability, create_private_dir, remove_dir_all, remove_file, sync, sync_parent, write_atomic, write_atomic_via};
use std::time::{Duration, UNIX_EPOCH};
pub use supervision::{Work, on_panic};

/// The wall clock, as the time since the Unix epoch. Zero if the clock is set before it.
pub fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// [`unix_time`] in nanoseconds.
pub fn unix_nanos() -> i64 {
    i64::try_from(unix_time().as_nanos()).unwrap_or(i64::MAX)
}

/// The pause before the next round of a poll: a quarter to five quarters of `period`, up to a multiple of it on the wall clock.
///
/// Waking up is most of an idle agent's work, and polls that use this wake together.
pub fn until_tick(period: Duration) -> Duration {
    until_tick_at(unix_nanos(), period)
}

/// [`until_tick`] at this time, in nanoseconds since the Unix epoch.
pub fn until_tick_at(now: i64, period: Duration) -> Duration {
    let past = u64::try_from(period.as_nanos()).ok().and_then(|period| now.unsigned_abs().checked_rem(period));
    let left = period.saturating_sub(Duration::from_nanos(past.unwrap_or(0)));
    if left < period / 4 { left + period } else { left }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_meet_and_an_early_wake_up_is_not_repeated() {
        for (now, period, pause) in [(7_000, 1_000, 1_000), (7_600, 1_000, 400), (7_760, 250, 240), (7_999, 1_000, 1_001), (7, 0, 0)] {
            assert_eq!(until_tick_at(now, Duration::from_nanos(period)), Duration::from_nanos(pause));
        }
    }
}
