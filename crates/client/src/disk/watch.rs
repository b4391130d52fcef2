//! Decides when to measure allocations' disk usage and which allocations to stop. Does no I/O.

use super::measure::Usage;
use floe_model::{AllocId, Nanos, Timestamp};
use std::collections::BTreeSet;

/// The regular interval between scans.
pub(super) const PERIOD: Nanos = Nanos::from_secs(30);
/// The interval while an allocation is slightly above its size.
pub(super) const SECOND_LOOK: Nanos = Nanos::from_secs(5);
/// A drop in free space of this many bytes since the last scan triggers the next one.
pub(super) const STEP_BYTES: u64 = 64 << 20;
/// The cooldown after a scan, as a multiple of its duration. Limits scanning to 5% of one core.
pub(super) const REST_TIMES: i64 = 19;

/// Schedules scans, and tracks which allocations were above their size in the last one.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    next: Timestamp,
    /// No scan starts before this time, regardless of free space.
    rest_until: Timestamp,
    free_bytes: u64,
    above: BTreeSet<AllocId>,
}

/// An allocation's usage relative to its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Within,
    /// Above its size, possibly only briefly.
    Above,
    /// Above the hard limit, so it is stopped without a second scan.
    FarAbove,
}

/// The usage beyond which an allocation of this size is stopped immediately: 150% of the size.
pub(crate) fn far_above(size_bytes: u64) -> u64 {
    size_bytes.saturating_add(size_bytes / 2)
}

pub(crate) fn standing(usage: Usage, size_bytes: u64) -> Standing {
    match usage {
        Usage::Bytes(bytes) if bytes <= size_bytes => Standing::Within,
        Usage::Bytes(bytes) if bytes <= far_above(size_bytes) => Standing::Above,
        Usage::Bytes(_) | Usage::Endless => Standing::FarAbove,
    }
}

impl Watch {
    /// Whether a scan is due, given the current free space.
    pub(crate) fn is_due(&self, free_bytes: u64, now: Timestamp) -> bool {
        now >= self.rest_until && (now >= self.next || free_bytes.saturating_add(STEP_BYTES) <= self.free_bytes)
    }

    /// Records a scan that began at `started` with `free_bytes` free. Returns the allocations to stop: those far above their size, and
    /// those above it in two
    /// consecutive scans.
    pub(crate) fn looked(&mut self, found: &[(AllocId, Standing)], free_bytes: u64, (began, now): (Timestamp, Timestamp)) -> Vec<AllocId> {
        let is_over = |(id, standing): &&(AllocId, Standing)| match standing {
            Standing::Within => false,
            Standing::Above => self.above.contains(id),
            Standing::FarAbove => true,
        };
        let over: Vec<AllocId> = found.iter().filter(is_over).map(|(id, _)| id.clone()).collect();
        self.above = found.iter().filter(|(id, s)| *s == Standing::Above && !over.contains(id)).map(|(id, _)| id.clone()).collect();
        self.free_bytes = free_bytes;
        self.next = now.plus(if self.above.is_empty() { PERIOD } else { SECOND_LOOK });
        self.rest_until = now.plus(Nanos(now.since(began).0.saturating_mul(REST_TIMES)));
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_millis(ms))
    }

    #[test]
    fn looks_come_with_time_and_with_what_is_written() {
        let mut watch = Watch::default();
        assert!(watch.is_due(1 << 30, at(0)), "the first at once");
        assert!(watch.looked(&[], 1 << 30, (at(0), at(10))).is_empty());
        assert!(!watch.is_due(1 << 30, at(29_000)) && watch.is_due(1 << 30, at(30_010)));
        let less = (1 << 30) - STEP_BYTES;
        assert!(!watch.is_due(less + 1, at(1_000)) && watch.is_due(less, at(1_000)));
        // A scan that took two seconds is followed by a cooldown.
        watch.looked(&[], less, (at(1_000), at(3_000)));
        assert!(!watch.is_due(0, at(40_999)) && watch.is_due(0, at(41_000)));
    }

    #[test]
    fn one_that_is_above_twice_in_a_row_ends_and_one_that_is_far_above_at_once() {
        let mut watch = Watch::default();
        let mut look = |ms, found: &[(&str, Standing)]| {
            let found: Vec<_> = found.iter().map(|(id, s)| ((*id).into(), *s)).collect();
            let over = watch.looked(&found, 0, (at(ms), at(ms)));
            let soon = watch.is_due(0, at(ms + 5_000));
            (over.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), soon)
        };
        use Standing::{Above, FarAbove, Within};
        let said = |ids: &str, soon| (ids.to_owned(), soon);
        assert_eq!(look(0, &[("a", Above), ("b", Within), ("c", FarAbove)]), said("c", true));
        assert_eq!(look(5_000, &[("a", Within), ("b", Above)]), said("", true));
        assert_eq!(look(10_000, &[("a", Above), ("b", Above)]), said("b", true));
        // Allocations that have terminated are dropped.
        assert_eq!(look(15_000, &[("b", Within)]), said("", false));
        assert_eq!(look(20_000, &[("a", Above)]), said("", true));
    }

    #[test]
    fn sizes_at_their_bounds() {
        let of = |bytes| standing(Usage::Bytes(bytes), 100);
        assert_eq!([of(100), of(101), of(150), of(151)], [Standing::Within, Standing::Above, Standing::Above, Standing::FarAbove]);
        assert_eq!(standing(Usage::Endless, u64::MAX), Standing::FarAbove);
    }
}
