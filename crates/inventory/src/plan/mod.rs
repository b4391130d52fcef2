//! Plans the steps that bring a running cluster in line with its inventory.
//!
//! Invariants, which `tests/it/plans.rs` checks on arbitrary clusters:
//! - after each step a quorum of voters is healthy, and the healthy count is at least the initial or the declared count, whichever is
//!   lower;
//! - a step adds or removes at most one voter; only bootstrap creates several;
//! - the leader is neither removed nor restarted while another remaining server could take over;
//! - after the last step there are no differences, and without differences there are no steps.
//!
//! The order:
//! 1. Firewalls are opened where a switch would lock out a host that is still needed.
//! 2. Declared hosts that are unreachable are brought back.
//! 3. Dead undeclared members are removed, because they count towards the quorum size.
//! 4. Servers that have joined become voters.
//! 5. The remaining servers are switched, so that they know and admit the new ones.
//! 6. Servers are added and removed alternately.
//! 7. Clients are changed.

mod first;
mod servers;
mod step;
mod words;

pub use first::first_start;
pub use step::{Action, Step};
pub(crate) use words::host_of;

use crate::{
    declared::{Declared, Host, is_same_place, majority, may_fail},
    diff,
    matching::{Matched, Pair},
    running::Running,
};
use serde::Serialize;
use servers::Members;
use std::collections::BTreeSet;

/// The steps, with the servers before and after them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plan {
    /// Names of the current voters.
    pub voters: Vec<String>,
    /// The current leader.
    pub leader: Option<String>,
    /// Names of the servers after the last step.
    pub servers: Vec<String>,
    /// The steps, in order. Empty if there are no differences.
    pub steps: Vec<Step>,
}

/// Why no plan can be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The cluster is in a different region than the inventory.
    #[error(
        "the queried cluster is in region {running:?}, but the inventory declares {declared:?}: select another cluster with -address, or \
         correct cluster.region"
    )]
    Region {
        /// The inventory's region.
        declared: String,
        /// The cluster's region.
        running: String,
    },
    /// The cluster has lost quorum.
    #[error(
        "{healthy} of {voters} voting servers are healthy, and quorum needs {needed}: nothing can be changed until {} respond again. If \
         they are permanently lost: floe operator recover",
        .missing.join(", ")
    )]
    NoMajority {
        /// Number of healthy voters.
        healthy: usize,
        /// Number of voters.
        voters: usize,
        /// Quorum size.
        needed: usize,
        /// Names of the unhealthy voters.
        missing: Vec<String>,
    },
    /// The servers have not elected a leader yet.
    #[error("the servers have no leader at the moment; try again in a few seconds (floe operator autopilot health)")]
    NoLeader,
}

/// Plans the steps from `running` to `declared`. A cluster without servers is bootstrapped: see [`first_start`].
///
/// # Errors
/// If the cluster has no quorum or no leader, or is in a different region.
pub fn plan(declared: &Declared, running: &Running) -> Result<Plan, PlanError> {
    if running.servers.is_empty() {
        return Ok(first_start(declared));
    }
    check(declared, running)?;
    let matched = Matched::new(declared, running);
    let mut planner =
        Planner { declared, running, members: Members::new(running, &matched), matched, steps: Vec::new(), done: BTreeSet::new() };
    let leader = planner.members.leader().map(|m| m.name.clone());
    let voters = sorted(planner.members.voters().map(|m| m.name.clone()));
    planner.tunnels();
    planner.keep_open();
    planner.start();
    planner.remove_dead();
    planner.await_votes();
    planner.switch_servers();
    planner.grow_and_shrink();
    planner.open_for_clients();
    planner.clients();
    planner.refresh();
    Ok(Plan { voters, leader, servers: declared.servers().map(|h| h.name.clone()).collect(), steps: planner.steps })
}

fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

pub(crate) fn check(declared: &Declared, running: &Running) -> Result<(), PlanError> {
    if let Some(region) = running.region.as_ref().filter(|r| **r != declared.cluster.region) {
        return Err(PlanError::Region { declared: declared.cluster.region.clone(), running: region.clone() });
    }
    let voters = running.voters().count();
    let missing = sorted(running.voters().filter(|s| !s.is_healthy).map(|s| s.name.clone()));
    let (healthy, needed) = (voters - missing.len(), majority(voters));
    if healthy < needed {
        return Err(PlanError::NoMajority { healthy, voters, needed, missing });
    }
    if !running.voters().any(|s| s.is_leader && s.is_healthy) {
        return Err(PlanError::NoLeader);
    }
    Ok(())
}

/// Whether a host must join with a token: it is absent, or has a role that cannot change in place.
fn joins(pair: &Pair<'_>) -> bool {
    if pair.host.role.is_server() { pair.server.is_none() } else { pair.node.is_none() || pair.server.is_some() }
}

