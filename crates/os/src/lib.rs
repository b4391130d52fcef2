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
