//! Decides where `floe proxy` connects for a service instance.
//!
//! The address that a job advertises is never used, because the job's author chooses it freely. The target is the allocation's own address,
//! or a host port that the scheduler reserved for it.

use super::ServiceRegistration;
use crate::{
    Allocation, Node,
    container_network::{is_isolated, mapped_ports, namespace_mode},
    host_network::current_address,
    network::{NetworkMode, PortMapping},
};
use std::net::{Ipv4Addr, SocketAddr};

/// The network namespace in which a node opens a proxied connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ProxyNetwork {
    /// The allocation's own network.
    Alloc,
    /// The node's network.
    Host,
}

/// The destination of a proxied connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyTarget {
    /// Where the connection starts.
    pub network: ProxyNetwork,
    /// The address in that network.
    pub address: SocketAddr,
}

impl ProxyTarget {
    /// Resolves `requested`, a port label or number, or else the service's own port.
    ///
    /// # Errors
    /// If the allocation has no such port.
    pub fn of(instance: &ServiceRegistration, alloc: &Allocation, node: &Node, requested: Option<&str>) -> Result<Self, String> {
        let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)).ok_or("its task group is unknown")?;
        let resources = alloc.allocated_resources.unpack();
        let ports = &resources.shared.ports;
        let connect_port = instance.connect.as_ref().map(|connect| connect.port).filter(|port| *port > 0);
        let is_service_port = |port: &str| instance.routing.as_ref().is_some_and(|routing| port.parse() == Ok(routing.service_port));
        let port = match requested.filter(|port| !is_service_port(port)) {
            Some(port) => port.to_owned(),
            None => connect_port.map_or_else(|| registered_port(instance, ports), |port| Ok(port.to_string()))?,
        };
        let number = port.parse().ok().and_then(port_number);
        let by_number = || ports.iter().find(|mapping| number.is_some_and(|number| mapping.inner_port() == i64::from(number)));
        let mapping = ports.iter().find(|mapping| mapping.label == port).or_else(by_number);
        let inner = mapping.map_or(number, |mapping| port_number(mapping.inner_port()));
        let inner = inner.ok_or_else(|| format!("it has no port {port:?}; {}", describe(ports)))?;

        let has_own_network = namespace_mode(group) != NetworkMode::Host;
        let has_host_task = group.tasks.iter().any(|task| !is_isolated(group, task));
        if has_own_network && mapping.is_none_or(|mapping| !has_host_task || mapped_ports(group).contains(mapping.label.as_str())) {
            // Use loopback only where `connect` does: servers such as PostgreSQL may admit loopback callers without a password.
            let own = || alloc.network_status.as_ref()?.address.parse().ok();
            let ip = if connect_port == Some(inner) { Some(Ipv4Addr::LOCALHOST) } else { own() };
            return Ok(Self { network: ProxyNetwork::Alloc, address: (ip.ok_or("its network has no IPv4 address")?, inner).into() });
        }
        if !has_host_task {
            return Err("its tasks have no network".to_owned());
        }
        let unreserved =
            || format!("it uses the host network and has not reserved port {port}: declare it in the network block; {}", describe(ports));
        let mapping = mapping.ok_or_else(unreserved)?;
        let ip = current_address(alloc, node, mapping).parse().map_err(|_| format!("port {port:?} has no address"))?;
        Ok(Self { network: ProxyNetwork::Host, address: SocketAddr::new(ip, port_number(mapping.value).ok_or_else(unreserved)?) })
    }
}

fn port_number(port: i64) -> Option<u16> {
    u16::try_from(port).ok().filter(|port| *port > 0)
}

/// The label or number of a service's port. A registration keeps the interpolated label only at the end of its ID.
fn registered_port(instance: &ServiceRegistration, ports: &[PortMapping]) -> Result<String, String> {
    let labelled = ports.iter().find(|port| instance.id.ends_with(&format!("-{}-{}", instance.service_name, port.label)));
    let port = labelled.map(|port| port.label.clone()).or_else(|| port_number(instance.port).map(|port| port.to_string()));
    port.ok_or_else(|| format!("the service has no port: write {}:PORT; {}", instance.service_name, describe(ports)))
}

fn describe(ports: &[PortMapping]) -> String {
    let all: Vec<_> = ports.iter().map(|port| format!("{} ({})", port.label, port.inner_port())).collect();
    if all.is_empty() { "it declares no ports".to_owned() } else { format!("its ports are {}", all.join(", ")) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::{Value, json};

    /// The target for a service that advertises a foreign address, as `NETWORK ADDRESS`, or the error.
    fn target(mode: &str, tasks: &Value, label: &str, requested: Option<&str>) -> String {
        let network = json!({ "Mode": mode, "DynamicPorts": [{ "Label": "web", "To": 8080 }, { "Label": "admin" }] });
        let mapping = |label, value, to| json!({ "Label": label, "Value": value, "To": to, "HostIP": "10.0.0.1" });
        let alloc = json!({
            "TaskGroup": "g",
            "Job": { "TaskGroups": [{ "Name": "g", "Networks": [network], "Tasks": tasks }] },
            "AllocatedResources": { "Shared": { "Ports": [mapping("web", 20_000, 8080), mapping("admin", 20_001, 0)] } },
            "NetworkStatus": { "Address": "10.9.0.2" },
        });
        let alloc: Allocation = crate::wire::from_value(alloc).unwrap().value;
        let instance = ServiceRegistration {
            id: format!("_nomad-task-a-group-g-s-{label}"),
            service_name: "s".to_owned(),
            address: "192.0.2.7".to_owned(),
            port: label.parse().unwrap_or(0),
            ..ServiceRegistration::default()
        };
        let found = ProxyTarget::of(&instance, &alloc, &Node::default(), requested);
        found.map_or_else(|error| error, |target| format!("{:?} {}", target.network, target.address))
    }

    #[test]
    fn target_is_the_allocations_address_or_a_reserved_port() {
        let plain = json!([{ "Driver": "exec" }]);
        let mixed = json!([{ "Driver": "exec" }, { "Driver": "docker", "Config": { "network_mode": "bridge", "ports": ["web"] } }]);
        let offline = json!([{ "Driver": "docker", "Config": { "network_mode": "none" } }]);
        for (mode, tasks, label, requested, expected) in [
            ("bridge", &plain, "web", None, "Alloc 10.9.0.2:8080"),
            ("bridge", &plain, "web", Some("admin"), "Alloc 10.9.0.2:20001"),
            ("bridge", &plain, "9000", None, "Alloc 10.9.0.2:9000"),
            ("bridge", &plain, "", Some("5432"), "Alloc 10.9.0.2:5432"),
            ("bridge", &plain, "", None, "the service has no port: write s:PORT"),
            ("bridge", &plain, "web", Some("65536"), "it has no port \"65536\"; its ports are web (8080), admin (20001)"),
            ("host", &plain, "admin", None, "Host 10.0.0.1:20001"),
            ("host", &plain, "9000", None, "it uses the host network and has not reserved port 9000"),
            ("host", &plain, "admin", Some("9000"), "it uses the host network and has not reserved port 9000"),
            ("host", &mixed, "web", None, "Alloc 10.9.0.2:8080"),
            ("host", &mixed, "admin", None, "Host 10.0.0.1:20001"),
            ("host", &offline, "admin", None, "its tasks have no network"),
        ] {
            let found = target(mode, tasks, label, requested);
            assert!(found.starts_with(expected), "{mode} {label} {requested:?}: {found}");
        }
    }
}
