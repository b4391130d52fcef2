//! Agent configuration, from flags, HCL or JSON files, and defaults. Unknown keys are rejected.

mod address;
mod api;
mod artifacts;
mod audit;
mod autoscaler;
mod backup;
mod bootstrap;
mod check;
mod consul_api;
mod containers;
mod decode;
mod dev_key;
mod diagnostics;
mod dns;
mod document;
mod drivers;
mod durations;
mod federation;
mod file;
mod floating_ip;
mod host_networks;
mod images;
mod ingress;
mod keyring;
mod logs;
mod nomad;
mod notifications;
mod pool_scaling;
mod snapshot;
mod stores;
mod volumes;
mod workload_identity;

use super::logging::check_level;
use crate::args::AgentArgs;
use address::Machine;
use anyhow::{Context, bail};
pub(crate) use api::{Api, ApiTls};
pub(crate) use file::ConfigFile;
use file::{
    ArtifactBlock, AutopilotBlock, AutoscalerBlock, AwsStorageBlock, ClientBlock, ConsulBlock, DriverBlock, HostVolumeBlock, ImagesBlock,
    LogForwardBlock, RegistryBlock, ServerBlock, SnapshotBlock, VaultBlock,
};
use floe_api::types::DrainSpec;
use floe_consensus::Timings;
use floe_control::{autopilot, garbage::Thresholds, heartbeat::Timing, keyring as root_keys};
use floe_keyring::{KekConfig, Keks};
use floe_model::Nanos;
use floe_network::{NetworkConfig, Subnet};
use floe_pki::{BootstrapSecret, HostSecret, Role};
use floe_server::SnapshotConfig;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

/// Maximum size of a join token file.
const MAX_TOKEN_BYTES: usize = 4096;
/// Default for `client.drain_on_shutdown.deadline`.
const DEFAULT_DRAIN_DEADLINE: Nanos = Nanos::from_mins(10);

/// What happens to tasks when the agent stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownMode {
    /// Tasks keep running, and the next agent reattaches to them.
    KeepTasks,
    /// Tasks stop with the agent, and all state is removed.
    StopTasks,
}

