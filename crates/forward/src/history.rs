//! Records a log file's size over time, to estimate when each line was written. Lines carry no timestamp, and after a sink outage they are
//! read long after they were written.

use floe_model::Timestamp;

/// Maximum number of samples per file. At the limit every other sample is dropped, which makes the estimates coarser.
const MAX_SAMPLES: usize = 32;

/// Growth history of one log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileHistory {
    created: Timestamp,
    /// Pairs of file size and modification time.
    samples: Vec<(u64, Timestamp)>,
}

impl FileHistory {
    pub(crate) fn new(created: Timestamp) -> Self {
        Self { created, samples: Vec::new() }
    }

    /// Records the file's current size and modification time.
    pub(crate) fn record(&mut self, size: u64, modified: Timestamp) {
        if size < self.size() {
            // The file was truncated.
            self.samples.clear();
        }
        if size == self.size() {
            return;
        }
        if self.samples.len() == MAX_SAMPLES {
            let mut discard = false;
            self.samples.retain(|_| {
                discard = !discard;
                !discard
            });
        }
        self.samples.push((size, modified));
    }

    pub(crate) fn size(&self) -> u64 {
        self.samples.last().map_or(0, |(size, _)| *size)
    }

    /// Time of the last write.
    pub(crate) fn modified(&self) -> Timestamp {
        self.samples.last().map_or(self.created, |(_, modified)| *modified)
    }

    /// Estimates when the data ending at `offset` was written, by interpolating between the surrounding samples. Later offsets get later
    /// times, so that a sink does not mistake a line for a duplicate of its predecessor.
    pub(crate) fn time_at(&self, offset: u64) -> Timestamp {
        let after = self.samples.partition_point(|(size, _)| *size < offset);
        let before = after.checked_sub(1).and_then(|i| self.samples.get(i)).copied();
        let (from, start) = before.unwrap_or((0, self.created));
        let Some((to, end)) = self.samples.get(after).copied() else { return self.modified() };
        let elapsed = i128::from(end.0.saturating_sub(start.0)) * i128::from(offset - from) / i128::from((to - from).max(1));
        Timestamp(start.0.saturating_add(i64::try_from(elapsed).unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: i64) -> Timestamp {
        Timestamp(n * 1_000)
    }

    #[test]
    fn write_time_is_interpolated() {
        let mut history = FileHistory::new(at(10));
        assert_eq!((history.size(), history.time_at(5)), (0, at(10)));
        history.record(100, at(20));
        history.record(100, at(30));
        history.record(200, at(90));
        assert_eq!([50, 100, 110, 200, 999].map(|offset| history.time_at(offset)), [at(15), at(20), at(27), at(90), at(90)]);
        history.record(10, at(95));
        assert_eq!((history.size(), history.time_at(10)), (10, at(95)));
    }

    #[test]
    fn times_stay_monotonic_as_the_file_grows() {
        let mut history = FileHistory::new(at(0));
        for n in 1..1_000 {
            history.record(n * 10, at(i64::try_from(n).unwrap_or(0)));
            assert!(history.samples.len() <= MAX_SAMPLES && history.size() == n * 10);
        }
        let times: Vec<Timestamp> = (1..=9_990).map(|offset| history.time_at(offset)).collect();
        assert!(times.is_sorted() && times.first() > Some(&at(0)) && times.last() == Some(&at(999)));
    }
}
