//! Host networks: the named addresses of a node on which ports are published.
//!
//! Clients report the addresses as node attributes, so constraints and templates can read them too.

use crate::{
    Allocation, Node,
    container::compose::{COMPOSE_ATTRIBUTE, LOOPBACK_NETWORK},
    network::{DEFAULT_HOST_NETWORK, NetworkMode, NetworkResource, PortMapping},
    network_policy::{ADDRESSES_ATTRIBUTE, PUBLIC_NETWORK},
    node::RPC_ADDRESS_ATTRIBUTE,
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

/// Node attribute: `false` if ports of the default host network are mapped on its address only. Older clients omit it and map on all addresses.
pub const BIND_WILDCARD: &str = "network.bind_wildcard";
/// Node attribute: why bridge networking does not work, with the fix. One problem per line; absent on a healthy node.
pub const NETWORK_PROBLEMS: &str = "unique.network.problems";
/// Node attribute and member tag: why the client or the server cannot open a port, one line for each.
pub const LISTEN_ERRORS: &str = "unique.network.listen-errors";
/// Node attribute: a public address on which ports are reachable by default, although the node's agent uses a private network.
pub const EXPOSED_ADDRESS: &str = "unique.network.exposed-address";
/// A node attribute that only NixOS hosts have.
const NIXOS_VERSION: &str = "os.nixos.version";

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
    if is_builtin_loopback(node, name) {
        return Some("127.0.0.1");
    }
    if name == PUBLIC_NETWORK {
        return builtin_public_address(node);
    }
    is_default(name).then(|| advertised_address(node))
}

/// The address of the network `public` on a node that does not define it. Where ports are mapped on all addresses, it is the default
/// one, so that the scheduler does not assign a port once for each network.
fn builtin_public_address(node: &Node) -> Option<&str> {
    let (all, default) = (node.attributes.get(ADDRESSES_ATTRIBUTE)?, address(node, DEFAULT_HOST_NETWORK)?);
    if binds_wildcard(node) || is_public(default) {
        return Some(default);
    }
    all.split(' ').find(|address| is_public(address) && address.contains(':') == default.contains(':'))
}

/// Every address that the node is known to have. A node of an earlier version does not list them all.
pub fn all_addresses(node: &Node) -> BTreeSet<IpAddr> {
    let listed = node.attributes.get(ADDRESSES_ATTRIBUTE).into_iter().flat_map(|all| all.split(' '));
    let named = node.host_networks.keys().filter_map(|name| address(node, name));
    let rpc = node.attributes.get(RPC_ADDRESS_ATTRIBUTE).and_then(|address| address.parse::<SocketAddr>().ok());
    listed
        .chain(named)
        .chain([advertised_address(node)])
        .filter_map(|address| address.parse().ok())
        .chain(rpc.map(|rpc| rpc.ip()))
        .collect()
}

/// Whether `name` is the node's loopback address, as opposed to a host network that it defines.
pub fn is_builtin_loopback(node: &Node, name: &str) -> bool {
    name == LOOPBACK_NETWORK && node.attributes.contains_key(COMPOSE_ATTRIBUTE) && !node.host_networks.contains_key(name)
}

fn advertised_address(node: &Node) -> &str {
    let is_host_network = |n: &&NetworkResource| !n.ip.is_empty() && n.network_mode() == NetworkMode::Host;
    let attribute = || node.attributes.get("unique.network.ip-address");
    node.node_resources.networks.iter().find(is_host_network).map(|n| &n.ip).or_else(attribute).map_or("", String::as_str)
}

/// Whether two registrations of a node offer different host networks.
pub fn changed(old: &Node, new: &Node) -> bool {
    let mut names = new.host_networks.keys().map(String::as_str).chain([PUBLIC_NETWORK]);
    old.host_networks != new.host_networks || names.any(|name| address(old, name) != address(new, name))
}

/// The host network in which the scheduler assigned `port`.
pub fn name_of(alloc: &Allocation, port: &PortMapping) -> String {
    let resources = alloc.allocated_resources.unpack();
    let assigned = resources.shared.networks.iter().flat_map(NetworkResource::ports).find(|p| p.label == port.label);
    assigned.map(|p| p.host_network.as_str()).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_HOST_NETWORK).to_owned()
}

/// The node's current address in the port's host network. Falls back to the originally assigned address if the node no longer has one.
pub fn current_address<'a>(alloc: &Allocation, node: &'a Node, port: &'a PortMapping) -> &'a str {
    address(node, &name_of(alloc, port)).filter(|ip| !ip.is_empty()).unwrap_or(&port.host_ip)
}

