//! Detects state divergence between servers. Performs no I/O.
//!
//! Every [`DIGEST_CHECK_INTERVAL`] entries, each voter reports its state digest at that entry through the log. All servers therefore see
//! the same reports, and the leader's report has no special weight. The state held by a majority of voters is authoritative:
//!
//! | reports for one entry | result |
//! |---|---|
//! | a majority has the same digest | every server with a different digest stops, even the leader |
//! | no digest can reach a majority any more | the correct state is unknown. Each server stops on applying the report, the leader first, until the rest lack a quorum and cannot commit. This is always the case in a two-server cluster whose digests differ |
//! | digests differ, but outstanding reports may still form a majority | an error is logged and the servers keep running |
//!
//! A server that installed a snapshot after that entry has nothing to compare and waits for the next report. Reports with a different
//! digest version are ignored, because that build may encode rows differently. The check therefore never stops a server during an upgrade.

use crate::ServerId;
use floe_state::{
    State,
    command::DigestReport,
    digest::{DIGEST_VERSION, Digest},
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Number of entries between state comparisons.
pub const DIGEST_CHECK_INTERVAL: u64 = 1_000;
/// Number of recent comparisons to retain. Reports for older ones are ignored.
const HISTORY_LEN: usize = 8;

/// This server's state differs from the other servers', or the correct state cannot be determined.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    /// The majority has a different state.
    #[error(
        "the state of this server differs from that of {agreed} of {voters} voters at entry {index}, in {tables}; nothing is applied any more. Its \
         state must not be used: stop the agent and run `floe operator reset -data-dir DIR`, which keeps host volumes and shows how to rejoin"
    )]
    Minority {
        /// Log index of the comparison.
        index: u64,
        /// Number of voters in the majority.
        agreed: usize,
        /// Total number of voters.
        voters: usize,
        /// Comma-separated names of the tables that differ.
        tables: String,
    },
    /// No digest can reach a majority.
    #[error(
        "the states of the servers differ at entry {index}, in {tables}, and no majority of the {voters} voters agrees, so nobody can tell which is \
         right; nothing is applied any more on any of them. Stop all servers. On the one whose state you want to keep, run \
         `floe operator recover -data-dir DIR` and start it. On the others, run `floe operator reset -data-dir DIR`"
    )]
    Undecided {
        /// Log index of the comparison.
        index: u64,
        /// Total number of voters.
        voters: usize,
        /// Comma-separated names of the tables that differ.
        tables: String,
    },
}

impl Divergence {
    /// Log index at which the states differ.
    pub fn index(&self) -> u64 {
        match self {
            Divergence::Minority { index, .. } | Divergence::Undecided { index, .. } => *index,
        }
    }
}

/// Reports for one log index, keyed by reporting server.
type Reports = BTreeMap<ServerId, DigestReport>;

/// One server's record of recent digest comparisons.
#[derive(Debug)]
pub(crate) struct DigestCheck {
    own_id: ServerId,
    interval: u64,
    /// This server's own digests, oldest first.
    local: VecDeque<DigestReport>,
    /// Received reports, keyed by log index.
    reports: BTreeMap<u64, Reports>,
}

impl DigestCheck {
    pub(crate) fn new(own_id: ServerId, interval: u64) -> Self {
        Self { own_id, interval: interval.max(1), local: VecDeque::new(), reports: BTreeMap::new() }
    }

    /// Called after each applied entry. Returns this server's report if one is due.
    pub(crate) fn on_apply(&mut self, state: &State) -> Option<DigestReport> {
        // Entry zero is the initial membership, so there is nothing to compare.
        if state.log_index() == 0 || !state.log_index().is_multiple_of(self.interval) {
            return None;
        }
        let report = DigestReport {
            server: self.own_id.as_str().to_owned(),
            index: state.log_index(),
            form: DIGEST_VERSION.to_owned(),
            digest: state.digest(),
            tables: state.table_digests().into_iter().map(|(name, digest)| (name.to_owned(), digest)).collect(),
        };
        self.local.push_back(report.clone());
        if self.local.len() > HISTORY_LEN {
            self.local.pop_front();
        }
        Some(report)
    }