/// The fully resolved agent configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Settings that are accepted but have no effect.
    pub warnings: Vec<String>,
    /// The region name.
    pub region: String,
    pub(crate) authoritative_region: Option<String>,
    pub(crate) federation_address: floe_server::FederationAddress,
    /// The regions that this server links with by their shared secrets.
    pub(crate) peers: BTreeMap<String, floe_server::DeclaredPeer>,
    pub(crate) datacenter: String,
    /// The node name.
    pub name: String,
    /// `None` for a temporary directory.
    pub data_dir: Option<PathBuf>,
    /// The name of the temporary data directory.
    pub temp_dir_name: &'static str,
    /// The bind address of the RPC port.
    pub bind: IpAddr,
    /// The loopback address of the HTTP API.
    pub(crate) http_bind: IpAddr,
    /// Remote access to the HTTP API, if enabled.
    pub(crate) api: Option<Api>,
    /// The advertised RPC address, with or without a port. `None` advertises the bound address.
    pub(crate) advertise_rpc: Option<String>,
    /// Whether RPC uses mutual TLS.
    pub tls: bool,
    /// Whether ACLs are enforced.
    pub(crate) acl: bool,
    /// Whether the first management token may be created without a token.
    pub(crate) open_bootstrap: bool,
    /// Whether the metrics of jobs and allocations may be read without a token.
    pub(crate) public_workload_metrics: bool,
    pub(crate) audit: Option<floe_server::AuditConfig>,
    pub(crate) join_token: Option<String>,
    pub(crate) join_token_file: Option<PathBuf>,
    /// The number of servers that bootstrap the cluster together.
    pub(crate) bootstrap_expect: u16,
    /// The secret shared by the initial servers.
    pub(crate) bootstrap_secret: Option<BootstrapSecret>,
    /// Lets this machine join without a token.
    pub(crate) host_secret: Option<HostSecret>,
    /// The hosts that this server admits with their host secrets.
    pub(crate) hosts: BTreeMap<String, Role>,
    /// The key-encryption keys that wrap the root keys.
    pub(crate) keks: Vec<KekConfig>,
    /// Started by `-dev` or `floe up`.
    pub(crate) is_dev: bool,
    /// Servers to join, as `host:port`.
    pub(crate) retry_join: Vec<String>,
    /// The port of the HTTP API.
    pub http_port: u16,
    /// The RPC port.
    pub rpc_port: u16,
    pub(crate) log_level: String,
    pub(crate) log_json: bool,
    /// Whether the server is enabled.
    pub server: bool,
    pub(crate) client: bool,
    pub(crate) file: ConfigFile,
    /// The bridge network.
    pub network: NetworkConfig,
    /// What happens to tasks when the agent stops.
    pub shutdown_mode: ShutdownMode,
    pub(crate) raw_exec: bool,
    pub(crate) host_namespaces: bool,
    pub(crate) containers: floe_client::ContainerPolicy,
    pub(crate) cni: floe_client::CniSettings,
    pub(crate) dns: Option<floe_client::DnsSettings>,
    pub(crate) ingress: Option<floe_client::IngressSettings>,
    pub(crate) images: floe_client::ImageSettings,
    pub(crate) artifacts: floe_client::ArtifactSettings,
    /// Task drivers supplied by the operator.
    pub(crate) external_drivers: Vec<floe_runtime::ExternalDriver>,
    pub(crate) host_volumes: BTreeMap<String, floe_client::HostVolume>,
    pub(crate) host_networks: floe_client::HostNetworks,
    /// Destinations for task logs.
    pub(crate) log_forwarders: BTreeMap<String, floe_client::LogForwarder>,
    /// The servers' settings for workload identities.
    pub(crate) issuer: floe_model::identity::Issuer,
    /// How tasks log in to Vault.
    pub(crate) vault_login: floe_client::VaultLogin,
    /// External stores (Vault, Consul) that templates read.
    pub(crate) stores: BTreeMap<floe_client::Store, floe_client::StoreSettings>,
    /// `None` if the built-in autoscaler is disabled.
    pub(crate) autoscaler: Option<floe_server::AutoscalerConfig>,
    /// The floating IP that the leader assigns.
    pub(crate) floating_ip: Option<floe_server::floating_ip::FloatingIpConfig>,
    pub(crate) notifications: floe_server::NotificationConfig,
    /// The directory for dynamic host volumes.
    pub(crate) host_volumes_dir: Option<PathBuf>,
    /// The directory of the plugins that create dynamic host volumes.
    pub(crate) host_volume_plugin_dir: Option<PathBuf>,
}

impl AgentConfig {
    /// Reads the files and flags, and resolves their addresses against this machine's interfaces.
    pub fn load(args: &AgentArgs) -> anyhow::Result<Self> {
        Self::read(args, &Machine::Local)
    }

    /// Validates files and flags that may be meant for another machine, so addresses are not resolved.
    pub(crate) fn check(args: &AgentArgs) -> anyhow::Result<()> {
        Self::read(args, &Machine::Other).map(|config| config.warnings.iter().for_each(|warning| crate::print_warning(warning)))
    }

    fn read(args: &AgentArgs, machine: &Machine) -> anyhow::Result<Self> {
        let (file, mut findings) = decode::decode(document::read(&args.config)?);
        let Some(file) = file else { return Err(diagnostics::error(findings.problems)) };
        match Self::resolve(args, file.clone(), machine).and_then(consul_api::check) {
            Ok(mut config) if findings.problems.is_empty() => {
                config.warnings = findings.warnings.into_iter().chain(diagnostics::warnings(&config)).collect();
                Ok(config)
            }
            result => {
                findings
                    .problems
                    .extend(result.err().into_iter().chain(diagnostics::block_problems(&file)).map(|error| format!("{error:#}")));
                Err(diagnostics::error(findings.problems))
            }
        }
    }

