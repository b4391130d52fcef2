//! Limits the updates that streams send to nodes. A stream that has to wait collects further changes, so a busy cluster sends fewer and
//! larger updates, and its nodes respond with fewer requests.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// How many updates are sent without a wait after a quiet period: one for each node of a large cluster.
const BURST: u32 = 5_000;
/// Waiting updates are released together at this interval, so that the responses share log entries.
const STEP: Duration = Duration::from_millis(50);

/// The limits of one kind of stream.
pub(super) struct Pacer {
    spacing: Duration,
    started: Instant,
    /// When all updates so far would have been sent without bursts, since `started`.
    drained_at: Mutex<Duration>,
    turn: Semaphore,
}

impl Pacer {
    pub(super) fn new(updates_per_second: u32) -> Self {
        let spacing = Duration::from_secs(1) / updates_per_second;
        Self { spacing, started: Instant::now(), drained_at: Mutex::default(), turn: Semaphore::new(1) }
    }

    /// Waits until one more update may be sent. Callers are served in order.
    pub(super) async fn wait(&self) {
        if let Some(at) = self.reserve(self.started.elapsed()) {
            tokio::time::sleep_until(self.started + at).await;
        }
    }

    fn reserve(&self, now: Duration) -> Option<Duration> {
        let mut drained_at = self.drained_at.lock();
        *drained_at = now.max(*drained_at) + self.spacing;
        let at = drained_at.checked_sub(self.spacing * BURST).filter(|at| *at > now)?;
        Some(STEP.saturating_mul(u32::try_from(at.as_millis().div_ceil(STEP.as_millis())).ok()?).max(at))
    }

    /// Waits for a turn at expensive work. When thousands of streams wake together, they queue here instead of in the runtime, where they
    /// would be ahead of heartbeats and reports.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.turn.acquire().await.ok();
        tokio::task::yield_now().await;
        permit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_free_and_later_updates_are_spread() {
        let pacer = Pacer::new(1_000);
        for now in [1, 100].map(Duration::from_secs) {
            assert!((0..BURST).all(|_| pacer.reserve(now).is_none()));
            assert_eq!(pacer.reserve(now), Some(now + STEP));
            assert_eq!((1..2_000).filter_map(|_| pacer.reserve(now)).max(), Some(now + Duration::from_secs(2)));
        }
    }
}