    /// Called after a snapshot replaced the state, which invalidates the earlier local digests.
    pub(crate) fn reset(&mut self) {
        self.local.clear();
    }

    /// Called when a report is applied. `voters` is the voter set in effect at the report's own log entry.
    pub(crate) fn on_report(&mut self, report: &DigestReport, voters: &BTreeSet<ServerId>) -> Result<(), Divergence> {
        let reports = self.reports.entry(report.index).or_default();
        reports.insert(ServerId::from(report.server.clone()), report.clone());
        while self.reports.len() > HISTORY_LEN {
            self.reports.pop_first();
        }
        let own = self.local.iter().find(|entry| entry.index == report.index);
        match (own, self.reports.get(&report.index)) {
            (Some(own), Some(reports)) => verify(own, reports, voters),
            _ => Ok(()),
        }
    }
}

/// Compares this server's digest, `own`, with the voters' reports. Returns an error if this server must stop.
fn verify(own: &DigestReport, reports: &Reports, voters: &BTreeSet<ServerId>) -> Result<(), Divergence> {
    let comparable = || reports.iter().filter(|(id, r)| voters.contains(*id) && r.form == own.form).map(|(_, r)| r);
    let mut counts: BTreeMap<Digest, usize> = BTreeMap::new();
    for report in comparable() {
        *counts.entry(report.digest).or_default() += 1;
    }
    let Some((most_common, agreed)) = counts.iter().max_by_key(|(_, count)| **count).map(|(d, count)| (*d, *count)) else { return Ok(()) };
    let (index, voters, majority) = (own.index, voters.len(), voters.len() / 2 + 1);
    let others = |digest: Option<Digest>| comparable().filter(move |r| digest.is_none_or(|d| r.digest == d));
    if agreed >= majority {
        let divergence = || Divergence::Minority { index, agreed, voters, tables: differing_tables(own, others(Some(most_common))) };
        return if most_common == own.digest { Ok(()) } else { Err(divergence()) };
    }
    let reported: usize = counts.values().sum();
    let tables = differing_tables(own, others(None));
    if agreed + voters.saturating_sub(reported) < majority {
        return Err(Divergence::Undecided { index, voters, tables });
    }
    if counts.len() > 1 {
        tracing::error!(
            index,
            "the states of the servers differ in {tables}; the other voters are needed to determine the correct one: start them"
        );
    }
    Ok(())
}

