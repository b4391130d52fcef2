//! Routes to service instances, for traffic that arrives at a service's virtual IP address (the "service address") or through ingress.

use super::{Service, connect};
use crate::{
    Allocation, Node, TaskGroup,
    container::moved_ports::moved_ports,
    container_network::{mapped_ports, namespace_mode},
    endpoint::node_address,
    host_network,
    network::{NetworkMode, NetworkResource, PortMapping},
};

/// The port on the service address for a dynamic port without `to`, since such a port's number differs between instances.
pub const DEFAULT_SERVICE_PORT: u16 = 80;

wire! {
    /// The route to an instance. It only ever targets the instance's own ports, whatever address the job advertises.
    pub struct Routing {
        /// The port on the service address.
        "ServicePort" service_port: u16,
        /// Where other nodes connect.
        "Address" address: String,
        "Port" port: u16,
        /// The instance's address in the allocation's network, used by its own node.
        "AllocAddress" alloc_address: String,
        /// The port in the allocation's network; zero if the task listens on the host network.
        "AllocPort" alloc_port: u16,
        /// For the primary of a service with a role check, the index at which it became that.
        #[serde(skip_serializing_if = "Option::is_none")]
        "PrimarySince" primary_since: Option<u64>,
    }
}

impl Routing {
    /// Computes the route to an instance. `None` if the service has no reachable port, sets its own `address`, or is reachable only through
    /// `connect`.
    pub fn of(alloc: &Allocation, node: &Node, group: &TaskGroup, service: &Service) -> Option<Self> {
        if !service.address.is_empty() {
            return None;
        }
        let number = |port: i64| u16::try_from(port).ok().filter(|port| *port > 0);
        let (mode, literal) = (namespace_mode(group), service.port_label.parse().ok().and_then(number));
        let alloc_address = alloc.network_status.as_ref().map(|status| status.address.clone()).unwrap_or_default();
        let is_direct = matches!(mode, NetworkMode::Cni(_)) && matches!(service.address_mode.as_str(), "alloc" | "driver");
        let Some(mapping) = &mapping_of(alloc, service) else {
            let (port, address) = (literal?, if is_direct { alloc_address } else { node_address(node) });
            return (is_direct || mode == NetworkMode::Host).then(|| Self { service_port: port, address, port, ..Self::default() });
        };
        // Other nodes would connect to their own loopback address.
        if service.hostnames.is_empty() && host_network::is_builtin_loopback(node, &host_network::name_of(alloc, mapping)) {
            return None;
        }
        let inner_port = number(mapping.inner_port())?;
        if connect::private_ports(alloc).contains(&inner_port) {
            return None;
        }
        // The scheduler fills in the mapping's `to`, so only the job shows whether the number is the same for all instances.
        let is_fixed =
            group.networks.iter().flat_map(NetworkResource::ports).any(|p| p.label == mapping.label && (p.to > 0 || p.value > 0));
        let declared = moved_ports(group).iter().find(|port| port.label == mapping.label).map_or(inner_port, |port| port.from);
        let service_port = if is_fixed { declared } else { DEFAULT_SERVICE_PORT };
        if is_direct {
            return Some(Self { service_port, address: alloc_address, port: inner_port, ..Self::default() });
        }
        let via_host = Self { service_port, address: mapping.host_ip.clone(), port: number(mapping.value)?, ..Self::default() };
        let is_mapped = mode != NetworkMode::Host && mapped_ports(group).contains(mapping.label.as_str());
        Some(if is_mapped { Self { alloc_address, alloc_port: inner_port, ..via_host } } else { via_host })
    }

    /// The route as cluster version 13 registers it: for a dynamic port without `to`, the service port is the instance's own port number.
    pub fn of_version_13(alloc: &Allocation, node: &Node, group: &TaskGroup, service: &Service) -> Option<Self> {
        let routing = Self::of(alloc, node, group, service)?;
        let own = mapping_of(alloc, service).and_then(|mapping| u16::try_from(mapping.to).ok()).filter(|port| *port > 0);
        Some(Self { service_port: own.unwrap_or(routing.service_port), ..routing })
    }
}

