//! The node's clock: the wall time at agent start plus the monotonic time since. Setting the wall clock while the agent runs neither kills
//! a task early nor keeps one alive.

use floe_model::{Nanos, Timestamp};
use std::{sync::LazyLock, time::Instant};

static START: LazyLock<(Timestamp, Instant)> = LazyLock::new(|| (wall(), Instant::now()));

/// The machine's wall clock, which `floe doctor` compares between machines. Not for deadlines.
pub fn wall() -> Timestamp {
    Timestamp(floe_os::unix_nanos())
}

/// The current time.
pub fn now() -> Timestamp {
    let (wall, monotonic) = *START;
    wall.plus(Nanos::from_std(monotonic.elapsed()))
}

/// Converts a timestamp on this clock to a Tokio instant.
pub fn instant(at: Timestamp) -> tokio::time::Instant {
    tokio::time::Instant::now() + at.since(now()).to_std()
}
