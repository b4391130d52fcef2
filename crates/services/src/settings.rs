//! The configuration of service networking.

use floe_catalog::caddy;
use floe_inputs::settings::StoreSettings;
use floe_model::{
    Node,
    service::{
        ingress::{INGRESS_HTTPS_PORT, INGRESS_PORT},
        routes::SERVES_ROUTES,
    },
};
use floe_network::NetworkConfig;
use floe_rpc::Security;
use serde::{Deserialize, Serialize};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

/// The part of a client's configuration that service networking reads.
pub struct Settings {
    /// The node's datacenter.
    pub datacenter: String,
    /// The bridge and its subnets.
    pub network: NetworkConfig,
    /// The DNS server; `None` if it is disabled.
    pub dns: Option<DnsSettings>,
    /// Makes this an ingress node.
    pub ingress: Option<IngressSettings>,
    /// The Consul agent that services with provider `consul` are registered in.
    pub consul: Option<StoreSettings>,
    /// How the node authenticates to other nodes.
    pub security: Security,
    /// The floe executable, which is re-executed as the DNS standby.
    pub exe: PathBuf,
}

/// DNS server settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsSettings {
    /// Where other names are forwarded. If empty, to the servers in the node's `resolv.conf`.
    pub upstreams: Vec<SocketAddr>,
    /// Where `.consul` names that the catalog lacks are forwarded.
    pub consul: Option<SocketAddr>,
    /// A loopback address to listen on for the host's resolver.
    pub host_address: Option<IpAddr>,
    /// Whether tasks outlive the agent, so that a standby is needed.
    pub standby: bool,
}

/// The `client.ingress` configuration block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressSettings {
    /// Caddy's working directory, with its admin socket and its storage.
    pub directory: PathBuf,
    /// Where the agent finds the directory in memory that Caddy logs to.
    pub spool_directory: Option<PathBuf>,
    /// Whether Caddy's ports are reserved, so that jobs cannot use them. False if Caddy itself runs as a job.
    pub reserves_ports: bool,
    /// Whether paths and clients are logged. `None` takes the cluster's default.
    pub logs_requests: Option<bool>,
    /// Whether Caddy writes a line for each request.
    pub counts_requests: bool,
    /// Whether the node connects to idle instances.
    pub probes_instances: bool,
    /// Port and ACME settings.
    pub proxy: caddy::Settings,
}

impl IngressSettings {
    /// Marks the node as an ingress node.
    pub fn write_into(&self, node: &mut Node) {
        let caddy::Settings { http_port, https_port, .. } = &self.proxy;
        node.attributes.insert(INGRESS_PORT.to_owned(), http_port.to_string());
        node.attributes.insert(INGRESS_HTTPS_PORT.to_owned(), https_port.to_string());
        node.attributes.insert(SERVES_ROUTES.to_owned(), "1".to_owned());
        if self.reserves_ports {
            let ports = &mut node.reserved_resources.networks.reserved_host_ports;
            *ports = format!("{http_port},{https_port}{}{ports}", if ports.trim().is_empty() { "" } else { "," });
        }
    }
}
