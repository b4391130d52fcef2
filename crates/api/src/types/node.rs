//! The API representation of a node.

use floe_model::Node;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A node, plus the fields that Nomad's API has but floe does not store. They are derived during serialization and ignored during
/// deserialization.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(transparent)]
pub struct NodeDetails(pub Node);

impl NodeDetails {
    /// Empties an `HTTPAddr` that would lead a caller to its own machine. Nomad's clients send their token to that address for logs, files
    /// and exec. If it is empty, they ask the server.
    #[must_use]
    pub fn without_local_address(mut self) -> Self {
        if remote_api_host(&self.0).is_none() {
            self.0.http_addr.clear();
        }
        self
    }
}

/// The address at which other machines reach the node, without a port. The API usually listens on loopback or on all addresses, and its
/// address then does not identify the node.
pub(super) fn advertised_host(node: &Node) -> String {
    remote_api_host(node).map_or_else(|| floe_model::endpoint::node_address(node).trim_matches(['[', ']']).to_owned(), str::to_owned)
}

/// The host of the node's API, unless it would lead a caller to the caller's own machine.
fn remote_api_host(node: &Node) -> Option<&str> {
    let host = node.http_addr.rsplit_once(':').map_or(node.http_addr.as_str(), |(host, _)| host).trim_matches(['[', ']']);
    let is_local = host.is_empty() || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
    (!is_local).then_some(host)
}

impl Serialize for NodeDetails {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (node, resources) = (&self.0, &self.0.node_resources);
        let mut value = serde_json::to_value(node).map_err(serde::ser::Error::custom)?;
        let networks = resources.networks.iter().map(|network| {
            let family = if network.ip.contains(':') { "ipv6" } else { "ipv4" };
            let address = json!({"Address": network.ip, "Alias": "default", "Family": family});
            let addresses: Vec<_> = (!network.ip.is_empty()).then_some(address).into_iter().collect();
            json!({"Mode": network.mode, "Device": network.device, "Addresses": addresses})
        });
        let cores = (0..resources.cpu.total_cpu_cores).map(|id| json!({"ID": id, "BaseSpeed": node.core_mhz()}));
        if let Some(Value::Object(fields)) = value.get_mut("NodeResources") {
            fields.insert("NodeNetworks".to_owned(), networks.collect());
            fields.insert("Processors".to_owned(), json!({"Topology": {"Cores": cores.collect::<Value>()}}));
        }
        // Nodes authenticate with certificates. Nomad always sends this field empty.
        value.as_object_mut().map(|fields| fields.insert("SecretID".to_owned(), json!("")));
        value.serialize(serializer)
    }
}
