//! Tracks changes to each server's log.

use super::Observer;
use crate::{
    host::{DiskHealth, Host},
    invariant::Invariant,
    trace::digest,
    wire::{self, Content, Membership},
    world::World,
};
use floe_state::Command;
use floe_store::{LogRecord, LogStore};
use std::{collections::BTreeMap, rc::Rc};

/// A log as last observed: the term and digest of each entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogMirror {
    pub(crate) entries: BTreeMap<u64, (u64, u64)>,
    pub(crate) purged: Option<u64>,
}

impl LogMirror {
    pub(crate) fn last(&self) -> Option<u64> {
        self.entries.keys().next_back().copied().max(self.purged)
    }

    /// Whether the log has this entry or has purged it.
    pub(crate) fn holds(&self, index: u64, term: u64) -> bool {
        self.purged >= Some(index) || self.entries.get(&index).is_some_and(|(found, _)| *found == term)
    }
}

fn fingerprint(record: &LogRecord) -> (u64, u64) {
    (record.position.term, digest(&record.payload))
}

impl Observer {
    pub(super) fn observe_log(&mut self, world: &Rc<World>, host: &Host) {
        let Some(log) = &host.log else { return };
        if let Err(error) = self.update_mirror(world, host, log)
            && !host.is_disk_faulty
            && host.health == DiskHealth::Intact
        {
            world.violated(Invariant::HealthyServersRun, format!("the log of {} cannot be read: {error}", host.name));
        }
    }

    /// Logs are observed between instants, and a server can append, acknowledge and crash within one.
    pub(crate) fn before_crash(&mut self, world: &Rc<World>, name: &str) {
        if self.servers.get(name).is_some_and(|server| server.acknowledged > server.log.last())
            && let Some(host) = world.hosts.borrow().get(name).filter(|host| host.generation == world.generation.get())
        {
            self.observe_log(world, host);
        }
    }

    fn update_mirror(&mut self, world: &Rc<World>, host: &Host, log: &LogStore) -> Result<(), floe_store::LogError> {
        let server = self.servers.entry(host.name.clone()).or_default();
        let bounds = log.bounds();
        let end = bounds.last.map(|last| last.index);
        let seen = server.log.entries.last_key_value().map(|(index, (term, _))| (*index, *term));
        if seen.is_some() && seen == bounds.last.map(|last| (last.index, last.term)) && server.log.purged == bounds.purged.map(|p| p.index)
        {
            return Ok(());
        }
        let mut truncated_from: Option<u64> = None;
        // Walk backwards while the log differs from the last observation.
        while let Some((index, previous)) = server.log.entries.last_key_value().map(|(index, previous)| (*index, *previous)) {
            let is_present = bounds.purged.is_some_and(|p| p.index >= index)
                || (Some(index) <= end && log.read(index..index + 1)?.first().map(fingerprint) == Some(previous));
            if is_present {
                break;
            }
            server.log.entries.remove(&index);
            truncated_from = Some(index);
            if self.committed.term(index) == Some(previous.0) && bounds.purged.is_none_or(|purged| purged.index < index) {
                let text = format!("{} truncated its log from committed entry {index} of term {}", host.name, previous.0);
                world.violated(Invariant::CommittedIsNeverTruncated, text);
            }
        }
        if let Some(purged) = bounds.purged {
            if server.log.last().is_some_and(|last| last < purged.index) {
                world.on_rare_event(&host.name, "snapshot from the leader");
            }
            server.log.purged = server.log.purged.max(Some(purged.index));
            server.log.entries = server.log.entries.split_off(&(purged.index + 1));
        }
        if let Some(from) = truncated_from {
            server.acknowledged = server.acknowledged.filter(|at| *at < from).or(from.checked_sub(1)).min(server.acknowledged);
            self.on_truncated(world, &host.name, from);
        }
        let server = self.servers.entry(host.name.clone()).or_default();
        let next = server.log.last().map_or(0, |last| last + 1);
        if end >= Some(next) {
            for record in log.read(next..u64::MAX)? {
                self.on_appended(world, &host.name, &record);
            }
        }
        Ok(())
    }

    fn on_truncated(&mut self, world: &Rc<World>, name: &str, from: u64) {
        world.on_rare_event(name, "truncation");
        world.trace.add_to_hash(format!("{name} truncates from {from}").as_bytes());
        let server = self.servers.entry(name.to_owned()).or_default();
        server.truncated_from = Some(from);
        server.compared_until = server.compared_until.min(from);
    }

    fn on_appended(&mut self, world: &Rc<World>, name: &str, record: &LogRecord) {
        let (index, (term, checksum)) = (record.index(), fingerprint(record));
        let server = self.servers.entry(name.to_owned()).or_default();
        let before = index.checked_sub(1).and_then(|before| server.log.entries.get(&before)).map(|(term, _)| *term);
        if before.is_some_and(|before| before > term) {
            world.violated(Invariant::TermsInOrder, format!("{name}: entry {index} has term {term}, the one before {before:?}"));
        }
        server.log.entries.insert(index, (term, checksum));
        match self.entries.get(&(index, term)) {
            None => drop(self.entries.insert((index, term), (checksum, before))),
            Some((other, _)) if *other != checksum => {
                world.violated(Invariant::LogMatching, format!("{name}: entry {index} of term {term} differs on another server"));
            }
            Some((_, Some(other))) if before.is_some_and(|before| before != *other) => {
                let text = format!("{name}: entry {index} of term {term} follows term {before:?}, but {other} on another server");
                world.violated(Invariant::LogMatching, text);
            }
            Some((_, known_before)) => {
                let merged = (*known_before).or(before);
                self.entries.insert((index, term), (checksum, merged));
            }
        }
        match wire::content(record) {
            Content::Membership(membership) => self.on_membership_appended(world, name, (index, term), membership),
            Content::Command(entry) if matches!(entry.command, Command::Restore(_)) => {
                if let Some(host) = world.hosts.borrow().get(name) {
                    world.on_restore_appended(host);
                }
                world.on_rare_event(name, "entry of a restore");
            }
            Content::Command(entry) if matches!(entry.command, Command::StageRestore(_)) => {
                world.on_rare_event(name, "entry of a restore");
            }
            _ => {}
        }
    }

