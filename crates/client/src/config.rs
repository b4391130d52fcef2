//! How a node is set up.

use floe_forward::Config as LogForwarder;
use floe_model::{JobId, Namespace, Nanos, NodeId, StringMap};
use floe_network::NetworkConfig;
use floe_rpc::Servers;
use floe_runtime::ExternalDriver;
use floe_template::Store;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// How a node is set up.
#[derive(Clone)]
pub struct ClientConfig {
    /// The name that people know it by.
    pub name: String,
    /// The region that it belongs to.
    pub region: String,
    /// The datacenter that it stands in.
    pub datacenter: String,
    /// The pool that it belongs to.
    pub node_pool: String,
    /// A class of the user's choice.
    pub node_class: String,
    /// Metadata of the user's choice.
    pub meta: StringMap,
    /// The version of this build.
    pub version: &'static str,
    /// Where its HTTP API is reached, `host:port`.
    pub http_addr: String,
    /// Where this agent listens for RPC, `host:port`.
    pub rpc_addr: String,
    /// The node's id, from the key of this machine; drawn and kept when there is none.
    pub node_id: Option<NodeId>,
    /// Where servers listen for RPC.
    pub servers: Servers,
    /// The address that ports are announced under; that of the default route's interface when none is given.
    pub advertise_ip: Option<std::net::IpAddr>,
    /// The bridge that allocations are connected to.
    pub network: NetworkConfig,
    /// The addresses on which ports are published.
    pub host_networks: crate::HostNetworks,
    /// Whether tasks may run as plain processes of the host.
    pub raw_exec: bool,
    /// Whether tasks in containers may be in namespaces of the node: see its processes, share memory with them, or have its user ids.
    pub host_namespaces: bool,
    /// What containers may do beyond the default sandbox.
    pub containers: crate::ContainerPolicy,
    /// CNI plugins and networks.
    pub cni: crate::CniSettings,
    /// The DNS server; `None` if it is disabled.
    pub dns: Option<crate::DnsSettings>,
    /// Makes this an ingress node.
    pub ingress: Option<crate::IngressSettings>,
    /// How it authenticates to other nodes.
    pub security: floe_rpc::Security,
    /// Drivers of the operator's: services that run tasks.
    pub external_drivers: Vec<ExternalDriver>,
    /// Folders with files about devices; what is in a later one counts.
    pub cdi_folders: Vec<PathBuf>,
    /// Folders of the node that tasks may ask for, by their names.
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// Where volumes are made, and folders may be registered; a folder of the agent's own when none is given.
    pub host_volumes_dir: Option<PathBuf>,
    /// Programs that make volumes; a folder of the agent's own when none is given.
    pub host_volume_plugin_dir: Option<PathBuf>,
    /// Images of containers.
    pub images: ImageSettings,
    /// Whether packages of Nix come from other nodes also when no key that this node trusts has signed them.
    pub trusts_nodes: bool,
    /// What tasks have downloaded for them.
    pub artifacts: ArtifactSettings,
    /// Where logs of tasks are sent, by the forwarders' names.
    pub log_forwarders: BTreeMap<String, LogForwarder>,
    /// Stores outside of the cluster that templates read.
    pub stores: BTreeMap<Store, StoreSettings>,
    /// How tasks log in to Vault.
    pub vault_login: crate::VaultLogin,
    /// Takes the connections to the tasks' API sockets.
    pub task_api: tokio::sync::mpsc::Sender<crate::TaskConnection>,
    /// Above so much use of the disk, in percent, folders of allocations that have ended go.
    pub gc_disk_percent: u8,
    /// The most time that a task has to end after its kill signal, whatever its job says.
    pub max_kill_timeout: Nanos,
    /// What tasks of `exec` see of the node, beside their own folders: paths there, and where they see them. The usual when it is empty.
    pub host_view: BTreeMap<PathBuf, PathBuf>,
    /// The cgroup under which all tasks live.
    pub cgroup_parent: String,
    /// What the node keeps for itself.
    pub reserve: Reserve,
    /// What the node has, where the machine's own word is not to be believed.
    pub total: Override,
    /// This program: run again as the shim of each task.
    pub exe: PathBuf,
}

impl ClientConfig {
    /// The binary cache that the other nodes are, as nix is told of it.
    pub(crate) fn packages_of_others(&self) -> String {
        format!("http://{}/v1/client/nix?trusted={}", self.http_addr, self.trusts_nodes)
    }
}

/// What a configuration may say otherwise while the node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// As [`ClientConfig::node_class`].
    pub node_class: String,
    /// As [`ClientConfig::meta`].
    pub meta: StringMap,
    /// As [`ClientConfig::host_volumes`].
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// As [`ClientConfig::log_forwarders`].
    pub log_forwarders: BTreeMap<String, LogForwarder>,
}

/// A folder of the node that tasks may ask for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostVolume {
    /// Where it is: absolute, without symbolic links.
    pub path: PathBuf,
    /// Whether nobody may write it.
    pub read_only: bool,
    /// Whether other nodes have the same data under this name. By default its file system's type decides.
    pub shared: Option<bool>,
}

