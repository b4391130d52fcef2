//! Plans the steps that bring a running cluster in line with its inventory. To switch a host is to run `nixos-rebuild switch` for it.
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
//! 2. Declared hosts that are unreachable are restarted.
//! 3. Dead undeclared members are removed, because they count towards the quorum size.
//! 4. Servers that have joined become voters.
//! 5. The remaining servers are switched, so that they know and admit the new ones.
//! 6. Servers are added and removed alternately.
//! 7. Clients are changed.

mod bootstrap;
mod servers;
mod step;
mod text;

pub use bootstrap::bootstrap_plan;
pub use step::{Action, Step};
pub(crate) use text::host_of;

use crate::{
    declared::{DeclaredCluster, Host, failure_tolerance, is_same_endpoint, majority},
    diff,
    matching::{HostPair, Matches},
    running::RunningCluster,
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
    /// A running member would have to move into the tailnet, where the others could not reach it yet.
    #[error(
        "{name} is at {endpoint}, outside the tailnet, and cluster.tailnet cannot move a running member: remove it, connect the hosts with \
         services.tailscale, set each host's address to its tailnet address, follow floe cluster plan, and then set cluster.tailnet"
    )]
    OutsideTailnet {
        /// The agent's name.
        name: String,
        /// Its RPC `host:port`.
        endpoint: String,
    },
    /// The cluster has lost quorum.
    #[error(
        "{healthy} of {voters} voting servers are healthy, and quorum needs {needed}: nothing can be changed until {} respond again. If \
         they are permanently lost: floe operator recover",
        .missing.join(", ")
    )]
    NoQuorum {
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

/// Plans the steps from `running` to `declared`. A cluster without servers is bootstrapped: see [`bootstrap_plan`].
///
/// # Errors
/// If the cluster has no quorum or no leader, or is in a different region or outside the declared tailnet.
pub fn plan(declared: &DeclaredCluster, running: &RunningCluster) -> Result<Plan, PlanError> {
    if running.servers.is_empty() {
        return Ok(bootstrap_plan(declared));
    }
    check_cluster(declared, running)?;
    let matched = Matches::new(declared, running);
    let mut planner =
        Planner { declared, running, members: Members::new(running, &matched), matched, steps: Vec::new(), handled: BTreeSet::new() };
    let leader = planner.members.leader().map(|m| m.name.clone());
    let voters = sorted(planner.members.voters().map(|m| m.name.clone()));
    planner.create_tunnels();
    planner.keep_firewalls_open();
    planner.restart_unreachable();
    planner.remove_dead();
    planner.await_voters();
    planner.switch_servers();
    planner.grow_and_shrink();
    planner.open_for_clients();
    planner.update_clients();
    planner.refresh_peer_lists();
    Ok(Plan { voters, leader, servers: declared.servers().map(|h| h.name.clone()).collect(), steps: planner.steps })
}

fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

pub(crate) fn check_cluster(declared: &DeclaredCluster, running: &RunningCluster) -> Result<(), PlanError> {
    if let Some(region) = running.region.as_ref().filter(|r| **r != declared.cluster.region) {
        return Err(PlanError::Region { declared: declared.cluster.region.clone(), running: region.clone() });
    }
    let servers = running.servers.iter().filter(|s| s.is_healthy).map(|s| (&s.name, &s.address));
    let nodes = running.nodes.iter().filter(|n| n.is_reachable()).filter_map(|n| Some((&n.name, n.address.as_ref()?)));
    if let Some((name, endpoint)) = servers.chain(nodes).find(|(_, endpoint)| declared.is_outside_tailnet(endpoint)) {
        return Err(PlanError::OutsideTailnet { name: name.clone(), endpoint: endpoint.clone() });
    }
    let voters = running.voters().count();
    let missing = sorted(running.voters().filter(|s| !s.is_healthy).map(|s| s.name.clone()));
    let (healthy, needed) = (voters - missing.len(), majority(voters));
    if healthy < needed {
        return Err(PlanError::NoQuorum { healthy, voters, needed, missing });
    }
    if !running.voters().any(|s| s.is_leader && s.is_healthy) {
        return Err(PlanError::NoLeader);
    }
    Ok(())
}

/// Whether a host must join with a token: it is absent, or has a role that cannot change in place.
fn must_join(pair: &HostPair<'_>) -> bool {
    if pair.host.role.is_server() { pair.server.is_none() } else { pair.node.is_none() || pair.server.is_some() }
}

/// The steps planned so far, and the Raft membership after them.
struct Planner<'a> {
    declared: &'a DeclaredCluster,
    running: &'a RunningCluster,
    matched: Matches<'a>,
    members: Members,
    steps: Vec<Step>,
    /// Hosts that a step has already switched, started or joined.
    handled: BTreeSet<&'a str>,
}

