//! The network sections of `node status` and `alloc status`.

use crate::output::{self, columns};
use floe_model::{
    Allocation, Node,
    container_network::mapped_protocols,
    host_network::{self, NETWORK_PROBLEMS},
    network::{DEFAULT_HOST_NETWORK, PortMapping},
    service::{
        connect::private_ports,
        ingress::{INGRESS_EXPIRING, INGRESS_PROBLEM, INGRESS_WAITING, INGRESS_WARNING},
    },
};
use std::collections::BTreeSet;

/// Prints the node's ingress and bridge networking problems, if any.
pub(super) fn problems(node: &Node) {
    show_ingress_problems(node);
    if let Some(problems) = node.attributes.get(NETWORK_PROBLEMS) {
        output::title("Network Problems");
        problems.lines().for_each(|problem| output::line(format!("* {problem}")));
    }
}

/// Prints each host network with its address and where its ports are mapped.
pub(super) fn show_host_networks(node: &Node) {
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

/// Describes where a port accepts connections, which may include more addresses than the advertised one. `node` is `None` if the caller may
/// not read the node.
pub(super) fn listens_on(alloc: &Allocation, node: Option<&Node>, port: &PortMapping) -> String {
    let is_mapped = mapped_protocols(alloc).iter().any(|(mapped, protocols)| mapped.label == port.label && !protocols.is_empty());
    match node.map(|node| host_network::mapped_address(alloc, node, port)) {
        _ if alloc.client_status.is_terminal() => "-".to_owned(),
        _ if is_connect_only(alloc, port) => "only declared upstreams (connect)".to_owned(),
        _ if !is_mapped => "chosen by the task (host mode)".to_owned(),
        _ if is_direct(alloc) => "the allocation's address (CNI)".to_owned(),
        None => "unknown (cannot read the node)".to_owned(),
        Some(None) => format!("0.0.0.0:{} (all addresses)", port.value),
        Some(Some(ip)) => host_port(ip, port.value),
    }
}

fn is_connect_only(alloc: &Allocation, port: &PortMapping) -> bool {
    u16::try_from(port.inner_port()).is_ok_and(|inside| private_ports(alloc).contains(&inside))
}

/// Whether the first interface is in a CNI network that maps no ports.
fn is_direct(alloc: &Allocation) -> bool {
    alloc
        .network_status
        .as_ref()
        .is_some_and(|status| status.cni_interfaces.iter().any(|i| i.name == status.interface_name && !i.maps_ports))
}

fn host_port(ip: &str, port: i64) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

/// Prints the output of `alloc status -network`: the allocation's interfaces, and the path that traffic takes to each port.
pub(super) fn paths(alloc: &Allocation, node: Option<&Node>) {
    output::title("Network Interfaces");
    if alloc.client_status.is_terminal() {
        return output::line("None: the allocation has stopped");
    }
    let status = alloc.network_status.clone().unwrap_or_default();
    let mut addresses = vec![status.address.as_str(), status.address_ipv6.as_str()];
    addresses.retain(|ip| !ip.is_empty());
    addresses.dedup();
    let mut rows = vec![["Name", "Network", "Addresses"].map(output::bold).to_vec()];
    if !addresses.is_empty() && status.cni_interfaces.iter().all(|i| i.name != status.interface_name) {
        rows.push(vec![status.interface_name.clone(), "bridge".to_owned(), addresses.join(", ")]);
    }
    rows.extend(status.cni_interfaces.iter().map(|i| vec![i.name.clone(), format!("cni/{}", i.network), i.addresses.join(", ")]));
    output::line(if rows.len() > 1 { columns(&rows) } else { "None of its own".to_owned() });
    let mut rows = vec![["Label", "Protocol", "Path"].map(output::bold).to_vec()];
    for (port, protocols) in mapped_protocols(alloc) {
        if protocols.is_empty() {
            let path = if is_connect_only(alloc, port) {
                format!("declared upstreams -> agent -> 127.0.0.1:{}", port.inner_port())
            } else {
                format!("{} (bound by the task on the node)", host_port(&port.host_ip, port.value))
            };
            rows.push(vec![port.label.clone(), "-".to_owned(), path]);
            continue;
        }
        let paths = addresses.iter().filter_map(|inside| path(alloc, node, port, inside));
        rows.extend(paths.map(|path| vec![port.label.clone(), protocols.join(","), path]));
    }
    output::title("Port Paths");
    output::line(columns(&rows));
    node.into_iter().for_each(problems);
}

/// Describes the path that traffic takes to one address of the allocation. Returns `None` if the port is not published in that address
/// family.
fn path(alloc: &Allocation, node: Option<&Node>, port: &PortMapping, inside: &str) -> Option<String> {
    let target = host_port(inside, port.inner_port());
    if is_direct(alloc) {
        return Some(format!("{target} (direct; the network has no portmap plugin)"));
    }
    let is_ipv6 = inside.contains(':');
    let outside = node.map_or(Some(port.host_ip.as_str()), |node| host_network::mapped_address(alloc, node, port));
    let outside = outside.unwrap_or(if is_ipv6 { "::" } else { "0.0.0.0" });
    (outside.contains(':') == is_ipv6).then(|| format!("{} -> DNAT -> {target}", host_port(outside, port.value)))
}

/// Current and upcoming problems of an ingress node, each with its fix.
pub(super) fn ingress_problems(node: &Node) -> impl Iterator<Item = (String, &'static str)> {
    let reason = "Caddy's log on the issuing node has the reason";
    [
        (INGRESS_PROBLEM, "", "See journalctl -u floe-ingress -u floe on that node"),
        (INGRESS_WAITING, "No certificate yet: ", reason),
        (INGRESS_EXPIRING, "Certificate not renewed: ", "Store a new one, or see Caddy's log on the issuing node"),
        (INGRESS_WARNING, "", "Restart Caddy on that node afterwards"),
    ]
    .into_iter()
    .filter_map(|(attribute, label, fix)| Some((format!("{label}{}", node.attributes.get(attribute)?), fix)))
}

fn show_ingress_problems(node: &Node) {
    let problems: Vec<String> = ingress_problems(node).map(|(problem, fix)| format!("{problem}. {fix}.")).collect();
    if !problems.is_empty() {
        output::title("Ingress Problems");
        problems.into_iter().for_each(output::line);
    }
}
