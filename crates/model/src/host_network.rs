//! Host networks: the named addresses of a node on which ports are published.
//!
//! Clients report the addresses as node attributes, so constraints and templates can read them too.

use crate::{
    Allocation, Node,
    network::{DEFAULT_HOST_NETWORK, NetworkMode, NetworkResource, PortMapping},
};

/// The first cluster version whose schedulers read the addresses and reserved ports of host networks.
pub const HOST_NETWORKS_SINCE: u32 = 13;
/// Node attribute: `false` if ports of the default host network are mapped on its address only. Older clients omit it and map on all addresses.
pub const BIND_WILDCARD: &str = "network.bind_wildcard";
/// Node attribute: why bridge networking does not work, with the fix. One problem per line; absent on a healthy node.
pub const NETWORK_PROBLEMS: &str = "unique.network.problems";

/// The node attribute that holds the address of a configured host network.
pub fn address_attribute(name: &str) -> String {
    format!("unique.network.host-network.{name}")
}

/// Whether `name` means the default host network.
pub fn is_default(name: &str) -> bool {
    name.is_empty() || name == DEFAULT_HOST_NETWORK
}

/// The node's address in a host network; `None` if the node does not offer it. Empty if the node reports no default address.
pub fn address<'a>(node: &'a Node, name: &str) -> Option<&'a str> {
    let name = if name.is_empty() { DEFAULT_HOST_NETWORK } else { name };
    if node.host_networks.contains_key(name) {
        return node.attributes.get(&address_attribute(name)).map(String::as_str);
    }
    is_default(name).then(|| advertised_address(node))
}

fn advertised_address(node: &Node) -> &str {
    let of_host = |n: &&NetworkResource| !n.ip.is_empty() && n.network_mode() == NetworkMode::Host;
    let attribute = || node.attributes.get("unique.network.ip-address");
    node.node_resources.networks.iter().find(of_host).map(|n| &n.ip).or_else(attribute).map_or("", String::as_str)
}

/// Whether two registrations of a node offer different host networks.
pub fn changed(old: &Node, new: &Node) -> bool {
    old.host_networks != new.host_networks || new.host_networks.keys().any(|name| address(old, name) != address(new, name))
}

/// The host network in which the scheduler assigned `port`.
pub fn name_of<'a>(alloc: &'a Allocation, port: &PortMapping) -> &'a str {
    let assigned = alloc.allocated_resources.shared.networks.iter().flat_map(NetworkResource::ports).find(|p| p.label == port.label);
    assigned.map(|p| p.host_network.as_str()).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_HOST_NETWORK)
}

/// The node's present address in the port's host network, or the assigned address if the node no longer has one.
pub fn current_address<'a>(alloc: &Allocation, node: &'a Node, port: &'a PortMapping) -> &'a str {
    address(node, name_of(alloc, port)).filter(|ip| !ip.is_empty()).unwrap_or(&port.host_ip)
}

/// Whether the node maps ports of the default host network on all of its addresses.
pub fn binds_wildcard(node: &Node) -> bool {
    node.attributes.get(BIND_WILDCARD).is_none_or(|value| value != "false")
}

/// The only address on which the node maps a port of a bridged allocation; `None` means all addresses.
pub fn mapped_address<'a>(alloc: &Allocation, node: &'a Node, port: &'a PortMapping) -> Option<&'a str> {
    let is_wildcard = binds_wildcard(node) && is_default(name_of(alloc, port));
    (!is_wildcard).then(|| current_address(alloc, node, port))
}
