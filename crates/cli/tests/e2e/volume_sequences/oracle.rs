//! Judges what the database's client saw, given what the operator accepted and was told. It does no I/O, and panics on a violation.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type Rows = BTreeSet<u32>;

/// One run of the task. IDs ascend in the order of the starts.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    pub(super) id: u32,
    pub(super) node: usize,
    pub(super) alloc: String,
    pub(super) index: u32,
}

#[derive(Debug)]
pub(super) enum Event {
    /// With the rows that the writer found on each volume.
    Started(Writer, Vec<Rows>),
    /// The row was committed on all volumes.
    Acknowledged {
        writer: u32,
        row: u32,
    },
    Ended(u32),
    /// SQLite reported an error.
    Failed(String),
}

#[derive(Default)]
pub(super) struct Oracle {
    /// The running writers.
    pub(super) writers: BTreeMap<u32, Writer>,
    /// Whether the operator was warned that the instances of a group share a volume.
    pub(super) may_share: bool,
    /// Which nodes booted without a connection to the servers, and so could not learn that their data is superseded.
    pub(super) booted_alone: [bool; 2],
    /// The acknowledged rows of the current data.
    current: Rows,
    /// The rows that must remain after a loss that the operator accepted.
    remaining: Option<Rows>,
    /// Rows that are either on all volumes or on none.
    atomic: Rows,
    /// The node of each allocation that has written.
    allocs: BTreeMap<String, usize>,
    /// Allocations that the operator gave up, and was told may still run.
    abandoned: BTreeSet<String>,
    /// Whether a writer has started since the operator last accepted a loss.
    has_restarted: bool,
}

impl Oracle {
    /// The rows that the next writer must find.
    pub(super) fn required(&self) -> &Rows {
        self.remaining.as_ref().unwrap_or(&self.current)
    }

    /// The operator has accepted the loss of all rows but `remaining`.
    pub(super) fn accept_loss(&mut self, remaining: Rows) {
        (self.remaining, self.has_restarted) = (Some(remaining), false);
    }

    /// The operator has accepted the volumes as they are.
    pub(super) fn accept_anything(&mut self) {
        self.accept_loss(Rows::new());
        self.atomic.clear();
    }

    /// The operator was told that the tasks of an unreachable node may still run.
    pub(super) fn abandon(&mut self, node: usize) {
        self.abandoned.extend(self.allocs.iter().filter(|(_, on)| **on == node).map(|(alloc, _)| alloc.clone()));
    }

    /// No operation is in progress, so a loss that a writer has seen excuses no later one.
    pub(super) fn close_loss(&mut self) {
        if self.has_restarted {
            self.remaining = None;
        }
    }

    /// Returns the node on which a writer of the current data has started, if that is the event.
    pub(super) fn observe(&mut self, event: Event) -> Option<usize> {
        match event {
            Event::Started(writer, found) => {
                self.writers.insert(writer.id, writer.clone());
                self.allocs.insert(writer.alloc.clone(), writer.node);
                if !(self.abandoned.contains(&writer.alloc) && self.booted_alone[writer.node]) {
                    self.start(&writer, &found);
                    return Some(writer.node);
                }
            }
            Event::Acknowledged { writer, row } => self.acknowledge(writer, row),
            Event::Ended(writer) => drop(self.writers.remove(&writer)),
            Event::Failed(error) => panic!("database error: {error}"),
        }
        None
    }

    fn start(&mut self, writer: &Writer, found: &[Rows]) {
        for rows in found {
            let (lost, all) = (self.required().difference(rows).count(), self.required().len());
            assert!(lost == 0, "lost rows: {writer:?} started without {lost} of {all} acknowledged rows");
            let torn = rows.symmetric_difference(&found[0]).filter(|row| self.atomic.contains(row)).count();
            assert!(torn == 0, "volumes of different times: {writer:?} found {torn} rows on only one volume");
        }
        self.current = found.iter().fold(found[0].clone(), |common, rows| &common & rows);
        self.abandoned.remove(&writer.alloc);
        self.has_restarted = true;
    }

    fn acknowledge(&mut self, writer: u32, row: u32) {
        let writer = &self.writers[&writer];
        if self.abandoned.contains(&writer.alloc) {
            return;
        }
        // An earlier writer may have ended unnoticed. A later one certainly started while this one ran.
        for later in self.writers.values().filter(|other| other.id > writer.id && !self.abandoned.contains(&other.alloc)) {
            let was_told = self.may_share && later.node == writer.node && later.index != writer.index;
            assert!(was_told, "two writers: {writer:?} acknowledged a row after {later:?} had started");
        }
        self.current.insert(row);
        self.atomic.insert(row);
    }
}

mod tests {
    use super::*;

    fn start(oracle: &mut Oracle, id: u32, found: [&[u32]; 2]) {
        let writer = Writer { id, node: 0, alloc: id.to_string(), index: 0 };
        oracle.observe(Event::Started(writer, found.map(|rows| rows.iter().copied().collect()).into()));
    }

    fn with_one_row() -> Oracle {
        let mut oracle = Oracle::default();
        start(&mut oracle, 0, [&[], &[]]);
        oracle.observe(Event::Acknowledged { writer: 0, row: 1 });
        oracle
    }

    #[test]
    #[should_panic(expected = "lost rows: Writer { id: 2")]
    fn an_accepted_loss_excuses_no_later_one() {
        let mut oracle = with_one_row();
        oracle.accept_anything();
        start(&mut oracle, 1, [&[], &[]]);
        oracle.observe(Event::Acknowledged { writer: 1, row: 2 });
        oracle.close_loss();
        start(&mut oracle, 2, [&[], &[]]);
    }

    #[test]
    #[should_panic(expected = "volumes of different times")]
    fn a_restore_must_cover_all_volumes() {
        let mut oracle = with_one_row();
        oracle.accept_loss(Rows::new());
        start(&mut oracle, 1, [&[], &[1]]);
    }

    #[test]
    #[should_panic(expected = "two writers")]
    fn a_warning_about_the_count_does_not_excuse_an_early_replacement() {
        let mut oracle = Oracle { may_share: true, ..with_one_row() };
        start(&mut oracle, 1, [&[1], &[1]]);
        oracle.observe(Event::Acknowledged { writer: 0, row: 2 });
    }
}