    fn resolve(args: &AgentArgs, file: ConfigFile, machine: &Machine) -> anyhow::Result<Self> {
        let mut file = ConfigFile { client: ClientBlock { servers: servers(args, &file), ..file.client }, ..file };
        let server = args.dev || args.server || file.server.enabled == Some(true);
        let client = args.dev || args.client || file.client.enabled == Some(true);
        if !server && !client {
            bail!(
                "neither server nor client is enabled: use -dev, or enable one in a configuration file (server {{ enabled = true }}, \
                 client {{ enabled = true }})"
            );
        }
        bootstrap::check(&file.server)?;
        check::server(&file.server)?;
        check::autopilot(&file.autopilot, &timings(&file.server))?;
        snapshot::check(&file.snapshot, server, &file.backup.repository)?;
        if !server && file.client.servers.is_empty() {
            bail!("client.servers is missing: set the RPC address (host:port) of one or more servers");
        }
        backup::repository(&file.backup, std::path::Path::new("/"))?;
        backup::archive(&file.backup)?;
        let data_dir = data_dir(args, &file)?;
        let bind = machine.address("bind address", &flag_or_file(&args.bind, &file.bind_addr, "127.0.0.1"))?;
        // The advertised address may be a host name, and may have a different port.
        file.advertise.rpc = advertised_rpc(&file.advertise.rpc, bind, machine)?;
        if !file.client.advertise_ip.is_empty() {
            file.client.advertise_ip = machine.address("client.advertise_ip", &file.client.advertise_ip)?.to_string();
        }
        let (tls, acl) = tls_and_acl(args, &file, bind)?;
        let api = api::configured(&file, machine, (acl, server))?;
        let retry_join = [&args.retry_join, &file.server.retry_join, &file.server.server_join.retry_join].into_iter().flatten();
        let log_level = flag_or_file(&args.log_level, &file.log_level, "info");
        check_level(&log_level)?;
        check::client(&file.client)?;
        let join_token_file = args.join_token_file.clone().or_else(|| Some(PathBuf::from(&file.join_token_file)));
        let join_token_file = join_token_file.filter(|path| !path.as_os_str().is_empty());
        let region = flag_or_file(&None, &file.region, floe_model::ids::DEFAULT_REGION);
        Ok(Self {
            authoritative_region: federation::authoritative_region(&file, &region)?,
            federation_address: federation::address(&file, bind, machine)?,
            peers: federation::peers(&file, &region, (server, tls))?,
            region,
            datacenter: flag_or_file(&args.dc, &file.datacenter, "dc1"),
            name: flag_or_file(&args.node, &file.name, &host_name()),
            network: network(&file.client)?,
            images: images::settings(&file.client.images)?,
            artifacts: artifacts::settings(&file.client.artifact)?,
            external_drivers: drivers::configured(&file.client.drivers)?,
            host_networks: host_networks::configured(&file.client)?,
            host_volumes: volumes::configured(&file.client.host_volumes)?,
            log_forwarders: logs::forwarders(&file.client.log_forward)?,
            issuer: workload_identity::issuer(&file)?,
            vault_login: workload_identity::vault_login(&file)?,
            stores: stores::configured(file.vault.as_ref(), file.consul.as_ref(), client)?,
            autoscaler: autoscaler::configured(file.autoscaler.as_ref(), server)?,
            floating_ip: floating_ip::configured(file.floating_ip.as_ref(), server)?,
            notifications: notifications::configured(&file.notifications, &file.server.cluster_name, server)?,
            host_volumes_dir: volumes::dynamic_dir(&file.client.host_volumes_dir, data_dir.as_deref())?,
            host_volume_plugin_dir: volumes::optional_dir("client.host_volume_plugin_dir", &file.client.host_volume_plugin_dir)?,
            http_port: file.ports.http.unwrap_or(floe_api::HTTP_PORT),
            rpc_port: file.ports.rpc.unwrap_or(floe_api::RPC_PORT),
            log_level,
            log_json: args.log_json || file.log_json,
            shutdown_mode: if args.dev && data_dir.is_none() { ShutdownMode::StopTasks } else { ShutdownMode::KeepTasks },
            data_dir,
            http_bind: if bind.is_loopback() { bind } else { IpAddr::V4(std::net::Ipv4Addr::LOCALHOST) },
            advertise_rpc: Some(file.advertise.rpc.clone()).filter(|a| !a.is_empty()),
            tls,
            acl,
            open_bootstrap: file.acl.open_bootstrap.unwrap_or(args.dev && api.is_none()),
            public_workload_metrics: file.telemetry.publish_allocation_metrics == Some(true),
            audit: audit::configured(&file.audit)?,
            api,
            join_token: join_token_file.as_deref().map(join_token).transpose()?.flatten(),
            join_token_file,
            bootstrap_expect: file.server.bootstrap_expect.unwrap_or(1),
            bootstrap_secret: bootstrap::secret(&file.server)?,
            host_secret: bootstrap::read_secret("host secret", &file.host_secret_file)?,
            hosts: bootstrap::hosts(&file.server)?,
            keks: keyring::configs(&file.keyring, server)?,
            retry_join: retry_join.map(|address| with_port(address)).collect(),
            is_dev: args.dev,
            warnings: Vec::new(),
            temp_dir_name: "floe-dev",
            bind,
            server,
            client,
            raw_exec: file.client.raw_exec.or_else(|| file.plugin.get("raw_exec").and_then(|p| p.config.enabled)).unwrap_or(args.dev),
            host_namespaces: file.client.host_namespaces.unwrap_or(false),
            containers: containers::policy(&file.client)?,
            cni: containers::cni(&file.client)?,
            dns: dns::configured(&file.client.dns, file.consul.is_some())?,
            ingress: ingress::configured(&file.client)?,
            file,
        })
    }

