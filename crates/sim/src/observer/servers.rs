//! Checks each server's terms, leadership, applied state (its view) and snapshots.

use super::Observer;
use crate::{
    host::{DiskHealth, Host},
    invariant::Invariant,
    trace::digest,
    wire,
    world::World,
};
use floe_consensus::{Status, status::Role};
use std::rc::Rc;

/// A server's state is compared with a replay of the committed log at every multiple of this index, at each start and at the end. Every
/// snapshot is compared too.
const COMPARE_INTERVAL: u64 = 16;

impl Observer {
    pub(super) fn observe_server(&mut self, world: &Rc<World>, host: &Host) {
        let Some(server) = &host.server else { return };
        let status = server.status();
        self.check_term(world, host, &status);
        self.check_append_only(world, host, &status);
        self.check_commit(world, host, &status);
        if status.role == Role::Leader {
            self.check_leader(world, host, &status);
        } else if let Some(tracked) = self.servers.get_mut(&host.name) {
            tracked.leader_term = None;
        }
        let (leadership, view) = (server.leadership().borrow().clone(), server.view());
        if leadership.is_leader {
            self.check_confirmed_leader(world, &host.name, leadership.term, view.log_index());
        }
        self.check_view(world, host, &view);
        self.check_snapshot(world, host, &status);
    }

    fn check_term(&mut self, world: &World, host: &Host, status: &Status) {
        let tracked = self.servers.entry(host.name.clone()).or_default();
        if status.term < tracked.term {
            world.violated(Invariant::TermNeverGoesBack, format!("{} was in term {} and is in {}", host.name, tracked.term, status.term));
        }
        if status.term > tracked.term {
            world.trace.add_to_hash(format!("{} is in term {}", host.name, status.term).as_bytes());
        }
        tracked.term = status.term;
    }

    fn check_append_only(&mut self, world: &World, host: &Host, status: &Status) {
        let Some(tracked) = self.servers.get_mut(&host.name) else { return };
        let is_still_leader = status.role == Role::Leader && tracked.leader_term == Some(status.term);
        if let Some(from) = tracked.truncated_from.take().filter(|_| is_still_leader) {
            let text = format!("{} leads in term {} and truncated its log from entry {from}", host.name, status.term);
            world.violated(Invariant::LeaderAppendOnly, text);
        }
    }

    fn check_commit(&mut self, world: &Rc<World>, host: &Host, status: &Status) {
        let committed = status.committed.map_or(0, |c| c.index);
        let tracked = self.servers.entry(host.name.clone()).or_default();
        if committed < tracked.committed {
            let text = format!("the commit index of {} fell from {} to {committed}", host.name, tracked.committed);
            world.violated(Invariant::CommitNeverGoesBack, text);
        }
        tracked.committed = committed;
        let (Some(log), Some(at)) = (&host.log, &status.committed) else { return };
        if committed < tracked.compared_until {
            return;
        }
        // Skip the check if the log lacks the committed entry. While a snapshot is replacing the log, the remaining entries need not be the
        // committed ones.
        if log.read(at.index..at.index + 1).unwrap_or_default().first().is_none_or(|record| record.position.term != at.term) {
            return;
        }
        let from = tracked.compared_until.max(tracked.log.purged.map_or(0, |purged| purged + 1));
        let records = log.read(from..committed + 1).unwrap_or_default();
        for record in &records {
            self.commit(world, &host.name, record);
        }
        if let Some(last) = records.last()
            && let Some(tracked) = self.servers.get_mut(&host.name)
        {
            tracked.compared_until = last.index() + 1;
        }
    }

    fn check_leader(&mut self, world: &Rc<World>, host: &Host, status: &Status) {
        let (name, term) = (&host.name, status.term);
        let tracked = self.servers.entry(name.clone()).or_default();
        if tracked.leader_term == Some(term) {
            return;
        }
        tracked.leader_term = Some(term);
        world.on_rare_event(name, "leader");
        world.trace.log(format_args!("{name} leads in term {term}"));
        if host.health == DiskHealth::LostLog {
            world.violated(Invariant::LostLogNeverVotes, format!("{name} leads in term {term} after losing its log"));
        }
        if let Some(other) = self.leaders.insert(term, name.clone())
            && other != *name
        {
            world.violated(Invariant::ElectionSafety, format!("{other} and {name} lead in term {term}"));
        }
        self.record_vote(world, name, term, host.id().as_str());
        self.check_leader_completeness(world, name, term);
        let log = self.servers.get(name).map(|tracked| &tracked.log);
        let newest = log.and_then(|log| log.last()).map_or(0, |last| last + 1);
        let current = self.membership_before(name, newest);
        let before = log.into_iter().flat_map(|log| log.entries.iter().rev()).find(|(i, (t, _))| self.memberships.contains_key(&(**i, *t)));
        let before = before.and_then(|(index, _)| self.membership_before(name, *index));
        let id = host.id();
        if !current.into_iter().chain(before).any(|membership| membership.voters().contains(id.as_str())) {
            world.violated(Invariant::OnlyMembersVote, format!("{name} leads in term {term} but is not a voter: {current:?}"));
        }
    }