/// Images of containers on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageSettings {
    /// Registries, folders, and how long images stay.
    pub pulls: floe_images::Settings,
    /// Whether jobs may mount folders of the host into containers of images.
    pub host_paths: bool,
    /// Whether containers of images may have the rights of the node's root.
    pub privileged: bool,
}

/// Artifacts on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArtifactSettings {
    /// How much of them, and how long they may take.
    pub limits: floe_artifacts::Limits,
    /// Folders of the node that they may come from.
    pub file_folders: Vec<PathBuf>,
}

/// A store outside of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// `scheme://host:port`; see [`crate::store_address`].
    pub address: String,
    /// The file with the token that it is shown, if any.
    pub token_file: Option<PathBuf>,
    /// The namespace of Vault, when there is one.
    pub namespace: Option<String>,
    /// The certificate authorities that count, PEM; those of the system when there is none.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and the server name to verify.
    pub tls: floe_https::TlsOptions,
    /// The folders that jobs may read, without slashes around them. The parts [`NAMESPACE_PART`] and [`JOB_PART`] stand for those of the job; the one
    /// without a name holds all.
    pub paths: Vec<String>,
    /// How long until it is asked again whether something changed.
    pub poll_interval: Duration,
}

/// A part of [`StoreSettings::paths`]: the job's namespace.
pub const NAMESPACE_PART: &str = "{{namespace}}";
/// A part of [`StoreSettings::paths`]: the job's id.
pub const JOB_PART: &str = "{{job}}";

impl StoreSettings {
    /// The prefixes of `store` that a job may read. With `secret/{{job}}`, a job named `data` would get a whole KV v2 mount, so in Vault
    /// a placeholder never supplies the endpoint.
    pub(crate) fn readable_prefixes(&self, store: Store, namespace: &Namespace, job: &JobId) -> Vec<String> {
        let is_endpoint = |name: &str| floe_template::is_kv2_api_path(&format!("{name}/"));
        let supplies_endpoint = |path: &str| {
            let mut open = path.split('/').skip(1).take_while(|part| !is_endpoint(part));
            open.any(|part| (part == JOB_PART && is_endpoint(job.as_str())) || (part == NAMESPACE_PART && is_endpoint(namespace.as_str())))
        };
        let paths = self.paths.iter().filter(|path| store != Store::Vault || !supplies_endpoint(path)).cloned().collect();
        Self { paths, ..self.clone() }.folders_of(namespace, job)
    }

    /// The folders that a job may read. A name that is more than one part of a path could be another job's folder, and opens none.
    pub(crate) fn folders_of(&self, namespace: &Namespace, job: &JobId) -> Vec<String> {
        let one = |name: &str| Some(name.to_owned()).filter(|n| !n.contains('/') && !matches!(n.as_str(), "" | "." | ".."));
        let part = |part: &str| match part {
            NAMESPACE_PART => one(namespace.as_str()),
            JOB_PART => one(job.as_str()),
            other => Some(other.to_owned()),
        };
        let filled = |path: &String| path.split('/').map(part).collect::<Option<Vec<_>>>().map(|parts| parts.join("/"));
        // Without the namespace, a per-job path would be open to every job of that name.
        let is_own =
            |path: &&String| *namespace == floe_model::ids::DEFAULT_NAMESPACE || path.contains(NAMESPACE_PART) || !path.contains(JOB_PART);
        self.paths.iter().filter(is_own).filter_map(filled).collect()
    }
}

/// What a node keeps for itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reserve {
    /// Megahertz.
    pub cpu_mhz: u64,
    /// Processors on which no task runs, by the kernel's numbers.
    pub cores: Vec<u16>,
    /// Mebibytes.
    pub memory_mb: u64,
    /// Mebibytes.
    pub disk_mb: u64,
    /// Ports, as in `22,8000-8100`.
    pub ports: String,
}

/// What a node has, as the user says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Override {
    /// Megahertz.
    pub cpu_mhz: Option<i64>,
    /// Mebibytes.
    pub memory_mb: Option<i64>,
    /// Mebibytes.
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
    fn a_job_has_the_folders_of_its_name_and_no_others() {
        let paths = ["kv/data/{{namespace}}/{{job}}", "shared", ""].map(str::to_owned).to_vec();
        let (address, poll_interval) = (String::new(), Duration::ZERO);
        let settings =
            StoreSettings { address, token_file: None, namespace: None, ca_file: None, tls: Default::default(), paths, poll_interval };
        let of = |job: &str| settings.folders_of(&"default".into(), &job.into());
        assert_eq!(of("web"), ["kv/data/default/web", "shared", ""]);
        for job in ["web/api", "..", ".", "", "/"] {
            assert_eq!(of(job), ["shared", ""], "{job:?}");
        }
        let short = StoreSettings { paths: vec!["kv/{{job}}".into(), "kv/data/{{job}}".into()], ..settings.clone() };
        let of = |store, job: &str| short.readable_prefixes(store, &"default".into(), &job.into());
        assert_eq!(of(Store::Vault, "web"), ["kv/web", "kv/data/web"]);
        assert_eq!(of(Store::Vault, "data"), ["kv/data/data"]);
        assert_eq!(of(Store::Consul, "data"), ["kv/data", "kv/data/data"]);
    }
}