impl<'a> Planner<'a> {
    fn push(&mut self, action: Action, text: text::StepText) {
        let text::StepText { title, reason, commands, wait } = text;
        let voters = self.members.voters().count();
        let healthy = self.members.voters().filter(|m| m.is_healthy).count();
        self.steps.push(Step { action, title, why: reason, commands, wait, voters, may_fail: failure_tolerance(voters, healthy) });
    }

    /// For each host that is not unreachable: its index in `pairs`, and the differing attributes that a switch can fix.
    fn changes(&self) -> Vec<(usize, Vec<String>)> {
        let is_fixable = |attribute: &str| !["host", "vote"].contains(&attribute);
        let pairs = self.matched.pairs.iter().enumerate().filter(|(_, p)| !is_unreachable(p));
        pairs
            .map(|(n, pair)| {
                let differences = diff::diff_host(self.declared, self.running, pair);
                (n, differences.into_iter().map(|d| d.what).filter(|attribute| is_fixable(attribute)).collect::<Vec<_>>())
            })
            .collect()
    }
}

/// Whether a host is a member in its declared role but does not respond. Switching such a host costs no availability, and is the only
/// remedy.
fn is_unreachable(pair: &HostPair<'_>) -> bool {
    match pair.server {
        Some(server) => pair.host.role.is_server() && !server.is_healthy,
        None => !pair.host.role.is_server() && pair.node.is_some_and(|n| !n.is_reachable()),
    }
}

/// The last known endpoint of a host's agent.
fn last_endpoint<'a>(pair: &HostPair<'a>) -> Option<&'a str> {
    pair.server.map(|s| s.address.as_str()).or_else(|| pair.node.and_then(|n| n.address.as_deref()))
}

/// The IDs of a host's server and node.
fn ids_of(pair: &HostPair<'_>) -> Vec<String> {
    pair.server.map(|s| s.id.clone()).into_iter().chain(pair.node.map(|n| n.id.clone())).collect()
}

