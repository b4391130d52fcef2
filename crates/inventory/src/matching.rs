//! Matches inventory hosts to the cluster's servers and nodes: by name, or by address if the agent has a different name.

use crate::{
    declared::{DeclaredCluster, Host, is_same_endpoint},
    running::{Node, RunningCluster, Server},
};
use std::cmp::Reverse;

/// A declared host with its running server and node.
pub(crate) struct HostPair<'a> {
    pub(crate) host: &'a Host,
    pub(crate) server: Option<&'a Server>,
    pub(crate) node: Option<&'a Node>,
}

/// The result of matching. Each host, server and node appears at most once.
pub(crate) struct Matches<'a> {
    /// Sorted by host name.
    pub(crate) pairs: Vec<HostPair<'a>>,
    /// Raft members that match no host, sorted by name and ID.
    pub(crate) servers: Vec<&'a Server>,
    /// Live nodes that match no host, sorted by name and ID.
    pub(crate) nodes: Vec<&'a Node>,
}

impl<'a> Matches<'a> {
    pub(crate) fn new(declared: &'a DeclaredCluster, running: &'a RunningCluster) -> Self {
        let pairs: Vec<HostPair<'a>> = declared
            .hosts
            .values()
            .map(|host| {
                let server = find_server(declared, running, host);
                HostPair { host, server, node: find_node(declared, running, host, server) }
            })
            .collect();
        let is_unmatched =
            |id: &str, matched_id: &dyn Fn(&HostPair<'a>) -> Option<&'a str>| pairs.iter().all(|p| matched_id(p) != Some(id));
        let mut servers: Vec<&Server> =
            running.servers.iter().filter(|s| is_unmatched(&s.id, &|p| p.server.map(|s| s.id.as_str()))).collect();
        let mut nodes: Vec<&Node> =
            running.nodes.iter().filter(|n| n.is_live() && is_unmatched(&n.id, &|p| p.node.map(|n| n.id.as_str()))).collect();
        servers.sort_by_key(|s| (&s.name, &s.id));
        nodes.sort_by_key(|n| (&n.name, &n.id));
        Matches { pairs, servers, nodes }
    }
}

/// Finds the host's server. Among several members with its name (a machine that lost its disk and rejoined), the healthy one wins.
/// Otherwise falls back to a healthy member at the host's address whose name no other host has: a machine that is being renamed.
fn find_server<'a>(declared: &DeclaredCluster, running: &'a RunningCluster, host: &Host) -> Option<&'a Server> {
    let named = running.servers.iter().filter(|s| s.name == host.name);
    let best = named.max_by_key(|s| (s.is_healthy, s.is_voter, s.is_leader, Reverse(&s.id)));
    let endpoint = declared.endpoint(host);
    let is_at_address = |s: &&Server| s.is_healthy && is_same_endpoint(&s.address, &endpoint) && !declared.hosts.contains_key(&s.name);
    best.or_else(|| running.servers.iter().filter(is_at_address).min_by_key(|s| &s.id))
}

/// Finds the host's node. If the host has a server, only the node with the same ID matches, because a machine has one ID. Otherwise prefers
/// a live node with the host's name, then a reachable node at its address. A Raft member's node is never matched separately from that
/// member.
fn find_node<'a>(declared: &DeclaredCluster, running: &'a RunningCluster, host: &Host, server: Option<&Server>) -> Option<&'a Node> {
    if let Some(server) = server {
        return running.nodes.iter().find(|n| n.id == server.id);
    }
    let is_client_only = |n: &&Node| running.servers.iter().all(|s| s.id != n.id);
    let named = running.nodes.iter().filter(is_client_only).filter(|n| n.name == host.name);
    let best = named.max_by_key(|n| (n.is_live(), Reverse(&n.id)));
    let endpoint = declared.endpoint(host);
    let is_at_address = |n: &&Node| n.is_reachable() && n.address.as_ref().is_some_and(|a| is_same_endpoint(a, &endpoint));
    best.or_else(|| {
        running
            .nodes
            .iter()
            .filter(is_client_only)
            .filter(is_at_address)
            .filter(|n| !declared.hosts.contains_key(&n.name))
            .min_by_key(|n| &n.id)
    })
}
