//! Resolves the address and port of a service.

use crate::{
    Allocation, Node, TaskGroup,
    host_network::current_address,
    network::{NetworkMode, PortMapping},
    service::Service,
};

/// The address and port of a service. The port is the labelled port (on the host or inside the allocation, depending on the address mode),
/// a literal number, or zero. The address is empty if the mode is `alloc_ipv6` and the allocation has no IPv6 address.
pub fn endpoint(alloc: &Allocation, node: &Node, group: &TaskGroup, service: &Service) -> (String, i64) {
    let resources = alloc.allocated_resources.unpack();
    let ports = &resources.shared.ports;
    let mapping: Option<&PortMapping> = ports.iter().find(|p| p.label == service.port_label);
    let network = alloc.network_status.clone().unwrap_or_default();
    let literal = service.port_label.parse().unwrap_or(0);
    let in_alloc = match service.address_mode.as_str() {
        "alloc_ipv6" => return (network.address_ipv6, mapping.map_or(literal, PortMapping::inner_port)),
        "alloc" => group.network().is_some_and(|n| !matches!(n.network_mode(), NetworkMode::Host)),
        // A container can have its own address even if its group uses the host network.
        "driver" => !network.address.is_empty(),
        _ => false,
    };
    let (address, port) = match mapping {
        _ if in_alloc => (network.address, mapping.map_or(literal, PortMapping::inner_port)),
        Some(p) => (p.host_ip.clone(), p.value),
        None => (String::new(), literal),
    };
    let address = if service.address.is_empty() { address } else { service.address.clone() };
    (if address.is_empty() { node_address(node) } else { address }, port)
}

/// A copy of the allocation whose ports use the node's current addresses; `None` if they are already up to date.
pub fn with_current_addresses(alloc: &Allocation, node: &Node) -> Option<Allocation> {
    let resources = alloc.allocated_resources.unpack();
    let ports = &resources.shared.ports;
    if ports.iter().all(|port| current_address(alloc, node, port) == port.host_ip) {
        return None;
    }
    let mut updated = alloc.clone();
    let shared = &mut updated.allocated_resources.shared;
    shared.ports =
        ports.iter().map(|port| PortMapping { host_ip: current_address(alloc, node, port).to_owned(), ..port.clone() }).collect();
    for network in &mut shared.networks {
        if let Some(port) = ports.iter().find(|port| port.host_ip == network.ip) {
            current_address(alloc, node, port).clone_into(&mut network.ip);
        }
    }
    Some(updated)
}

/// The address that a node advertises.
pub fn node_address(node: &Node) -> String {
    node.attributes
        .get("unique.network.ip-address")
        .cloned()
        .unwrap_or_else(|| node.http_addr.rsplit_once(':').map_or(node.http_addr.clone(), |(host, _)| host.to_owned()))
}
