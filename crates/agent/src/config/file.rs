//! What stands in configuration files: every block and key, read from HCL and JSON, laid over each other, and refused where it is not understood.

use super::{snapshot, stores};
use anyhow::{Context, bail};
use floe_model::{Nanos, StringMap, wire};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The largest configuration file in bytes.
const MAX_FILE_BYTES: usize = 1 << 20;

wire! {
    /// A configuration file.
    pub(crate) struct ConfigFile {
        "region" region: String,
        "datacenter" datacenter: String,
        "name" name: String,
        "data_dir" data_dir: String,
        "bind_addr" bind_addr: String,
        "log_level" log_level: String,
        "log_json" log_json: bool,
        "join_token_file" join_token_file: String,
        "tls" tls: TlsBlock,
        "acl" acl: AclBlock,
        "advertise" advertise: AdvertiseBlock,
        "addresses" addresses: AddressesBlock,
        "ports" ports: PortsBlock,
        "autopilot" autopilot: AutopilotBlock,
        "keyring" keyring: BTreeMap<String, Value>,
        "snapshot" snapshot: SnapshotBlock,
        "server" server: ServerBlock,
        "client" client: ClientBlock,
        "plugin" plugin: BTreeMap<String, PluginBlock>,
        "vault" vault: Option<VaultBlock>,
        "consul" consul: Option<ConsulBlock>,
        "autoscaler" autoscaler: Option<AutoscalerBlock>,
    }

    /// Who carries out scaling policies.
    pub(crate) struct AutoscalerBlock {
        "enabled" enabled: Option<bool>,
        "prometheus" prometheus: Option<PrometheusBlock>,
    }

    /// The Prometheus that policies may ask.
    pub(crate) struct PrometheusBlock {
        "address" address: String,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
        "tls_server_name" tls_server_name: String,
        "username" username: String,
        "password_file" password_file: String,
    }

    /// The Vault that templates read.
    pub(crate) struct VaultBlock {
        "enabled" enabled: Option<bool>,
        "address" address: String,
        "namespace" namespace: String,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
        "tls_server_name" tls_server_name: String,
        "paths" paths: Option<Vec<String>>,
        "poll_interval" poll_interval: Option<Nanos>,
    }

    /// The Consul that templates read.
    pub(crate) struct ConsulBlock {
        "address" address: String,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
        "tls_server_name" tls_server_name: String,
        "paths" paths: Option<Vec<String>>,
        "poll_interval" poll_interval: Option<Nanos>,
    }

    /// What looks after the servers.
    pub(crate) struct AutopilotBlock {
        "cleanup_dead_servers" cleanup_dead_servers: Option<bool>,
        "last_contact_threshold" last_contact_threshold: Option<Nanos>,
        "max_trailing_logs" max_trailing_logs: Option<u64>,
        "min_quorum" min_quorum: Option<u16>,
        "server_stabilization_time" server_stabilization_time: Option<Nanos>,
        "dead_server_timeout" dead_server_timeout: Option<Nanos>,
    }

    /// The backups that the leader keeps.
    pub(crate) struct SnapshotBlock {
        "interval" interval: Option<Nanos>,
        "retain" retain: Option<u16>,
        "prefix" prefix: String,
        "local_storage" local_storage: LocalStorageBlock,
        "aws_storage" aws_storage: AwsStorageBlock,
    }

    /// A folder of the machine.
    pub(crate) struct LocalStorageBlock {
        "path" path: String,
    }

    /// A bucket of a store that speaks S3, Amazon's or another. The keys are in files.
    pub(crate) struct AwsStorageBlock {
        "s3_bucket" s3_bucket: String,
        "s3_region" s3_region: String,
        "s3_endpoint" s3_endpoint: String,
        "s3_key_prefix" s3_key_prefix: String,
        "s3_force_path_style" s3_force_path_style: Option<bool>,
        "credentials_file" credentials_file: String,
        "access_key_id_file" access_key_id_file: String,
        "secret_access_key_file" secret_access_key_file: String,
        "sse_customer_key_file" sse_customer_key_file: String,
        "ca_cert" ca_cert: String,
    }

    /// How agents speak with each other, and with users.
    pub(crate) struct TlsBlock {
        "rpc" rpc: Option<bool>,
        "http" http: Option<bool>,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
    }

    /// Where it listens, beside loopback.
    pub(crate) struct AddressesBlock {
        "http" http: String,
    }

    /// Who may do what.
    pub(crate) struct AclBlock {
        "enabled" enabled: Option<bool>,
    }

    /// Where others reach this agent.
    pub(crate) struct AdvertiseBlock {
        "rpc" rpc: String,
    }

    /// Ports to listen on; zero lets the kernel choose.
    pub(crate) struct PortsBlock {
        "http" http: Option<u16>,
        "rpc" rpc: Option<u16>,
    }

    /// The server part.
    pub(crate) struct ServerBlock {
        "enabled" enabled: Option<bool>,
        "bootstrap_expect" bootstrap_expect: Option<u16>,
        "bootstrap_secret_file" bootstrap_secret_file: String,
        "retry_join" retry_join: Vec<String>,
        "server_join" server_join: ServerJoinBlock,
        "num_schedulers" num_schedulers: Option<u16>,
        "raft_multiplier" raft_multiplier: Option<u16>,
        "heartbeat_grace" heartbeat_grace: Option<Nanos>,
        "restart_grace" restart_grace: Option<Nanos>,
        "min_heartbeat_ttl" min_heartbeat_ttl: Option<Nanos>,
        "eval_gc_threshold" eval_gc_threshold: Option<Nanos>,
        "batch_eval_gc_threshold" batch_eval_gc_threshold: Option<Nanos>,
        "job_gc_threshold" job_gc_threshold: Option<Nanos>,
        "node_gc_threshold" node_gc_threshold: Option<Nanos>,
        "deployment_gc_threshold" deployment_gc_threshold: Option<Nanos>,
        "root_key_rotation_threshold" root_key_rotation_threshold: Option<Nanos>,
        "root_key_gc_threshold" root_key_gc_threshold: Option<Nanos>,
    }

    /// Another place for the same list.
    pub(crate) struct ServerJoinBlock {
        "retry_join" retry_join: Vec<String>,
    }

    /// The client part.
    pub(crate) struct ClientBlock {
        "enabled" enabled: Option<bool>,
        "servers" servers: Vec<String>,
        "node_class" node_class: String,
        "node_pool" node_pool: String,
        "meta" meta: StringMap,
        "raw_exec" raw_exec: Option<bool>,
        "host_namespaces" host_namespaces: Option<bool>,
        "allow_caps" allow_caps: Option<Vec<String>>,
        "cni_path" cni_path: String,
        "cni_config_dir" cni_config_dir: String,
        "bridge_network_subnet_ipv6" bridge_network_subnet_ipv6: String,
        "bridge_network_isolate_namespaces" bridge_network_isolate_namespaces: Option<bool>,
        "cdi_spec_dirs" cdi_spec_dirs: Option<Vec<String>>,
        "advertise_ip" advertise_ip: String,
        "cgroup_parent" cgroup_parent: String,
        "bridge_network_name" bridge_network_name: String,
        "bridge_network_subnet" bridge_network_subnet: String,
        "bridge_network_hairpin_mode" bridge_network_hairpin_mode: Option<bool>,
        "netns_dir" netns_dir: String,
        "cpu_total_compute" cpu_total_compute: Option<i64>,
        "memory_total_mb" memory_total_mb: Option<i64>,
        "disk_total_mb" disk_total_mb: Option<i64>,
        "min_dynamic_port" min_dynamic_port: Option<u16>,
        "max_dynamic_port" max_dynamic_port: Option<u16>,
        "reserved" reserved: ReservedBlock,
        "images" images: ImagesBlock,
        "artifact" artifact: ArtifactBlock,
        "nix" nix: NixBlock,
        "host_network" host_networks: BTreeMap<String, HostNetworkBlock>,
        "bind_wildcard_default_host_network" bind_wildcard_default_host_network: Option<bool>,
        "host_volume" host_volumes: BTreeMap<String, HostVolumeBlock>,
        "driver" drivers: BTreeMap<String, DriverBlock>,
        "drain_on_shutdown" drain_on_shutdown: Option<DrainOnShutdownBlock>,
        "log_forward" log_forward: BTreeMap<String, LogForwardBlock>,
        "gc_disk_usage_threshold" gc_disk_usage_threshold: Option<u8>,
        "max_kill_timeout" max_kill_timeout: Option<Nanos>,
        "chroot_env" chroot_env: BTreeMap<String, String>,
        "host_volumes_dir" host_volumes_dir: String,
        "host_volume_plugin_dir" host_volume_plugin_dir: String,
    }

    /// What becomes of a node's work when its machine goes down.
    pub(crate) struct DrainOnShutdownBlock {
        "deadline" deadline: Option<Nanos>,
        "force" force: Option<bool>,
        "ignore_system_jobs" ignore_system_jobs: Option<bool>,
    }

    /// Where logs of tasks are sent. Each type has some of the keys.
    pub(crate) struct LogForwardBlock {
        "type" kind: String,
        "labels" labels: BTreeMap<String, String>,
        "path" path: String,
        "max_files" max_files: Option<u32>,
        "max_file_size" max_file_size: Option<u64>,
        "address" address: String,
        "headers" headers: BTreeMap<String, String>,
        "token_file" token_file: String,
        "username" username: String,
        "password_file" password_file: String,
        "ca_cert" ca_cert: String,
        "batch_size" batch_size: String,
        "batch_wait" batch_wait: Option<Nanos>,
    }

    /// A driver of the operator's.
    pub(crate) struct DriverBlock {
        "socket" socket: String,
    }

    /// A named address of the node on which jobs can publish ports.
    pub(crate) struct HostNetworkBlock {
        "cidr" cidr: String,
        "interface" interface: String,
        "reserved_ports" reserved_ports: String,
    }

    /// A folder that jobs may ask for.
    pub(crate) struct HostVolumeBlock {
        "path" path: String,
        "read_only" read_only: Option<bool>,
    }

    /// What tasks have downloaded for them.
    pub(crate) struct ArtifactBlock {
        "http_read_timeout" http_read_timeout: Option<Nanos>,
        "http_max_size" http_max_size: String,
        "s3_timeout" s3_timeout: Option<Nanos>,
        "git_timeout" git_timeout: Option<Nanos>,
        "decompression_file_count_limit" decompression_file_count_limit: Option<u64>,
        "decompression_size_limit" decompression_size_limit: String,
        "file_folders" file_folders: Vec<String>,
    }

    /// Packages of Nix.
    pub(crate) struct NixBlock {
        "trust_nodes" trust_nodes: Option<bool>,
    }

    /// Images of containers.
    pub(crate) struct ImagesBlock {
        "gc_delay" gc_delay: Option<Nanos>,
        "max_mb" max_mb: Option<u64>,
        "sources" sources: Option<Vec<String>>,
        "host_paths" host_paths: Option<bool>,
        "privileged" privileged: Option<bool>,
        "allow_caps" allow_caps: Option<Vec<String>>,
        "allow_runtimes" allow_runtimes: Vec<String>,
        "allow_unconfined" allow_unconfined: Option<bool>,
        "auth_config" auth_config: String,
        "auth_helper" auth_helper: String,
        "registry" registry: BTreeMap<String, RegistryBlock>,
    }

    /// A registry.
    pub(crate) struct RegistryBlock {
        "mirrors" mirrors: Vec<String>,
        "insecure" insecure: Option<bool>,
        "ca_cert" ca_cert: String,
        "username" username: String,
        "password_file" password_file: String,
    }

    /// What a client keeps for itself.
    pub(crate) struct ReservedBlock {
        "cpu" cpu: u64,
        "cores" cores: String,
        "memory" memory: u64,
        "disk" disk: u64,
        "reserved_ports" reserved_ports: String,
    }

    /// A driver's settings.
    pub(crate) struct PluginBlock {
        "config" config: PluginConfig,
    }

    /// What drivers can be told.
    pub(crate) struct PluginConfig {
        "enabled" enabled: Option<bool>,
    }
}

