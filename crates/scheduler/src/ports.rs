//! Host port assignment: checks static ports and picks dynamic ones from the node's range.

use crate::{host_networks, rng::Rng};
use floe_model::{
    Node, host_network,
    network::{DEFAULT_HOST_NETWORK, NetworkResource, Port, PortMapping},
};
use floe_state::fit::Usage;

/// How many random ports are tried before the range is scanned linearly.
const RANDOM_TRIES: usize = 20;

/// Why a group's ports cannot be assigned on a node, as shown in placement metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PortConflict(pub(crate) String);

/// The node's default address for ports. Empty if unknown, which means all addresses.
pub(crate) fn default_ip(node: &Node) -> &str {
    host_network::address(node, DEFAULT_HOST_NETWORK).unwrap_or_default()
}

fn ip_of<'a>(port: &Port, node: &'a Node) -> &'a str {
    host_networks::address(port, node).unwrap_or_default()
}

/// Assigns a number to each port of `network`, in the order of [`NetworkResource::ports`].
///
/// # Errors
/// Names the port that cannot be assigned.
pub(crate) fn assign(network: &NetworkResource, node: &Node, usage: &Usage, rng: &mut Rng) -> Result<Vec<u16>, PortConflict> {
    let mut chosen: Vec<(u16, &str)> = Vec::new();
    for port in &network.reserved_ports {
        let ip = ip_of(port, node);
        let number =
            u16::try_from(port.value).map_err(|_| PortConflict(format!("ports: {} ({}) is not a valid port", port.value, port.label)))?;
        if host_networks::reserved_ports(node, ip).contains(&number) {
            let name = host_networks::name(port, node);
            return Err(PortConflict(format!("ports: {number} ({}) reserved in host network {name:?}", port.label)));
        }
        if is_taken(usage, &chosen, number, ip) {
            return Err(PortConflict(format!("ports: {number} ({}) in use", port.label)));
        }
        chosen.push((number, ip));
    }
    let static_ports: Vec<u16> = network.reserved_ports.iter().filter_map(|p| u16::try_from(p.value).ok()).collect();
    for port in &network.dynamic_ports {
        let ip = ip_of(port, node);
        let reserved = host_networks::reserved_ports(node, ip);
        let is_free = |n: u16| !static_ports.contains(&n) && reserved.binary_search(&n).is_err() && !is_taken(usage, &chosen, n, ip);
        let number = pick_dynamic_port(node.dynamic_port_range(), is_free, rng)
            .ok_or_else(|| PortConflict(format!("ports: no dynamic port left ({})", port.label)))?;
        chosen.push((number, ip));
    }
    Ok(chosen.into_iter().map(|(n, _)| n).collect())
}

fn is_taken(usage: &Usage, chosen: &[(u16, &str)], port: u16, ip: &str) -> bool {
    let clash = |(p, other): &(u16, &str)| *p == port && (ip.is_empty() || other.is_empty() || ip == *other);
    usage.holder_of(port, ip).is_some() || chosen.iter().any(clash)
}

fn pick_dynamic_port((first, last): (u16, u16), is_free: impl Fn(u16) -> bool, rng: &mut Rng) -> Option<u16> {
    let size = usize::from(last.checked_sub(first)?) + 1;
    let pick = |offset: usize| u16::try_from(usize::from(first) + offset).ok();
    for _ in 0..RANDOM_TRIES {
        if let Some(port) = pick(rng.below(size)).filter(|p| is_free(*p)) {
            return Some(port);
        }
    }
    (first..=last).find(|p| is_free(*p))
}

/// The group's network, in which each moved port leads to the number that its task binds.
pub(crate) fn with_moved_ports(network: &NetworkResource, group: &floe_model::TaskGroup) -> NetworkResource {
    let mut network = network.clone();
    for moved in floe_model::container::moved_ports::moved_ports(group) {
        let ports = network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports);
        ports.filter(|port| port.label == moved.label).for_each(|port| port.to = i64::from(moved.to));
    }
    network
}

