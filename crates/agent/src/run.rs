//! Starts and stops the agent's server and client.

use super::{
    api::{self, Ports},
    config::{AgentConfig, ApiTls, Mode},
    departure::Departure,
    host::BridgeLock,
    identity::{self, Identity},
    notify::Supervisor,
    operator, reload,
    temporary::Temporary,
    waiting::{Around, Meanwhile},
};
use crate::VERSION;
use anyhow::{Context, bail};
use floe_api::{NodeApi, types::DrainSpec};
use floe_client::{Client, ClientConfig, Description, Override, Reserve, TaskConnection};
use floe_consensus::{Config, Consensus, DataFolder, ServerAddress, ServerId, Start, StopReason};
use floe_model::{Nanos, node::parse_core_list};
use floe_rpc::{Acceptor, Channels, Security, Servers};
use floe_server::{
    Listener, Server, ServerConfig, Serving,
    http::{self, AccessControl},
    listen,
    peers::{Peers, announce},
    rpc::{self, Doorkeeper},
    serve,
};
use nix::sys::stat::{Mode as FileMode, umask};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

/// Disk usage in percent above which the directories of terminal allocations are removed.
const DEFAULT_GC_DISK_PERCENT: u8 = 80;
/// Default limit on the time that tasks have to exit after their kill signal.
const DEFAULT_MAX_KILL_TIMEOUT: Nanos = Nanos::from_secs(30);

/// How an agent shuts down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Tasks keep running.
    Leave,
    /// Tasks are stopped, and all state is removed.
    Everything,
    /// A component failed. Tasks keep running.
    Failed(String),
}

/// A running agent.
pub struct Agent {
    server: Option<Server>,
    client: Option<Client>,
    servings: Vec<Serving>,
    /// Cancels the agent's background tasks.
    stop: CancellationToken,
    /// The local address of the HTTP API.
    pub http: SocketAddr,
    folder: PathBuf,
    mode: Mode,
    temporary: Option<Temporary>,
    /// A server's configured join addresses.
    retry_join: watch::Sender<Vec<String>>,
    /// The servers that this agent calls.
    servers: Option<Servers>,
    /// The drain to start when the machine shuts down, if configured.
    departs: watch::Sender<Option<DrainSpec>>,
    /// The token that authenticates local root, if ACLs are enabled.
    operator: Option<String>,
    /// The configuration that `/v1/agent/self` returns.
    shown: Arc<RwLock<serde_json::Value>>,
    _bridge: Option<BridgeLock>,
    /// Keeps other agents and offline commands out of the data directory.
    _lock: DataFolder,
}

/// State shared by the server and the client during startup.
struct Common<'a> {
    config: &'a AgentConfig,
    folder: &'a DataFolder,
    identity: Option<Arc<Identity>>,
    security: Security,
    channels: Channels,
    http: SocketAddr,
    /// The advertised RPC address.
    rpc: String,
}

