//! Service instances in the format of Consul's HTTP API. floe uses these types both to serve its Consul-compatible catalog and to read from
//! a real Consul.

use floe_model::{
    ServiceRegistration, StringMap,
    service::{CheckStatus, PROVIDER_CONSUL, ServiceWeights},
    wire,
};
use std::collections::BTreeMap;

/// The meta key with the namespace of a service that floe registered in Consul.
pub const NAMESPACE_META: &str = "floe-namespace";

/// Service names with their tags.
pub type ConsulServices = BTreeMap<String, Vec<String>>;

wire! {
    /// A node.
    pub struct ConsulNode {
        "ID" id: String,
        "Node" node: String,
        "Address" address: String,
        "Datacenter" datacenter: String,
    }

    /// A tagged address.
    pub struct ConsulAddress {
        "Address" address: String,
        "Port" port: i64,
    }

    /// An instance without its node.
    pub struct ConsulService {
        "ID" id: String,
        "Service" service: String,
        "Tags" tags: Vec<String>,
        "Address" address: String,
        "Port" port: i64,
        "Meta" meta: StringMap,
        "TaggedAddresses" tagged_addresses: BTreeMap<String, ConsulAddress>,
        "Weights" weights: ServiceWeights,
    }

    /// A health check. floe reports one per instance, with the worst status among the checks that the job defines for it.
    pub struct ConsulCheck {
        "Node" node: String,
        "CheckID" check_id: String,
        "Name" name: String,
        "Status" status: String,
        "ServiceID" service_id: String,
        "ServiceName" service_name: String,
    }

    /// An instance with its node and its checks.
    pub struct ConsulHealthEntry {
        "Node" node: ConsulNode,
        "Service" service: ConsulService,
        "Checks" checks: Vec<ConsulCheck>,
    }

    /// An instance in the catalog. `ID` and `Address` are the node's.
    pub struct ConsulCatalogEntry {
        "ID" id: String,
        "Node" node: String,
        "Address" address: String,
        "Datacenter" datacenter: String,
        "ServiceID" service_id: String,
        "ServiceName" service_name: String,
        "ServiceTags" service_tags: Vec<String>,
        "ServiceAddress" service_address: String,
        "ServicePort" service_port: i64,
        "ServiceMeta" service_meta: StringMap,
        "ServiceTaggedAddresses" service_tagged_addresses: BTreeMap<String, ConsulAddress>,
        "ServiceWeights" service_weights: ServiceWeights,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }
}

impl From<&ServiceRegistration> for ConsulService {
    fn from(s: &ServiceRegistration) -> Self {
        let tagged = |(name, host, port): (&str, &str, i64)| (name.to_owned(), ConsulAddress { address: host.to_owned(), port });
        Self {
            id: s.id.clone(),
            service: s.service_name.clone(),
            tags: s.tags.clone(),
            address: s.address.clone(),
            port: s.port,
            meta: s.meta.clone(),
            tagged_addresses: s.tagged_endpoints().map(tagged).collect(),
            weights: s.effective_weights(),
        }
    }
}

impl From<&ServiceRegistration> for ConsulNode {
    fn from(s: &ServiceRegistration) -> Self {
        Self { id: s.node_id.to_string(), node: s.node_name.clone(), address: s.node_address.clone(), datacenter: s.datacenter.clone() }
    }
}

impl From<&ServiceRegistration> for ConsulCheck {
    fn from(s: &ServiceRegistration) -> Self {
        Self {
            node: s.node_name.clone(),
            check_id: format!("service:{}", s.id),
            name: format!("Service '{}' check", s.service_name),
            status: s.health().to_string(),
            service_id: s.id.clone(),
            service_name: s.service_name.clone(),
        }
    }
}

impl From<&ServiceRegistration> for ConsulHealthEntry {
    fn from(s: &ServiceRegistration) -> Self {
        Self { node: s.into(), service: s.into(), checks: vec![s.into()] }
    }
}

impl From<&ServiceRegistration> for ConsulCatalogEntry {
    fn from(s: &ServiceRegistration) -> Self {
        let (ConsulNode { id, node, address, datacenter }, service) = (s.into(), ConsulService::from(s));
        Self {
            id,
            node,
            address,
            datacenter,
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_port: service.port,
            service_meta: service.meta,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights,
            create_index: s.create_index,
            modify_index: s.modify_index,
        }
    }
}

impl From<ConsulHealthEntry> for ServiceRegistration {
    /// The namespace is empty unless floe registered the instance.
    fn from(ConsulHealthEntry { node, service, checks }: ConsulHealthEntry) -> Self {
        let status = checks.iter().map(|check| check.status.parse().unwrap_or(CheckStatus::Critical)).min();
        let tagged = |(name, ConsulAddress { address, port })| (name, format!("[{address}]:{port}"));
        Self {
            id: service.id,
            service_name: service.service,
            namespace: service.meta.get(NAMESPACE_META).map(|name| name.as_str().into()).unwrap_or_default(),
            node_id: node.id.into(),
            datacenter: node.datacenter,
            tags: service.tags,
            address: if service.address.is_empty() { node.address.clone() } else { service.address },
            port: service.port,
            status,
            meta: service.meta,
            tagged_addresses: service.tagged_addresses.into_iter().map(tagged).collect(),
            weights: Some(service.weights),
            provider: PROVIDER_CONSUL.to_owned(),
            node_name: node.node,
            node_address: node.address,
            ..Self::default()
        }
    }
}
