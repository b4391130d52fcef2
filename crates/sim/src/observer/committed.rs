//! The reference log: each entry as it was on the first server that committed it, and the resulting states.

use super::Observer;
use crate::{
    clients::written_value,
    host::DiskHealth,
    invariant::Invariant,
    trace::digest,
    wire::{self, Content, Membership},
    world::World,
};
use floe_state::{Command, Outcome, State, restore::Restored};
use floe_store::LogRecord;
use std::collections::BTreeMap;

/// One committed entry.
pub(super) struct Entry {
    pub(super) term: u64,
    checksum: u64,
    value: Option<String>,
    membership: Option<Membership>,
    /// The state after the entry.
    state: State,
    /// Digest of the encoded state, computed lazily.
    state_digest: Option<u64>,
}

/// The committed entries.
#[derive(Default)]
pub(crate) struct Committed {
    entries: BTreeMap<u64, Entry>,
    /// The log index of each written value.
    values: BTreeMap<String, u64>,
}

impl Committed {
    /// The last committed index, or zero before the first entry.
    pub(crate) fn last(&self) -> u64 {
        self.entries.keys().next_back().copied().unwrap_or(0)
    }

    pub(super) fn term(&self, index: u64) -> Option<u64> {
        self.entries.get(&index).map(|entry| entry.term)
    }

    pub(super) fn range(&self, from: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.entries.range(from..).map(|(index, entry)| (*index, entry.term))
    }

    /// The last index with a term lower than `term`.
    pub(super) fn last_before(&self, term: u64) -> Option<u64> {
        self.entries.iter().rev().find(|(_, entry)| entry.term < term).map(|(index, _)| *index)
    }

    pub(super) fn value(&self, index: u64) -> Option<&str> {
        self.entries.get(&index)?.value.as_deref()
    }

    pub(super) fn index_of(&self, value: &str) -> Option<u64> {
        self.values.get(value).copied()
    }

    pub(super) fn membership_before(&self, index: u64) -> Option<&Membership> {
        self.entries.range(..index).rev().find_map(|(_, entry)| entry.membership.as_ref())
    }

    /// The last membership at or before `index`, and its log index.
    pub(super) fn membership_at(&self, index: u64) -> Option<(u64, &Membership)> {
        self.entries.range(..=index).rev().find_map(|(index, entry)| entry.membership.as_ref().map(|m| (*index, m)))
    }

    /// Digest of the state after entry `index`.
    pub(super) fn state_digest(&mut self, index: u64) -> Option<u64> {
        let entry = self.entries.get_mut(&index)?;
        let state = &entry.state;
        Some(*entry.state_digest.get_or_insert_with(|| digest(&state.encode())))
    }
}

impl Observer {
    /// Called when a server considers an entry committed.
    pub(super) fn commit(&mut self, world: &World, name: &str, record: &LogRecord) {
        let (index, term, checksum) = (record.index(), record.position.term, digest(&record.payload));
        if let Some(existing) = self.committed.entries.get(&index) {
            if (existing.term, existing.checksum) != (term, checksum) {
                let text = format!("{name} committed entry {index} of term {term}, another server one of term {}", existing.term);
                world.violated(Invariant::StateMachineSafety, text);
            }
            return;
        }
        self.append(world, name, record);
        self.check_quorum(world, name, index, term);
    }

    /// Appends the next committed entry and checks its effects.
    fn append(&mut self, world: &World, name: &str, record: &LogRecord) {
        let (index, term, checksum) = (record.index(), record.position.term, digest(&record.payload));
        let next = self.committed.entries.keys().next_back().map_or(index, |last| last + 1);
        if index != next {
            return world
                .violated(Invariant::LeaderCompleteness, format!("{name} committed entry {index}, but no server committed entry {next}"));
        }
        let mut state = self.committed.entries.values().next_back().map(|entry| entry.state.clone()).unwrap_or_default();
        let (mut value, mut membership) = (None, None);
        match wire::content(record) {
            Content::Command(entry) => {
                let before = state.clone();
                let outcome = state.apply(index, &entry).outcome;
                super::plans::check(world, &state, &entry.command);
                let earlier = self.committed.entries.values().rev().map(|entry| (entry.term, &entry.state));
                crate::periodic::check_launch(world, (term, &state), (&entry.command, &outcome), earlier);
                crate::rollouts::check(world, (&before, &state), &outcome);
                check_restore(world, &before, &state, (&entry.command, &outcome));
                world.on_committed((&before, &state), &entry);
                value = written_value(&entry.command).map(str::to_owned);
            }
            Content::Membership(found) => {
                state.skip(index);
                membership = Some(found);
            }
            Content::Blank => state.skip(index),
            Content::Unknown => world.violated(Invariant::LogMatching, format!("{name}: entry {index} cannot be decoded")),
        }
        if let Some(before) = self.committed.entries.values().next_back().map(|entry| entry.state.index())
            && state.index() <= before
        {
            world.violated(
                Invariant::IndexNeverGoesBack,
                format!("entry {index} set the state index to {}, previously {before}", state.index()),
            );
        }
        if let Some(value) = &value {
            self.check_value(world, index, value);
        }
        self.committed.entries.insert(index, Entry { term, checksum, value, membership, state, state_digest: None });
    }

    /// Records a restore that was reported as successful.
    pub(crate) fn on_restore_acknowledged(&mut self, reported: Restored) {
        self.restored.push(reported);
    }