/// The port mappings for the `numbers` from [`assign`], and the group's network with those numbers filled in.
pub(crate) fn mappings(network: &NetworkResource, node: &Node, numbers: &[u16]) -> (Vec<PortMapping>, NetworkResource) {
    let mut assigned = network.clone();
    default_ip(node).clone_into(&mut assigned.ip);
    let mut mappings = Vec::with_capacity(numbers.len());
    for (port, number) in assigned.reserved_ports.iter_mut().chain(&mut assigned.dynamic_ports).zip(numbers) {
        port.value = i64::from(*number);
        // A `to` value of 0 or -1 means the same port as on the host.
        if port.to <= 0 {
            port.to = port.value;
        }
        let host_ip = ip_of(port, node).to_owned();
        port.host_network = host_networks::name(port, node).to_owned();
        mappings.push(PortMapping { label: port.label.clone(), value: port.value, to: port.to, host_ip });
    }
    (mappings, assigned)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use floe_model::Allocation;

    fn node(first: i64, last: i64) -> Node {
        let mut n = Node::default();
        n.attributes.insert("unique.network.ip-address".to_owned(), "10.0.0.1".to_owned());
        n.node_resources.min_dynamic_port = first;
        n.node_resources.max_dynamic_port = last;
        n
    }

    fn port(label: &str, value: i64, to: i64) -> Port {
        Port { label: label.to_owned(), value, to, ..Port::default() }
    }

    fn network(static_ports: &[Port], dynamic: &[Port]) -> NetworkResource {
        NetworkResource { reserved_ports: static_ports.to_vec(), dynamic_ports: dynamic.to_vec(), ..NetworkResource::default() }
    }

    fn usage_with_ports(ports: &[i64]) -> Usage {
        let mut alloc = Allocation { id: "other".into(), ..Allocation::default() };
        alloc.allocated_resources.shared.ports =
            ports.iter().map(|p| PortMapping { value: *p, host_ip: "10.0.0.1".to_owned(), ..PortMapping::default() }).collect();
        let mut usage = Usage::default();
        usage.add(&alloc);
        usage
    }

    fn rng() -> Rng {
        Rng::new((1, 2))
    }

    #[test]
    fn static_ports_are_assigned_when_free() {
        let requested = network(&[port("http", 80, 0)], &[]);
        assert_eq!(assign(&requested, &node(1, 2), &Usage::default(), &mut rng()), Ok(vec![80]));
        let conflict = assign(&requested, &node(1, 2), &usage_with_ports(&[80]), &mut rng()).unwrap_err();
        assert_eq!(conflict.0, "ports: 80 (http) in use");
        let invalid = network(&[port("x", 70_000, 0)], &[]);
        assert_eq!(assign(&invalid, &node(1, 2), &Usage::default(), &mut rng()).unwrap_err().0, "ports: 70000 (x) is not a valid port");
        let twice = network(&[port("a", 80, 0), port("b", 80, 0)], &[]);
        assert_eq!(assign(&twice, &node(1, 2), &Usage::default(), &mut rng()).unwrap_err().0, "ports: 80 (b) in use");
    }

    #[test]
    fn dynamic_ports_use_exactly_the_range() {
        let requested = network(&[], &[port("a", 0, 0), port("b", 0, 0)]);
        let mut got = assign(&requested, &node(100, 103), &usage_with_ports(&[100, 102]), &mut rng()).unwrap();
        got.sort_unstable();
        assert_eq!(got, [101, 103]);
        let conflict = assign(&requested, &node(100, 103), &usage_with_ports(&[100, 101, 102]), &mut rng()).unwrap_err();
        assert_eq!(conflict.0, "ports: no dynamic port left (b)");
        assert!(assign(&requested, &node(103, 100), &Usage::default(), &mut rng()).is_err());
    }

    #[test]
    fn dynamic_ports_avoid_the_groups_static_ports() {
        let requested = network(&[port("a", 100, 0)], &[port("b", 0, 0)]);
        assert_eq!(assign(&requested, &node(100, 101), &Usage::default(), &mut rng()), Ok(vec![100, 101]));
    }

    #[test]
    fn a_host_network_has_its_own_ports_and_reservations() {
        let mut n = node(100, 103);
        let info = floe_model::node::HostNetworkInfo { reserved_ports: "22,100-102".to_owned(), ..Default::default() };
        n.host_networks.insert("public".to_owned(), info);
        n.attributes.insert(host_network::address_attribute("public"), "203.0.113.1".to_owned());
        n.meta.insert("edge".to_owned(), "public".to_owned());
        let public = |label, value| Port { host_network: "${meta.edge}".to_owned(), ..port(label, value, 0) };
        let requested = network(&[public("a", 80), port("b", 22, 0)], &[public("c", 0)]);
        assert_eq!(assign(&requested, &n, &usage_with_ports(&[80, 103]), &mut rng()), Ok(vec![80, 22, 103]));
        let (mapped, assigned) = mappings(&requested, &n, &[80, 22, 103]);
        assert_eq!(mapped.iter().map(|m| m.host_ip.as_str()).collect::<Vec<_>>(), ["203.0.113.1", "10.0.0.1", "203.0.113.1"]);
        assert_eq!(assigned.reserved_ports[0].host_network, "public");
        let conflict = assign(&network(&[public("ssh", 22)], &[]), &n, &Usage::default(), &mut rng()).unwrap_err();
        assert_eq!(conflict.0, "ports: 22 (ssh) reserved in host network \"public\"");
    }

    #[test]
    fn mappings_resolve_target_ports() {
        let requested = network(&[port("a", 8080, 80)], &[port("b", 0, 0), port("c", 0, -1)]);
        let (mappings, assigned) = mappings(&requested, &node(1, 2), &[8080, 21_000, 22_000]);
        let actual: Vec<_> = mappings.iter().map(|m| (m.label.as_str(), m.value, m.to, m.host_ip.as_str())).collect();
        assert_eq!(actual, [("a", 8080, 80, "10.0.0.1"), ("b", 21_000, 21_000, "10.0.0.1"), ("c", 22_000, 22_000, "10.0.0.1")]);
        assert_eq!((assigned.ip.as_str(), assigned.dynamic_ports[1].value), ("10.0.0.1", 22_000));
    }

    #[test]
    fn default_ip_prefers_the_host_network_over_the_attribute() {
        let mut n = node(1, 2);
        assert_eq!(default_ip(&n), "10.0.0.1");
        n.node_resources.networks.push(NetworkResource {
            mode: "bridge".to_owned(),
            ip: "172.26.64.1".to_owned(),
            ..NetworkResource::default()
        });
        assert_eq!(default_ip(&n), "10.0.0.1");
        n.node_resources.networks.push(NetworkResource {
            mode: "host".to_owned(),
            ip: "10.0.0.2".to_owned(),
            ..NetworkResource::default()
        });
        assert_eq!(default_ip(&n), "10.0.0.2");
        assert_eq!(default_ip(&Node::default()), "");
    }
}
