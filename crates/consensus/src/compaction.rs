//! Decides when to take a snapshot, and how much of the log to keep behind it. Performs no I/O.
//!
//! A restart replays the log after the newest snapshot, so a snapshot is due once that part is long, in entries or in bytes. Writing one
//! costs time in proportion to the state, so the interval grows with the state. The log is purged in steps, because
//! appends and heartbeat responses wait behind each step, and all servers purge at about the same time.

use crate::config::{LOG_ENTRIES_KEPT, SNAPSHOT_ENTRIES, SNAPSHOT_LOG_BYTES};

/// A snapshot is due only once the log after the previous one costs this fraction of that snapshot's size.
const STATE_PER_LOG: u64 = 2;
/// A purge step ends with the batch of entries that reaches this size.
const PURGE_STEP_BYTES: u64 = 8 << 20;

/// The snapshots of one server, and the entries that it has applied since.
#[derive(Clone, Debug)]
pub(crate) struct Compaction {
    /// What an entry counts for besides its size, so that the configured number of entries fills an interval.
    entry_bytes: u64,
    entries_kept: u64,
    /// The log since the last snapshot began.
    pending: Interval,
    /// The index and size of the newest snapshot.
    newest: Option<(u64, u64)>,
    purge_upto: Option<u64>,
    /// The indexes at which purge steps end, in ascending order.
    step_ends: Vec<u64>,
    /// The size of the entries after the last of them.
    step_bytes: u64,
}

/// The entries between two snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Interval {
    entries: u64,
    bytes: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            entry_bytes: SNAPSHOT_LOG_BYTES / SNAPSHOT_ENTRIES,
            entries_kept: LOG_ENTRIES_KEPT,
            pending: Interval::default(),
            newest: None,
            purge_upto: None,
            step_ends: Vec::new(),
            step_bytes: 0,
        }
    }
}

impl Compaction {
    pub(crate) fn configure(&mut self, snapshot_entries: u64, entries_kept: u64) {
        self.entry_bytes = SNAPSHOT_LOG_BYTES.div_ceil(snapshot_entries.max(1));
        self.entries_kept = entries_kept;
    }

    /// Counts applied entries, which end at the index `last`.
    pub(crate) fn applied(&mut self, last: u64, entries: u64, bytes: u64) {
        self.pending.entries += entries;
        self.pending.bytes += bytes;
        self.step_bytes += bytes;
        if self.step_bytes >= PURGE_STEP_BYTES {
            self.step_ends.push(last);
            self.step_bytes = 0;
        }
    }

    pub(crate) fn is_snapshot_due(&self) -> bool {
        let cost = self.pending.bytes + self.pending.entries.saturating_mul(self.entry_bytes);
        cost >= SNAPSHOT_LOG_BYTES.max(self.newest.map_or(0, |(_, bytes)| bytes / STATE_PER_LOG))
    }

    /// Starts a new interval, and returns the one that the snapshot ends.
    pub(crate) fn begin_snapshot(&mut self) -> Interval {
        std::mem::take(&mut self.pending)
    }

    /// Records a snapshot that this server has written. The log always reaches back to the previous snapshot, from which the state is
    /// rebuilt if this one is damaged. Unless its entries are large, it also keeps the configured number, for a server that was briefly
    /// absent.
    pub(crate) fn saved(&mut self, index: u64, bytes: u64, interval: Interval) {
        if let Some((previous, _)) = self.newest {
            if index <= previous {
                return;
            }
            let is_large = interval.bytes >= SNAPSHOT_LOG_BYTES / 2;
            let upto = if is_large { Some(previous) } else { index.checked_sub(self.entries_kept).map(|upto| upto.min(previous)) };
            self.step_ends.retain(|end| Some(*end) > self.purge_upto);
            self.purge_upto = self.purge_upto.max(upto);
        }
        self.newest = Some((index, bytes));
    }

    /// Records a snapshot that was loaded at startup or received from the leader.
    pub(crate) fn loaded(&mut self, index: u64, bytes: u64) {
        self.pending = Interval::default();
        self.newest = Some((index, bytes));
    }

    /// The last entry of the purge step that follows `purged`. `None` if the rest of the log is needed.
    pub(crate) fn next_purge(&self, purged: Option<u64>) -> Option<u64> {
        let upto = self.purge_upto.filter(|upto| Some(*upto) > purged)?;
        Some(self.step_ends.iter().find(|end| Some(**end) > purged).map_or(upto, |end| upto.min(*end)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies entries of this size until a snapshot is due, takes it, and returns its index.
    fn snapshot(compaction: &mut Compaction, entry_bytes: u64, state_bytes: u64) -> u64 {
        let mut index = compaction.newest.map_or(0, |(index, _)| index);
        while !compaction.is_snapshot_due() {
            index += 1;
            compaction.applied(index, 1, entry_bytes);
        }
        let interval = compaction.begin_snapshot();
        compaction.saved(index, state_bytes, interval);
        index
    }

    #[test]
    fn small_entries_are_counted_and_two_intervals_are_kept() {
        let mut compaction = Compaction::default();
        let steps = [(); 3].map(|()| (snapshot(&mut compaction, 0, 1 << 20), compaction.purge_upto));
        assert_eq!(steps, [(8192, None), (16_384, Some(0)), (24_576, Some(8192))]);
    }

    #[test]
    fn large_entries_are_weighed_and_one_interval_is_kept() {
        let mut compaction = Compaction::default();
        let steps = [(); 3].map(|()| (snapshot(&mut compaction, 1 << 20, 1 << 20), compaction.purge_upto));
        assert_eq!(steps, [(32, None), (64, Some(32)), (96, Some(64))]);
    }

    #[test]
    fn large_intervals_are_purged_in_steps_that_end_at_the_previous_snapshot() {
        let (mut compaction, mut purged) = (Compaction::default(), None);
        let steps = [(); 3].map(|()| {
            snapshot(&mut compaction, 3 << 20, 1 << 20);
            std::iter::from_fn(|| compaction.next_purge(purged).inspect(|upto| purged = Some(*upto))).collect::<Vec<_>>()
        });
        assert_eq!(steps, [vec![], vec![3, 6, 9, 11], vec![12, 15, 18, 21, 22]]);
    }

    #[test]
    fn a_large_state_is_written_less_often_and_its_previous_snapshot_stays_usable() {
        let mut compaction = Compaction::default();
        compaction.loaded(100, 1 << 30);
        assert_eq!((snapshot(&mut compaction, 0, 1 << 30), compaction.purge_upto), (100 + 16 * 8192, Some(100)));
    }
}