    /// Checks that every reported restore was committed.
    pub(crate) fn check_restores(&self, world: &World) {
        for reported in &self.restored {
            let found = self.committed.entries.values().map(|entry| entry.state.restored()).find(|found| found.id == reported.id);
            if found != Some(reported) {
                world.violated(Invariant::RestoreIsAtomic, format!("{reported:?} was acknowledged, but the log yields {found:?}"));
            }
        }
    }

    fn check_value(&mut self, world: &World, index: u64, value: &str) {
        if let Some(before) = self.committed.values.insert(value.to_owned(), index) {
            world.violated(Invariant::AppliedAtMostOnce, format!("{value} was committed at {before} and again at {index}"));
        }
        if self.refused_values.contains(value) {
            world.violated(Invariant::RefusedIsNotApplied, format!("{value} was refused, but is entry {index}"));
        }
        if let Some(reported) = self.acknowledged_values.get(&index)
            && reported != value
        {
            world.violated(Invariant::ResponseMatchesLog, format!("entry {index} was acknowledged as {reported}, but holds {value}"));
        }
    }

    /// Whether this exact entry is committed.
    pub(crate) fn is_committed(&self, record: &LogRecord) -> bool {
        self.committed
            .entries
            .get(&record.index())
            .is_some_and(|existing| (existing.term, existing.checksum) == (record.position.term, digest(&record.payload)))
    }

    /// The term of the last committed entry.
    pub(crate) fn last_committed_term(&self) -> u64 {
        self.committed.entries.values().next_back().map_or(0, |entry| entry.term)
    }

    /// Creates the observer for a cluster recovered from `records`. Exactly the entries of that log count as committed.
    pub(crate) fn after_recovery(&mut self, world: &World, name: &str, records: &[LogRecord], recovery_index: u64) -> Observer {
        let (refused_values, mut memberships) = (self.refused_values.clone(), self.memberships.clone());
        // Drop memberships from the recovery entry on, because the new cluster may reuse the old cluster's terms for different entries.
        memberships.retain(|(index, _), _| *index < recovery_index);
        let mut next = Observer { recovery_index: Some(recovery_index), refused_values, memberships, ..Observer::default() };
        let first = records.first().map_or(0, LogRecord::index);
        let is_kept = |index: u64, entry: &Entry| {
            index < first
                || records.iter().any(|r| r.index() == index && (r.position.term, digest(&r.payload)) == (entry.term, entry.checksum))
        };
        let mut entries = std::mem::take(&mut self.committed.entries);
        let lost = entries.iter().find(|(index, entry)| !is_kept(**index, entry)).map(|(index, _)| *index);
        if let Some(lost) = lost {
            drop(entries.split_off(&lost));
        }
        let values = entries.iter().filter_map(|(index, entry)| Some((entry.value.clone()?, *index))).collect();
        next.committed = Committed { entries, values };
        for record in records {
            if record.index() > next.committed.last() || next.committed.entries.is_empty() {
                next.append(world, name, record);
            }
        }
        next
    }

    /// Checks that a committed entry is stored on a majority of voters. A membership takes effect once it is in the log, so the majority
    /// may be of the membership at this entry or of a later one.
    fn check_quorum(&self, world: &World, name: &str, index: u64, term: u64) {
        let has_entry = |id: &String| {
            let host_name = id.strip_prefix("id-").unwrap_or(id);
            // Count a server that lost its log, because it may have had the entry when it acknowledged it.
            let is_lost = world.hosts.borrow().get(host_name).is_some_and(|host| host.health == DiskHealth::LostLog);
            is_lost || self.servers.get(host_name).is_some_and(|server| server.log.holds(index, term))
        };
        let is_majority =
            |m: &Membership| m.configs.iter().all(|voters| voters.iter().filter(|id| has_entry(id)).count() > voters.len() / 2);
        let later = self.servers.get(name).into_iter().flat_map(|server| server.log.entries.range(index..));
        let mut memberships =
            later.filter_map(|(i, (t, _))| self.memberships.get(&(*i, *t))).chain(self.membership_before(name, index + 1));
        if !memberships.any(is_majority) {
            let holders: Vec<&String> =
                self.servers.iter().filter(|(_, server)| server.log.holds(index, term)).map(|(name, _)| name).collect();
            world.violated(
                Invariant::CommittedIsOnQuorum,
                format!("{name} committed entry {index} of term {term}, which only {holders:?} have"),
            );
        }
    }
}

/// Checks a restore entry's effect on the state.
fn check_restore(world: &World, before: &State, after: &State, (command, outcome): (&Command, &Outcome)) {
    let is_same = || before.content_digest() == after.content_digest() && before.restored() == after.restored();
    let is_valid = match (command, outcome) {
        (Command::StageRestore(_), _) => is_same(),
        (Command::Restore(restore), Outcome::Restored(_)) if before.restored().id == restore.id => is_same(),
        (Command::Restore(restore), Outcome::Restored(restored)) => {
            world.trace.count("restore committed");
            after.content_digest() == restore.digest && *restored == *after.restored() && after.staged_bytes() == 0
        }
        (Command::Restore(_), _) => {
            world.trace.count("restore refused");
            is_same()
        }
        _ => true,
    };
    if !is_valid {
        world.violated(Invariant::RestoreIsAtomic, format!("{} returned {outcome:?}, but the state does not match", command.name()));
    }
}
