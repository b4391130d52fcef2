//! The in-memory part of the log: its bounds, the vote, and the newest entries. Does no I/O.

use super::{LogRecord, Position, file::LogMeta};
use std::{collections::VecDeque, ops::Range};

/// How many bytes of durable entries stay cached, so that apply and replication need not read the disk. It equals the batch size, so a
/// batch is still cached when it is applied.
pub const TAIL_BYTES: usize = super::MAX_BATCH_BYTES;

/// The readers' view of the log, which is never behind the disk.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) meta: LogMeta,
    /// The newest entries, contiguous up to `meta.last`.
    records: VecDeque<LogRecord>,
    bytes: usize,
    limit_bytes: usize,
    /// Every entry up to this index is on disk.
    durable: Option<u64>,
    /// Number of truncations, so that a concurrent disk read can detect one.
    pub(crate) truncations: u64,
    /// Whether `meta.committed` has not been written yet.
    pub(crate) committed_unsaved: bool,
}

impl Tail {
    pub(crate) fn new(meta: LogMeta, limit_bytes: usize) -> Self {
        let durable = meta.last.map(|p| p.index);
        Self { meta, records: VecDeque::new(), bytes: 0, limit_bytes, durable, truncations: 0, committed_unsaved: false }
    }

    /// The index that the next entry must have. `None` means that any index is allowed, because the log is empty and was never purged.
    pub(crate) fn next_index(&self) -> Option<u64> {
        self.meta.last.map(|p| p.index.saturating_add(1))
    }

    /// The first cached index. Reads from here on need no disk I/O.
    fn first_index(&self) -> u64 {
        self.records.front().map(LogRecord::index).or(self.next_index()).unwrap_or(0)
    }

    /// Appends entries that follow the last one.
    pub(crate) fn append(&mut self, records: &[LogRecord]) {
        for record in records {
            self.bytes += record.bytes();
            self.meta.last = Some(record.position);
            self.records.push_back(record.clone());
        }
    }

    /// Removes the entries after `last`, if there are any.
    pub(crate) fn truncate(&mut self, last: Option<Position>) {
        if self.meta.last.map(|p| p.index) <= last.map(|p| p.index) {
            return;
        }
        let keep = last.map_or(0, |p| p.index.saturating_add(1));
        while self.records.back().is_some_and(|r| r.index() >= keep) {
            self.bytes -= self.records.pop_back().map_or(0, |r| r.bytes());
        }
        self.meta.last = last.max(self.meta.purged);
        // Entries appended later at these indexes are not durable yet.
        self.durable = self.durable.min(last.map(|p| p.index));
        self.truncations += 1;
    }

    /// Removes the entries up to and including `upto`.
    pub(crate) fn purge(&mut self, upto: Position) {
        while self.records.front().is_some_and(|r| r.index() <= upto.index) {
            self.bytes -= self.records.pop_front().map_or(0, |r| r.bytes());
        }
        self.meta.purged = self.meta.purged.max(Some(upto));
        if self.meta.last.is_none_or(|l| l.index <= upto.index) {
            self.meta.last = Some(upto);
            self.durable = Some(upto.index);
        }
    }

    /// Marks entries up to and including `index` as durable, unless the log was truncated since they were queued. Then evicts durable
    /// entries beyond the size limit.
    pub(crate) fn mark_durable(&mut self, index: u64, truncations: u64) {
        if truncations == self.truncations {
            self.durable = self.durable.max(Some(index));
        }
        while self.bytes > self.limit_bytes && self.records.front().is_some_and(|r| Some(r.index()) <= self.durable) {
            self.bytes -= self.records.pop_front().map_or(0, |r| r.bytes());
        }
    }

    /// Splits a range into the leading part that must be read from disk and the cached entries after it.
    pub(crate) fn read(&self, range: Range<u64>) -> (Range<u64>, Vec<LogRecord>) {
        let end = range.end.min(self.next_index().unwrap_or(0));
        let start = range.start.max(self.meta.purged.map_or(0, |p| p.index.saturating_add(1)));
        let first_index = self.first_index();
        let skip = usize::try_from(start.saturating_sub(first_index)).unwrap_or(usize::MAX);
        let take = usize::try_from(end.saturating_sub(start.max(first_index))).unwrap_or(usize::MAX);
        let cached = self.records.iter().skip(skip).take(take).cloned().collect();
        (start..end.min(first_index).max(start), cached)
    }

    #[cfg(test)]
    pub(crate) fn cached_len(&self) -> usize {
        self.records.len()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn record(index: u64) -> LogRecord {
        LogRecord { position: Position { term: 1, index }, payload: vec![0; 88].into() }
    }
    fn at(index: u64) -> Position {
        Position { term: 1, index }
    }

    #[test]
    fn evicts_only_durable_entries_beyond_the_limit() {
        let mut tail = Tail::new(LogMeta::default(), 250);
        tail.append(&(1..=4).map(record).collect::<Vec<_>>());
        assert_eq!(tail.cached_len(), 4, "nothing is durable, so nothing may be evicted");
        tail.mark_durable(1, 0);
        assert_eq!(tail.cached_len(), 3);
        tail.mark_durable(4, 0);
        assert_eq!(tail.cached_len(), 2, "two of 100 bytes are within 250, three are not");
        assert_eq!(tail.read(0..10), (0..3, vec![record(3), record(4)]));
        assert_eq!(tail.read(2..4), (2..3, vec![record(3)]));
        assert_eq!(tail.read(4..5), (4..4, vec![record(4)]));
    }

    #[test]
    fn entry_appended_after_truncation_is_not_durable() {
        let mut tail = Tail::new(LogMeta::default(), 0);
        tail.append(&[record(1), record(2), record(3)]);
        tail.truncate(Some(at(1)));
        tail.append(&[record(2)]);
        tail.mark_durable(3, 0);
        assert_eq!(tail.cached_len(), 2, "the flush was of entries before the truncation");
        tail.mark_durable(2, 1);
        assert_eq!(tail.cached_len(), 0);
        assert_eq!(tail.meta.last, Some(at(2)));
    }

    #[test]
    fn truncating_past_the_end_is_a_no_op() {
        let mut tail = Tail::new(LogMeta::default(), 1000);
        tail.truncate(Some(at(9)));
        assert_eq!(tail.meta.last, None);
        tail.append(&[record(1), record(2)]);
        tail.truncate(Some(at(2)));
        tail.truncate(Some(at(9)));
        assert_eq!((tail.meta.last, tail.cached_len(), tail.truncations), (Some(at(2)), 2, 0));
    }

    #[test]
    fn purging_past_the_end_advances_the_next_index() {
        let mut tail = Tail::new(LogMeta::default(), 1000);
        tail.append(&[record(1), record(2)]);
        tail.purge(at(9));
        assert_eq!((tail.next_index(), tail.cached_len()), (Some(10), 0));
        assert_eq!(tail.read(0..20), (10..10, vec![]));
        tail.purge(at(4));
        assert_eq!(tail.meta.purged, Some(at(9)));
    }
}
