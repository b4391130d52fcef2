//! Starts and stops the agent's server and client.

use super::{
    api::{self, Listeners},
    bridge_lock::BridgeLock,
    config::{AgentConfig, ApiTls, ShutdownMode},
    departure::ShutdownDrain,
    identity::{self, Identity},
    notify::Supervisor,
    operator_token, reload,
    temp_dir::TempDataDir,
    waiting::{Lifecycle, PendingJoin},
};
use crate::{VERSION, revision};
use anyhow::{Context, bail};
use floe_api::{NodeApi, types::DrainSpec};
use floe_client::{Client, ClientConfig, ReloadableConfig, Reserve, ResourceOverrides, TaskConnection};
use floe_consensus::{Config, Consensus, DataDir, ServerAddress, ServerId, Start, StopReason};
use floe_model::{Namespace, Nanos, ids::DEFAULT_NAMESPACE, node::parse_core_list};
use floe_network::local_listener;
use floe_os::Work;
use floe_rpc::{Acceptor, Channels, Security, Servers};
use floe_server::{
    Listener, Server, ServerConfig, Serving,
    http::{self, AccessControl},
    listen,
    peers::{Peers, announce},
    rpc::{self, JoinHandler},
    serve,
};
use nix::sys::stat::{Mode as FileMode, umask};
use parking_lot::RwLock;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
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
pub enum Shutdown {
    /// Tasks keep running.
    KeepTasks,
    /// Tasks are stopped, and all state is removed.
    StopTasks,
    /// A component failed. Tasks keep running.
    Failed(String),
}

/// A running agent.
pub struct Agent {
    server: Option<Server>,
    client: Option<Client>,
    listeners: Vec<Serving>,
    /// Cancels the agent's background tasks.
    stop: CancellationToken,
    /// The local address of the HTTP API.
    pub http: SocketAddr,
    data_dir: PathBuf,
    shutdown_mode: ShutdownMode,
    temp_dir: Option<TempDataDir>,
    /// A server's configured join addresses.
    retry_join: watch::Sender<Vec<String>>,
    /// The servers that this agent calls.
    servers: Option<Servers>,
    /// The drain to start when the machine shuts down, if configured.
    drain_spec: watch::Sender<Option<DrainSpec>>,
    /// The token that authenticates local root, if ACLs are enabled.
    operator_token: Option<String>,
    /// The configuration that `/v1/agent/self` returns.
    public_config: Arc<RwLock<serde_json::Value>>,
    _bridge: Option<BridgeLock>,
    /// Keeps other agents and offline commands out of the data directory.
    _lock: DataDir,
}

/// State shared by the server and the client during startup.
struct Shared<'a> {
    config: &'a AgentConfig,
    data_dir: &'a DataDir,
    identity: Option<Arc<Identity>>,
    security: Security,
    channels: Channels,
    http: SocketAddr,
    /// The advertised RPC address.
    rpc: String,
}

