//! The network sections of `node status` and `alloc status`.

use crate::output::{self, columns};
use floe_model::{
    Allocation, Node,
    host_network::{self, NETWORK_PROBLEMS},
    network::{DEFAULT_HOST_NETWORK, NetworkMode, PortMapping},
};
use std::collections::BTreeSet;

/// What keeps bridge networking from working; nothing for a healthy node.
pub(super) fn problems(node: &Node) {
    if let Some(problems) = node.attributes.get(NETWORK_PROBLEMS) {
        output::title("Network Problems");
        problems.lines().for_each(|problem| output::line(format!("* {problem}")));
    }
}

/// Each host network with its address, and where its ports are mapped.
pub(super) fn host_networks(node: &Node) {
    let names: BTreeSet<&str> = node.host_networks.keys().map(String::as_str).chain([DEFAULT_HOST_NETWORK]).collect();
    let mut rows = vec![["Name", "Address", "Ports Mapped On", "Reserved Ports"].map(output::bold).to_vec()];
    for name in names {
        let address = host_network::address(node, name);
        let mapped = if host_network::is_default(name) && host_network::binds_wildcard(node) { Some("all addresses") } else { address };
        let reserved = node.host_networks.get(name).map(|info| info.reserved_ports.as_str()).filter(|list| !list.is_empty());
        rows.push(
            [name, address.unwrap_or("<no matching address>"), mapped.unwrap_or("-"), reserved.unwrap_or("-")].map(str::to_owned).to_vec(),
        );
    }
    output::title("Host Networks");
    output::line(columns(&rows));
}

/// Where a port accepts connections, which can be more than the address that is advertised. `node` is `None` if the caller cannot read it.
pub(super) fn listens_on(alloc: &Allocation, node: Option<&Node>, port: &PortMapping) -> String {
    let is_mapped = alloc.allocated_resources.shared.networks.iter().any(|network| network.network_mode() == NetworkMode::Bridge);
    match node.map(|node| host_network::mapped_address(alloc, node, port)) {
        _ if alloc.client_status.is_terminal() => "-".to_owned(),
        _ if !is_mapped => "chosen by the task (host mode)".to_owned(),
        None => "unknown (cannot read the node)".to_owned(),
        Some(None) => format!("0.0.0.0:{} (all addresses)", port.value),
        Some(Some(ip)) => format!("{ip}:{}", port.value),
    }
}