    fn on_membership_appended(&mut self, world: &Rc<World>, name: &str, at: (u64, u64), membership: Membership) {
        let (index, term) = at;
        if membership.configs.len() != 1 {
            world.violated(Invariant::NoJointMembership, format!("{name}: entry {index} of term {term} is {membership:?}"));
        }
        let before = self.membership_before(name, index).map(Membership::voters);
        let is_new = !self.memberships.contains_key(&at);
        if let Some(new) = before
            .into_iter()
            .filter(|_| is_new)
            .flat_map(|old_voters| membership.voters().into_iter().filter(move |id| !old_voters.contains(id)))
            .next()
        {
            let host_name = new.strip_prefix("id-").unwrap_or(&new);
            if self.servers.get(host_name).is_none_or(|server| server.log.last().is_none()) {
                world.violated(Invariant::VoterHasEntries, format!("{name}: entry {index} promotes {host_name}, whose log is empty"));
            }
        }
        if let Some(before) = self.membership_before(name, index) {
            let (new_voters, old_voters) = (membership.voters(), before.voters());
            let members = membership.nodes.symmetric_difference(&before.nodes).count();
            if new_voters.symmetric_difference(&old_voters).count() + members > 1 && self.recovery_index != Some(index) && is_new {
                let text = format!("{name}: entry {index} changes {before:?} to {membership:?}");
                world.violated(Invariant::OneMemberAChange, text);
            }
            if new_voters.symmetric_difference(&old_voters).count() > 1 && self.recovery_index != Some(index) {
                world.violated(
                    Invariant::OneVoterAChange,
                    format!("{name}: entry {index} changes the voters from {old_voters:?} to {new_voters:?}"),
                );
            }
        }
        world.on_rare_event(name, "membership");
        self.memberships.insert(at, membership);
    }

    /// The last membership before `index` in one server's log.
    pub(super) fn membership_before(&self, name: &str, index: u64) -> Option<&Membership> {
        let own = self.servers.get(name).map(|server| &server.log.entries);
        let in_log =
            own.into_iter().flat_map(|entries| entries.range(..index).rev()).find_map(|(i, (t, _))| self.memberships.get(&(*i, *t)));
        in_log.or_else(|| self.committed.membership_before(index))
    }

    /// Called when a server opens its log. Its votes and acknowledged entries must have survived.
    pub(crate) fn on_log_opened(&mut self, world: &World, name: &str, log: &LogStore) {
        let (health, is_faulty) =
            world.hosts.borrow().get(name).map_or((DiskHealth::Intact, false), |host| (host.health, host.is_disk_faulty));
        if health == DiskHealth::LostLog {
            self.servers.remove(name);
            return;
        }
        self.check_vote(world, name, log);
        let server = self.servers.entry(name.to_owned()).or_default();
        let bounds = log.bounds();
        if let Some(at) = server.acknowledged
            && bounds.purged.is_none_or(|purged| purged.index < at)
        {
            let previous = server.log.entries.get(&at).map(|(term, _)| *term);
            let found = log.read(at..at + 1).ok().and_then(|records| records.first().map(|record| record.position.term));
            if found.is_none() || previous.is_some_and(|previous| Some(previous) != found) {
                let invariant =
                    if health == DiskHealth::BitFlipped { Invariant::DamageIsNoticed } else { Invariant::AcknowledgedIsDurable };
                let text = format!("{name} acknowledged entry {at} of term {previous:?}, and found term {found:?} there when it started");
                if !is_faulty {
                    world.violated(invariant, text);
                }
            }
        }
        // Reset the mirror, so that unsynced entries lost in the crash do not count as a truncation.
        let server = self.servers.entry(name.to_owned()).or_default();
        server.log = LogMirror::default();
        server.compared_until = 0;
        server.snapshot = 0;
    }

    fn check_vote(&self, world: &World, name: &str, log: &LogStore) {
        let own = crate::host::id(name);
        let last_vote = self.votes.range((own.as_str().to_owned(), 0)..=(own.as_str().to_owned(), u64::MAX)).next_back();
        let Some(((_, term), candidate)) = last_vote else { return };
        let stored = log.vote().and_then(|bytes| wire::vote(&bytes));
        let is_stored = stored.as_ref().is_some_and(|stored| {
            // Also accept a committed vote for a leader elected in the same term. It may replace the server's own vote, since no other
            // candidate of that term can get that vote any more.
            let is_same = stored.leader_id.voted_for.as_ref() == Some(candidate) || stored.committed;
            stored.leader_id.term > *term || (stored.leader_id.term == *term && is_same)
        });
        if !is_stored {
            let text = format!("{name} voted for {candidate} in term {term}, and found {stored:?} when it started");
            world.violated(Invariant::VoteSurvives, text);
        }
    }
}
