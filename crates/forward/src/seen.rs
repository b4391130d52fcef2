//! Records a log file's size over time, to estimate when each line was written. Lines carry no timestamp, and after a sink outage they are
//! read long after they were written.

use floe_model::Timestamp;

/// Maximum number of samples per file. At the limit every other sample is dropped, which makes the estimates coarser.
const MAX_MARKS: usize = 32;

/// Growth history of one log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    begun: Timestamp,
    /// Pairs of file size and modification time.
    marks: Vec<(u64, Timestamp)>,
}

impl Seen {
    pub(crate) fn new(begun: Timestamp) -> Self {
        Self { begun, marks: Vec::new() }
    }

    /// Records the file's current size and modification time.
    pub(crate) fn look(&mut self, size: u64, written: Timestamp) {
        if size < self.size() {
            // The file was truncated.
            self.marks.clear();
        }
        if size == self.size() {
            return;
        }
        if self.marks.len() == MAX_MARKS {
            let mut keeps = false;
            self.marks.retain(|_| {
                keeps = !keeps;
                !keeps
            });
        }
        self.marks.push((size, written));
    }

    pub(crate) fn size(&self) -> u64 {
        self.marks.last().map_or(0, |(size, _)| *size)
    }

    /// Time of the last write.
    pub(crate) fn written(&self) -> Timestamp {
        self.marks.last().map_or(self.begun, |(_, written)| *written)
    }

    /// Estimates when the data ending at `offset` was written, by interpolating between the surrounding samples. Later offsets get later
    /// times, so that a sink does not mistake a line for a duplicate of its predecessor.
    pub(crate) fn when(&self, offset: u64) -> Timestamp {
        let after = self.marks.partition_point(|(size, _)| *size < offset);
        let before = after.checked_sub(1).and_then(|i| self.marks.get(i)).copied();
        let (from, begin) = before.unwrap_or((0, self.begun));
        let Some((to, end)) = self.marks.get(after).copied() else { return self.written() };
        let part = i128::from(end.0.saturating_sub(begin.0)) * i128::from(offset - from) / i128::from((to - from).max(1));
        Timestamp(begin.0.saturating_add(i64::try_from(part).unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: i64) -> Timestamp {
        Timestamp(n * 1_000)
    }

    #[test]
    fn a_line_has_the_time_at_which_it_was_written() {
        let mut seen = Seen::new(at(10));
        assert_eq!((seen.size(), seen.when(5)), (0, at(10)));
        seen.look(100, at(20));
        seen.look(100, at(30));
        seen.look(200, at(90));
        assert_eq!([50, 100, 110, 200, 999].map(|offset| seen.when(offset)), [at(15), at(20), at(27), at(90), at(90)]);
        seen.look(10, at(95));
        assert_eq!((seen.size(), seen.when(10)), (10, at(95)));
    }

    #[test]
    fn times_never_go_back_however_long_it_grows() {
        let mut seen = Seen::new(at(0));
        for n in 1..1_000 {
            seen.look(n * 10, at(i64::try_from(n).unwrap_or(0)));
            assert!(seen.marks.len() <= MAX_MARKS && seen.size() == n * 10);
        }
        let times: Vec<Timestamp> = (1..=9_990).map(|offset| seen.when(offset)).collect();
        assert!(times.is_sorted() && times.first() > Some(&at(0)) && times.last() == Some(&at(999)));
    }
}
