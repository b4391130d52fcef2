//! The catalog feed: the stream of service instance updates that servers send to every node.

use super::{CheckStatus, PROVIDER_CONSUL, Routing, ServiceRegistration, routes::Exposure};
use crate::{AllocId, Namespace, NodeId, network_policy::PolicyUpdate};
use std::net::IpAddr;

/// The node attribute with the port of `client.consul_api`, if that is enabled.
pub const CONSUL_API_ATTRIBUTE: &str = "floe.consul_api_port";

/// Identifies the content of a catalog. It is equal on all servers that have the same registrations.
pub type CatalogVersion = (u64, u64);

wire! {
    /// Identifies an instance.
    pub struct InstanceKey {
        "Namespace" namespace: Namespace,
        "Name" name: String,
        "ID" id: String,
    }

    /// A service instance, with the fields that a node needs to route to it.
    pub struct Instance {
        "Key" key: InstanceKey,
        "Datacenter" datacenter: String,
        "Tags" tags: Vec<String>,
        "Address" address: String,
        "Port" port: u16,
        "Status" status: CheckStatus,
        /// The weight for the instance's current status.
        "Weight" weight: u16,
        /// The allocation ID. Sent only to the instance's own node, unless it is a `connect` service.
        #[serde(skip_serializing_if = "AllocId::is_empty")]
        "Alloc" alloc: AllocId,
        /// The route to the instance. Its address and port inside the allocation's network are sent only to the instance's own node.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Routing" routing: Option<Box<Routing>>,
        /// Empty if `exposure` is set, because an older ingress node would serve these host names without their ingress settings, such as a
        /// password.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Hostnames" hostnames: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Exposure" exposure: Option<Box<Exposure>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Connect" connect: Option<Box<ConnectNode>>,
        /// The virtual IP address that the node assigned to the service. Set only in the node's local catalog snapshots.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ServiceAddress" service_address: Option<u32>,
        /// The full registration, for registering in Consul. Sent only to the instance's own node, and only if the provider is `consul`.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ForConsul" for_consul: Option<Box<ServiceRegistration>>,
    }

    /// The node that accepts connections for an instance of a `connect` service.
    pub struct ConnectNode {
        "ID" id: NodeId,
        /// The node's RPC address.
        "Address" address: String,
        /// The service's port on the allocation's loopback; zero if it has none.
        "Port" port: u16,
    }

    /// One frame of the feed. An update is one or more frames, and takes effect with the last.
    pub struct CatalogFrame {
        /// The update replaces the whole catalog. Set on its first frame.
        "Reset" reset: bool,
        "Put" put: Vec<Instance>,
        "Removed" removed: Vec<InstanceKey>,
        /// The version after the update. Set on its last frame.
        "Version" version: Option<CatalogVersion>,
        /// The state index that the update reflects.
        "Index" index: u64,
        /// Replaces the agents that DNS lists, as `nomad`, `nomad-client` and `consul`. They are not part of the version.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Agents" agents: Option<Vec<Instance>>,
        /// Changes who may connect to whom. It is not part of the version either.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Policy" policy: Option<Box<PolicyUpdate>>,
    }
}

impl From<&ServiceRegistration> for InstanceKey {
    fn from(s: &ServiceRegistration) -> Self {
        Self { namespace: s.namespace.clone(), name: s.service_name.clone(), id: s.id.clone() }
    }
}

impl InstanceKey {
    /// The allocation, whose UUID is part of the ID.
    pub fn alloc_id(&self) -> Option<AllocId> {
        Some(self.id.strip_prefix("_nomad-task-")?.get(..36)?.into())
    }
}

impl Instance {
    /// Converts a registration to the form that is sent to `node`.
    pub fn for_node(s: &ServiceRegistration, node: &NodeId) -> Self {
        let (status, weights) = (s.health(), s.effective_weights());
        let weight = if status == CheckStatus::Warning { weights.warning } else { weights.passing };
        let (is_local, is_connect) = (s.node_id == *node, s.connect.is_some());
        let routing = match s.routing.as_deref() {
            Some(routing) if is_local => Some(routing.clone()),
            // Omit a route to another node's loopback address, which would point at the receiving node itself.
            Some(routing) if routing.address.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback()) => {
                Some(Routing { alloc_address: String::new(), alloc_port: 0, ..routing.clone() })
            }
            _ => None,
        };
        Self {
            alloc: if is_local || is_connect { s.alloc_id.clone() } else { AllocId::default() },
            routing: routing.map(Box::new),
            hostnames: if s.exposure.is_none() { s.hostnames.clone() } else { Vec::new() },
            exposure: s.exposure.clone(),
            connect: s.connect.clone(),
            service_address: None,
            key: s.into(),
            datacenter: s.datacenter.clone(),
            tags: s.tags.clone(),
            address: s.address.clone(),
            port: u16::try_from(s.port).unwrap_or(0),
            status,
            weight: u16::try_from(weight).unwrap_or(1),
            for_consul: (is_local && s.provider == PROVIDER_CONSUL).then(|| Box::new(s.clone())),
        }
    }
}
