//! Decides when to measure allocations' disk usage and which allocations to stop. Does no I/O.

use super::measure::Usage;
use floe_model::{AllocId, Nanos, Timestamp};
use std::collections::BTreeSet;

/// The regular interval between scans.
pub(super) const SCAN_INTERVAL: Nanos = Nanos::from_secs(30);
/// The interval while an allocation is slightly above its size.
pub(super) const RESCAN_INTERVAL: Nanos = Nanos::from_secs(5);
/// A drop in free space of this many bytes since the last scan triggers the next one.
pub(super) const STEP_BYTES: u64 = 64 << 20;
/// The cooldown after a scan, as a multiple of its duration. Limits scanning to 5% of one core.
pub(super) const COOLDOWN_FACTOR: i64 = 19;

/// Schedules scans, and tracks which allocations were above their size in the last one.
#[derive(Debug, Default)]
pub struct ScanSchedule {
    next: Timestamp,
    /// No scan starts before this time, regardless of free space.
    cooldown_until: Timestamp,
    free_bytes: u64,
    above: BTreeSet<AllocId>,
}

/// An allocation's usage relative to its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageLevel {
    /// Within the size.
    Within,
    /// Above its size, possibly only briefly.
    Above,
    /// Above the hard limit, so it is stopped without a second scan.
    FarAbove,
}

/// The usage beyond which an allocation of this size is stopped immediately: 150% of the size.
pub fn hard_limit(size_bytes: u64) -> u64 {
    size_bytes.saturating_add(size_bytes / 2)
}

/// Classifies an allocation's usage against its disk size.
pub fn usage_level(usage: Usage, size_bytes: u64) -> UsageLevel {
    match usage {
        Usage::Bytes(bytes) if bytes <= size_bytes => UsageLevel::Within,
        Usage::Bytes(bytes) if bytes <= hard_limit(size_bytes) => UsageLevel::Above,
        Usage::Bytes(_) | Usage::Unmeasurable => UsageLevel::FarAbove,
    }
}

impl ScanSchedule {
    /// Whether a scan is due, given the current free space.
    pub fn is_due(&self, free_bytes: u64, now: Timestamp) -> bool {
        now >= self.cooldown_until && (now >= self.next || free_bytes.saturating_add(STEP_BYTES) <= self.free_bytes)
    }

    /// Records a scan that began at `started` with `free_bytes` free. Returns the allocations to stop: those far above their size, and
    /// those above it in two consecutive scans.
    pub fn record_scan(
        &mut self,
        levels: &[(AllocId, UsageLevel)],
        free_bytes: u64,
        (started, now): (Timestamp, Timestamp),
    ) -> Vec<AllocId> {
        let must_stop = |(id, level): &&(AllocId, UsageLevel)| match level {
            UsageLevel::Within => false,
            UsageLevel::Above => self.above.contains(id),
            UsageLevel::FarAbove => true,
        };
        let to_stop: Vec<AllocId> = levels.iter().filter(must_stop).map(|(id, _)| id.clone()).collect();
        self.above = levels.iter().filter(|(id, s)| *s == UsageLevel::Above && !to_stop.contains(id)).map(|(id, _)| id.clone()).collect();
        self.free_bytes = free_bytes;
        self.next = now.plus(if self.above.is_empty() { SCAN_INTERVAL } else { RESCAN_INTERVAL });
        self.cooldown_until = now.plus(Nanos(now.since(started).0.saturating_mul(COOLDOWN_FACTOR)));
        to_stop
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_millis(ms))
    }

    #[test]
    fn scans_are_triggered_by_time_and_by_writes() {
        let mut schedule = ScanSchedule::default();
        assert!(schedule.is_due(1 << 30, at(0)), "the first scan is due immediately");
        assert!(schedule.record_scan(&[], 1 << 30, (at(0), at(10))).is_empty());
        assert!(!schedule.is_due(1 << 30, at(29_000)) && schedule.is_due(1 << 30, at(30_010)));
        let less = (1 << 30) - STEP_BYTES;
        assert!(!schedule.is_due(less + 1, at(1_000)) && schedule.is_due(less, at(1_000)));
        // A scan that took two seconds is followed by a cooldown.
        schedule.record_scan(&[], less, (at(1_000), at(3_000)));
        assert!(!schedule.is_due(0, at(40_999)) && schedule.is_due(0, at(41_000)));
    }

    #[test]
    fn stops_when_above_twice_in_a_row_or_far_above_once() {
        let mut schedule = ScanSchedule::default();
        let mut scan = |ms, levels: &[(&str, UsageLevel)]| {
            let levels: Vec<_> = levels.iter().map(|(id, s)| ((*id).into(), *s)).collect();
            let to_stop = schedule.record_scan(&levels, 0, (at(ms), at(ms)));
            let soon = schedule.is_due(0, at(ms + 5_000));
            (to_stop.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), soon)
        };
        use UsageLevel::{Above, FarAbove, Within};
        let expected = |ids: &str, soon| (ids.to_owned(), soon);
        assert_eq!(scan(0, &[("a", Above), ("b", Within), ("c", FarAbove)]), expected("c", true));
        assert_eq!(scan(5_000, &[("a", Within), ("b", Above)]), expected("", true));
        assert_eq!(scan(10_000, &[("a", Above), ("b", Above)]), expected("b", true));
        // Allocations that have terminated are dropped.
        assert_eq!(scan(15_000, &[("b", Within)]), expected("", false));
        assert_eq!(scan(20_000, &[("a", Above)]), expected("", true));
    }

    #[test]
    fn usage_levels_at_their_boundaries() {
        let level = |bytes| usage_level(Usage::Bytes(bytes), 100);
        assert_eq!(
            [level(100), level(101), level(150), level(151)],
            [UsageLevel::Within, UsageLevel::Above, UsageLevel::Above, UsageLevel::FarAbove]
        );
        assert_eq!(usage_level(Usage::Unmeasurable, u64::MAX), UsageLevel::FarAbove);
    }
}
