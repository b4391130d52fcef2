//! Keeps two followers that campaign at the same time from both starting an election. They would split the vote, and the cluster would wait
//! for an election timeout.

use crate::ServerId;
use std::collections::BTreeSet;

/// What this server has agreed to since it began to suspect the leader.
#[derive(Debug, Default)]
pub(crate) struct Candidacies {
    supported: BTreeSet<ServerId>,
    has_started: bool,
}

impl Candidacies {
    /// Supports a candidate, unless this server has started its own election.
    pub(crate) fn support(&mut self, candidate: &ServerId) -> bool {
        if !self.has_started {
            self.supported.insert(candidate.clone());
        }
        !self.has_started
    }

    /// Decides whether this server starts its election. Of two servers that support each other, only the lower ID does.
    pub(crate) fn start(&mut self, own: &ServerId, supporters: &BTreeSet<&ServerId>) -> bool {
        let may_start = self.supported.iter().all(|other| own < other && supporters.contains(other));
        self.has_started |= may_start;
        may_start
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn exactly_one_of_two_simultaneous_candidates_starts() {
        let ids = ["a", "b"].map(|id| ServerId::from(id.to_owned()));
        // Each server first gets the other's answer and then decides. These are all orders of those four steps.
        for order in [[0, 0, 1, 1], [0, 1, 0, 1], [0, 1, 1, 0], [1, 0, 0, 1], [1, 0, 1, 0], [1, 1, 0, 0]] {
            let mut servers = [Candidacies::default(), Candidacies::default()];
            let (mut answers, mut started) = ([None, None], 0);
            for own in order {
                let other = 1 - own;
                match answers[own] {
                    None => answers[own] = Some(servers[other].support(&ids[own])),
                    // Third servers provide the majority, even if the other one refuses.
                    Some(agreed) => {
                        started += usize::from(servers[own].start(&ids[own], &agreed.then_some(&ids[other]).into_iter().collect()))
                    }
                }
            }
            assert_eq!(started, 1, "{order:?}");
        }
    }
}
