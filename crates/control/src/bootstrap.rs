//! Multi-server bootstrap. Each server votes for ("supports") one initial server, which bootstraps the cluster once it has every vote.
//!
//! | state | observation | action |
//! |---|---|---|
//! | waiting, supports no server | every address responds, with the expected number of servers, all waiting | support the lowest ID, permanently |
//! | waiting, supports itself | the same, and all of them support it | bootstrap the cluster |
//! | waiting | a server that is already in a cluster | ask to join it |
//!
//! A server must persist its choice before announcing it, and only accepts responses to requests of the current round. Two servers
//! therefore cannot bootstrap clusters with a common member, which would have to support both. A server that lost its disk has a new ID and
//! counts as a different server; a peer that still waits for the old ID reports this. No server bootstraps until every address responds, so
//! a server with an empty disk that cannot reach its former cluster cannot create a second one.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of servers that can bootstrap a cluster together.
pub const MAX_EXPECT: u16 = 7;
const _: () = assert!(MAX_EXPECT as usize == floe_state::tokens::MAX_INITIAL_SERVERS);

/// The state of a server that is waiting to bootstrap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingServer<Id> {
    /// The server ID.
    pub id: Id,
    /// The expected number of servers, including this one.
    pub expect: u16,
    /// The server that it supports as the initial server. Never changes once announced.
    pub supports: Option<Id>,
}

/// The result of polling an address in this round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerStatus<Id> {
    /// No response, with the error.
    Unreachable(String),
    /// A server that is also waiting.
    Waiting(WaitingServer<Id>),
    /// A server that is in a cluster.
    Member,
}

/// The next bootstrap step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<Id> {
    /// Poll again later.
    Wait(Vec<WaitReason<Id>>),
    /// Persist support for this server, then poll again.
    Support(Id),
    /// Bootstrap the cluster with these servers, which include this one.
    Bootstrap(BTreeSet<Id>),
    /// Ask to join the server at this address.
    Join(String),
}

/// A reason why bootstrap cannot proceed yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitReason<Id> {
    /// An address does not respond.
    #[error("{address} does not respond: {error}")]
    Unreachable {
        /// The address.
        address: String,
        /// The error.
        error: String,
    },
    /// A peer has a different `bootstrap_expect`.
    #[error("{address} has bootstrap_expect = {theirs}, but this server has {ours}: set the same value on all servers")]
    ExpectMismatch {
        /// The peer's address.
        address: String,
        /// The peer's value.
        theirs: u16,
        /// This server's value.
        ours: u16,
    },
    /// Fewer servers are listed than expected.
    #[error("only {found} servers are named in retry_join, this one included, and bootstrap_expect is {expect}: name all of them")]
    TooFew {
        /// The number of servers found.
        found: usize,
        /// The expected number.
        expect: u16,
    },
    /// More servers are listed than expected.
    #[error(
        "{found} servers respond at the retry_join addresses, this one included, but bootstrap_expect is {expect}: list only the initial \
         servers, and join the others with tokens"
    )]
    TooMany {
        /// The number of servers found.
        found: usize,
        /// The expected number.
        expect: u16,
    },
    /// A server supports an initial server that no longer exists.
    #[error(
        "{waiter} waits for server {initial} to bootstrap the cluster, and none of the servers has that id: if it lost its disk, stop all waiting \
         servers, run `floe operator reset -data-dir DIR -confirm` on each, and start them again"
    )]
    InitialServerMissing {
        /// The waiting server: an address, or "this server".
        waiter: String,
        /// The missing initial server.
        initial: Id,
    },
    /// All servers are present, and bootstrap is imminent.
    #[error("{initial} will bootstrap the cluster")]
    Imminent {
        /// The initial server.
        initial: Id,
    },
}

impl<Id: Clone + Ord + std::fmt::Display> WaitingServer<Id> {
    /// Chooses the next step from this round's poll results. One of the addresses may be this server's own.
    pub fn step(&self, polled: &BTreeMap<String, PeerStatus<Id>>) -> Step<Id> {
        if let Some(address) = polled.iter().find_map(|(address, polled)| matches!(polled, PeerStatus::Member).then_some(address)) {
            return Step::Join(address.clone());
        }
        let wait_reasons = self.wait_reasons(polled);
        if !wait_reasons.is_empty() {
            return Step::Wait(wait_reasons);
        }
        let servers = self.servers(polled);
        let lowest = servers.first().unwrap_or(&self.id).clone();
        match &self.supports {
            None => Step::Support(lowest),
            Some(initial) if *initial != self.id => Step::Wait(vec![WaitReason::Imminent { initial: initial.clone() }]),
            Some(_) if waiting(polled).all(|(_, other)| other.supports.as_ref() == Some(&self.id)) => Step::Bootstrap(servers),
            Some(_) => Step::Wait(vec![WaitReason::Imminent { initial: self.id.clone() }]),
        }
    }

    /// The IDs of the waiting servers, including this one.
    fn servers(&self, polled: &BTreeMap<String, PeerStatus<Id>>) -> BTreeSet<Id> {
        waiting(polled).map(|(_, other)| other.id.clone()).chain([self.id.clone()]).collect()
    }

    /// The reasons why no initial server can be chosen yet.
    fn wait_reasons(&self, polled: &BTreeMap<String, PeerStatus<Id>>) -> Vec<WaitReason<Id>> {
        let ours = self.expect;
        let mut found = Vec::new();
        for (address, polled) in polled {
            let address = address.clone();
            match polled {
                PeerStatus::Unreachable(error) => found.push(WaitReason::Unreachable { address, error: error.clone() }),
                PeerStatus::Waiting(other) if other.expect != ours => {
                    found.push(WaitReason::ExpectMismatch { address, theirs: other.expect, ours })
                }
                _ => {}
            }
        }
        let servers = self.servers(polled);
        if servers.len() > usize::from(ours) {
            found.push(WaitReason::TooMany { found: servers.len(), expect: ours });
        }
        if !found.is_empty() {
            return found;
        }
        if servers.len() < usize::from(ours) {
            return vec![WaitReason::TooFew { found: servers.len(), expect: ours }];
        }
        let others = waiting(polled).filter(|(_, other)| other.id != self.id);
        let supports = others.map(|(address, other)| (address.clone(), &other.supports));
        supports
            .chain([("this server".to_owned(), &self.supports)])
            .filter_map(|(waiter, initial)| Some((waiter, initial.clone().filter(|initial| !servers.contains(initial))?)))
            .map(|(waiter, initial)| WaitReason::InitialServerMissing { waiter, initial })
            .collect()
    }
}

fn waiting<Id>(polled: &BTreeMap<String, PeerStatus<Id>>) -> impl Iterator<Item = (&String, &WaitingServer<Id>)> {
    polled.iter().filter_map(|(address, polled)| match polled {
        PeerStatus::Waiting(other) => Some((address, other)),
        _ => None,
    })
}

#[cfg(test)]
#[path = "bootstrap_tests.rs"]
mod tests;