    /// Whether the agent serves the web UI.
    pub fn has_ui(&self) -> bool {
        self.file.ui.enabled != Some(false)
    }

    /// The HTTPS port of an ingress node.
    pub fn ingress_port(&self) -> Option<u16> {
        self.ingress.as_ref().map(|ingress| ingress.proxy.https_port)
    }

    /// Overrides `client.cgroup_parent`.
    pub fn set_cgroup_parent(&mut self, name: &str) {
        name.clone_into(&mut self.file.client.cgroup_parent);
    }

    /// The advertised address of the RPC port that listens on `bound`.
    pub fn advertised(&self, bound: SocketAddr) -> String {
        match &self.advertise_rpc {
            None => bound.to_string(),
            Some(address) => match address.parse::<IpAddr>() {
                Ok(ip) => SocketAddr::new(ip, bound.port()).to_string(),
                Err(_) if address.contains(':') => address.clone(),
                Err(_) => format!("{address}:{}", bound.port()),
            },
        }
    }

    /// Raft timings.
    pub(crate) fn timings(&self) -> Timings {
        timings(&self.file.server)
    }

    /// Node heartbeat timings, which decide when a node is marked down.
    pub(crate) fn heartbeat(&self) -> Timing {
        let default = Timing::default();
        let server = &self.file.server;
        Timing {
            min_ttl: server.min_heartbeat_ttl.unwrap_or(default.min_ttl),
            grace: server.heartbeat_grace.unwrap_or(default.grace),
            restart_grace: server.restart_grace.unwrap_or(default.restart_grace),
        }
    }

    /// Autopilot settings: when a new server becomes a voter, and when a dead one is removed.
    pub(crate) fn autopilot(&self) -> autopilot::Config {
        let (default, block) = (autopilot::Config::default(), &self.file.autopilot);
        // The last contact time only advances with each Raft heartbeat.
        let contact = default.last_contact_threshold.max(Nanos::from_std(2 * self.timings().heartbeat));
        autopilot::Config {
            cleanup_dead_servers: block.cleanup_dead_servers.unwrap_or(default.cleanup_dead_servers),
            last_contact_threshold: block.last_contact_threshold.unwrap_or(contact),
            max_trailing_logs: block.max_trailing_logs.unwrap_or(default.max_trailing_logs),
            min_quorum: block.min_quorum.map_or(default.min_quorum, usize::from),
            server_stabilization_time: block.server_stabilization_time.unwrap_or(default.server_stabilization_time),
            dead_after: block.dead_server_timeout.unwrap_or(default.dead_after),
        }
    }

    /// The store of archives, if one is configured. Its settings were validated when they were loaded.
    pub(crate) fn archive_store(&self) -> Option<floe_client::ArchiveStore> {
        backup::archive(&self.file.backup).ok().flatten()
    }

    /// The restic repository, if one is configured. Its settings were validated when they were loaded.
    pub(crate) fn backup_repository(&self, data_dir: &std::path::Path) -> Option<floe_restic::Repository> {
        let data_dir = std::fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        backup::repository(&self.file.backup, &data_dir).ok().flatten()
    }