/// The steps planned so far, and the Raft membership after them.
struct Planner<'a> {
    declared: &'a Declared,
    running: &'a Running,
    matched: Matched<'a>,
    members: Members,
    steps: Vec<Step>,
    /// Hosts that a step has already switched, started or joined.
    done: BTreeSet<&'a str>,
}

impl<'a> Planner<'a> {
    fn push(&mut self, action: Action, words: words::Words) {
        let words::Words { title, why, commands, wait } = words;
        let voters = self.members.voters().count();
        let healthy = self.members.voters().filter(|m| m.is_healthy).count();
        self.steps.push(Step { action, title, why, commands, wait, voters, may_fail: may_fail(voters, healthy) });
    }

    /// For each host that is not unreachable: its index in `pairs`, and the differing attributes that a switch can fix.
    fn changes(&self) -> Vec<(usize, Vec<String>)> {
        let in_place = |what: &str| !["host", "vote"].contains(&what);
        let pairs = self.matched.pairs.iter().enumerate().filter(|(_, p)| !is_away(p));
        pairs
            .map(|(n, pair)| {
                let found = diff::of_host(self.declared, self.running, pair);
                (n, found.into_iter().map(|d| d.what).filter(|what| in_place(what)).collect::<Vec<_>>())
            })
            .collect()
    }
}

/// Whether a host is a member in its declared role but does not respond. A switch then loses nothing, and is the only remedy.
fn is_away(pair: &Pair<'_>) -> bool {
    match pair.server {
        Some(server) => pair.host.role.is_server() && !server.is_healthy,
        None => !pair.host.role.is_server() && pair.node.is_some_and(|n| !n.answers()),
    }
}

/// The last known endpoint of a host's agent.
fn last_place<'a>(pair: &Pair<'a>) -> Option<&'a str> {
    pair.server.map(|s| s.address.as_str()).or_else(|| pair.node.and_then(|n| n.address.as_deref()))
}

/// The IDs of a host's server and node.
fn ids_of(pair: &Pair<'_>) -> Vec<String> {
    pair.server.map(|s| s.id.clone()).into_iter().chain(pair.node.map(|n| n.id.clone())).collect()
}