/// Blocks that other agents of this configuration language have, and floe not yet.
pub(super) const NOT_YET: &[&str] = &[
    "audit",
    "disable_update_check",
    "enable_debug",
    "enable_syslog",
    "leave_on_interrupt",
    "leave_on_terminate",
    "limits",
    "log_file",
    "plugin_dir",
    "reporting",
    "rpc",
    "sentinel",
    "telemetry",
    "ui",
];

/// Keys of blocks that floe has otherwise.
pub(super) const KEYS_NOT_YET: &[&str] = &[
    "acl.policy_ttl",
    "acl.replication_token",
    "acl.role_ttl",
    "acl.token_max_expiration_ttl",
    "acl.token_min_expiration_ttl",
    "acl.token_ttl",
    "addresses.rpc",
    "addresses.serf",
    "advertise.http",
    "advertise.serf",
    "autopilot.disable_upgrade_migration",
    "autopilot.enable_custom_upgrades",
    "autopilot.enable_redundancy_zones",
    "client.artifact.disable_artifact_inspection",
    "client.artifact.disable_filesystem_isolation",
    "client.artifact.filesystem_isolation_extra_paths",
    "client.artifact.gcs_timeout",
    "client.artifact.hg_timeout",
    "client.artifact.set_environment_variables",
    "consul.auth",
    "consul.auto_advertise",
    "consul.ca_path",
    "consul.checks_use_advertise",
    "consul.client_auto_join",
    "consul.client_service_name",
    "consul.grpc_address",
    "consul.grpc_ca_file",
    "consul.namespace",
    "consul.server_auto_join",
    "consul.server_service_name",
    "consul.service_auth_method",
    "consul.service_identity",
    "consul.share_ssl",
    "consul.tags",
    "consul.task_auth_method",
    "consul.task_identity",
    "consul.timeout",
    "consul.verify_ssl",
    "server.root_key_gc_interval",
    "snapshot.aws_storage.s3_enable_kms",
    "snapshot.aws_storage.s3_kms_key",
    "snapshot.aws_storage.s3_server_side_encryption",
    "snapshot.aws_storage.s3_static_snapshot_name",
    "snapshot.azure_blob_storage",
    "snapshot.google_storage",
    "snapshot.s3",
    "snapshot.stale",
    "tls.ca_file",
    "tls.verify_https_client",
    "tls.verify_server_hostname",
    "vault.ca_path",
    "vault.create_from_role",
    "vault.default_identity",
    "vault.jwt_auth_backend_path",
    "vault.tls_skip_verify",
];

