//! The segments of a generation's write-ahead log that the store has, and the times that they can restore.

use super::catalog::{BaseBackup, Mark, Stanza};
use floe_model::managed_database::TimeSpan;
use std::{collections::BTreeMap, fmt};

/// The name of a file of the log. Its position has two halves, and the size of the segments decides where the lower one wraps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) timeline: u32,
    position: (u32, u32),
}

impl Segment {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let part = |at: usize| u32::from_str_radix(name.get(at..at + 8)?, 16).ok();
        (name.len() == 24).then_some(Self { timeline: part(0)?, position: (part(8)?, part(16)?) })
    }

    /// The directories of the store that have the segments from this one to `last`, which is on the same timeline.
    pub(super) fn directories_to(self, last: Self) -> impl Iterator<Item = String> {
        (self.position.0..=last.position.0).map(move |high| format!("{:08X}{high:08X}", self.timeline))
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08X}{:08X}{:08X}", self.timeline, self.position.0, self.position.1)
    }
}

/// The segments of one generation.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The latest timeline at each position. A former primary may have archived a branch that no recovery follows.
    timelines: BTreeMap<(u32, u32), u32>,
}

impl Log {
    /// Adds the segments of a listing that has one name in each line.
    pub(super) fn add(&mut self, listing: &str) {
        for segment in listing.lines().filter_map(Segment::parse) {
            let timeline = self.timelines.entry(segment.position).or_default();
            *timeline = segment.timeline.max(*timeline);
        }
    }

    /// The segments from `first` to `last` that the store lacks, each on the earliest timeline that would do.
    pub(super) fn missing(&self, first: Segment, last: Segment, segment_bytes: u64) -> impl Iterator<Item = Segment> {
        let per_half = (1 << 32) / segment_bytes.max(1);
        let next = move |&(high, low): &(u32, u32)| {
            if u64::from(low) + 1 < per_half { Some((high, low + 1)) } else { Some((high.checked_add(1)?, 0)) }
        };
        let mut timeline = first.timeline;
        std::iter::successors(Some(first.position), next).take_while(move |position| *position <= last.position).filter_map(
            move |position| {
                let (present, needed) =
                    (self.timelines.get(&position).copied(), if position == last.position { last.timeline } else { timeline });
                timeline = timeline.max(present.unwrap_or(0));
                (present < Some(needed)).then_some(Segment { timeline: needed, position })
            },
        )
    }

    /// Whether the store has all that a recovery needs from a base backup up to a segment.
    pub(super) fn reaches(&self, backup: &BaseBackup, last: Segment, segment_bytes: u64) -> bool {
        backup.segments().is_some_and(|(first, _)| self.missing(first, last, segment_bytes).next().is_none())
    }

    /// The times that each base backup can restore. `head` is how far the generation's primary has just archived.
    pub(super) fn spans(&self, stanza: &Stanza, head: Option<&Mark>, segment_bytes: u64) -> Vec<TimeSpan> {
        let span = |(position, backup): (usize, &BaseBackup)| {
            let end_of = |backup: &BaseBackup| Some((backup.ready(), backup.segments()?.1));
            let after = stanza.backup.get(position + 1).map_or_else(|| head.map(|head| (head.time, head.segment)), end_of);
            let mut ends = [after, backup.mark().map(|mark| (mark.time, mark.segment)), end_of(backup)].into_iter().flatten();
            let (until, _) = ends.find(|(_, last)| self.reaches(backup, *last, segment_bytes))?;
            Some(TimeSpan { from: backup.ready(), until: until.max(backup.ready()) })
        };
        stanza.backup.iter().enumerate().filter_map(span).collect()
    }
}

/// What lies between spans, which are in order.
pub(super) fn holes(spans: &[TimeSpan]) -> Vec<TimeSpan> {
    let between = spans.array_windows().map(|[earlier, later]| TimeSpan { from: earlier.until, until: later.from });
    between.filter(|hole| hole.from < hole.until).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{
        super::catalog::{
            seconds,
            tests::{backup, name, segment},
        },
        *,
    };
    use serde_json::json;

    const BYTES: u64 = 16 << 20;

    fn log(segments: impl IntoIterator<Item = (u32, u64)>) -> Log {
        let mut log = Log::default();
        log.add(&segments.into_iter().map(|(timeline, number)| segment(timeline, number) + "\n").collect::<String>());
        log
    }

    fn missing(log: &Log, first: (u32, u64), last: (u32, u64)) -> Vec<String> {
        let [first, last] = [first, last].map(|(timeline, number)| Segment::parse(&segment(timeline, number)).unwrap());
        log.missing(first, last, BYTES).map(|segment| segment.to_string()).collect()
    }

    #[test]
    fn the_log_is_followed_across_directories_and_timelines() {
        assert!(missing(&log([(1, 254), (1, 255), (1, 256), (2, 257), (2, 258)]), (1, 254), (2, 258)).is_empty());
        assert_eq!(missing(&log([(1, 254), (2, 257)]), (1, 254), (2, 257)), [segment(1, 255), segment(1, 256)]);
        // A former primary has gone on by itself.
        let branched = log([(1, 1), (1, 2), (1, 3), (1, 4), (2, 2)]);
        assert_eq!(missing(&branched, (1, 1), (2, 4)), [segment(2, 3), segment(2, 4)]);
    }

    #[test]
    fn a_hole_lasts_from_the_last_mark_before_it_to_the_next_base_backup() {
        let backups = [backup(100, 1, None, Some((150, 3))), backup(200, 6, None, Some((290, 8))), backup(300, 9, None, None)];
        let stanza: Stanza = serde_json::from_value(json!({ "name": name(90), "backup": backups })).unwrap();
        let head = Mark::parse(&format!("400 0/0 {}", segment(1, 11))).unwrap();
        let without = |lost: u64| {
            let spans = log((1..=11).filter(|number| *number != lost).map(|number| (1, number))).spans(&stanza, Some(&head), BYTES);
            let time = |time: floe_model::Timestamp| time.0 / seconds(1).0;
            (holes(&spans).iter().map(|hole| (time(hole.from), time(hole.until))).collect::<Vec<_>>(), time(spans.last().unwrap().until))
        };
        assert_eq!(without(0), (vec![], 400));
        assert_eq!(without(4), (vec![(150, 200)], 400));
        // It has been deleted since the mark.
        assert_eq!(without(2), (vec![(100, 200)], 400));
        // The second base backup needs it.
        assert_eq!(without(6), (vec![(150, 300)], 400));
        assert_eq!(without(10), (vec![], 300));
    }
}