impl Planner<'_> {
    /// Restarts declared members that do not respond. They come back with their declared configuration, so they need no further step.
    fn start(&mut self) {
        for n in 0..self.matched.pairs.len() {
            let Some(pair) = self.matched.pairs.get(n).filter(|p| is_away(p)) else { continue };
            let (host, action) = (pair.host, Action::Start { host: pair.host.name.clone(), ids: ids_of(pair) });
            let words = words::start(host, pair.server);
            self.members.settle(host, &self.declared.place(host));
            self.done.insert(&host.name);
            self.push(action, words);
        }
    }

    /// Whether the hosts' peer lists change because a host joins, leaves or moves.
    fn lists_change(&self) -> bool {
        let goes = !self.matched.nodes.is_empty() || !self.matched.servers.is_empty();
        goes || self.matched.pairs.iter().any(joins) || self.changes().iter().any(|(n, changes)| self.moves(*n, changes))
    }

    /// Whether a host moves from its outer address to its tunnel address. The other hosts know both.
    fn enters_tunnels(&self, pair: &Pair<'_>) -> bool {
        last_place(pair).is_some_and(|place| self.declared.enters_tunnels(pair.host, place))
    }

    /// Whether host `n` gets an address that the other hosts do not know.
    fn moves(&self, n: usize, changes: &[String]) -> bool {
        changes.iter().any(|c| c == "address") && self.matched.pairs.get(n).is_some_and(|p| !self.enters_tunnels(p))
    }

    /// Creates the tunnels before the first host moves into them.
    fn tunnels(&mut self) {
        let there: Vec<&Pair<'_>> = self.matched.pairs.iter().filter(|p| !joins(p)).collect();
        if there.is_empty() || !there.iter().all(|p| self.enters_tunnels(p)) {
            return;
        }
        let hosts: Vec<&Host> = there.iter().map(|p| p.host).collect();
        let words = words::tunnels(self.declared, &hosts);
        self.push(Action::Tunnels { hosts: hosts.iter().map(|h| h.name.clone()).collect() }, words);
    }

    /// Keeps firewalls open for departing and moving hosts, whose addresses are missing from the new peer lists that the other hosts switch
    /// to. Raft members leave after the servers are switched and before clients are admitted; clients leave last.
    fn keep_open(&mut self) {
        let changes = self.changes();
        let pairs = &self.matched.pairs;
        let of = |n: usize, is_server: bool| pairs.get(n).filter(|p| p.host.role.is_server() == is_server);
        let starts = pairs.iter().any(|p| p.host.role.is_server() && is_away(p));
        let switches_servers = starts || changes.iter().any(|(n, changes)| of(*n, true).is_some_and(|p| joins(p) || !changes.is_empty()));
        let opens_for_clients = changes.iter().any(|(n, changes)| of(*n, false).is_some_and(|p| joins(p) || self.moves(*n, changes)));
        let declared: BTreeSet<String> = self.declared.hosts.values().flat_map(|h| [&h.address, &h.outer_address]).cloned().collect();
        // A host that moves, or comes back at another address, needs both its old and its new address.
        let moved = changes.iter().filter(|(n, changes)| self.moves(*n, changes)).filter_map(|(n, _)| pairs.get(*n));
        let is_elsewhere = |p: &Pair<'_>| last_place(p).is_some_and(|a| !is_same_place(a, &self.declared.place(p.host)));
        let comes_back = |p: &&Pair<'_>| is_away(p) && is_elsewhere(p) && !self.enters_tunnels(p);
        let moved: Vec<&Pair<'_>> = moved.chain(pairs.iter().filter(comes_back)).collect();
        let members = self.members.leavers().filter(|m| switches_servers && m.is_healthy).map(|m| m.address.as_str());
        let nodes = self.matched.nodes.iter().filter(|_| switches_servers || opens_for_clients);
        let old = members.chain(nodes.filter_map(|n| n.address.as_deref())).chain(moved.iter().filter_map(|p| last_place(p)));
        let old = old.map(words::host_of).filter(|a| !declared.contains(a));
        let others: BTreeSet<String> = old.chain(moved.iter().map(|p| p.host.address.clone())).collect();
        if others.is_empty() {
            return;
        }
        let addresses: Vec<String> = declared.union(&others).cloned().collect();
        let there: Vec<(&Host, Option<&str>)> =
            pairs.iter().filter(|p| !joins(p) && !is_away(p)).map(|p| (p.host, diff::address_of(p.server, p.node))).collect();
        let words = words::keep_open(&addresses, &others, &there);
        self.push(Action::KeepOpen { addresses }, words);
    }

    /// Switches the servers not yet switched, so that they admit new and moving clients. Agents keep no list of clients, so none restarts.
    fn open_for_clients(&mut self) {
        let comes = |(n, changes): (usize, Vec<String>)| {
            self.matched.pairs.get(n).is_some_and(|p| !p.host.role.is_server() && (joins(p) || self.moves(n, &changes)))
        };
        if !self.changes().into_iter().any(comes) {
            return;
        }
        let hosts: Vec<&Host> = self.declared.servers().filter(|h| !self.done.contains(h.name.as_str())).collect();
        if !hosts.is_empty() {
            let words = words::open_for_clients(&hosts);
            self.done.extend(hosts.iter().map(|h| h.name.as_str()));
            self.push(Action::Refresh { hosts: hosts.iter().map(|h| h.name.clone()).collect() }, words);
        }
    }

    /// Changes, adds and removes clients.
    fn clients(&mut self) {
        for (n, changes) in self.changes() {
            let Some(pair) = self.matched.pairs.get(n).filter(|p| !p.host.role.is_server()) else { continue };
            let (host, name, ids, old) = (pair.host, pair.host.name.clone(), ids_of(pair), diff::address_of(pair.server, pair.node));
            let (action, words) = if joins(pair) {
                let was_server = pair.server.is_some();
                let forgets = if was_server { ids } else { Vec::new() };
                (Action::Join { host: name, role: host.role, forgets }, words::join_client(self.declared, host, was_server))
            } else if !changes.is_empty() {
                let words = words::switch(self.declared, host, &changes, old);
                (Action::Switch { host: name, ids, changes }, words)
            } else {
                continue;
            };
            self.done.insert(&host.name);
            self.push(action, words);
        }
        for n in 0..self.matched.nodes.len() {
            let Some(node) = self.matched.nodes.get(n).copied() else { continue };
            self.push(Action::RemoveClient { id: node.id.clone(), name: node.name.clone() }, words::remove_client(node));
        }
    }

    /// Switches the remaining hosts, whose peer lists name departed hosts or lack new ones.
    fn refresh(&mut self) {
        if !self.lists_change() {
            return;
        }
        let kept_open = self.steps.iter().any(|s| matches!(s.action, Action::KeepOpen { .. }));
        let servers = self.declared.servers().chain(self.declared.clients());
        let hosts: Vec<&Host> = servers.filter(|h| kept_open || !self.done.contains(h.name.as_str())).collect();
        if !hosts.is_empty() {
            let words = words::refresh(&hosts, kept_open);
            self.push(Action::Refresh { hosts: hosts.iter().map(|h| h.name.clone()).collect() }, words);
        }
    }
}
