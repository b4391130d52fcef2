//! The catalog feed: the instances of all services, as servers send them to every node.

use super::{CheckStatus, PROVIDER_CONSUL, ServiceRegistration};
use crate::{Namespace, NodeId};

/// Identifies the content of a catalog. It is equal on all servers that have the same registrations.
pub type CatalogVersion = (u64, u64);

wire! {
    /// Identifies an instance.
    pub struct InstanceKey {
        "Namespace" namespace: Namespace,
        "Name" name: String,
        "ID" id: String,
    }

    /// What a node needs to route to an instance.
    pub struct Instance {
        "Key" key: InstanceKey,
        "Datacenter" datacenter: String,
        "Tags" tags: Vec<String>,
        "Address" address: String,
        "Port" port: u16,
        "Status" status: CheckStatus,
        /// The weight for its present status.
        "Weight" weight: u16,
        /// Only for the instance's own node, and only with provider `consul`.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ForConsul" for_consul: Option<Box<ServiceRegistration>>,
    }

    /// One frame of the feed. An update is one or more frames, and takes effect with the last.
    pub struct CatalogFrame {
        /// The update replaces the whole catalog. Set on its first frame.
        "Reset" reset: bool,
        "Put" put: Vec<Instance>,
        "Removed" removed: Vec<InstanceKey>,
        /// The version after the update. Set on its last frame.
        "Version" version: Option<CatalogVersion>,
        /// The index of the state that it comes from.
        "Index" index: u64,
    }
}

impl From<&ServiceRegistration> for InstanceKey {
    fn from(s: &ServiceRegistration) -> Self {
        Self { namespace: s.namespace.clone(), name: s.service_name.clone(), id: s.id.clone() }
    }
}

impl Instance {
    /// A registration as it is sent to `node`.
    pub fn for_node(s: &ServiceRegistration, node: &NodeId) -> Self {
        let (status, weights) = (s.health(), s.effective_weights());
        let weight = if status == CheckStatus::Warning { weights.warning } else { weights.passing };
        Self {
            key: s.into(),
            datacenter: s.datacenter.clone(),
            tags: s.tags.clone(),
            address: s.address.clone(),
            port: u16::try_from(s.port).unwrap_or(0),
            status,
            weight: u16::try_from(weight).unwrap_or(1),
            for_consul: (s.node_id == *node && s.provider == PROVIDER_CONSUL).then(|| Box::new(s.clone())),
        }
    }
}