impl Planner<'_> {
    /// Restarts declared members that do not respond. They come back with their declared configuration, so they need no further step.
    fn restart_unreachable(&mut self) {
        for n in 0..self.matched.pairs.len() {
            let Some(pair) = self.matched.pairs.get(n).filter(|p| is_unreachable(p)) else { continue };
            let (host, action) = (pair.host, Action::Start { host: pair.host.name.clone(), ids: ids_of(pair) });
            let text = text::start(host, pair.server);
            self.members.mark_switched(host, &self.declared.endpoint(host));
            self.handled.insert(&host.name);
            self.push(action, text);
        }
    }

    /// Whether the hosts' peer lists change because a host joins, leaves or moves.
    fn peer_lists_change(&self) -> bool {
        let has_departures = !self.matched.nodes.is_empty() || !self.matched.servers.is_empty();
        has_departures
            || self.matched.pairs.iter().any(must_join)
            || self.changes().iter().any(|(n, changes)| self.moves_to_unknown_address(*n, changes))
    }

    /// Whether a host moves from its outer address to its tunnel address. The other hosts know both.
    fn moves_to_tunnel_address(&self, pair: &HostPair<'_>) -> bool {
        last_endpoint(pair).is_some_and(|endpoint| self.declared.moves_to_tunnel_address(pair.host, endpoint))
    }

    /// Whether the host at index `n` of `pairs` moves to an address that the other hosts do not know.
    fn moves_to_unknown_address(&self, n: usize, changes: &[String]) -> bool {
        changes.iter().any(|c| c == "address") && self.matched.pairs.get(n).is_some_and(|p| !self.moves_to_tunnel_address(p))
    }

    /// Creates the tunnels before the first host moves into them.
    fn create_tunnels(&mut self) {
        let existing: Vec<&HostPair<'_>> = self.matched.pairs.iter().filter(|p| !must_join(p)).collect();
        if existing.is_empty() || !existing.iter().all(|p| self.moves_to_tunnel_address(p)) {
            return;
        }
        let hosts: Vec<&Host> = existing.iter().map(|p| p.host).collect();
        let text = text::tunnels(self.declared, &hosts);
        self.push(Action::Tunnels { hosts: hosts.iter().map(|h| h.name.clone()).collect() }, text);
    }

    /// Keeps firewalls open for departing and moving hosts, whose addresses are missing from the new peer lists that the other hosts switch
    /// to. Raft members leave after the servers are switched and before clients are admitted; clients leave last.
    fn keep_firewalls_open(&mut self) {
        // The firewalls admit the whole tailnet.
        if self.declared.cluster.tailnet.is_some() {
            return;
        }
        let changes = self.changes();
        let pairs = &self.matched.pairs;
        let pair_with_role = |n: usize, is_server: bool| pairs.get(n).filter(|p| p.host.role.is_server() == is_server);
        let restarts_server = pairs.iter().any(|p| p.host.role.is_server() && is_unreachable(p));
        let switches_servers = restarts_server
            || changes.iter().any(|(n, changes)| pair_with_role(*n, true).is_some_and(|p| must_join(p) || !changes.is_empty()));
        let opens_for_clients = changes
            .iter()
            .any(|(n, changes)| pair_with_role(*n, false).is_some_and(|p| must_join(p) || self.moves_to_unknown_address(*n, changes)));
        let declared: BTreeSet<String> = self.declared.hosts.values().flat_map(|h| [&h.address, &h.outer_address]).cloned().collect();
        // A host that moves, or comes back at another address, needs both its old and its new address.
        let moved = changes.iter().filter(|(n, changes)| self.moves_to_unknown_address(*n, changes)).filter_map(|(n, _)| pairs.get(*n));
        let is_elsewhere = |p: &HostPair<'_>| last_endpoint(p).is_some_and(|a| !is_same_endpoint(a, &self.declared.endpoint(p.host)));
        let returns_elsewhere = |p: &&HostPair<'_>| is_unreachable(p) && is_elsewhere(p) && !self.moves_to_tunnel_address(p);
        let moved: Vec<&HostPair<'_>> = moved.chain(pairs.iter().filter(returns_elsewhere)).collect();
        let members = self.members.departing().filter(|m| switches_servers && m.is_healthy).map(|m| m.address.as_str());
        let nodes = self.matched.nodes.iter().filter(|_| switches_servers || opens_for_clients);
        let old = members.chain(nodes.filter_map(|n| n.address.as_deref())).chain(moved.iter().filter_map(|p| last_endpoint(p)));
        let old = old.map(text::host_of).filter(|a| !declared.contains(a));
        let extra: BTreeSet<String> = old.chain(moved.iter().map(|p| p.host.address.clone())).collect();
        if extra.is_empty() {
            return;
        }
        let addresses: Vec<String> = declared.union(&extra).cloned().collect();
        let existing: Vec<(&Host, Option<&str>)> =
            pairs.iter().filter(|p| !must_join(p) && !is_unreachable(p)).map(|p| (p.host, diff::address_of(p.server, p.node))).collect();
        let text = text::keep_open(&addresses, &extra, &existing);
        self.push(Action::KeepOpen { addresses }, text);
    }

    /// Switches the servers that no earlier step switched, so that their firewalls admit new and moving clients. No agent restarts, because
    /// agents keep no list of clients.
    fn open_for_clients(&mut self) {
        let joins_or_moves = |(n, changes): (usize, Vec<String>)| {
            self.matched
                .pairs
                .get(n)
                .is_some_and(|p| !p.host.role.is_server() && (must_join(p) || self.moves_to_unknown_address(n, &changes)))
        };
        if !self.changes().into_iter().any(joins_or_moves) {
            return;
        }
        let hosts: Vec<&Host> = self.declared.servers().filter(|h| !self.handled.contains(h.name.as_str())).collect();
        if !hosts.is_empty() {
            let text = text::open_for_clients(&hosts);
            self.handled.extend(hosts.iter().map(|h| h.name.as_str()));
            self.push(Action::Refresh { hosts: hosts.iter().map(|h| h.name.clone()).collect() }, text);
        }
    }

    /// Changes, adds and removes clients.
    fn update_clients(&mut self) {
        for (n, changes) in self.changes() {
            let Some(pair) = self.matched.pairs.get(n).filter(|p| !p.host.role.is_server()) else { continue };
            let (host, name, ids, old) = (pair.host, pair.host.name.clone(), ids_of(pair), diff::address_of(pair.server, pair.node));
            let (action, text) = if must_join(pair) {
                let was_server = pair.server.is_some();
                let old_ids = if was_server { ids } else { Vec::new() };
                (Action::Join { host: name, role: host.role, old_ids }, text::join_client(self.declared, host, was_server))
            } else if !changes.is_empty() {
                let text = text::switch(self.declared, host, &changes, old);
                (Action::Switch { host: name, ids, changes }, text)
            } else {
                continue;
            };
            self.handled.insert(&host.name);
            self.push(action, text);
        }
        for n in 0..self.matched.nodes.len() {
            let Some(node) = self.matched.nodes.get(n).copied() else { continue };
            self.push(Action::RemoveClient { id: node.id.clone(), name: node.name.clone() }, text::remove_client(node));
        }
    }

    /// Switches the remaining hosts, whose peer lists name departed hosts or lack new ones.
    fn refresh_peer_lists(&mut self) {
        if !self.peer_lists_change() {
            return;
        }
        let kept_open = self.steps.iter().any(|s| matches!(s.action, Action::KeepOpen { .. }));
        let all_hosts = self.declared.servers().chain(self.declared.clients());
        let hosts: Vec<&Host> = all_hosts.filter(|h| kept_open || !self.handled.contains(h.name.as_str())).collect();
        if !hosts.is_empty() {
            let text = text::refresh(&hosts, kept_open);
            self.push(Action::Refresh { hosts: hosts.iter().map(|h| h.name.clone()).collect() }, text);
        }
    }
}