/// Whether the node maps ports of the default host network on all of its addresses.
pub fn binds_wildcard(node: &Node) -> bool {
    node.attributes.get(BIND_WILDCARD).is_none_or(|value| value != "false")
}

/// The only address on which the node maps a port of a bridged allocation; `None` means all addresses.
pub fn mapped_address<'a>(alloc: &Allocation, node: &'a Node, port: &'a PortMapping) -> Option<&'a str> {
    let name = name_of(alloc, port);
    let is_wildcard = binds_wildcard(node) && (is_default(&name) || (name == PUBLIC_NETWORK && !node.host_networks.contains_key(&name)));
    (!is_wildcard).then(|| current_address(alloc, node, port))
}

/// Whether `address` is an IP address outside the private, shared, link-local and loopback ranges.
pub fn is_public(address: &str) -> bool {
    match address.parse() {
        Ok(IpAddr::V4(ip)) => !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || matches!(ip.octets(), [100, 64..=127, ..])),
        Ok(IpAddr::V6(ip)) => !(ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local()),
        Err(_) => false,
    }
}

/// The address at which other agents reach the node, if it is in a private network.
pub fn private_address(node: &Node) -> Option<IpAddr> {
    let ip = node.attributes.get(RPC_ADDRESS_ATTRIBUTE)?.parse::<SocketAddr>().ok()?.ip();
    (!ip.is_loopback() && !is_public(&ip.to_string())).then_some(ip)
}

/// Whether ports without a host network are advertised on a public address.
pub fn has_public_default(node: &Node) -> bool {
    address(node, DEFAULT_HOST_NETWORK).is_some_and(is_public)
}

/// Advice for the operator on keeping a node's ports off its public addresses. Names NixOS options on NixOS hosts, and agent configuration
/// keys elsewhere.
pub fn private_ports_advice(node: &Node) -> String {
    let (address_key, wildcard_key, apply) = if node.attributes.contains_key(NIXOS_VERSION) {
        ("services.floe.client.advertiseAddress", "services.floe.client.bindWildcardDefaultHostNetwork", "deploy the host")
    } else {
        ("client.advertise_ip", "client.bind_wildcard_default_host_network", "restart the agent")
    };
    let set_address = has_public_default(node).then(|| match private_address(node) {
        _ if node.host_networks.contains_key(DEFAULT_HOST_NETWORK) => "the host network \"default\" to a private address".to_owned(),
        Some(ip) if ip.is_ipv4() => format!("{address_key} = \"{ip}\""),
        _ => format!("{address_key} to a private IPv4 address"),
    });
    let set_wildcard = binds_wildcard(node).then(|| format!("{wildcard_key} = false"));
    let settings = set_address.into_iter().chain(set_wildcard).collect::<Vec<_>>().join(" and ");
    format!("set {settings}, then {apply}; publish ports with host_network")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_and_shared_ranges_are_not_public() {
        assert_eq!(["10.0.0.1", "100.64.0.1", "fd00::1", "203.0.113.2", "2001:db8::1"].map(is_public), [false, false, false, true, true]);
    }

    #[test]
    fn every_node_with_a_public_address_has_the_public_network() {
        for (wildcard, all, expected) in
            [("true", "10.0.0.1", Some("10.0.0.1")), ("false", "10.0.0.1 203.0.113.1", Some("203.0.113.1")), ("false", "10.0.0.1", None)]
        {
            let attributes = [(BIND_WILDCARD, wildcard), (ADDRESSES_ATTRIBUTE, all), ("unique.network.ip-address", "10.0.0.1")];
            let node = Node { attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into(), ..Node::default() };
            assert_eq!(address(&node, PUBLIC_NETWORK), expected);
        }
    }

    #[test]
    fn advice_names_nixos_options_on_nixos_hosts() {
        let attributes = [(NIXOS_VERSION, "25.05"), (RPC_ADDRESS_ATTRIBUTE, "10.0.0.1:4647"), ("unique.network.ip-address", "203.0.113.1")];
        let node = Node { attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into(), ..Node::default() };
        let expected =
            "set services.floe.client.advertiseAddress = \"10.0.0.1\" and services.floe.client.bindWildcardDefaultHostNetwork = false,";
        assert!(private_ports_advice(&node).starts_with(expected), "{}", private_ports_advice(&node));
    }
}