    fn check_confirmed_leader(&self, world: &World, name: &str, term: u64, applied: u64) {
        if let Some(missing) = self.committed.last_before(term).filter(|last| *last > applied) {
            let text =
                format!("{name} is confirmed leader of term {term}, but applied only {applied} of {missing} entries of earlier terms");
            world.violated(Invariant::LeaderHasApplied, text);
        }
    }

    fn check_leader_completeness(&self, world: &World, name: &str, term: u64) {
        let Some(tracked) = self.servers.get(name) else { return };
        let from = tracked.log.purged.map_or(0, |purged| purged + 1);
        let missing = self.committed.range(from).find(|(index, entry_term)| *entry_term < term && !tracked.log.holds(*index, *entry_term));
        if let Some((index, entry_term)) = missing {
            world.violated(
                Invariant::LeaderCompleteness,
                format!("{name} leads in term {term} without entry {index} of term {entry_term}, which is committed"),
            );
        }
    }

    fn check_view(&mut self, world: &World, host: &Host, view: &floe_state::State) {
        let index = view.log_index();
        let tracked = self.servers.entry(host.name.clone()).or_default();
        if index < tracked.view_log_index {
            world.violated(
                Invariant::ViewNeverGoesBack,
                format!("the applied index of {} fell from {} to {index}", host.name, tracked.view_log_index),
            );
        }
        if view.index() < tracked.index {
            let text = format!("the state index of {} fell from {} to {}", host.name, tracked.index, view.index());
            world.violated(Invariant::IndexNeverGoesBack, text);
        }
        tracked.index = view.index();
        let (is_first, is_new) = (tracked.view_log_index == 0, index != tracked.view_log_index);
        tracked.view_log_index = index;
        if !is_new {
            return;
        }
        if index > self.committed.last() {
            let text = format!("{} applied entry {index}, but only {} are committed", host.name, self.committed.last());
            return world.violated(Invariant::AppliedIsCommitted, text);
        }
        let is_restored = view.restored().index > 0 && view.restored().index == view.index();
        let is_converging = world.faults_ended.get() && !world.scenario.has_operations();
        if is_first || is_restored || index.is_multiple_of(COMPARE_INTERVAL) || is_converging {
            let expected = self.committed.state_digest(index);
            if expected.is_some_and(|expected| expected != digest(&view.encode())) {
                let text = format!("the state of {} at {index} differs from a replay of the log", host.name);
                world.violated(Invariant::StateIsReplay, text);
            }
        }
    }

    fn check_snapshot(&mut self, world: &Rc<World>, host: &Host, status: &Status) {
        let Some(at) = status.snapshot else { return };
        let tracked = self.servers.entry(host.name.clone()).or_default();
        if tracked.snapshot == at.index {
            return;
        }
        tracked.snapshot = at.index;
        let file = host.snapshots.as_ref().and_then(|s| s.list().ok()).into_iter().flatten().find(|file| file.id().index == at.index);
        let Some(Ok(found)) = file.map(|file| file.read()) else { return };
        world.on_rare_event(&host.name, "snapshot");
        world.trace.log(format_args!("{} has a snapshot of entry {}", host.name, at.index));
        if self.committed.term(at.index) != Some(at.term) || self.committed.state_digest(at.index) != Some(digest(&found.body)) {
            let text = format!("the snapshot {}-{} of {} differs from a replay of the log", at.index, at.term, host.name);
            world.violated(Invariant::SnapshotIsReplay, text);
        }
        let expected = self.committed.membership_at(at.index).map(|(index, m)| (Some(index), m.voters()));
        let actual = wire::snapshot_membership(&found.meta);
        if expected.is_some() && actual != expected {
            let text = format!("the snapshot of {} at {} has the membership {actual:?}, the log {expected:?}", host.name, at.index);
            world.violated(Invariant::SnapshotKeepsMembership, text);
        }
    }
}
