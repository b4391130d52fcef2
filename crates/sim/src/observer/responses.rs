//! Checks votes and acknowledgements at the moment a server sends them, and responses to clients.

use super::Observer;
use crate::{host::DiskHealth, invariant::Invariant, wire, world::World};
use floe_consensus::Rpc;

impl Observer {
    /// Called when a server responds to another server.
    pub(crate) fn on_response(&mut self, world: &World, host: &str, rpc: Rpc, request: &[u8], response: &[u8]) {
        match rpc {
            Rpc::Vote => {
                let Some(vote) = wire::granted_vote(request, response) else { return };
                if world.hosts.borrow().get(host).is_some_and(|host| host.health == DiskHealth::LostLog) {
                    world.violated(Invariant::LostLogNeverVotes, format!("{host} voted in term {}", vote.leader_id.term));
                }
                self.record_vote(world, host, vote.leader_id.term, &vote.leader_id.voted_for.unwrap_or_default());
            }
            Rpc::Append => {
                let Some(index) = wire::acknowledged_index(request, response) else { return };
                let server = self.servers.entry(host.to_owned()).or_default();
                server.acknowledged = server.acknowledged.max(Some(index));
            }
            _ => {}
        }
    }

    pub(super) fn record_vote(&mut self, world: &World, host: &str, term: u64, candidate: &str) {
        let id = crate::host::id(host).as_str().to_owned();
        if let Some(other) = self.votes.insert((id, term), candidate.to_owned())
            && other != candidate
        {
            world.violated(Invariant::OneVoteATerm, format!("{host} voted for {other} and for {candidate} in term {term}"));
        }
    }

    /// Called when a client is told that its write is at log index `index`.
    pub(crate) fn on_write_acknowledged(&mut self, world: &World, index: u64, value: &str) {
        self.acknowledged_values.insert(index, value.to_owned());
        if let Some(found) = self.committed.value(index).filter(|found| *found != value) {
            world.violated(Invariant::ResponseMatchesLog, format!("entry {index} was acknowledged as {value}, but holds {found}"));
        }
    }

    /// Called when a client is told that its write was refused.
    pub(crate) fn on_write_refused(&mut self, world: &World, value: &str) {
        self.refused_values.insert(value.to_owned());
        if let Some(index) = self.committed.index_of(value) {
            world.violated(Invariant::RefusedIsNotApplied, format!("{value} was refused, but is entry {index}"));
        }
    }
}