/// The port mapping that a service refers to, by label or by the port number inside the allocation.
fn mapping_of(alloc: &Allocation, service: &Service) -> Option<PortMapping> {
    let resources = alloc.allocated_resources.unpack();
    let (ports, literal) = (&resources.shared.ports, service.port_label.parse::<u16>().ok().filter(|port| *port > 0));
    let by_number = || ports.iter().find(|port| literal.map(i64::from) == Some(port.inner_port()));
    ports.iter().find(|port| port.label == service.port_label).or_else(by_number).cloned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::{Value, json};

    /// The routing of the first service, as `SERVICE-PORT > ADDRESS:PORT (ALLOC-PORT)`.
    fn routing(mode: &str, services: Value) -> String {
        let ports = json!({ "Mode": mode, "ReservedPorts": [{ "Label": "fixed", "Value": 81 }], "DynamicPorts": [{ "Label": "to", "To": 8080 }, { "Label": "any" }] });
        let mapping = |label, value, to| json!({ "Label": label, "Value": value, "To": to, "HostIP": "10.0.0.1" });
        let mappings = json!([mapping("fixed", 81, 81), mapping("to", 20_000, 8080), mapping("any", 20_001, 20_001)]);
        let alloc: Allocation = crate::wire::from_value(json!({
            "TaskGroup": "g",
            "Job": { "TaskGroups": [{ "Name": "g", "Networks": [ports], "Services": services }] },
            "AllocatedResources": { "Shared": { "Ports": mappings } },
            "NetworkStatus": { "Address": "10.9.0.2" },
        }))
        .unwrap()
        .value;
        let (node, group) =
            (Node { http_addr: "10.0.0.1:4646".to_owned(), ..Node::default() }, &alloc.job.as_ref().unwrap().task_groups[0]);
        let found = Routing::of(&alloc, &node, group, &group.services[0]);
        found.map_or("none".to_owned(), |r| format!("{} > {}:{} ({})", r.service_port, r.address, r.port, r.alloc_port))
    }

    #[test]
    fn route_targets_only_the_instances_own_ports() {
        let sidecar = json!({ "SidecarService": {} });
        for (mode, services, expected) in [
            ("bridge", json!([{ "PortLabel": "to" }]), "8080 > 10.0.0.1:20000 (8080)"),
            ("bridge", json!([{ "PortLabel": "8080", "AddressMode": "alloc" }]), "8080 > 10.0.0.1:20000 (8080)"),
            ("bridge", json!([{ "PortLabel": "fixed" }]), "81 > 10.0.0.1:81 (81)"),
            ("bridge", json!([{ "PortLabel": "any" }]), "80 > 10.0.0.1:20001 (20001)"),
            ("host", json!([{ "PortLabel": "any" }]), "80 > 10.0.0.1:20001 (0)"),
            ("host", json!([{ "PortLabel": "9100" }]), "9100 > 10.0.0.1:9100 (0)"),
            ("cni/lan", json!([{ "PortLabel": "to", "AddressMode": "alloc" }]), "8080 > 10.9.0.2:8080 (0)"),
            ("bridge", json!([{ "PortLabel": "4646" }]), "none"),
            ("bridge", json!([{ "PortLabel": "to", "Address": "127.0.0.1" }]), "none"),
            ("bridge", json!([{}]), "none"),
            ("bridge", json!([{ "PortLabel": "to", "Connect": sidecar }]), "none"),
            ("bridge", json!([{ "PortLabel": "81", "Connect": sidecar }]), "81 > 10.0.0.1:81 (81)"),
            ("bridge", json!([{ "PortLabel": "to", "Connect": sidecar, "Hostnames": ["a.test"] }]), "8080 > 10.0.0.1:20000 (8080)"),
            ("bridge", json!([{ "PortLabel": "to", "Connect": sidecar }, { "PortLabel": "to" }]), "8080 > 10.0.0.1:20000 (8080)"),
        ] {
            assert_eq!(routing(mode, services.clone()), expected, "{mode} {services}");
        }
    }
}