/// What the files say together, the later ones over the earlier.
pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<ConfigFile> {
    let mut merged = Value::Object(serde_json::Map::new());
    for path in paths {
        for file in files_of(path)? {
            merge(&mut merged, read_file(&file)?);
        }
    }
    let decoded = wire::from_value::<ConfigFile>(merged).context("agent configuration")?;
    refuse_unknown(&decoded.unknown)?;
    Ok(decoded.value)
}

pub(super) fn refuse_unknown(unknown: &[String]) -> anyhow::Result<()> {
    let Some(first) = unknown.first() else { return Ok(()) };
    let top = first.split(['.', ' ', '[']).next().unwrap_or(first);
    if let Some(instead) = snapshot::key_in_the_open(first).or_else(|| stores::instead_of(first)) {
        bail!("agent configuration: {instead}");
    }
    // What it resembles may stand behind it.
    let key = first.split(' ').next().unwrap_or(first);
    if NOT_YET.contains(&top) || KEYS_NOT_YET.contains(&key) {
        bail!("agent configuration: not supported yet: {key}");
    }
    bail!("agent configuration: unknown key {first}")
}

/// The configuration files that a path names: itself, or the `.hcl` and `.json` files of a folder in order of name.
fn files_of(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let wanted = |p: &Path| p.extension().is_some_and(|e| e == "hcl" || e == "json");
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path).with_context(|| format!("read configuration directory {}", path.display()))?;
    let mut files: Vec<PathBuf> = entries.filter_map(|e| Some(e.ok()?.path())).filter(|p| p.is_file() && wanted(p)).collect();
    files.sort();
    if files.is_empty() {
        bail!("configuration directory {} has no .hcl or .json file", path.display());
    }
    Ok(files)
}

fn read_file(path: &Path) -> anyhow::Result<Value> {
    let what = || format!("configuration file {}", path.display());
    let bytes = crate::files::read_bounded(path, MAX_FILE_BYTES).with_context(what)?;
    let text = String::from_utf8(bytes).with_context(what)?;
    if path.extension().is_some_and(|e| e == "json") {
        return serde_json::from_str(&text).with_context(what);
    }
    hcl::from_str(&text).with_context(what)
}

/// Lays `over` on `base`: objects key by key, everything else as a whole.
fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, over) => *base = over,
    }
}