    /// The schedule and targets of the leader's snapshots, if enabled.
    pub(crate) fn snapshots(&self) -> Option<SnapshotConfig> {
        snapshot::config(&self.file.snapshot, &self.file.backup.repository)
    }

    /// Loads the key-encryption keys; `None` if there are no `keyring` blocks. The keys must be stored outside `data`. Development mode
    /// generates a key if it has none.
    pub fn open_keks(&self, data: &Path) -> anyhow::Result<Option<Keks>> {
        if self.is_dev && self.keks.is_empty() {
            if self.data_dir.is_none() {
                return Ok(Some(Keks::ephemeral()?));
            }
            dev_key::create(data)?;
        }
        dev_key::open_with(&self.keks, data)
    }

    /// The drain to start when the machine shuts down, if configured.
    pub(crate) fn drain_on_shutdown(&self) -> Option<DrainSpec> {
        let block = self.file.client.drain_on_shutdown.as_ref()?;
        let deadline = if block.force == Some(true) { Nanos(-1) } else { block.deadline.unwrap_or(DEFAULT_DRAIN_DEADLINE) };
        Some(DrainSpec { deadline, ignore_system_jobs: block.ignore_system_jobs.unwrap_or(false) })
    }

    /// Rotation and garbage collection thresholds for root keys.
    pub(crate) fn root_keys(&self) -> root_keys::Config {
        let (default, server) = (root_keys::Config::default(), &self.file.server);
        root_keys::Config {
            rotation_threshold: server.root_key_rotation_threshold.unwrap_or(default.rotation_threshold),
            gc_threshold: server.root_key_gc_threshold.unwrap_or(default.gc_threshold),
        }
    }

    /// How long terminal objects are kept before garbage collection.
    pub(crate) fn gc_thresholds(&self) -> Thresholds {
        let (default, server) = (Thresholds::default(), &self.file.server);
        // An operator who has set how long allocations are kept does not get a longer period for failed ones by default.
        let is_customized = server.eval_gc_threshold.or(server.batch_eval_gc_threshold).or(server.job_gc_threshold).is_some();
        Thresholds {
            evals: server.eval_gc_threshold.unwrap_or(default.evals),
            batch_evals: server.batch_eval_gc_threshold.unwrap_or(default.batch_evals),
            jobs: server.job_gc_threshold.unwrap_or(default.jobs),
            nodes: server.node_gc_threshold.unwrap_or(default.nodes),
            deployments: server.deployment_gc_threshold.unwrap_or(default.deployments),
            failed_allocs: server.failed_alloc_gc_threshold.unwrap_or(if is_customized { Nanos::ZERO } else { default.failed_allocs }),
        }
    }
}

/// Whether RPC uses TLS, and whether ACLs are enforced.
fn tls_and_acl(args: &AgentArgs, file: &ConfigFile, bind: IpAddr) -> anyhow::Result<(bool, bool)> {
    let wants_acl = args.acl_enabled.then_some(true).or(file.acl.enabled);
    let tls = file.tls.rpc.unwrap_or(!args.dev || wants_acl == Some(true));
    if !tls && !bind.is_loopback() {
        bail!(
            "bind address {bind} without TLS: any caller that can reach the port would be trusted; use 127.0.0.1, or remove tls.rpc = \
             false"
        );
    }
    if !tls && file.server.bootstrap_expect.is_some_and(|expect| expect > 1) {
        bail!("server.bootstrap_expect of more than 1 needs TLS: remove tls.rpc = false (and -dev), or start with one server");
    }
    let acl = wants_acl.unwrap_or(tls);
    if acl && !tls {
        bail!("acl.enabled needs TLS between agents, or callers could bypass ACLs on the RPC port: remove tls.rpc = false");
    }
    Ok((tls, acl))
}