impl Agent {
    /// Starts the configured components. Reports through `lifecycle` when startup has to wait for other machines.
    pub async fn start(config: &AgentConfig, around: &Around) -> anyhow::Result<Agent> {
        if config.client {
            Self::check_host()?;
            // A unit's UMask=0077 would make directories that tasks traverse (/run/floe, their root file systems) inaccessible, and tasks
            // would inherit it. Secret files are created with an explicit mode.
            umask(FileMode::from_bits_truncate(0o022));
        }
        let bridge = config.client.then(|| BridgeLock::take(&config.network.bridge)).transpose()?;
        let (path, temporary) = data_folder(config)?;
        let folder = DataFolder::open(&path)?;
        let ports = Ports::open(SocketAddr::new(config.http_bind, config.http_port), config.api.as_ref()).await?;
        let rpc_listener = listen(SocketAddr::new(config.bind, config.rpc_port), "RPC").await?;
        // Written before the agent may wait to join, because callers query it as soon as it reports readiness.
        let operator = operator_of(config, ports.here.address.port());
        let identity = match config.tls {
            true => {
                let meanwhile = Meanwhile::new(&rpc_listener, &ports.here, around);
                let identity = around.anew.run_until_cancelled(identity::open(config, &path, &meanwhile)).await.transpose()?;
                meanwhile.end().await;
                // A restart may have been promised to a caller just as the wait ended.
                let identity = identity.filter(|_| !around.anew.is_cancelled());
                Some(Arc::new(identity.ok_or_else(reload::begin_anew)?))
            }
            false => None,
        };
        let security = identity.as_ref().map_or(Security::Plain, |i| Security::Tls(i.credentials.clone()));
        let http = ports.local(config.http_bind);
        let mut agent = Agent {
            server: None,
            client: None,
            servings: Vec::new(),
            stop: CancellationToken::new(),
            http,
            mode: config.mode,
            temporary,
            retry_join: watch::Sender::new(config.retry_join.clone()),
            servers: None,
            departs: watch::Sender::new(config.drain_on_shutdown()),
            operator,
            shown: Arc::new(RwLock::new(shown_config(config, &path))),
            folder: path,
            _bridge: bridge,
            _lock: folder.clone(),
        };
        let rpc = config.advertised(rpc_listener.address);
        let common = Common { config, folder: &folder, identity, channels: Channels::new(security.clone()), security, http, rpc };
        match agent.start_parts(&common, ports, rpc_listener, around).await {
            Ok(()) => Ok(agent),
            Err(error) => {
                agent.stop(Ending::Failed(String::new())).await;
                Err(error)
            }
        }
    }

