//! The blocks and keys of the configuration.

use floe_model::{Nanos, StringMap, wire};
use serde_json::Value;
use std::collections::BTreeMap;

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
        "host_secret_file" host_secret_file: String,
        "tls" tls: TlsBlock,
        "acl" acl: AclBlock,
        "audit" audit: AuditBlock,
        "ui" ui: UiBlock,
        "telemetry" telemetry: TelemetryBlock,
        "advertise" advertise: AdvertiseBlock,
        "addresses" addresses: AddressesBlock,
        "ports" ports: PortsBlock,
        "autopilot" autopilot: AutopilotBlock,
        "keyring" keyring: BTreeMap<String, Value>,
        "snapshot" snapshot: SnapshotBlock,
        "backup" backup: super::backup::BackupBlock,
        "notifications" notifications: super::notifications::NotificationsBlock,
        "server" server: ServerBlock,
        "client" client: ClientBlock,
        "plugin" plugin: BTreeMap<String, PluginBlock>,
        "vault" vault: Option<VaultBlock>,
        "consul" consul: Option<ConsulBlock>,
        "autoscaler" autoscaler: Option<AutoscalerBlock>,
        "floating_ip" floating_ip: Option<super::floating_ip::FloatingIpBlock>,
    }

    /// The built-in autoscaler.
    pub(crate) struct AutoscalerBlock {
        "enabled" enabled: Option<bool>,
        "prometheus" prometheus: Option<PrometheusBlock>,
        "hcloud" hcloud: Option<super::pool_scaling::HcloudBlock>,
        "scaling" scaling: BTreeMap<String, super::pool_scaling::PoolScalingBlock>,
    }

    /// The Prometheus server that scaling policies query.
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

    /// The identity with which tasks log in to Vault, unless they declare their own.
    pub(crate) struct VaultIdentityBlock {
        "aud" aud: Vec<String>,
        "ttl" ttl: Option<Nanos>,
        "env" env: bool,
        "file" file: bool,
        "extra_claims" extra_claims: StringMap,
    }

    /// The Vault server that tasks log in to and that templates read from.
    pub(crate) struct VaultBlock {
        "enabled" enabled: Option<bool>,
        "address" address: String,
        "namespace" namespace: String,
        "jwt_auth_backend_path" jwt_auth_backend_path: String,
        "create_from_role" create_from_role: String,
        "default_identity" default_identity: Option<VaultIdentityBlock>,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
        "tls_server_name" tls_server_name: String,
        "paths" paths: Option<Vec<String>>,
        "poll_interval" poll_interval: Option<Nanos>,
    }

    /// The Consul agent that templates read from.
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

    /// Autopilot: server health, voter promotion and dead server cleanup.
    pub(crate) struct AutopilotBlock {
        "cleanup_dead_servers" cleanup_dead_servers: Option<bool>,
        "last_contact_threshold" last_contact_threshold: Option<Nanos>,
        "max_trailing_logs" max_trailing_logs: Option<u64>,
        "min_quorum" min_quorum: Option<u16>,
        "server_stabilization_time" server_stabilization_time: Option<Nanos>,
        "dead_server_timeout" dead_server_timeout: Option<Nanos>,
    }

    /// Scheduled snapshots, taken by the leader.
    pub(crate) struct SnapshotBlock {
        "interval" interval: Option<Nanos>,
        "retain" retain: Option<u16>,
        "prefix" prefix: String,
        "local_storage" local_storage: LocalStorageBlock,
        "aws_storage" aws_storage: AwsStorageBlock,
    }

    /// A local directory for snapshots.
    pub(crate) struct LocalStorageBlock {
        "path" path: String,
    }

    /// An S3-compatible bucket for snapshots. Credentials are read from files.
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

    /// TLS for RPC and for the HTTP API.
    pub(crate) struct TlsBlock {
        "rpc" rpc: Option<bool>,
        "http" http: Option<bool>,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
    }

    /// Bind addresses in addition to loopback.
    pub(crate) struct AddressesBlock {
        "http" http: String,
        "federation" federation: String,
    }

    /// Access control.
    pub(crate) struct AclBlock {
        "enabled" enabled: Option<bool>,
        "open_bootstrap" open_bootstrap: Option<bool>,
    }

    /// The web UI.
    pub(crate) struct UiBlock {
        "enabled" enabled: Option<bool>,
    }

    /// The audit log.
    pub(crate) struct AuditBlock {
        "enabled" enabled: Option<bool>,
        "path" path: String,
        "max_file_size" max_file_size: Option<u32>,
        "max_files" max_files: Option<u32>,
    }

    /// Settings for `/v1/metrics`.
    pub(crate) struct TelemetryBlock {
        "publish_allocation_metrics" publish_allocation_metrics: Option<bool>,
    }

    /// The addresses that this agent advertises.
    pub(crate) struct AdvertiseBlock {
        "rpc" rpc: String,
        "federation" federation: String,
    }

    /// Ports to listen on; zero lets the kernel choose.
    pub(crate) struct PortsBlock {
        "http" http: Option<u16>,
        "rpc" rpc: Option<u16>,
        "federation" federation: Option<u16>,
    }

    /// Server settings.
    pub(crate) struct ServerBlock {
        "enabled" enabled: Option<bool>,
        "cluster_name" cluster_name: String,
        "bootstrap_expect" bootstrap_expect: Option<u16>,
        "bootstrap_secret_file" bootstrap_secret_file: String,
        "hosts" hosts: StringMap,
        "ingress_nodes" ingress_nodes: Option<Vec<String>>,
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
        "failed_alloc_gc_threshold" failed_alloc_gc_threshold: Option<Nanos>,
        "node_gc_threshold" node_gc_threshold: Option<Nanos>,
        "deployment_gc_threshold" deployment_gc_threshold: Option<Nanos>,
        "upload_gc_threshold" upload_gc_threshold: Option<Nanos>,
        "root_key_rotation_threshold" root_key_rotation_threshold: Option<Nanos>,
        "root_key_gc_threshold" root_key_gc_threshold: Option<Nanos>,
        "oidc_issuer" oidc_issuer: String,
        "authoritative_region" authoritative_region: String,
        "federation" federation: super::federation::FederationBlock,
    }

    /// An alternative location for `server.retry_join`.
    pub(crate) struct ServerJoinBlock {
        "retry_join" retry_join: Vec<String>,
    }

    /// Client settings.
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
        "ipv6_defaults" ipv6_defaults: Option<bool>,
        "reported_version" reported_version: Option<String>,
        "bridge_network_mtu" bridge_network_mtu: Option<u32>,
        "bridge_network_isolate_namespaces" bridge_network_isolate_namespaces: Option<bool>,
        "cdi_spec_dirs" cdi_spec_dirs: Option<Vec<String>>,
        "advertise_ip" advertise_ip: String,
        "cgroup_parent" cgroup_parent: String,
        "bridge_network_name" bridge_network_name: String,
        "bridge_network_subnet" bridge_network_subnet: String,
        "bridge_network_hairpin_mode" bridge_network_hairpin_mode: Option<bool>,
        "netns_dir" netns_dir: String,
        "allow_32_bit" allow_32_bit: Option<bool>,
        "cpu_total_compute" cpu_total_compute: Option<i64>,
        "memory_total_mb" memory_total_mb: Option<i64>,
        "disk_total_mb" disk_total_mb: Option<i64>,
        "min_dynamic_port" min_dynamic_port: Option<u16>,
        "max_dynamic_port" max_dynamic_port: Option<u16>,
        "reserved" reserved: ReservedBlock,
        "images" images: ImagesBlock,
        "artifact" artifact: ArtifactBlock,
        "nix" nix: NixBlock,
        "dns" dns: DnsBlock,
        "consul_api" consul_api: ConsulApiBlock,
        "allow_drivers" allow_drivers: Vec<String>,
        "deny_drivers" deny_drivers: Vec<String>,
        "service_subnet" service_subnet: String,
        "ingress" ingress: IngressBlock,
        "host_network" host_networks: BTreeMap<String, HostNetworkBlock>,
        "bind_wildcard_default_host_network" bind_wildcard_default_host_network: Option<bool>,
        "host_volume" host_volumes: BTreeMap<String, HostVolumeBlock>,
        "driver" drivers: BTreeMap<String, DriverBlock>,
        "drain_on_shutdown" drain_on_shutdown: Option<DrainOnShutdownBlock>,
        "log_forward" log_forward: BTreeMap<String, LogForwardBlock>,
        "gc_disk_usage_threshold" gc_disk_usage_threshold: Option<u8>,
        "gc_max_allocs" gc_max_allocs: Option<i64>,
        "max_kill_timeout" max_kill_timeout: Option<Nanos>,
        "chroot_env" chroot_env: BTreeMap<String, String>,
        "host_volumes_dir" host_volumes_dir: String,
        "host_volume_plugin_dir" host_volume_plugin_dir: String,
    }

    /// HTTPS ingress through a Caddy proxy on this node.
    pub(crate) struct IngressBlock {
        "directory" directory: String,
        "spool_directory" spool_directory: String,
        "http_port" http_port: Option<u16>,
        "https_port" https_port: Option<u16>,
        "email" email: String,
        "acme_directory" acme_directory: String,
        "acme_ca_file" acme_ca_file: String,
        "renew_interval" renew_interval: Option<Nanos>,
        "dns_provider" dns_provider: BTreeMap<String, String>,
        "trusted_proxies" trusted_proxies: Vec<String>,
        "proxy_protocol" proxy_protocol: Vec<String>,
        "reserve_ports" reserve_ports: Option<bool>,
        "request_log" request_log: Option<bool>,
        "count_requests" count_requests: Option<bool>,
        "probe_instances" probe_instances: Option<bool>,
        "error_pages" error_pages: Option<bool>,
    }

    /// Consul's catalog API, for this machine and its tasks.
    pub(crate) struct ConsulApiBlock {
        "enabled" enabled: Option<bool>,
        "port" port: Option<u16>,
        "all_namespaces" all_namespaces: Option<bool>,
    }

    /// The node's DNS server.
    pub(crate) struct DnsBlock {
        "enabled" enabled: Option<bool>,
        "upstreams" upstreams: Vec<String>,
        "host_address" host_address: String,
        "consul_address" consul_address: String,
    }

    /// The drain that starts when the machine shuts down.
    pub(crate) struct DrainOnShutdownBlock {
        "deadline" deadline: Option<Nanos>,
        "force" force: Option<bool>,
        "ignore_system_jobs" ignore_system_jobs: Option<bool>,
    }

    /// A destination for task logs. Each type uses a subset of the keys.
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

    /// An external task driver.
    pub(crate) struct DriverBlock {
        "socket" socket: String,
    }

    /// A named address of the node on which jobs can publish ports.
    pub(crate) struct HostNetworkBlock {
        "cidr" cidr: String,
        "interface" interface: String,
        "reserved_ports" reserved_ports: String,
    }

    /// A host directory that jobs may mount.
    pub(crate) struct HostVolumeBlock {
        "path" path: String,
        "read_only" read_only: Option<bool>,
        "shared" shared: Option<bool>,
    }

    /// Artifact downloads.
    pub(crate) struct ArtifactBlock {
        "http_read_timeout" http_read_timeout: Option<Nanos>,
        "http_max_size" http_max_size: String,
        "s3_timeout" s3_timeout: Option<Nanos>,
        "git_timeout" git_timeout: Option<Nanos>,
        "decompression_file_count_limit" decompression_file_count_limit: Option<u64>,
        "decompression_size_limit" decompression_size_limit: String,
        "file_folders" file_folders: Vec<String>,
    }

    /// Nix packages.
    pub(crate) struct NixBlock {
        "trust_nodes" trust_nodes: Option<bool>,
    }

    /// Container images.
    pub(crate) struct ImagesBlock {
        "gc_delay" gc_delay: Option<Nanos>,
        "max_mb" max_mb: Option<u64>,
        "sources" sources: Option<Vec<String>>,
        "host_paths" host_paths: Option<bool>,
        "privileged" privileged: Option<bool>,
        "allow_caps" allow_caps: Option<Vec<String>>,
        "allow_runtimes" allow_runtimes: Vec<String>,
        "allow_unconfined" allow_unconfined: Option<bool>,
        "allow_network_volumes" allow_network_volumes: Option<bool>,
        "allow_low_ports" allow_low_ports: Option<bool>,
        "allow_setuid" allow_setuid: Option<bool>,
        "auth_config" auth_config: String,
        "auth_helper" auth_helper: String,
        "registry" registry: BTreeMap<String, RegistryBlock>,
    }

    /// A container registry.
    pub(crate) struct RegistryBlock {
        "mirrors" mirrors: Vec<String>,
        "insecure" insecure: Option<bool>,
        "ca_cert" ca_cert: String,
        "username" username: String,
        "password_file" password_file: String,
    }

    /// Resources withheld from scheduling.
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

    /// The `config` block of a plugin.
    pub(crate) struct PluginConfig {
        "enabled" enabled: Option<bool>,
    }
}
