//! Caches the results of feasibility checks that depend only on the node. Most jobs use the same few checks, and looking up a node's
//! attributes costs more than all the rest of considering it. The cache is valid until the node table changes.

use std::collections::BTreeMap;

/// Maximum number of cached checks, at one byte per node each. Further checks are recomputed every time.
const MAX_QUESTIONS: usize = 256;

/// A check whose result depends only on the node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Question {
    /// Whether a comparison holds.
    Condition { left: String, operand: String, right: String },
    /// Whether the driver is detected and healthy.
    Driver(String),
    /// Whether the node offers the network mode.
    Network(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Unknown,
    Yes,
    No,
}

/// The index of a check's results in the cache; `None` if the check is not cached.
pub(crate) type Place = Option<usize>;

/// Check results, by check and node index.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    seats: usize,
    places: BTreeMap<Question, usize>,
    answers: Vec<Vec<Answer>>,
}

impl Facts {
    /// An empty cache for `node_count` nodes.
    pub(crate) fn new(seats: usize) -> Self {
        Self { seats, ..Self::default() }
    }

    /// An empty cache for the same nodes.
    pub(crate) fn forgotten(&self) -> Self {
        Self::new(self.seats)
    }

    /// Whether no further check can be cached.
    pub(crate) fn is_full(&self) -> bool {
        self.answers.len() >= MAX_QUESTIONS
    }

    /// Finds or allocates the slot for a check.
    pub(crate) fn place(&mut self, question: Question) -> Place {
        if let Some(known) = self.places.get(&question) {
            return Some(*known);
        }
        if self.is_full() {
            return None;
        }
        self.places.insert(question, self.answers.len());
        self.answers.push(vec![Answer::Unknown; self.seats]);
        Some(self.answers.len() - 1)
    }

    /// The cached result for a node, calling `compute` on a miss. Without a slot or a node index the result is always computed.
    pub(crate) fn ask(&mut self, place: Place, seat: Option<usize>, look: impl FnOnce() -> bool) -> bool {
        let slot = place.and_then(|p| self.answers.get_mut(p)).zip(seat).and_then(|(column, seat)| column.get_mut(seat));
        let Some(slot) = slot else { return look() };
        if *slot == Answer::Unknown {
            *slot = if look() { Answer::Yes } else { Answer::No };
        }
        *slot == Answer::Yes
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic)]
    use super::*;

    fn driver(i: usize) -> Question {
        Question::Driver(format!("d{i}"))
    }

    #[test]
    fn an_answer_is_looked_up_once_for_each_node_and_question() {
        let mut facts = Facts::new(2);
        let (a, b) = (facts.place(driver(1)), facts.place(driver(2)));
        assert!(facts.ask(a, Some(0), || true) && !facts.ask(a, Some(1), || false) && !facts.ask(b, Some(0), || false));
        let again = facts.place(driver(1));
        let never = || panic!("it is known");
        assert!(facts.ask(again, Some(0), never) && !facts.ask(again, Some(1), never) && !facts.ask(b, Some(0), never));
    }

    #[test]
    fn what_cannot_be_remembered_is_looked_up() {
        let mut facts = Facts::new(1);
        let first = facts.place(driver(0));
        assert!(facts.ask(first, Some(0), || true));
        for (seat, answer) in [(None, false), (None, true), (Some(1), false), (Some(1), true)] {
            assert_eq!(facts.ask(first, seat, || answer), answer);
        }
        for i in 1..MAX_QUESTIONS {
            assert!(!facts.is_full() && facts.place(driver(i)).is_some());
        }
        assert!(facts.is_full() && facts.place(driver(0)) == first);
        let beyond = facts.place(driver(MAX_QUESTIONS));
        assert_eq!((beyond, facts.ask(beyond, Some(0), || false), facts.ask(beyond, Some(0), || true)), (None, false, true));
    }
}