    async fn start_parts(&mut self, common: &Common<'_>, ports: Ports, rpc_listener: Listener, around: &Around) -> anyhow::Result<()> {
        let config = common.config;
        let peers = Peers::new(common.channels.clone(), &common.rpc);
        if config.server {
            let keks = config.open_keks(&self.folder)?.map(Arc::new);
            if let Some(keks) = &keks {
                tracing::info!(keks = keks.ids().join(", "), "loaded key-encryption keys");
            }
            let consensus = open_consensus(common, &peers).await?;
            let secret = || config.bootstrap_secret.clone();
            let door = common.identity.as_ref().and_then(|i| Some(Doorkeeper::new(i.signers.clone()?, i.credentials.clone(), secret())));
            let server = Server::start(ServerConfig { keks, ..server_config(config) }, consensus, door);
            server.declare_hosts(config.hosts.clone());
            server.declare_ingress_nodes(config.file.server.ingress_nodes.clone());
            self.server = Some(server.clone());
            if let Some(identity) = &common.identity {
                identity.name_founders(&server).await?;
            }
        }
        let servers = Servers::new(common.channels.clone(), known_servers(common));
        self.servers = Some(servers.clone());
        let mut access = self.operator.as_deref().map_or_else(AccessControl::off, AccessControl::with_operator);
        (access.open_bootstrap, access.public_workload_metrics) = (config.open_bootstrap, config.public_workload_metrics);
        if let Some(audit) = &config.audit {
            let path = self.folder.join(&audit.path);
            let log = floe_server::AuditLog::open(floe_server::AuditConfig { path: path.clone(), ..audit.clone() });
            access.audit = Some(log.with_context(|| format!("open the audit log {}", path.display()))?);
        }
        let agent = http::Agent {
            server: self.server.clone(),
            node: Arc::default(),
            servers: servers.clone(),
            security: common.security.clone(),
            config: self.shown.clone(),
            reloads: around.reloads.clone(),
            access,
            version: VERSION,
        };
        // Serve RPC before starting the client, which registers immediately.
        let router = match &self.server {
            Some(server) => rpc::router(server.clone(), peers.clone(), agent.clone()),
            None => rpc::node_router(agent.clone()),
        };
        self.servings.push(serve(rpc_listener, http::refuse_browsers(router), Acceptor::new(common.security.clone())));
        self.look_after(common, &peers, &servers);
        self.server.iter().for_each(|server| server.attach_volumes(agent.clone()));
        if let (Some(server), Some(autoscaler)) = (&self.server, &config.autoscaler) {
            server.scale_groups(agent.clone(), autoscaler.clone());
        }
        if let (Some(server), Some(floating_ip)) = (self.server.clone(), config.floating_ip.clone()) {
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(floe_server::floating_ip::run(server, floating_ip)));
        }
        if config.client {
            let client = Client::start(client_config(common, servers, self.serve_tasks(agent.clone())), common.folder).await?;
            self.client = Some(client.clone());
            let _ = agent.node.set(Arc::new(client));
        }
        let known = common.rpc.parse::<SocketAddr>().ok().map(|known| known.ip());
        let users = api::acceptor(config.api.as_ref(), self.server.as_ref(), known)?;
        for port in ports.all() {
            self.servings.push(serve(port, http::user_router(agent.clone(), config.has_ui()), users.clone()));
        }
        if let (Some(client), Some(departure)) = (self.client.clone(), self.departure()?) {
            let (terms, supervisor, usual) = (self.departs.subscribe(), around.supervisor.clone(), self.status());
            let back = async move {
                client.wait_registered().await;
                departure.attend(terms, |status| supervisor.ready(status.unwrap_or(&usual))).await;
            };
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(back));
        }
        Ok(())
    }

    /// Serves the HTTP API on the connections that the client accepts from tasks, until the agent stops.
    fn serve_tasks(&self, agent: http::Agent) -> mpsc::Sender<TaskConnection> {
        let ((sender, mut connections), stop) = (mpsc::channel::<TaskConnection>(1), self.stop.clone());
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            while let Some(connection) = connections.recv().await {
                let agent = agent.clone();
                tokio::spawn(stop.clone().run_until_cancelled_owned(connection.serve(|stream| http::serve_task(agent, stream))));
            }
        }));
        sender
    }

    /// The shutdown drain for this agent's node; `None` without a client.
    fn departure(&self) -> anyhow::Result<Option<Departure>> {
        self.client.as_ref().map(|client| Departure::of(client.node_id(), self.http, &self.folder)).transpose()
    }

    /// Drains the node if the machine is shutting down and a drain is configured. Returns immediately on a further signal.
    pub(super) async fn depart(&self, supervisor: &Supervisor, hurry: &mut Interrupts) {
        let terms = self.departs.borrow().clone();
        if let (Some(terms), Ok(Some(departure))) = (terms, self.departure()) {
            departure.begin(&terms, supervisor, hurry).await;
        }
    }

    /// Spawns the tasks that keep the certificate, the CAs and the cluster membership current.
    fn look_after(&self, common: &Common<'_>, peers: &Peers, servers: &Servers) {
        let Some(identity) = common.identity.clone() else { return };
        tokio::spawn(identity::renew_in_time(identity.clone(), servers.clone(), self.stop.clone()));
        tokio::spawn(identity::follow_authorities(identity.clone(), servers.clone(), self.server.clone(), self.stop.clone()));
        if let Some(server) = &self.server {
            let (consensus, config) = (server.consensus().clone(), common.config);
            tokio::spawn(announce(consensus.clone(), peers.clone(), config.name.clone(), self.retry_join.subscribe(), self.stop.clone()));
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(note_membership(consensus, identity)));
        }
    }

    /// Logs the agent's roles, API address and data directory.
    pub(crate) fn say_where(&self) {
        let address = format!("http://{}", self.http);
        tracing::info!(%address, data = %self.folder.display(), version = VERSION, "floe agent started: {}", self.parts());
    }

    /// Applies the reloadable parts of `config`, either all or none.
    pub(super) async fn reconfigure(&self, config: &AgentConfig) -> anyhow::Result<()> {
        if let Some(server) = &self.server {
            // A temporary agent keeps its throwaway key unless a key is configured.
            if self.temporary.is_none() || !config.keks.is_empty() {
                let (config, folder) = (config.clone(), self.folder.clone());
                let keks = tokio::task::spawn_blocking(move || config.open_keks(&folder)).await.context("load the keyring")??;
                server.use_keks(keks.map(Arc::new));
            }
            server.keep_snapshots(config.snapshots());
            server.declare_hosts(config.hosts.clone());
            server.declare_ingress_nodes(config.file.server.ingress_nodes.clone());
        }
        self.retry_join.send_replace(config.retry_join.clone());
        if let (Some(servers), None) = (&self.servers, &self.server) {
            servers.configure(config.file.client.servers.clone());
        }
        if let Some(client) = &self.client {
            client.describe(description(config));
        }
        self.departs.send_replace(config.drain_on_shutdown());
        let (mut shown, now) = (self.shown.write().unwrap_or_else(PoisonError::into_inner), shown_config(config, &self.folder));
        ["LogLevel", "Client.NodeClass", "Client.Meta"].iter().for_each(|option| reload::take(&mut shown, &now, option));
        Ok(())
    }

    /// The agent's roles and API address, for systemd's status line.
    pub(super) fn status(&self) -> String {
        format!("{} at http://{}", self.parts(), self.http)
    }

    /// The agent's roles.
    pub(crate) fn parts(&self) -> &'static str {
        match (&self.server, &self.client) {
            (Some(_), Some(_)) => "server and client",
            (Some(_), None) => "server",
            _ => "client",
        }
    }

    /// Waits until the node has registered with the servers.
    pub async fn wait_ready(&self) {
        if let Some(client) = &self.client {
            client.wait_registered().await;
        }
    }

    /// The agent's data directory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Waits until a component fails, and returns the reason.
    pub async fn failure(&self) -> String {
        match &self.server {
            Some(server) => loop {
                match server.consensus().stopped().await {
                    StopReason::Failed(reason) => return reason,
                    StopReason::Diverged(divergence) => return divergence.to_string(),
                    StopReason::Closed => std::future::pending().await,
                }
            },
            None => std::future::pending().await,
        }
    }

    /// Stops all components, each before those that it depends on.
    pub async fn stop(&self, ending: Ending) {
        self.stop.cancel();
        if let Some(client) = &self.client {
            // Tasks cannot be reattached once their data directory is removed.
            if ending == Ending::Everything || self.temporary.is_some() {
                client.end("the agent is stopping").await;
            } else {
                let ((), shuts_down) = tokio::join!(client.leave(), super::departure::machine_goes_down());
                // Tasks end with their machine, so a grace would only delay their replacement.
                if !shuts_down {
                    client.announce_restart().await;
                }
            }
        }
        if let Some(server) = &self.server {
            server.begin_stop();
            server.consensus().step_down().await;
        }
        for serving in &self.servings {
            serving.stop().await;
        }
        if let Some(server) = &self.server {
            server.stop().await;
        }
        if let Some(temporary) = &self.temporary {
            temporary.remove();
        }
    }
}

