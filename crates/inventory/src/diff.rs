//! Differences between an inventory and a running cluster.

use crate::{
    declared::{Declared, Host, Role, is_same_place},
    matching::{Matched, Pair},
    running::{Node, Running, Server},
};
use serde::Serialize;

/// Attribute name for a missing or undeclared host.
pub const HOST: &str = "host";
/// Attribute name for the cluster's region.
pub const REGION: &str = "region";
/// Placeholder for an absent value.
pub const NONE: &str = "-";

/// One attribute that differs from the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Difference {
    /// The host's name in the inventory, or else its agent's name; [`NONE`] for the cluster itself.
    pub host: String,
    /// The attribute: `host`, `role`, `name`, `address`, `vote`, `status`, `datacenter`, `pool`, `class`, `meta.KEY`, `version`, or
    /// `region`.
    pub what: String,
    /// The declared value; for `version`, the newest version in the cluster.
    pub declared: String,
    /// The actual value.
    pub running: String,
}

/// Returns all differences, sorted by host. An empty result means that the cluster matches the inventory.
///
/// An undeclared node that is down does not count: the cluster garbage-collects it.
pub fn diff(declared: &Declared, running: &Running) -> Vec<Difference> {
    let mut found = Vec::new();
    if let Some(region) = running.region.as_ref().filter(|r| **r != declared.cluster.region) {
        let region = (declared.cluster.region.clone(), region.clone());
        found.push(Difference { host: NONE.to_owned(), what: REGION.to_owned(), declared: region.0, running: region.1 });
    }
    let matched = Matched::new(declared, running);
    let mut of_hosts: Vec<Difference> = matched.pairs.iter().flat_map(|pair| of_host(declared, running, pair)).collect();
    for server in matched.servers {
        of_hosts.push(unexpected(&server.name, "server", Some(&server.address)));
    }
    for node in matched.nodes {
        of_hosts.push(unexpected(&node.name, "client", node.address.as_deref()));
    }
    // The sort is stable, so each host's differences keep their order.
    of_hosts.sort_by(|a, b| a.host.cmp(&b.host));
    found.extend(of_hosts);
    found
}

fn unexpected(name: &str, role: &str, address: Option<&str>) -> Difference {
    let running = address.map_or_else(|| role.to_owned(), |a| format!("{role} at {a}"));
    Difference { host: name.to_owned(), what: HOST.to_owned(), declared: NONE.to_owned(), running }
}

/// The differences of one host, including its absence and a role change that cannot be made in place.
pub(crate) fn of_host(declared: &Declared, running: &Running, pair: &Pair<'_>) -> Vec<Difference> {
    let host = pair.host;
    let mut found = Vec::new();
    let mut note = |what: &str, declared: &str, running: &str| {
        let [declared, running] = [declared, running].map(|t| if t.is_empty() { NONE } else { t }.to_owned());
        found.push(Difference { host: host.name.clone(), what: what.to_owned(), declared, running });
    };
    let place = declared.place(host);
    // A down node is only a leftover of a former client, unless the host is declared as a client.
    let node = pair.node.filter(|n| n.is_live() || host.role.is_client());
    let Some(role) = Role::of(pair.server.is_some(), node.is_some()) else {
        note(HOST, &format!("{} at {place}", host.role), NONE);
        return found;
    };
    if role != host.role {
        note("role", &host.role.to_string(), &role.to_string());
    }
    let name = pair.server.map(|s| &s.name).or(node.map(|n| &n.name)).filter(|name| **name != host.name);
    if let Some(name) = name {
        note("name", &host.name, name);
    }
    if let Some(address) = address_of(pair.server, node).filter(|a| !is_same_place(a, &place)) {
        note("address", &place, address);
    }
    let server = pair.server.filter(|_| host.role.is_server());
    if let Some(server) = server {
        of_server(server, &mut note);
    }
    if let Some(node) = node.filter(|_| host.role.is_client()) {
        of_node(host, node, &mut note);
    }
    // The version of a down node is stale.
    let live = node.filter(|n| host.role.is_client() && n.is_live()).map(|n| n.version.as_str());
    if let (Some(newest), Some(own)) = (running.newest_version(), server.and_then(|s| s.version.as_deref()).or(live))
        && own != newest
    {
        note("version", newest, own);
    }
    found
}

/// The agent's endpoint. A host that is both server and client has only one.
pub(crate) fn address_of<'a>(server: Option<&'a Server>, node: Option<&'a Node>) -> Option<&'a str> {
    server.map(|s| s.address.as_str()).or_else(|| node.filter(|n| n.is_live()).and_then(|n| n.address.as_deref()))
}

fn of_server(server: &Server, note: &mut impl FnMut(&str, &str, &str)) {
    if !server.is_voter {
        note("vote", "voter", "does not vote yet");
    }
    if !server.is_healthy {
        note("status", "healthy", "does not respond, or lags behind");
    }
}

fn of_node(host: &Host, node: &Node, note: &mut impl FnMut(&str, &str, &str)) {
    if node.status != floe_model::NodeStatus::Ready {
        note("status", "ready", node.status.as_str());
    }
    if !node.is_live() {
        return;
    }
    for (what, declared, running) in [
        ("datacenter", host.datacenter.as_str(), node.datacenter.as_str()),
        ("pool", host.pool(), node.pool.as_str()),
        ("class", host.class(), node.class.as_str()),
    ] {
        if declared != running {
            note(what, declared, running);
        }
    }
    for (key, value) in host.node_meta() {
        let has = node.meta.get(key).map_or("", String::as_str);
        if has != value {
            note(&format!("meta.{key}"), &value, has);
        }
    }
}
