//! Multi-server bootstrap: decides which server each one supports as the initial server, and when that server bootstraps the cluster.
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
const _: () = assert!(MAX_EXPECT as usize == floe_state::tokens::MAX_FOUNDERS);

/// The state of a server that is waiting to bootstrap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founder<Id> {
    /// The server ID.
    pub id: Id,
    /// The expected number of servers, including this one.
    pub expect: u16,
    /// The server that it supports as the initial server. Never changes once announced.
    pub supports: Option<Id>,
}

/// The result of polling an address in this round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen<Id> {
    /// No response, with the error.
    Nothing(String),
    /// A server that is also waiting.
    Waiting(Founder<Id>),
    /// A server that is in a cluster.
    Member,
}

/// The next bootstrap step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<Id> {
    /// Poll again later.
    Wait(Vec<Obstacle<Id>>),
    /// Persist support for this server, then poll again.
    Support(Id),
    /// Bootstrap the cluster with these servers, which include this one.
    Begin(BTreeSet<Id>),
    /// Ask to join the server at this address.
    Join(String),
}

/// A reason why bootstrap cannot proceed yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle<Id> {
    /// An address does not respond.
    #[error("{address} does not respond: {why}")]
    Silent {
        /// The address.
        address: String,
        /// The error.
        why: String,
    },
    /// A peer has a different `bootstrap_expect`.
    #[error("{address} has bootstrap_expect = {theirs}, but this server has {ours}: set the same value on all servers")]
    OtherExpect {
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
        "{who} waits for server {first} to bootstrap the cluster, and none of the servers has that id: if it lost its disk, stop all waiting \
         servers, run `floe operator reset -data-dir DIR -confirm` on each, and start them again"
    )]
    Gone {
        /// The waiting server: an address, or "this server".
        who: String,
        /// The missing initial server.
        first: Id,
    },
    /// All servers are present, and bootstrap is imminent.
    #[error("{first} will bootstrap the cluster")]
    First {
        /// The initial server.
        first: Id,
    },
}

impl<Id: Clone + Ord + std::fmt::Display> Founder<Id> {
    /// Chooses the next step from this round's poll results. One of the addresses may be this server's own.
    pub fn step(&self, seen: &BTreeMap<String, Seen<Id>>) -> Step<Id> {
        if let Some(address) = seen.iter().find_map(|(address, seen)| matches!(seen, Seen::Member).then_some(address)) {
            return Step::Join(address.clone());
        }
        let obstacles = self.obstacles(seen);
        if !obstacles.is_empty() {
            return Step::Wait(obstacles);
        }
        let servers = self.servers(seen);
        let lowest = servers.first().unwrap_or(&self.id).clone();
        match &self.supports {
            None => Step::Support(lowest),
            Some(first) if *first != self.id => Step::Wait(vec![Obstacle::First { first: first.clone() }]),
            Some(_) if waiting(seen).all(|(_, other)| other.supports.as_ref() == Some(&self.id)) => Step::Begin(servers),
            Some(_) => Step::Wait(vec![Obstacle::First { first: self.id.clone() }]),
        }
    }

    /// The IDs of the waiting servers, including this one.
    fn servers(&self, seen: &BTreeMap<String, Seen<Id>>) -> BTreeSet<Id> {
        waiting(seen).map(|(_, other)| other.id.clone()).chain([self.id.clone()]).collect()
    }

    /// The reasons why no initial server can be chosen yet.
    fn obstacles(&self, seen: &BTreeMap<String, Seen<Id>>) -> Vec<Obstacle<Id>> {
        let ours = self.expect;
        let mut found = Vec::new();
        for (address, seen) in seen {
            let address = address.clone();
            match seen {
                Seen::Nothing(why) => found.push(Obstacle::Silent { address, why: why.clone() }),
                Seen::Waiting(other) if other.expect != ours => found.push(Obstacle::OtherExpect { address, theirs: other.expect, ours }),
                _ => {}
            }
        }
        let servers = self.servers(seen);
        if servers.len() > usize::from(ours) {
            found.push(Obstacle::TooMany { found: servers.len(), expect: ours });
        }
        if !found.is_empty() {
            return found;
        }
        if servers.len() < usize::from(ours) {
            return vec![Obstacle::TooFew { found: servers.len(), expect: ours }];
        }
        let others = waiting(seen).filter(|(_, other)| other.id != self.id);
        let supports = others.map(|(address, other)| (address.clone(), &other.supports));
        supports
            .chain([("this server".to_owned(), &self.supports)])
            .filter_map(|(who, first)| Some((who, first.clone().filter(|first| !servers.contains(first))?)))
            .map(|(who, first)| Obstacle::Gone { who, first })
            .collect()
    }
}

fn waiting<Id>(seen: &BTreeMap<String, Seen<Id>>) -> impl Iterator<Item = (&String, &Founder<Id>)> {
    seen.iter().filter_map(|(address, seen)| match seen {
        Seen::Waiting(other) => Some((address, other)),
        _ => None,
    })
}

#[cfg(test)]
#[path = "bootstrap_tests.rs"]
mod tests;
