//! The network sections of `node status` and `alloc status`.

use crate::output::{View, row, table};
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

/// The node's ingress and bridge networking problems, if any.
pub(super) fn problems(node: &Node) -> View {
    let ingress: View = ingress_problems(node).map(|(problem, fix)| View::line(format!("{problem}. {fix}."))).collect();
    let section = |all: &String| all.lines().map(|problem| View::line(format!("* {problem}"))).collect::<View>().titled("Network Problems");
    ingress.titled_if_any("Ingress Problems").then(node.attributes.get(NETWORK_PROBLEMS).map(section).unwrap_or_default())
}

/// Each host network with its address and where its ports are mapped.
pub(super) fn host_networks(node: &Node) -> View {
    let names: BTreeSet<&str> = node.host_networks.keys().map(String::as_str).chain([DEFAULT_HOST_NETWORK]).collect();
    table(["Name", "Address", "Ports Mapped On", "Reserved Ports"], names, |name| {
        let address = host_network::address(node, name);
        let mapped = if host_network::is_default(name) && host_network::binds_wildcard(node) { Some("all addresses") } else { address };
        let reserved = node.host_networks.get(name).map(|info| info.reserved_ports.as_str()).filter(|list| !list.is_empty());
        row![name, address.unwrap_or("<no matching address>"), mapped.unwrap_or("-"), reserved.unwrap_or("-")]
    })
    .titled("Host Networks")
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

pub(super) fn host_port(ip: &str, port: i64) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

/// The output of `alloc status -network`: the allocation's interfaces, and the path that traffic takes to each port.
pub(super) fn paths(alloc: &Allocation, node: Option<&Node>) -> View {
    if alloc.client_status.is_terminal() {
        return View::line("None: the allocation has stopped").titled("Network Interfaces");
    }
    let status = alloc.network_status.clone().unwrap_or_default();
    let mut addresses = vec![status.address.as_str(), status.address_ipv6.as_str()];
    addresses.retain(|ip| !ip.is_empty());
    addresses.dedup();
    let has_bridge = !addresses.is_empty() && status.cni_interfaces.iter().all(|i| i.name != status.interface_name);
    let bridge = has_bridge.then(|| row![status.interface_name, "bridge", addresses.join(", ")]);
    let cni = status.cni_interfaces.iter().map(|i| row![i.name, format!("cni/{}", i.network), i.addresses.join(", ")]);
    let interfaces = table(["Name", "Network", "Addresses"], bridge.into_iter().chain(cni), |row| row).or("None of its own");
    let mut rows = Vec::new();
    for (port, protocols) in mapped_protocols(alloc) {
        if protocols.is_empty() {
            let path = if is_connect_only(alloc, port) {
                format!("declared upstreams -> agent -> 127.0.0.1:{}", port.inner_port())
            } else {
                format!("{} (bound by the task on the node)", host_port(&port.host_ip, port.value))
            };
            rows.push(row![port.label, "-", path]);
            continue;
        }
        let paths = addresses.iter().filter_map(|inside| path(alloc, node, port, inside));
        rows.extend(paths.map(|path| row![port.label, protocols.join(","), path]));
    }
    let paths = table(["Label", "Protocol", "Path"], rows, |row| row).titled("Port Paths");
    interfaces.titled("Network Interfaces").then(paths).then(node.map(problems).unwrap_or_default())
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
