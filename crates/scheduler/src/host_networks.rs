//! Resolves a port's host network to a node address, and lists the ports reserved on that address.

use crate::feasible::target;
use floe_model::{
    Node, TaskGroup, container_network, host_network,
    network::{NetworkResource, Port},
    node::parse_port_list,
};

/// The name of the port's host network on `node`, with `${meta.x}` and similar resolved.
pub(crate) fn name<'a>(port: &'a Port, node: &'a Node) -> &'a str {
    // Keep the unresolved name if it resolves to an empty string, which would otherwise select the default network.
    target::resolve(&port.host_network, node).filter(|name| !name.is_empty()).unwrap_or(&port.host_network)
}

/// The address that `port` is assigned on; `None` if the node does not offer its host network.
pub(crate) fn address<'a>(port: &Port, node: &'a Node) -> Option<&'a str> {
    host_network::address(node, name(port, node))
}

/// The ports that host networks reserve on `ip`, sorted.
pub(crate) fn reserved_ports(node: &Node, ip: &str) -> Vec<u16> {
    let on_address = node.host_networks.iter().filter(|(name, _)| host_network::address(node, name) == Some(ip));
    let mut ports: Vec<u16> = on_address.flat_map(|(_, info)| parse_port_list(&info.reserved_ports).unwrap_or_default()).collect();
    ports.sort_unstable();
    ports
}

/// Why `node` cannot provide the host networks or the per-task bridge that the group needs.
pub(crate) fn filter_reason(group: &TaskGroup, node: &Node) -> Option<String> {
    if container_network::has_bridged_tasks(group) && !node.attributes.contains_key(container_network::TASK_BRIDGE) {
        return Some("missing network mode \"bridge\" for single tasks".to_owned());
    }
    let port = group.network().into_iter().flat_map(NetworkResource::ports).find(|port| address(port, node).is_none())?;
    Some(format!("missing host network {:?} for port {:?}", name(port, node), port.label))
}
