//! While free space is low, stops the allocation that is furthest over its reservation, one at a time.

use crate::{events::Event, host::Host, registry::Entry};
use floe_model::AllocId;
use floe_storage::disk::{Space, Usage, excess, measure_allocs, size_bytes};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// How long to wait for a stopping allocation before choosing the next one.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The cooldown after a usage scan that found nothing to evict, as a multiple of the scan's duration.
const COOLDOWN_FACTOR: u32 = 9;

/// Tracks the allocations that were evicted and have not terminated yet.
#[derive(Debug, Default)]
pub(super) struct Evictor {
    stopping: BTreeSet<AllocId>,
    stopped_at: Option<Instant>,
    cooldown_until: Option<Instant>,
}

impl Evictor {
    /// If free space is low, evicts the allocation that is furthest over its reservation.
    ///
    /// `live` must have been listed before the last garbage collection, so that no allocation is stopped for space that is about to be
    /// freed.
    pub(super) async fn evict_if_needed(&mut self, host: &Host, mut live: Vec<Entry>) {
        let is_low = || Space::of(host.paths.allocs()).is_low();
        let started = Instant::now();
        self.stopping.retain(|id| live.iter().any(|entry| entry.alloc.id == *id));
        let awaits_stop = !self.stopping.is_empty() && self.stopped_at.is_some_and(|at| at.elapsed() < STOP_TIMEOUT);
        if awaits_stop || self.cooldown_until.is_some_and(|until| started < until) || !is_low() {
            return;
        }
        live.retain(|entry| !self.stopping.contains(&entry.alloc.id));
        let measured = measure_allocs(&host.paths, live.iter().map(|entry| entry.alloc.clone()).collect(), |_| u64::MAX).await;
        let worst = largest_excess(measured.iter().map(|(alloc, usage)| ((alloc, *usage), *usage, size_bytes(alloc))));
        let Some((alloc, usage)) = worst.filter(|_| is_low()) else {
            self.cooldown_until = Some(Instant::now() + started.elapsed() * COOLDOWN_FACTOR);
            return;
        };
        let excess = excess(alloc, usage);
        tracing::warn!(
            alloc = %alloc.id, used_mb = ?excess.used_mb, reserved_mb = excess.size_mb,
            "the disk is nearly full; stopping the allocation that is furthest over its reservation"
        );
        self.stopping.insert(alloc.id.clone());
        self.stopped_at = Some(Instant::now());
        if let Some(entry) = live.iter().find(|entry| entry.alloc.id == alloc.id) {
            // The runner may already have finished.
            let _ = entry.runner.events.send(Event::DiskPressure(excess)).await;
        }
    }
}

/// Picks the candidate whose usage exceeds its reserved bytes by the most. Usage that cannot be measured counts as the largest.
fn largest_excess<T>(candidates: impl Iterator<Item = (T, Usage, u64)>) -> Option<T> {
    let over = candidates.map(|(candidate, usage, reserved)| match usage {
        Usage::Bytes(bytes) => (candidate, bytes.saturating_sub(reserved)),
        Usage::Unmeasurable => (candidate, u64::MAX),
    });
    over.filter(|(_, over)| *over > 0).max_by_key(|(_, over)| *over).map(|(candidate, _)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_largest_excess_not_largest_usage() {
        let all = [
            ("within", Usage::Bytes(900), 900),
            ("far", Usage::Bytes(400), 300),
            ("near", Usage::Bytes(810), 800),
            ("deep", Usage::Unmeasurable, 1),
        ];
        let chosen = [1, 3, 4].map(|count| largest_excess(all.into_iter().take(count)));
        assert_eq!(chosen, [None, Some("far"), Some("deep")]);
    }
}