/// Names of the tables in which any of `others` differs from `own`.
fn differing_tables<'a>(own: &DigestReport, others: impl Iterator<Item = &'a DigestReport>) -> String {
    let mut names = BTreeSet::new();
    for other in others.filter(|o| o.digest != own.digest) {
        let changed = own.tables.iter().zip(&other.tables).filter(|(a, b)| a != b).map(|(a, _)| a.0.as_str());
        let before = names.len();
        names.extend(changed);
        if names.len() == before && own.tables == other.tables {
            names.insert("what the tables' indexes are");
        }
    }
    names.into_iter().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing)]
    use super::*;
    use floe_state::Command;

    fn id(name: &str) -> ServerId {
        name.to_owned().into()
    }

    fn set(names: &[&str]) -> BTreeSet<ServerId> {
        names.iter().map(|n| id(n)).collect()
    }

    /// A state at index 10 in which the ID `agent` is revoked. Different IDs yield different digests.
    fn state(agent: &str) -> State {
        let mut state = State::default();
        let command = Command::RefuseAgent { id: agent.to_owned() };
        state.apply(10, &floe_state::Entry { stamp: floe_state::Stamp::default(), command });
        state
    }

    /// A checker for server `name` that has applied `state(agent)`, and its report.
    fn server(name: &str, agent: &str) -> (DigestCheck, DigestReport) {
        let mut check = DigestCheck::new(id(name), 10);
        let report = check.on_apply(&state(agent)).expect("due");
        (check, report)
    }

    /// Each server's verdict after all servers except `silent` have reported.
    fn verdicts(servers: &[(&str, &str)], voters: &[&str], silent: &[&str]) -> Vec<Option<Divergence>> {
        let reports: Vec<_> = servers.iter().filter(|(n, _)| !silent.contains(n)).map(|(n, s)| server(n, s).1).collect();
        let verdict = |(name, state): &(&str, &str)| {
            let mut check = server(name, state).0;
            reports.iter().find_map(|r| check.on_report(r, &set(voters)).err())
        };
        servers.iter().map(verdict).collect()
    }

    #[test]
    fn minority_stops_regardless_of_leader() {
        for diverged in 0..3 {
            let mut servers = [("a", "x"), ("b", "x"), ("c", "x")];
            servers[diverged].1 = "y";
            let verdicts = verdicts(&servers, &["a", "b", "c"], &[]);
            for (n, verdict) in verdicts.into_iter().enumerate() {
                let expected = Divergence::Minority { index: 10, agreed: 2, voters: 3, tables: "refused_agents".to_owned() };
                assert_eq!(verdict, (n == diverged).then_some(expected));
            }
        }
    }

    #[test]
    fn all_stop_once_no_majority_is_possible() {
        let undecided = |voters| Some(Divergence::Undecided { index: 10, voters, tables: "refused_agents".to_owned() });
        assert_eq!(verdicts(&[("a", "x"), ("b", "y")], &["a", "b"], &[]), [undecided(2), undecided(2)]);
        assert_eq!(verdicts(&[("a", "x"), ("b", "y")], &["a", "b", "c"], &[]), [None, None], "c may decide");
        assert_eq!(verdicts(&[("a", "x"), ("b", "y"), ("c", "z")], &["a", "b", "c"], &[]), [undecided(3), undecided(3), undecided(3)]);
        let four = [("a", "x"), ("b", "x"), ("c", "y"), ("d", "y")];
        assert_eq!(verdicts(&four, &["a", "b", "c", "d"], &[]), [undecided(4), undecided(4), undecided(4), undecided(4)]);
    }

    #[test]
    fn only_voters_count_but_learners_also_compare() {
        let servers = [("a", "x"), ("b", "x"), ("l", "y")];
        let verdicts = verdicts(&servers, &["a", "b"], &["l"]);
        assert_eq!(verdicts[..2], [None, None]);
        assert!(matches!(verdicts[2], Some(Divergence::Minority { agreed: 2, voters: 2, .. })));
        let (mut check, own) = server("a", "x");
        assert_eq!(check.on_report(&own, &set(&["a"])), Ok(()), "a sole voter never diverges");
    }

    #[test]
    fn other_digest_versions_and_pre_snapshot_digests_are_ignored() {
        let (mut check, own) = server("a", "x");
        let voters = set(&["a", "b"]);
        check.on_report(&own, &voters).expect("own report");
        let other = DigestReport { form: "other".to_owned(), ..server("b", "y").1 };
        check.on_report(&other, &voters).expect("different digest version");
        check.reset();
        check.on_report(&server("b", "y").1, &voters).expect("nothing to compare with");
    }

    #[test]
    fn reports_are_due_at_intervals_and_old_ones_are_dropped() {
        let mut check = DigestCheck::new(id("a"), 10);
        let mut state = State::default();
        let mut due = Vec::new();
        for index in 0..=(HISTORY_LEN as u64 + 1) * 10 {
            state.skip(index);
            due.extend(check.on_apply(&state));
        }
        let (oldest, at_limit) = (due.first().expect("due").clone(), due.get(1).expect("due").clone());
        assert_eq!(due.iter().map(|d| d.index).collect::<Vec<_>>(), (1..=HISTORY_LEN as u64 + 1).map(|n| n * 10).collect::<Vec<_>>());
        let conflicting = |report: &DigestReport| DigestReport { server: "b".to_owned(), digest: Digest::default(), ..report.clone() };
        let voters = set(&["a", "b"]);
        check.on_report(&oldest, &voters).expect("just outside the history");
        check.on_report(&conflicting(&oldest), &voters).expect("just outside the history");
        check.on_report(&at_limit, &voters).expect("own report");
        assert!(check.on_report(&conflicting(&at_limit), &voters).is_err(), "oldest digest in the history");
    }
}
