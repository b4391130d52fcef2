//! Differences between an inventory and a running cluster.

use crate::{
    declared::{DeclaredCluster, Federation, Host, Role},
    matching::{HostPair, Matches},
    running::{Node, RunningCluster, RunningFederation, Server},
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
    /// The attribute: `host`, `role`, `name`, `address`, `vote`, `status`, `datacenter`, `pool`, `class`, `meta.KEY`, `version`,
    /// `region`, `link.REGION` or `authoritative region`.
    pub what: String,
    /// The declared value; for `version`, the newest version in the cluster.
    pub declared: String,
    /// The actual value.
    pub running: String,
}

/// Returns all differences, sorted by host. An empty result means that the cluster matches the inventory.
///
/// An undeclared node that is down does not count: the cluster garbage-collects it.
pub fn diff(declared: &DeclaredCluster, running: &RunningCluster) -> Vec<Difference> {
    let mut differences = Vec::new();
    if let Some(region) = running.region.as_ref().filter(|r| **r != declared.cluster.region) {
        let region = (declared.cluster.region.clone(), region.clone());
        differences.push(Difference { host: NONE.to_owned(), what: REGION.to_owned(), declared: region.0, running: region.1 });
    }
    let matched = Matches::new(declared, running);
    let mut host_differences: Vec<Difference> = matched.pairs.iter().flat_map(|pair| diff_host(declared, running, pair)).collect();
    for server in matched.servers {
        host_differences.push(unexpected(&server.name, "server", Some(&server.address)));
    }
    for node in matched.nodes {
        host_differences.push(unexpected(&node.name, "client", node.address.as_deref()));
    }
    // The sort is stable, so each host's differences keep their order.
    host_differences.sort_by(|a, b| a.host.cmp(&b.host));
    differences.extend(host_differences);
    differences
}

/// Returns the differences in federation. A link that is not declared does not count: it may have been made with a token.
pub fn diff_federation(declared: &Federation, running: &RunningFederation) -> Vec<Difference> {
    let unlinked = declared.peers.keys().filter(|peer| !running.linked.contains(peer));
    let mut differences: Vec<Difference> = unlinked.map(|peer| missing_link(peer)).collect();
    if declared.authoritative_region != running.authoritative_region {
        let [declared, running] =
            [&declared.authoritative_region, &running.authoritative_region].map(|region| region.as_deref().unwrap_or(NONE).to_owned());
        differences.push(Difference { host: NONE.to_owned(), what: "authoritative region".to_owned(), declared, running });
    }
    differences
}

/// The difference for a declared peer that is not linked.
pub fn missing_link(peer: &str) -> Difference {
    Difference { host: NONE.to_owned(), what: format!("link.{peer}"), declared: "linked".to_owned(), running: "not linked".to_owned() }
}

fn unexpected(name: &str, role: &str, address: Option<&str>) -> Difference {
    let running = address.map_or_else(|| role.to_owned(), |a| format!("{role} at {a}"));
    Difference { host: name.to_owned(), what: HOST.to_owned(), declared: NONE.to_owned(), running }
}

/// The differences of one host, including its absence and a role change that cannot be made in place.
pub(crate) fn diff_host(declared: &DeclaredCluster, running: &RunningCluster, pair: &HostPair<'_>) -> Vec<Difference> {
    let host = pair.host;
    let mut differences = Vec::new();
    let mut record = |attribute: &str, declared: &str, running: &str| {
        let [declared, running] = [declared, running].map(|t| if t.is_empty() { NONE } else { t }.to_owned());
        differences.push(Difference { host: host.name.clone(), what: attribute.to_owned(), declared, running });
    };
    let endpoint = declared.endpoint(host);
    // Ignore a down node unless the host is declared as a client: it is only the stale record of a former client.
    let node = pair.node.filter(|n| n.is_live() || host.role.is_client());
    let Some(role) = Role::from_flags(pair.server.is_some(), node.is_some()) else {
        record(HOST, &format!("{} at {endpoint}", host.role), NONE);
        return differences;
    };
    if role != host.role {
        record("role", &host.role.to_string(), &role.to_string());
    }
    let name = pair.server.map(|s| &s.name).or(node.map(|n| &n.name)).filter(|name| **name != host.name);
    if let Some(name) = name {
        record("name", &host.name, name);
    }
    if let Some(address) = address_of(pair.server, node).filter(|a| !declared.is_at(host, a)) {
        record("address", &endpoint, address);
    }
    let server = pair.server.filter(|_| host.role.is_server());
    if let Some(server) = server {
        diff_server(server, &mut record);
    }
    if let Some(node) = node.filter(|_| host.role.is_client()) {
        diff_node(host, node, &mut record);
    }
    // Ignore the version of a down node, which is stale.
    let node_version = node.filter(|n| host.role.is_client() && n.is_live()).map(|n| n.version.as_str());
    if let (Some(newest), Some(version)) = (running.newest_version(), server.and_then(|s| s.version.as_deref()).or(node_version))
        && version != newest
    {
        record("version", newest, version);
    }
    differences
}

/// The agent's endpoint. A host that is both server and client has only one.
pub(crate) fn address_of<'a>(server: Option<&'a Server>, node: Option<&'a Node>) -> Option<&'a str> {
    server.map(|s| s.address.as_str()).or_else(|| node.filter(|n| n.is_live()).and_then(|n| n.address.as_deref()))
}

fn diff_server(server: &Server, record: &mut impl FnMut(&str, &str, &str)) {
    if !server.is_voter {
        record("vote", "voter", "does not vote yet");
    }
    if !server.is_healthy {
        record("status", "healthy", "does not respond, or lags behind");
    }
}

fn diff_node(host: &Host, node: &Node, record: &mut impl FnMut(&str, &str, &str)) {
    if node.status != floe_model::NodeStatus::Ready {
        record("status", "ready", node.status.as_str());
    }
    if !node.is_live() {
        return;
    }
    for (attribute, declared, running) in [
        ("datacenter", host.datacenter.as_str(), node.datacenter.as_str()),
        ("pool", host.pool(), node.pool.as_str()),
        ("class", host.class(), node.class.as_str()),
    ] {
        if declared != running {
            record(attribute, declared, running);
        }
    }
    for (key, value) in host.node_meta() {
        let actual = node.meta.get(key).map_or("", String::as_str);
        if actual != value {
            record(&format!("meta.{key}"), &value, actual);
        }
    }
}
