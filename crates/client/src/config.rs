//! Client node configuration.

use floe_forward::Config as LogForwarder;
use floe_model::{JobId, Namespace, Nanos, NodeId, StringMap};
use floe_network::NetworkConfig;
use floe_rpc::Servers;
use floe_runtime::ExternalDriver;
use floe_template::Store;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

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
    /// The version of this build.
    pub version: &'static str,
    /// The address of the node's HTTP API, `host:port`.
    pub http_addr: String,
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
    pub host_networks: crate::HostNetworks,
    /// Whether tasks may run as plain processes of the host.
    pub raw_exec: bool,
    /// Whether containers may join the host's namespaces, such as its PID, IPC or user namespace.
    pub host_namespaces: bool,
    /// What containers may do beyond the default sandbox.
    pub containers: crate::ContainerPolicy,
    /// CNI plugins and networks.
    pub cni: crate::CniSettings,
    /// The DNS server; `None` if it is disabled.
    pub dns: Option<crate::DnsSettings>,
    /// Makes this an ingress node.
    pub ingress: Option<crate::IngressSettings>,
    /// How the node authenticates to other nodes.
    pub security: floe_rpc::Security,
    /// External task drivers: services that the operator runs.
    pub external_drivers: Vec<ExternalDriver>,
    /// Directories with CDI device specs. Later ones take precedence.
    pub cdi_dirs: Vec<PathBuf>,
    /// Static host volumes, by name.
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// Where dynamic host volumes are created, and existing directories may be registered. Defaults to a directory of the agent.
    pub host_volumes_dir: Option<PathBuf>,
    /// The directory of host volume plugins. Defaults to a directory of the agent.
    pub host_volume_plugin_dir: Option<PathBuf>,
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
    pub vault_login: crate::VaultLogin,
    /// Receives the connections to the tasks' API sockets.
    pub task_api: tokio::sync::mpsc::Sender<crate::TaskConnection>,
    /// The disk usage in percent above which the directories of terminal allocations are garbage-collected.
    pub gc_disk_percent: u8,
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
    /// The Nix substituter URL that serves packages from the other nodes.
    pub(crate) fn peer_cache_url(&self) -> String {
        format!("http://{}/v1/client/nix?trusted={}", self.http_addr, self.trusts_nodes)
    }
}

/// The settings that can be reloaded while the node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReloadableConfig {
    /// As [`ClientConfig::node_class`].
    pub node_class: String,
    /// As [`ClientConfig::meta`].
    pub meta: StringMap,
    /// As [`ClientConfig::host_volumes`].
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// As [`ClientConfig::log_forwarders`].
    pub log_forwarders: BTreeMap<String, LogForwarder>,
}

/// A host directory that tasks can mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostVolume {
    /// The absolute path, without symbolic links.
    pub path: PathBuf,
    /// Whether all mounts are read-only.
    pub read_only: bool,
    /// Whether other nodes have the same data under this name. By default, the file system type decides.
    pub shared: Option<bool>,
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

/// Settings for an external store (Vault or Consul).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// `scheme://host:port`; see [`crate::store_address`].
    pub address: String,
    /// The file with the token to authenticate with, if any.
    pub token_file: Option<PathBuf>,
    /// The Vault namespace, if any.
    pub namespace: Option<String>,
    /// The trusted CA certificates in PEM format. Defaults to the system's.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and the server name to verify.
    pub tls: floe_https::TlsOptions,
    /// The path prefixes that jobs may read, without leading or trailing slashes. The segments [`NAMESPACE_PLACEHOLDER`] and
    /// [`JOB_PLACEHOLDER`] are replaced per job. An empty prefix allows everything.
    pub paths: Vec<String>,
    /// How often the store is polled for changes.
    pub poll_interval: Duration,
}

/// The placeholder for the job's namespace in [`StoreSettings::paths`].
pub const NAMESPACE_PLACEHOLDER: &str = "{{namespace}}";
/// The placeholder for the job's ID in [`StoreSettings::paths`].
pub const JOB_PLACEHOLDER: &str = "{{job}}";

impl StoreSettings {
    /// The prefixes of `store` that a job may read. With `secret/{{job}}`, a job named `data` would get a whole KV v2 mount, so in Vault
    /// a placeholder never supplies the endpoint.
    pub(crate) fn readable_prefixes(&self, store: Store, namespace: &Namespace, job: &JobId) -> Vec<String> {
        let is_endpoint = |name: &str| floe_template::is_kv2_api_path(&format!("{name}/"));
        let supplies_endpoint = |path: &str| {
            let mut leading = path.split('/').skip(1).take_while(|part| !is_endpoint(part));
            leading.any(|part| {
                (part == JOB_PLACEHOLDER && is_endpoint(job.as_str())) || (part == NAMESPACE_PLACEHOLDER && is_endpoint(namespace.as_str()))
            })
        };
        let paths = self.paths.iter().filter(|path| store != Store::Vault || !supplies_endpoint(path)).cloned().collect();
        Self { paths, ..self.clone() }.expand_prefixes(namespace, job)
    }

    /// Expands the placeholders for a job. A name that is not a single path segment could address another job's prefix, so prefixes that
    /// need it are dropped.
    pub(crate) fn expand_prefixes(&self, namespace: &Namespace, job: &JobId) -> Vec<String> {
        let as_segment = |name: &str| Some(name.to_owned()).filter(|n| !n.contains('/') && !matches!(n.as_str(), "" | "." | ".."));
        let part = |part: &str| match part {
            NAMESPACE_PLACEHOLDER => as_segment(namespace.as_str()),
            JOB_PLACEHOLDER => as_segment(job.as_str()),
            other => Some(other.to_owned()),
        };
        let expand = |path: &String| path.split('/').map(part).collect::<Option<Vec<_>>>().map(|parts| parts.join("/"));
        // Without the namespace, a per-job path would be open to every job of that name.
        let is_allowed = |path: &&String| {
            *namespace == floe_model::ids::DEFAULT_NAMESPACE || path.contains(NAMESPACE_PLACEHOLDER) || !path.contains(JOB_PLACEHOLDER)
        };
        self.paths.iter().filter(is_allowed).filter_map(expand).collect()
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_read_only_their_own_prefixes() {
        let paths = ["kv/data/{{namespace}}/{{job}}", "shared", ""].map(str::to_owned).to_vec();
        let (address, poll_interval) = (String::new(), Duration::ZERO);
        let settings =
            StoreSettings { address, token_file: None, namespace: None, ca_file: None, tls: Default::default(), paths, poll_interval };
        let prefixes = |job: &str| settings.expand_prefixes(&"default".into(), &job.into());
        assert_eq!(prefixes("web"), ["kv/data/default/web", "shared", ""]);
        for job in ["web/api", "..", ".", "", "/"] {
            assert_eq!(prefixes(job), ["shared", ""], "{job:?}");
        }
        let short = StoreSettings { paths: vec!["kv/{{job}}".into(), "kv/data/{{job}}".into()], ..settings.clone() };
        let prefixes = |store, job: &str| short.readable_prefixes(store, &"default".into(), &job.into());
        assert_eq!(prefixes(Store::Vault, "web"), ["kv/web", "kv/data/web"]);
        assert_eq!(prefixes(Store::Vault, "data"), ["kv/data/data"]);
        assert_eq!(prefixes(Store::Consul, "data"), ["kv/data", "kv/data/data"]);
    }
}
