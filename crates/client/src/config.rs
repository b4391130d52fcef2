//! Client node configuration.

use floe_forward::Config as LogForwarder;
use floe_inputs::settings::StoreSettings;
use floe_model::{Nanos, NodeId, StringMap};
use floe_network::NetworkConfig;
use floe_rpc::Servers;
use floe_runtime::ExternalDriver;
use floe_storage::volumes::HostVolume;
use floe_template::Store;
use std::{collections::BTreeMap, path::PathBuf};

/// Client node configuration.
#[derive(Clone)]
pub struct ClientConfig {
    /// The node name.
    pub name: String,
    /// The node's region.
    pub region: String,
    /// The node's datacenter.
    pub datacenter: String,
    /// The node pool.
    pub node_pool: String,
    /// The operator-defined node class.
    pub node_class: String,
    /// Operator-defined metadata.
    pub meta: StringMap,
    /// The value of `${attr.nomad.version}`.
    pub version: String,
    /// Whether an IPv6 address turns on IPv6 for the bridge and for mapped ports.
    pub ipv6_defaults: bool,
    /// The build identifier.
    pub revision: &'static str,
    /// The address of the node's HTTP API, `host:port`.
    pub http_addr: String,
    /// Whether this agent is also a server.
    pub is_server: bool,
    /// Where this agent serves the API to other machines, if it does, and whether with TLS.
    pub remote_api: Option<(std::net::SocketAddr, bool)>,
    /// Where this agent listens for RPC, `host:port`.
    pub rpc_addr: String,
    /// The node ID derived from this machine's key. If `None`, one is generated and persisted.
    pub node_id: Option<NodeId>,
    /// The servers' RPC addresses.
    pub servers: Servers,
    /// The address advertised for ports. Defaults to that of the default route's interface.
    pub advertise_ip: Option<std::net::IpAddr>,
    /// The bridge that allocations are connected to.
    pub network: NetworkConfig,
    /// The addresses on which ports are published.
    pub host_networks: crate::host_networks::HostNetworks,
    /// Whether tasks may run as plain processes of the host.
    pub raw_exec: bool,
    /// Whether containers may join the host's namespaces, such as its PID, IPC or user namespace.
    pub host_namespaces: bool,
    /// What containers may do beyond the default sandbox.
    pub containers: crate::container_policy::ContainerPolicy,
    /// CNI plugins and networks.
    pub cni: crate::cni::config::CniSettings,
    /// The DNS server; `None` if it is disabled.
    pub dns: Option<floe_services::DnsSettings>,
    /// Makes this an ingress node.
    pub ingress: Option<floe_services::IngressSettings>,
    /// How the node authenticates to other nodes.
    pub security: floe_rpc::Security,
    /// External task drivers: services that the operator runs.
    pub external_drivers: Vec<ExternalDriver>,
    /// Directories with CDI device specs. Later ones take precedence.
    pub cdi_dirs: Vec<PathBuf>,
    /// Static host volumes, by name.
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// The directory in which dynamic host volumes are created, and existing directories may be registered. Defaults to one that the agent
    /// manages.
    pub host_volumes_dir: Option<PathBuf>,
    /// The directory of host volume plugins. Defaults to one that the agent manages.
    pub host_volume_plugin_dir: Option<PathBuf>,
    /// The repository for backups of volumes.
    pub backup: Option<floe_restic::Repository>,
    /// The store of databases' archives.
    pub archive: Option<crate::archive_store::ArchiveStore>,
    /// Container image settings.
    pub images: ImageSettings,
    /// Whether Nix packages from other nodes are accepted without a signature by a trusted key.
    pub trusts_nodes: bool,
    /// Artifact download settings.
    pub artifacts: ArtifactSettings,
    /// Log forwarders, by name.
    pub log_forwarders: BTreeMap<String, LogForwarder>,
    /// External stores (Vault, Consul) that templates read.
    pub stores: BTreeMap<Store, StoreSettings>,
    /// How tasks log in to Vault.
    pub vault_login: floe_inputs::vault::VaultLogin,
    /// Receives the connections to the tasks' API sockets.
    pub task_api: tokio::sync::mpsc::Sender<crate::task_api::TaskConnection>,
    /// The disk usage in percent above which the directories of terminal allocations are garbage-collected.
    pub gc_disk_percent: u8,
    /// How many finished allocations keep their directories; 0 sets no limit.
    pub gc_max_allocs: usize,
    /// The drivers that the node offers.
    pub driver_filter: crate::drivers::filter::DriverFilter,
    /// The port on which the agent serves Consul's catalog API, if it does.
    pub consul_api_port: Option<u16>,
    /// The upper limit for a task's `kill_timeout`.
    pub max_kill_timeout: Nanos,
    /// The host paths visible to `exec` tasks, each mapped to its path in the container. Empty selects the default set.
    pub host_view: BTreeMap<PathBuf, PathBuf>,
    /// The parent cgroup of all tasks.
    pub cgroup_parent: String,
    /// Resources reserved for the host.
    pub reserve: Reserve,
    /// Overrides for the fingerprinted resources.
    pub total: ResourceOverrides,
    /// The floe executable, which is re-executed as each task's shim.
    pub exe: PathBuf,
}