/// Waits for a stop signal or a component failure.
pub(super) async fn wait_for_end(agent: &Agent, interrupts: &mut Interrupts) -> Ending {
    let end = if agent.mode == Mode::Everything { Ending::Everything } else { Ending::Leave };
    tokio::select! {
        () = interrupts.next() => end,
        reason = agent.failure() => Ending::Failed(reason),
    }
}

/// SIGINT, SIGTERM and, for an agent that exits with its terminal, SIGHUP. Handlers are installed on construction, so a signal during
/// startup does not kill the process before it has cleaned up.
pub struct Interrupts(Vec<Signal>);

impl Interrupts {
    /// Installs the signal handlers.
    pub fn listen() -> anyhow::Result<Self> {
        Self::to(&[SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()])
    }

    /// Like [`Interrupts::listen`], for an agent that reloads on SIGHUP.
    pub(super) fn but_hangup() -> anyhow::Result<Self> {
        Self::to(&[SignalKind::interrupt(), SignalKind::terminate()])
    }

    fn to(kinds: &[SignalKind]) -> anyhow::Result<Self> {
        kinds.iter().map(|kind| signal(*kind).context("install signal handlers")).collect::<anyhow::Result<_>>().map(Self)
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        futures::future::select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Creates the token for local root if ACLs are enabled, and removes any old one otherwise.
fn operator_of(config: &AgentConfig, port: u16) -> Option<String> {
    if !config.acl {
        operator::forget(port);
    }
    config.acl.then(|| operator::token(port))
}

/// The servers that an agent may call: itself if it is a server, otherwise the configured ones and those from the join response.
fn known_servers(common: &Common<'_>) -> Vec<String> {
    if common.config.server {
        return vec![common.rpc.clone()];
    }
    let mut servers = common.config.file.client.servers.clone();
    let told = common.identity.iter().flat_map(|i| i.servers.iter()).filter(|s| !servers.contains(s)).cloned().collect::<Vec<_>>();
    servers.extend(told);
    servers
}

async fn open_consensus(common: &Common<'_>, peers: &Peers) -> anyhow::Result<Consensus> {
    let address = ServerAddress::new(common.config.name.clone(), common.rpc.clone());
    let Some(identity) = &common.identity else {
        let folder = common.folder.clone();
        let id = tokio::task::spawn_blocking(move || ServerId::kept_in(&folder)).await.context("read the server's id")??;
        return Ok(Consensus::open(Config::single(id, common.folder.clone(), address)).await?);
    };
    let was_member = identity.file.was_member()?;
    let id = ServerId::from(identity.credentials.me().id.to_string());
    let single = Config::single(id, common.folder.clone(), address);
    let start = if identity.is_founder && !was_member { single.start.clone() } else { Start::Join };
    let config = Config { start, transport: Arc::new(peers.clone()), timings: common.config.timings(), ..single };
    let consensus = Consensus::open(config).await?;
    if was_member && consensus.members().is_empty() {
        consensus.shutdown().await;
        bail!(
            "this server has been a member of the cluster, but its log is gone, and without it the server must not come back under the same id (it could \
             vote twice): stop the agent and run `floe operator reset -data-dir DIR`, which keeps host volumes and shows how to join again with a token \
             or restore a backup"
        );
    }
    Ok(consensus)
}

/// Records Raft membership in the identity file as soon as this server becomes a member.
async fn note_membership(consensus: Consensus, identity: Arc<Identity>) {
    let mut changes = consensus.watch();
    loop {
        if consensus.members().iter().any(|m| m.id == *consensus.id()) {
            if let Err(error) = identity.file.note_membership() {
                tracing::error!(error = format!("{error:#}"), "failed to record cluster membership");
            }
            return;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn data_folder(config: &AgentConfig) -> anyhow::Result<(PathBuf, Option<Temporary>)> {
    match &config.data_dir {
        Some(path) => {
            crate::files::make_private_folder(path).with_context(|| format!("create data directory {}", path.display()))?;
            Ok((path.canonicalize().with_context(|| format!("data directory {}", path.display()))?, None))
        }
        None => {
            let temporary = Temporary::take(config.temporary_name)?;
            Ok((temporary.path().to_owned(), Some(temporary)))
        }
    }
}

fn server_config(config: &AgentConfig) -> ServerConfig {
    let default = ServerConfig::default();
    ServerConfig {
        name: config.name.clone(),
        version: VERSION,
        region: config.region.clone(),
        datacenter: config.datacenter.clone(),
        workers: config.file.server.num_schedulers.map_or(default.workers, usize::from),
        heartbeat: config.heartbeat(),
        keep: config.keep(),
        autopilot: config.autopilot(),
        snapshots: config.snapshots(),
        keyring: config.root_keys(),
        issuer: config.issuer.clone(),
        ..default
    }
}

/// The node settings that can change while the client runs.
fn description(config: &AgentConfig) -> Description {
    let client = &config.file.client;
    Description {
        node_class: client.node_class.clone(),
        meta: client.meta.clone(),
        host_volumes: config.host_volumes.clone(),
        log_forwarders: config.log_forwarders.clone(),
    }
}

fn client_config(common: &Common<'_>, servers: Servers, task_api: mpsc::Sender<TaskConnection>) -> ClientConfig {
    let config = common.config;
    let Description { node_class, meta, host_volumes, log_forwarders } = description(config);
    let client = &config.file.client;
    let text = |t: &str, default: &str| if t.is_empty() { default.to_owned() } else { t.to_owned() };
    ClientConfig {
        name: config.name.clone(),
        region: config.region.clone(),
        datacenter: config.datacenter.clone(),
        node_pool: text(&client.node_pool, floe_model::ids::DEFAULT_NODE_POOL),
        node_class,
        meta,
        version: VERSION,
        http_addr: common.http.to_string(),
        rpc_addr: common.rpc.clone(),
        node_id: common.identity.as_ref().map(|i| i.credentials.me().id.to_string().into()),
        servers,
        advertise_ip: client.advertise_ip.parse().ok(),
        network: config.network.clone(),
        host_networks: config.host_networks.clone(),
        raw_exec: config.raw_exec,
        host_namespaces: config.host_namespaces,
        containers: config.containers.clone(),
        cni: config.cni.clone(),
        dns: config.dns.clone().map(|dns| floe_client::DnsSettings { standby: config.mode == Mode::Leave, ..dns }),
        ingress: config.ingress.clone(),
        security: common.security.clone(),
        external_drivers: config.external_drivers.clone(),
        cdi_folders: match &client.cdi_spec_dirs {
            Some(folders) => folders.iter().map(PathBuf::from).collect(),
            None => floe_client::DEFAULT_CDI_FOLDERS.iter().map(PathBuf::from).collect(),
        },
        images: config.images.clone(),
        trusts_nodes: client.nix.trust_nodes.unwrap_or(false),
        artifacts: config.artifacts.clone(),
        host_volumes,
        log_forwarders,
        stores: config.stores.clone(),
        vault_login: config.vault_login.clone(),
        task_api,
        host_volumes_dir: config.host_volumes_dir.clone(),
        host_volume_plugin_dir: config.host_volume_plugin_dir.clone(),
        gc_disk_percent: client.gc_disk_usage_threshold.unwrap_or(DEFAULT_GC_DISK_PERCENT),
        max_kill_timeout: client.max_kill_timeout.unwrap_or(DEFAULT_MAX_KILL_TIMEOUT),
        host_view: client.chroot_env.iter().map(|(there, seen)| (there.into(), seen.into())).collect(),
        cgroup_parent: text(&client.cgroup_parent, floe_runtime::DEFAULT_CGROUP_PARENT),
        reserve: Reserve {
            cpu_mhz: client.reserved.cpu,
            // Validated when the configuration was loaded.
            cores: parse_core_list(&client.reserved.cores).unwrap_or_default(),
            memory_mb: client.reserved.memory,
            disk_mb: client.reserved.disk,
            ports: client.reserved.reserved_ports.clone(),
        },
        total: Override {
            cpu_mhz: client.cpu_total_compute,
            memory_mb: client.memory_total_mb,
            disk_mb: client.disk_total_mb,
            min_dynamic_port: client.min_dynamic_port,
            max_dynamic_port: client.max_dynamic_port,
        },
        exe: PathBuf::from("/proc/self/exe"),
    }
}

/// The configuration that `/v1/agent/self` returns.
fn shown_config(config: &AgentConfig, folder: &Path) -> serde_json::Value {
    serde_json::json!({
        "Region": config.region,
        "Datacenter": config.datacenter,
        "NodeName": config.name,
        "DataDir": folder,
        "BindAddr": config.bind.to_string(),
        "LogLevel": config.log_level,
        "Server": { "Enabled": config.server, "BootstrapExpect": config.bootstrap_expect },
        "Client": { "Enabled": config.client, "NodeClass": config.file.client.node_class, "Meta": config.file.client.meta },
        "ACL": { "Enabled": config.acl },
        "TLSConfig": { "EnableHTTP": config.api.as_ref().is_some_and(|api| api.tls != ApiTls::Off), "EnableRPC": config.tls },
        "Version": { "Version": VERSION },
    })
}

impl Agent {
    /// Checks that this machine can run tasks. Called before anything starts, so that the error names the real cause.
    pub fn check_host() -> anyhow::Result<()> {
        let problems = floe_runtime::preflight();
        if problems.is_empty() {
            return Ok(());
        }
        let lines: Vec<String> = problems.iter().map(|p| format!("  * {}: {}", p.what, p.how_to_fix)).collect();
        bail!("this machine cannot run tasks:\n{}", lines.join("\n"))
    }
}