/// Resolves `advertise.rpc`. An agent that listens on all addresses advertises a private one by default.
fn advertised_rpc(text: &str, bind: IpAddr, machine: &Machine) -> anyhow::Result<String> {
    if text.is_empty() && bind.is_unspecified() {
        let private = machine.address("the default", "{{ GetPrivateIP }}");
        return Ok(private.with_context(|| format!("bind address {bind} cannot be advertised: set advertise.rpc"))?.to_string());
    }
    if !address::needs_lookup(text) {
        return Ok(text.to_owned());
    }
    Ok(match text.rsplit_once(':').and_then(|(template, port)| Some((template, port.parse().ok()?))) {
        Some((template, port)) => SocketAddr::new(machine.address("advertise.rpc", template)?, port).to_string(),
        None => machine.address("advertise.rpc", text)?.to_string(),
    })
}

/// Appends the default RPC port to an address that has no port.
fn with_port(address: &str) -> String {
    match address.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, floe_api::RPC_PORT).to_string(),
        Err(_) if address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => address.to_owned(),
        Err(_) => format!("{address}:{}", floe_api::RPC_PORT),
    }
}

fn data_dir(args: &AgentArgs, file: &ConfigFile) -> anyhow::Result<Option<PathBuf>> {
    let data_dir = args.data_dir.clone().or_else(|| Some(PathBuf::from(&file.data_dir)).filter(|d| !d.as_os_str().is_empty()));
    if data_dir.is_none() && !args.dev {
        bail!("data_dir is missing: set the directory for the agent's state (-data-dir, or data_dir in a configuration file)");
    }
    Ok(data_dir)
}

/// The flag, else the file's value, else the default.
fn flag_or_file(flag: &Option<String>, file: &str, default: &str) -> String {
    flag.clone().or_else(|| Some(file.to_owned()).filter(|f| !f.is_empty())).unwrap_or_else(|| default.to_owned())
}

fn join_token(path: &Path) -> anyhow::Result<Option<String>> {
    let context = || format!("join token file {}", path.display());
    let text = match crate::files::read_text(path, MAX_TOKEN_BYTES) {
        Ok(text) => text,
        // A machine that has joined no longer needs its token.
        Err(_) if !path.exists() => return Ok(None),
        Err(error) => return Err(error).with_context(context),
    };
    Ok(Some(text.trim().to_owned()).filter(|t| !t.is_empty()))
}

fn servers(args: &AgentArgs, file: &ConfigFile) -> Vec<String> {
    let servers = if args.servers.is_empty() { &file.client.servers } else { &args.servers };
    servers.iter().map(|address| with_port(address)).collect()
}

fn host_name() -> String {
    nix::unistd::gethostname().ok().and_then(|n| n.into_string().ok()).filter(|n| !n.is_empty()).unwrap_or_else(|| "floe".to_owned())
}

fn network(client: &ClientBlock) -> anyhow::Result<NetworkConfig> {
    let mut network = NetworkConfig::default();
    if !client.bridge_network_name.is_empty() {
        network.bridge.clone_from(&client.bridge_network_name);
        // The firewall table is named after the bridge.
        network.table.clone_from(&client.bridge_network_name);
    }
    if !client.bridge_network_subnet.is_empty() {
        let text = &client.bridge_network_subnet;
        network.subnet = text.parse::<Subnet>().with_context(|| format!("client.bridge_network_subnet {text:?}"))?;
    }
    if !client.netns_dir.is_empty() {
        network.netns_dir = PathBuf::from(&client.netns_dir);
    }
    if !client.bridge_network_subnet_ipv6.is_empty() {
        network.subnet_ipv6 = Some(client.bridge_network_subnet_ipv6.parse().context("client.bridge_network_subnet_ipv6")?);
    }
    if !client.service_subnet.is_empty() {
        network.service_subnet = Some(client.service_subnet.parse().context("client.service_subnet")?);
    }
    network.mtu = client.bridge_network_mtu;
    network.isolate = client.bridge_network_isolate_namespaces.unwrap_or(false);
    network.hairpin = client.bridge_network_hairpin_mode.unwrap_or(network.hairpin);
    network.validate().context("client network")?;
    Ok(network)
}

/// Raft timings, scaled by `server.raft_multiplier`.
fn timings(server: &ServerBlock) -> Timings {
    Timings::default().scaled(server.raft_multiplier.and_then(|factor| u8::try_from(factor).ok()).unwrap_or(1))
}

#[cfg(test)]
mod nomad_tests;
#[cfg(test)]
mod tests;