impl ClientConfig {
    /// Builds the settings for `floe-services`.
    pub(crate) fn services(&self) -> floe_services::Settings {
        floe_services::Settings {
            datacenter: self.datacenter.clone(),
            network: self.network.clone(),
            dns: self.dns.clone(),
            ingress: self.ingress.clone(),
            consul: self.stores.get(&Store::Consul).cloned(),
            security: self.security.clone(),
            exe: self.exe.clone(),
        }
    }

    /// The Nix substituter URL that serves packages from the other nodes.
    pub(crate) fn peer_cache_url(&self) -> String {
        format!("http://{}/v1/client/nix?trusted={}", self.http_addr, self.trusts_nodes)
    }
}

/// The settings that can be reloaded while the node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReloadableConfig {
    /// See [`ClientConfig::node_class`].
    pub node_class: String,
    /// See [`ClientConfig::meta`].
    pub meta: StringMap,
    /// See [`ClientConfig::host_volumes`].
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// See [`ClientConfig::backup`].
    pub backup: Option<floe_restic::Repository>,
    /// See [`ClientConfig::archive`].
    pub archive: Option<crate::archive_store::ArchiveStore>,
    /// See [`ClientConfig::gc_max_allocs`].
    pub gc_max_allocs: usize,
    /// See [`ClientConfig::log_forwarders`].
    pub log_forwarders: BTreeMap<String, LogForwarder>,
}

/// Container image settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageSettings {
    /// Registries, source directories and image retention.
    pub pulls: floe_images::Settings,
    /// Whether jobs may mount host paths into image containers.
    pub host_paths: bool,
    /// Whether image containers may run privileged.
    pub privileged: bool,
}

/// Artifact download settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArtifactSettings {
    /// Size limits and timeouts.
    pub limits: floe_artifacts::Limits,
    /// Host directories that artifacts may be read from.
    pub file_dirs: Vec<PathBuf>,
}

/// Resources reserved for the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reserve {
    /// CPU in MHz.
    pub cpu_mhz: u64,
    /// Cores on which no task runs, by kernel CPU number.
    pub cores: Vec<u16>,
    /// Memory in MiB.
    pub memory_mb: u64,
    /// Disk space in MiB.
    pub disk_mb: u64,
    /// Ports, as in `22,8000-8100`.
    pub ports: String,
}

/// Operator overrides for the fingerprinted resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceOverrides {
    /// CPU in MHz.
    pub cpu_mhz: Option<i64>,
    /// Memory in MiB.
    pub memory_mb: Option<i64>,
    /// Disk space in MiB.
    pub disk_mb: Option<i64>,
    /// The first dynamic port.
    pub min_dynamic_port: Option<u16>,
    /// The last dynamic port.
    pub max_dynamic_port: Option<u16>,
}