impl Agent {
    /// Starts the configured components. Reports through `lifecycle` when startup has to wait for other machines.
    pub fn start<'a>(
        config: &'a AgentConfig,
        lifecycle: &'a Lifecycle,
    ) -> std::pin::Pin<Box<dyn Future<Output = anyhow::Result<Agent>> + 'a>> {
        crate::panics::listen();
        // Boxed, because every crate that polls an `async fn` compiles its own copy.
        Box::pin(Self::start_inner(config, lifecycle))
    }

    async fn start_inner(config: &AgentConfig, lifecycle: &Lifecycle) -> anyhow::Result<Agent> {
        if config.client {
            Self::check_host()?;
            // Reset the umask. A unit's UMask=0077 would make directories that tasks traverse (/run/floe, their root file systems)
            // inaccessible, and tasks would inherit it. Secret files are created with an explicit mode.
            umask(FileMode::from_bits_truncate(0o022));
        }
        let bridge = config.client.then(|| BridgeLock::acquire(&config.network.bridge)).transpose()?;
        let (path, temp_dir) = prepare_data_dir(config)?;
        if config.server
            && let Err(error) = crate::disk_reserve::Reserve::new(&path).prepare_start()
        {
            tracing::warn!(error = format!("{error:#}"), "failed to use the reserve of disk space");
        }
        let data_dir = DataDir::open(&path)?;
        let ports = Listeners::open(SocketAddr::new(config.http_bind, config.http_port), config.api.as_ref()).await?;
        let rpc_listener = listen(SocketAddr::new(config.bind, config.rpc_port), "RPC").await?;
        // Write the token before the agent may wait to join, because callers query the agent as soon as it reports readiness.
        let operator_token = init_operator_token(config, ports.primary.address.port());
        let identity = match config.tls {
            true => {
                let pending = PendingJoin::new(&rpc_listener, &ports.primary, lifecycle);
                let identity = lifecycle.restart.run_until_cancelled(identity::open(config, &path, &pending)).await.transpose()?;
                pending.finish().await;
                // Check for a restart again: a reload request may have been accepted just as the wait ended.
                let identity = identity.filter(|_| !lifecycle.restart.is_cancelled());
                Some(Arc::new(identity.ok_or_else(reload::reexec)?))
            }
            false => None,
        };
        let security = identity.as_ref().map_or(Security::Plain, |i| Security::Tls(i.credentials.clone()));
        let http = ports.local(config.http_bind);
        let mut agent = Agent {
            server: None,
            client: None,
            listeners: Vec::new(),
            stop: CancellationToken::new(),
            http,
            shutdown_mode: config.shutdown_mode,
            temp_dir,
            retry_join: watch::Sender::new(config.retry_join.clone()),
            servers: None,
            drain_spec: watch::Sender::new(config.drain_on_shutdown()),
            operator_token,
            public_config: Arc::new(RwLock::new(build_public_config(config, &path))),
            data_dir: path,
            _bridge: bridge,
            _lock: data_dir.clone(),
        };
        let rpc = config.advertised(rpc_listener.address);
        // Raft uses these connections, so a request forwarded for a client must not open one on the clients' runtime.
        let channels = Channels::new(security.clone()).on_runtime(tokio::runtime::Handle::current());
        let shared = Shared { config, data_dir: &data_dir, identity, channels, security, http, rpc };
        match agent.start_components(&shared, ports, rpc_listener, lifecycle).await {
            Ok(()) => Ok(agent),
            Err(error) => {
                agent.stop(Shutdown::Failed(String::new())).await;
                Err(error)
            }
        }
    }

    async fn start_components(
        &mut self,
        shared: &Shared<'_>,
        ports: Listeners,
        rpc_listener: Listener,
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<()> {
        let config = shared.config;
        let peers = Peers::new(shared.channels.clone(), &shared.rpc);
        if config.server {
            let keks = config.open_keks(&self.data_dir)?.map(Arc::new);
            if let Some(keks) = &keks {
                tracing::info!(keks = keks.ids().join(", "), "loaded key-encryption keys");
            }
            let consensus = open_consensus(shared, &peers).await?;
            let secret = || config.bootstrap_secret.clone();
            let join_handler =
                shared.identity.as_ref().and_then(|i| Some(JoinHandler::new(i.signers.clone()?, i.credentials.clone(), secret())));
            let server =
                Server::start(ServerConfig { keks, http_port: shared.http.port(), ..server_config(config) }, consensus, join_handler);
            server.declare_hosts(config.hosts.clone());
            server.declare_peers(config.peers.clone());
            server.declare_ingress_nodes(config.file.server.ingress_nodes.clone());
            server.configure_notifications(config.notifications.clone());
            server.configure_backups(config.backup_repository(&self.data_dir));
            server.configure_uploads(self.data_dir.join("uploads"), peers.clone(), config.file.server.upload_gc_threshold);
            self.server = Some(server.clone());
            if let Some(identity) = &shared.identity {
                identity.record_initial_servers(&server).await?;
            }
        }
        let servers = Servers::new(shared.channels.clone(), known_servers(shared));
        self.servers = Some(servers.clone());
        let mut access = self.operator_token.as_deref().map_or_else(AccessControl::off, AccessControl::with_operator);
        (access.open_bootstrap, access.public_workload_metrics) = (config.open_bootstrap, config.public_workload_metrics);
        if let Some(audit) = &config.audit {
            let path = self.data_dir.join(&audit.path);
            let log = floe_server::AuditLog::open(floe_server::AuditConfig { path: path.clone(), ..audit.clone() });
            access.audit = Some(log.with_context(|| format!("open the audit log {}", path.display()))?);
        }
        let agent = http::Agent {
            server: self.server.clone(),
            node: Arc::default(),
            servers: servers.clone(),
            security: shared.security.clone(),
            config: self.public_config.clone(),
            reloads: lifecycle.reloads.clone(),
            access,
            version: VERSION,
        };
        self.server.iter().for_each(|server| server.configure_federation(&agent.security, config.federation_address.clone()));
        // Serve RPC before starting the client, which registers immediately.
        let router = match &self.server {
            Some(server) => rpc::router(server.clone(), peers.clone(), agent.clone()),
            None => rpc::node_router(agent.clone()),
        };
        let (router, acceptor) = (http::refuse_browsers(router), Acceptor::new(shared.security.clone()));
        self.listeners.push(match &self.server {
            Some(server) => floe_server::serve_rpc(rpc_listener, router, acceptor, server.consensus().clone()),
            None => serve(rpc_listener, router, acceptor),
        });
        self.spawn_maintenance(shared, &peers, &servers);
        self.server
            .iter()
            .for_each(|server| server.start_controllers(Arc::new(agent.clone()), config.autoscaler.clone(), config.floating_ip.clone()));
        if config.client {
            self.start_client(shared, servers, &agent).await?;
        }
        let panics = crate::panics::report(self.server.clone(), self.client.clone());
        tokio::spawn(Work::Essential("panic reports").supervise(self.stop.clone().run_until_cancelled_owned(panics)));
        // The state of a developer's machine is no problem of a development cluster.
        if !config.is_dev {
            let monitor = crate::host_health::monitor(self.server.clone(), self.client.clone());
            tokio::spawn(Work::Reported("host health").supervise(self.stop.clone().run_until_cancelled_owned(monitor)));
            let probe = crate::disk_probe::monitor(self.data_dir.clone(), self.server.clone(), self.client.clone());
            tokio::spawn(Work::Reported("disk probe").supervise(self.stop.clone().run_until_cancelled_owned(probe)));
            let disk = crate::disk_watch::monitor(self.data_dir.clone(), self.server.clone(), self.client.clone());
            tokio::spawn(Work::Reported("disk watch").supervise(self.stop.clone().run_until_cancelled_owned(disk)));
        }
        let advertised = shared.rpc.parse::<SocketAddr>().ok().map(|advertised| advertised.ip());
        let acceptor = api::acceptor(config.api.as_ref(), self.server.as_ref(), advertised)?;
        for port in ports.all() {
            self.listeners.push(serve(port, http::user_router(agent.clone(), config.has_ui()), acceptor.clone()));
        }
        if let (Some(client), Some(shutdown_drain)) = (self.client.clone(), self.shutdown_drain()?) {
            let (spec, supervisor, idle_status) = (self.drain_spec.subscribe(), lifecycle.supervisor.clone(), self.status());
            let watch_shutdown = async move {
                client.wait_registered().await;
                shutdown_drain.run(spec, |status| supervisor.ready(status.unwrap_or(&idle_status))).await;
            };
            tokio::spawn(Work::Reported("shutdown drain").supervise(self.stop.clone().run_until_cancelled_owned(watch_shutdown)));
        }
        Ok(())
    }

    /// Starts the client, and its Consul API if that is enabled.
    async fn start_client(&mut self, shared: &Shared<'_>, servers: Servers, agent: &http::Agent) -> anyhow::Result<()> {
        // Bind first, so that the connections of resumed tasks wait instead of being refused.
        let mut consul_api = None;
        if let Some(api) = shared.config.consul_api() {
            let listener = local_listener::bind(api.port, shared.config.network.subnet);
            let context = || format!("listen on port {} for client.consul_api (stop Consul, or set client.consul_api.port)", api.port);
            consul_api = Some((listener.with_context(context)?, api));
        }
        let client = Client::start(client_config(shared, servers, self.serve_tasks(agent.clone())), shared.data_dir).await?;
        self.client = Some(client.clone());
        let _ = agent.node.set(Arc::new(client.clone()));
        if let Some((listener, api)) = consul_api {
            let namespace_of = move |address| {
                if local_listener::is_own_address(address) {
                    Some(Namespace::from(DEFAULT_NAMESPACE))
                } else {
                    client.namespace_at(address)
                }
            };
            let serving = api.serve(listener, agent.clone(), namespace_of);
            tokio::spawn(Work::Reported("Consul API").supervise(self.stop.clone().run_until_cancelled_owned(serving)));
        }
        Ok(())
    }

    /// Serves the HTTP API on the connections that the client accepts from tasks, until the agent stops.
    fn serve_tasks(&self, agent: http::Agent) -> mpsc::Sender<TaskConnection> {
        let ((sender, mut connections), stop) = (mpsc::channel::<TaskConnection>(1), self.stop.clone());
        tokio::spawn(Work::Essential("task API").supervise(self.stop.clone().run_until_cancelled_owned(async move {
            while let Some(connection) = connections.recv().await {
                let agent = agent.clone();
                tokio::spawn(stop.clone().run_until_cancelled_owned(connection.serve(|stream| http::serve_task(agent, stream))));
            }
        })));
        sender
    }

    /// The shutdown drain for this agent's node; `None` without a client.
    fn shutdown_drain(&self) -> anyhow::Result<Option<ShutdownDrain>> {
        self.client.as_ref().map(|client| ShutdownDrain::new(client.node_id(), self.http, &self.data_dir)).transpose()
    }

    /// Drains the node if the machine is shutting down and a drain is configured. Returns immediately on a further signal.
    pub(super) async fn drain_before_shutdown(&self, supervisor: &Supervisor, interrupts: &mut Interrupts) {
        let spec = self.drain_spec.borrow().clone();
        if let (Some(spec), Ok(Some(shutdown_drain))) = (spec, self.shutdown_drain()) {
            shutdown_drain.drain_if_shutting_down(&spec, supervisor, interrupts).await;
        }
    }

    /// Spawns the tasks that keep the data version, the certificate, the CAs and the cluster membership current.
    fn spawn_maintenance(&self, shared: &Shared<'_>, peers: &Peers, servers: &Servers) {
        if let Some(server) = &self.server {
            tokio::spawn(
                Work::Reported("data version")
                    .supervise(self.stop.clone().run_until_cancelled_owned(crate::data_version::record(server.consensus().clone()))),
            );
        }
        let Some(identity) = shared.identity.clone() else { return };
        tokio::spawn(Work::Essential("certificate renewal").supervise(identity::run_renewal(
            identity.clone(),
            servers.clone(),
            self.stop.clone(),
        )));
        tokio::spawn(Work::Essential("CA sync").supervise(identity::run_ca_sync(
            identity.clone(),
            servers.clone(),
            self.server.clone(),
            self.stop.clone(),
        )));
        if let Some(server) = &self.server {
            let (consensus, config) = (server.consensus().clone(), shared.config);
            tokio::spawn(Work::Essential("announcements").supervise(announce(
                consensus.clone(),
                peers.clone(),
                config.name.clone(),
                self.retry_join.subscribe(),
                self.stop.clone(),
            )));
            tokio::spawn(
                Work::Reported("membership record")
                    .supervise(self.stop.clone().run_until_cancelled_owned(record_membership(consensus, identity))),
            );
        }
    }

    /// Logs the agent's roles, API address and data directory.
    pub(crate) fn log_started(&self) {
        let address = format!("http://{}", self.http);
        tracing::info!(%address, data = %self.data_dir.display(), version = VERSION, revision = revision(), "floe agent started: {}", self.roles());
    }

    /// Applies the reloadable parts of `config`, either all or none.
    pub(super) async fn reconfigure(&self, config: &AgentConfig) -> anyhow::Result<()> {
        if let Some(server) = &self.server {
            // A temporary agent keeps its throwaway key unless a key is configured.
            if self.temp_dir.is_none() || !config.keks.is_empty() {
                let (config, data_dir) = (config.clone(), self.data_dir.clone());
                let keks = tokio::task::spawn_blocking(move || config.open_keks(&data_dir)).await.context("load the keyring")??;
                server.set_keks(keks.map(Arc::new));
            }
            server.configure_backups(config.backup_repository(&self.data_dir));
            server.configure_snapshots(config.snapshots());
            server.configure_notifications(config.notifications.clone());
            server.declare_hosts(config.hosts.clone());
            server.declare_peers(config.peers.clone());
            server.declare_ingress_nodes(config.file.server.ingress_nodes.clone());
        }
        self.retry_join.send_replace(config.retry_join.clone());
        if let (Some(servers), None) = (&self.servers, &self.server) {
            servers.configure(config.file.client.servers.clone());
        }
        if let Some(client) = &self.client {
            client.reload(reloadable_config(config, &self.data_dir));
        }
        self.drain_spec.send_replace(config.drain_on_shutdown());
        let (mut public_config, updated) = (self.public_config.write(), build_public_config(config, &self.data_dir));
        ["LogLevel", "Client.NodeClass", "Client.Meta"].iter().for_each(|option| reload::copy_option(&mut public_config, &updated, option));
        Ok(())
    }

    /// The agent's roles and API address, for systemd's status line.
    pub(super) fn status(&self) -> String {
        format!("{} at http://{}", self.roles(), self.http)
    }

    /// The agent's roles.
    pub(crate) fn roles(&self) -> &'static str {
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
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Waits until a component fails, and returns the reason.
    pub async fn failure(&self) -> String {
        tokio::select! {
            reason = self.server_failure() => reason,
            reason = crate::panics::fatal() => reason,
        }
    }

    async fn server_failure(&self) -> String {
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
    pub async fn stop(&self, shutdown: Shutdown) {
        tokio::select! {
            () = self.stop_components(shutdown) => {}
            () = crate::panics::stop_deadline() => tracing::error!("the agent exits without a clean stop"),
        }
    }

    async fn stop_components(&self, shutdown: Shutdown) {
        self.stop.cancel();
        if let Some(client) = &self.client {
            // Stop the tasks if the data directory is temporary, because they cannot be reattached once it is removed.
            if shutdown == Shutdown::StopTasks || self.temp_dir.is_some() {
                client.shut_down("the agent is stopping").await;
            } else {
                let ((), is_shutting_down) = tokio::join!(client.detach(), super::departure::is_machine_shutting_down());
                // Request a restart grace period from the servers, unless the machine is shutting down: its tasks then stop anyway, and a
                // grace period would only delay their replacement.
                if !is_shutting_down {
                    client.announce_restart().await;
                }
            }
        }
        if let Some(server) = &self.server {
            server.begin_shutdown();
            server.consensus().step_down().await;
        }
        for listener in &self.listeners {
            listener.stop().await;
        }
        if let Some(server) = &self.server {
            server.stop().await;
        }
        if let Some(temp_dir) = &self.temp_dir {
            temp_dir.remove();
        }
    }
}

/// Waits for a stop signal or a component failure.
pub(super) async fn wait_for_shutdown(agent: &Agent, interrupts: &mut Interrupts) -> Shutdown {
    let shutdown = if agent.shutdown_mode == ShutdownMode::StopTasks { Shutdown::StopTasks } else { Shutdown::KeepTasks };
    tokio::select! {
        () = interrupts.next() => shutdown,
        reason = agent.failure() => Shutdown::Failed(reason),
    }
}

/// SIGINT, SIGTERM and, for an agent that exits with its terminal, SIGHUP. Handlers are installed on construction, so a signal during
/// startup does not kill the process before it has cleaned up.
pub struct Interrupts(Vec<Signal>);

impl Interrupts {
    /// Installs the signal handlers.
    pub fn listen() -> anyhow::Result<Self> {
        Self::install(&[SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()])
    }

    /// Like [`Interrupts::listen`], for an agent that reloads on SIGHUP.
    pub(super) fn listen_without_sighup() -> anyhow::Result<Self> {
        Self::install(&[SignalKind::interrupt(), SignalKind::terminate()])
    }

    fn install(kinds: &[SignalKind]) -> anyhow::Result<Self> {
        kinds.iter().map(|kind| signal(*kind).context("install signal handlers")).collect::<anyhow::Result<_>>().map(Self)
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        futures::future::select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Creates the token for local root if ACLs are enabled, and removes any old one otherwise.
fn init_operator_token(config: &AgentConfig, port: u16) -> Option<String> {
    if !config.acl {
        operator_token::remove(port);
    }
    config.acl.then(|| operator_token::token(port))
}

/// The servers that an agent may call: itself if it is a server, otherwise the configured ones and those from the join response.
fn known_servers(shared: &Shared<'_>) -> Vec<String> {
    if shared.config.server {
        return vec![shared.rpc.clone()];
    }
    let mut servers = shared.config.file.client.servers.clone();
    let learned = shared.identity.iter().flat_map(|i| i.servers.iter()).filter(|s| !servers.contains(s)).cloned().collect::<Vec<_>>();
    servers.extend(learned);
    servers
}

async fn open_consensus(shared: &Shared<'_>, peers: &Peers) -> anyhow::Result<Consensus> {
    let address = ServerAddress::new(shared.config.name.clone(), shared.rpc.clone());
    let Some(identity) = &shared.identity else {
        let data_dir = shared.data_dir.clone();
        let id = tokio::task::spawn_blocking(move || ServerId::load_or_generate(&data_dir)).await.context("read the server's id")??;
        return Ok(Consensus::open(Config::single(id, shared.data_dir.clone(), address)).await?);
    };
    let was_member = identity.file.was_member()?;
    let id = ServerId::from(identity.credentials.me().id.to_string());
    let single = Config::single(id, shared.data_dir.clone(), address);
    let start = if identity.is_first_server && !was_member { single.start.clone() } else { Start::Join };
    let config = Config { start, transport: Arc::new(peers.clone()), timings: shared.config.timings(), ..single };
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
async fn record_membership(consensus: Consensus, identity: Arc<Identity>) {
    let mut changes = consensus.watch();
    loop {
        if consensus.members().iter().any(|m| m.id == *consensus.id()) {
            if let Err(error) = identity.file.record_membership() {
                tracing::error!(error = format!("{error:#}"), "failed to record cluster membership");
            }
            return;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn prepare_data_dir(config: &AgentConfig) -> anyhow::Result<(PathBuf, Option<TempDataDir>)> {
    match &config.data_dir {
        Some(path) => {
            crate::files::create_private_dir(path).with_context(|| format!("create data directory {}", path.display()))?;
            Ok((path.canonicalize().with_context(|| format!("data directory {}", path.display()))?, None))
        }
        None => {
            let temp_dir = TempDataDir::create(config.temp_dir_name)?;
            Ok((temp_dir.path().to_owned(), Some(temp_dir)))
        }
    }
}

fn server_config(config: &AgentConfig) -> ServerConfig {
    let default = ServerConfig::default();
    ServerConfig {
        name: config.name.clone(),
        version: VERSION,
        revision: revision(),
        region: config.region.clone(),
        authoritative_region: config.authoritative_region.clone(),
        datacenter: config.datacenter.clone(),
        remote_api: config.api.as_ref().map(|api| api.bind),
        is_remote_api_plaintext: config.api.as_ref().is_some_and(|api| api.tls == ApiTls::Off),
        workers: config.file.server.num_schedulers.map_or(default.workers, usize::from),
        heartbeat: config.heartbeat(),
        gc_thresholds: config.gc_thresholds(),
        autopilot: config.autopilot(),
        snapshots: config.snapshots(),
        keyring: config.root_keys(),
        issuer: config.issuer.clone(),
        ..default
    }
}

/// The node settings that can change while the client runs.
fn reloadable_config(config: &AgentConfig, data_dir: &std::path::Path) -> ReloadableConfig {
    let client = &config.file.client;
    ReloadableConfig {
        node_class: client.node_class.clone(),
        meta: client.meta.clone(),
        host_volumes: config.host_volumes.clone(),
        backup: config.backup_repository(data_dir),
        archive: config.archive_store(),
        gc_max_allocs: client.gc_max_allocs.and_then(|max| usize::try_from(max).ok()).unwrap_or(0),
        log_forwarders: config.log_forwarders.clone(),
    }
}

fn client_config(shared: &Shared<'_>, servers: Servers, task_api: mpsc::Sender<TaskConnection>) -> ClientConfig {
    let config = shared.config;
    let ReloadableConfig { node_class, meta, host_volumes, backup, archive, gc_max_allocs, log_forwarders } =
        reloadable_config(config, shared.data_dir.path());
    let client = &config.file.client;
    let or_default = |t: &str, default: &str| if t.is_empty() { default.to_owned() } else { t.to_owned() };
    ClientConfig {
        name: config.name.clone(),
        region: config.region.clone(),
        datacenter: config.datacenter.clone(),
        node_pool: or_default(&client.node_pool, floe_model::ids::DEFAULT_NODE_POOL),
        node_class,
        meta,
        version: client.reported_version.clone().unwrap_or_else(|| VERSION.to_owned()),
        ipv6_defaults: client.ipv6_defaults != Some(false),
        revision: revision(),
        http_addr: shared.http.to_string(),
        is_server: config.server,
        remote_api: config.api.as_ref().map(|api| (SocketAddr::new(api.bind, shared.http.port()), api.tls != ApiTls::Off)),
        rpc_addr: shared.rpc.clone(),
        node_id: shared.identity.as_ref().map(|i| i.credentials.me().id.to_string().into()),
        servers,
        advertise_ip: client.advertise_ip.parse().ok(),
        network: config.network.clone(),
        host_networks: config.host_networks.clone(),
        raw_exec: config.raw_exec,
        host_namespaces: config.host_namespaces,
        containers: config.containers.clone(),
        cni: config.cni.clone(),
        dns: config.dns.clone().map(|dns| floe_client::DnsSettings { standby: config.shutdown_mode == ShutdownMode::KeepTasks, ..dns }),
        ingress: config.ingress.clone(),
        security: shared.security.clone(),
        external_drivers: config.external_drivers.clone(),
        driver_filter: floe_client::DriverFilter { allow: client.allow_drivers.clone(), deny: client.deny_drivers.clone() },
        consul_api_port: config.consul_api().map(|api| api.port),
        cdi_dirs: match &client.cdi_spec_dirs {
            Some(dirs) => dirs.iter().map(PathBuf::from).collect(),
            None => floe_client::DEFAULT_CDI_DIRS.iter().map(PathBuf::from).collect(),
        },
        images: config.images.clone(),
        trusts_nodes: client.nix.trust_nodes.unwrap_or(false),
        artifacts: config.artifacts.clone(),
        host_volumes,
        backup,
        archive,
        log_forwarders,
        stores: config.stores.clone(),
        vault_login: config.vault_login.clone(),
        task_api,
        host_volumes_dir: config.host_volumes_dir.clone(),
        host_volume_plugin_dir: config.host_volume_plugin_dir.clone(),
        gc_disk_percent: client.gc_disk_usage_threshold.unwrap_or(DEFAULT_GC_DISK_PERCENT),
        gc_max_allocs,
        max_kill_timeout: client.max_kill_timeout.unwrap_or(DEFAULT_MAX_KILL_TIMEOUT),
        host_view: client.chroot_env.iter().map(|(source, target)| (source.into(), target.into())).collect(),
        cgroup_parent: or_default(&client.cgroup_parent, floe_runtime::DEFAULT_CGROUP_PARENT),
        reserve: Reserve {
            cpu_mhz: client.reserved.cpu,
            // Validated when the configuration was loaded.
            cores: parse_core_list(&client.reserved.cores).unwrap_or_default(),
            memory_mb: client.reserved.memory,
            disk_mb: client.reserved.disk,
            ports: client.reserved.reserved_ports.clone(),
        },
        total: ResourceOverrides {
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
fn build_public_config(config: &AgentConfig, data_dir: &Path) -> serde_json::Value {
    serde_json::json!({
        "Region": config.region,
        "Datacenter": config.datacenter,
        "NodeName": config.name,
        "DataDir": data_dir,
        "BindAddr": config.bind.to_string(),
        "LogLevel": config.log_level,
        "Server": {
            "Enabled": config.server,
            "BootstrapExpect": config.bootstrap_expect,
            "AuthoritativeRegion": config.authoritative_region.as_deref().unwrap_or_default(),
        },
        "Client": { "Enabled": config.client, "NodeClass": config.file.client.node_class, "Meta": config.file.client.meta },
        "ACL": { "Enabled": config.acl },
        "TLSConfig": { "EnableHTTP": config.api.as_ref().is_some_and(|api| api.tls != ApiTls::Off), "EnableRPC": config.tls },
        "Version": { "Version": VERSION, "Revision": revision() },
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
