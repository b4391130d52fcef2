//! The ports of an allocation, and who its job opens each to.

use super::{ALLOW_FROM_KEY, EVERYONE};
use crate::{
    Allocation, Namespace, Node,
    container::compose::PEER_PORT_PREFIX,
    container_network::{mapped_ports, namespace_mode},
    disconnect::group_of,
    host_network,
    network::{self, NetworkMode, NetworkResource, PortMapping},
    service::{Service, requirements::group_services},
};

/// The host network of a node's public address.
pub const PUBLIC_NETWORK: &str = "public";
/// The ports of SQL Server, Oracle, etcd, MySQL, PostgreSQL, CouchDB, Redis, PgBouncer, Cassandra, Elasticsearch, Memcached, CockroachDB and
/// MongoDB. Compose files publish them for a developer's laptop.
const DATABASE_PORTS: [i64; 13] = [1433, 1521, 2379, 3306, 5432, 5984, 6379, 6432, 9042, 9200, 11211, 26257, 27017];

wire! {
    /// A port of an allocation.
    pub struct Port {
        /// The node's address that has it; empty for all of them.
        "Address" address: String,
        /// The port on the node; zero if it exists only on the allocation's bridge address.
        "Host" host: u16,
        /// The port on the allocation's bridge address; zero if the task listens in the node's network.
        "Inner" inner: u16,
        /// Whether it accepts only the cluster's machines and private networks.
        "Private" is_private: bool,
        /// Whether it is on the node for callers outside its Compose networks.
        "Offered" is_offered: bool,
        /// The namespaces that may call it in a closed one.
        "AllowFrom" allow_from: Vec<String>,
        /// The name of its first service; empty if it has none.
        "Service" service: String,
    }
}

impl Port {
    pub(super) fn admits(&self, namespace: &Namespace) -> bool {
        self.allow_from.iter().any(|name| name == EVERYONE || name == namespace.as_str())
    }
}

/// Whether the port accepts only the cluster's machines and private networks, because its job has not published it.
pub fn is_private(port: &network::Port) -> bool {
    let is_database = DATABASE_PORTS.contains(&port.value) || DATABASE_PORTS.contains(&port.to);
    host_network::is_default(&port.host_network) && (port.value == 0 || is_database)
}

/// The entries of a service's [`ALLOW_FROM_KEY`].
pub fn allowed_callers(service: &Service) -> impl Iterator<Item = &str> {
    service.meta.get(ALLOW_FROM_KEY).into_iter().flat_map(|list| list.split(',')).map(str::trim)
}

/// The allocation's ports on its node, and those that a service names by their number alone.
pub fn ports_of(alloc: &Allocation, node: &Node) -> Vec<Port> {
    let Some(group) = group_of(alloc) else { return Vec::new() };
    let (resources, mapped) = (alloc.allocated_resources.unpack(), mapped_ports(group));
    let number = |port: i64| u16::try_from(port).unwrap_or(0);
    let with_services = |port: Port, label: &str, listening: u16| {
        let is_on_it = |service: &&Service| service.port_label == label || service.port_label.parse() == Ok(listening);
        let services = || group_services(group).filter(is_on_it);
        let allow_from =
            port.allow_from.iter().map(String::as_str).chain(services().flat_map(allowed_callers)).map(str::to_owned).collect();
        Port { allow_from, service: services().next().map(|service| service.name.clone()).unwrap_or_default(), ..port }
    };
    let of_mapping = |mapping: &PortMapping| {
        let (network, is_mapped) = (host_network::name_of(alloc, mapping), mapped.contains(mapping.label.as_str()));
        let (host, inner) = (number(mapping.value), if is_mapped { number(mapping.inner_port()) } else { 0 });
        let declared = group.networks.iter().flat_map(NetworkResource::ports).find(|port| port.label == mapping.label);
        let is_default = host_network::is_default(&network);
        // A task in the node's network may bind every address, whichever it was given.
        let address = host_network::mapped_address(alloc, node, mapping).filter(|_| is_mapped || !is_default);
        let port = Port {
            address: address.unwrap_or_default().to_owned(),
            host,
            inner,
            is_private: declared.is_none_or(is_private),
            is_offered: !mapping.label.starts_with(PEER_PORT_PREFIX),
            allow_from: Vec::from_iter((network == PUBLIC_NETWORK).then(|| EVERYONE.to_owned())),
            service: String::new(),
        };
        with_services(port, &mapping.label, if is_mapped { inner } else { host })
    };
    let mut ports: Vec<Port> = resources.shared.ports.iter().map(of_mapping).collect();
    if namespace_mode(group) == NetworkMode::Bridge {
        for inner in group_services(group).filter_map(|service| service.port_label.parse::<u16>().ok()).filter(|port| *port > 0) {
            if ports.iter().all(|port| port.inner != inner) {
                ports.push(with_services(Port { inner, ..Port::default() }, &inner.to_string(), inner));
            }
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_port_is_public_only_if_the_job_publishes_it() {
        for (fixed, to, network, expected) in [
            (0, 80, "", true),
            (0, 80, "public", false),
            (8080, 80, "", false),
            (6379, 6379, "", true),
            (15432, 5432, "default", true),
            (5432, 5432, "public", false),
        ] {
            let networks =
                json!([{ "Mode": "bridge", "ReservedPorts": [{ "Label": "p", "Value": fixed, "To": to, "HostNetwork": network }] }]);
            let mapping = json!({ "Label": "p", "Value": if fixed == 0 { 20_000 } else { fixed }, "To": to });
            let alloc = json!({
                "TaskGroup": "g",
                "Job": { "TaskGroups": [{ "Name": "g", "Networks": networks }] },
                "AllocatedResources": { "Shared": { "Networks": networks, "Ports": [mapping] } },
            });
            let ports = ports_of(&crate::wire::from_value(alloc).unwrap().value, &Node::default());
            let found: Vec<_> = ports.iter().map(|port| (port.is_private, port.admits(&"other".into()))).collect();
            assert_eq!(found, [(expected, network == PUBLIC_NETWORK)], "{fixed} {to} {network}");
        }
    }
}
