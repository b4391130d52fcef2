//! The server handle, which all endpoints share.

use super::{
    backup::{SnapshotAgents, SnapshotConfig, SnapshotStatus},
    events,
    federation::{Federation, FederationAddress},
    join::JoinHandler,
    keyring::RootKeys,
    leader::LeaderHandle,
    problems::{self, NotificationConfig},
    reports::{self, Reports},
    supervisor::Supervisor,
    uploads::{self, Uploads},
    volume_operations::Backups,
    worker,
};
use floe_consensus::{Consensus, ProposeError};
use floe_control::{
    autopilot::{self, Health},
    garbage::Thresholds,
    heartbeat::Timing,
    keyring,
};
use floe_keyring::Keks;
use floe_model::{JobType, StringMap, Timestamp};
use floe_state::{Command, Outcome, State, command::Refusal};
use parking_lot::{Mutex, RwLock};
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent plan requests. Each occupies a CPU core, and real evaluations take priority.
pub(crate) const MAX_PLANS: usize = 2;

/// Server configuration.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The server's human-readable name.
    pub name: String,
    /// The version of this build.
    pub version: &'static str,
    /// The build identifier.
    pub revision: &'static str,
    /// The server's region.
    pub region: String,
    /// The region from which ACL objects, namespaces and node pools are replicated, if any.
    pub authoritative_region: Option<String>,
    /// The server's datacenter.
    pub datacenter: String,
    /// The port of the agent's HTTP API.
    pub http_port: u16,
    /// The address on which the agent serves the HTTP API to other machines, if it does.
    pub remote_api: Option<std::net::IpAddr>,
    /// Whether the API accepts plain HTTP at `remote_api`.
    pub is_remote_api_plaintext: bool,
    /// Number of scheduler workers.
    pub workers: usize,
    /// Heartbeat timing, which determines when a silent node is marked down.
    pub heartbeat: Timing,
    /// How long terminal objects are retained before garbage collection.
    pub gc_thresholds: Thresholds,
    /// When autopilot promotes new servers and removes dead ones.
    pub autopilot: autopilot::Config,
    /// The initial configuration of scheduled snapshots, if any; see [`Server::configure_snapshots`].
    pub snapshots: Option<SnapshotConfig>,
    /// Root key rotation and retention.
    pub keyring: keyring::Config,
    /// The initial key-encryption keys, if any; see [`Server::set_keks`].
    pub keks: Option<Arc<Keks>>,
    /// Settings for workload identities.
    pub issuer: floe_model::identity::Issuer,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            name: "floe".to_owned(),
            version: "",
            revision: "",
            region: floe_model::ids::DEFAULT_REGION.to_owned(),
            authoritative_region: None,
            datacenter: "dc1".to_owned(),
            http_port: floe_api::HTTP_PORT,
            remote_api: None,
            is_remote_api_plaintext: false,
            workers: std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get),
            heartbeat: Timing::default(),
            gc_thresholds: Thresholds::default(),
            autopilot: autopilot::Config::default(),
            snapshots: None,
            keyring: keyring::Config::default(),
            keks: None,
            issuer: Default::default(),
        }
    }
}

/// A failed write.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The command was not committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The state machine refused the command.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// A running server. Clones share it.
#[derive(Clone)]
pub struct Server {
    inner: Arc<Inner>,
    consensus: Consensus,
}

/// The number and total duration of the writes that went through [`Server::propose`].
#[derive(Clone, Copy, Default)]
pub(crate) struct WriteStats {
    pub(crate) count: u64,
    pub(crate) total: Duration,
}

impl WriteStats {
    fn add(&mut self, duration: Duration) {
        (self.count, self.total) = (self.count + 1, self.total + duration);
    }
}

struct Inner {
    config: ServerConfig,
    events: events::EventLog,
    leader: LeaderHandle,
    reports: Reports,
    join_handler: Option<JoinHandler>,
    health: watch::Sender<Option<Health<String>>>,
    snapshots: SnapshotAgents,
    keks: RwLock<Option<Arc<Keks>>>,
    root_keys: RootKeys,
    plan_permits: Semaphore,
    writes: Mutex<WriteStats>,
    workers: RwLock<Arc<worker::Pool>>,
    providers: super::sso::provider::Providers,
    notifications: RwLock<Arc<NotificationConfig>>,
    uploads: OnceLock<Arc<Uploads>>,
    backups: Backups,
    observed: problems::Observed,
    federation: Federation,
    supervisor: Supervisor,
}

impl Server {
    /// Starts the server's tasks, except the controllers.
    pub(crate) fn new(config: ServerConfig, consensus: Consensus, join_handler: Option<JoinHandler>) -> Self {
        let supervisor = Supervisor::default();
        let events = events::start(consensus.clone(), &supervisor);
        let leader = LeaderHandle::new(&config);
        let reports = reports::start(consensus.clone(), &supervisor);
        let workers = RwLock::new(worker::Pool::start((config.workers.max(1), JobType::ALL.into()), &consensus, &leader, &supervisor));
        let (snapshots, keks) = (SnapshotAgents::default(), RwLock::new(config.keks.clone()));
        let (root_keys, plan_permits) = (RootKeys::default(), Semaphore::new(MAX_PLANS));
        let inner = Inner {
            federation: Federation::new(config.region.clone(), consensus.clone()),
            config,
            events,
            leader,
            reports,
            join_handler,
            health: watch::Sender::default(),
            snapshots,
            keks,
            root_keys,
            plan_permits,
            writes: Mutex::default(),
            workers,
            providers: Default::default(),
            notifications: RwLock::default(),
            uploads: OnceLock::new(),
            backups: Backups::default(),
            observed: Default::default(),
            supervisor,
        };
        let server = Server { inner: Arc::new(inner), consensus };
        server.configure_snapshots(server.config().snapshots.clone());
        server
    }

    /// Replaces the configuration of scheduled snapshots. `None` disables them.
    pub fn configure_snapshots(&self, config: Option<SnapshotConfig>) {
        self.inner.snapshots.reconfigure(config);
        self.supervisor().reloaded.send_replace(());
    }

    pub(crate) fn snapshot_agents(&self) -> &SnapshotAgents {
        &self.inner.snapshots
    }

    /// Sets the directory for the blobs of uploads. Tagged images are kept for `retention` after their last use.
    pub fn configure_uploads(&self, dir: std::path::PathBuf, peers: crate::peers::Peers, retention: Option<floe_model::Nanos>) {
        self.inner.uploads.get_or_init(|| Arc::new(Uploads::new(dir, self.consensus().clone(), peers, retention)));
    }

    pub(crate) fn uploads(&self) -> Result<&Arc<Uploads>, uploads::StoreError> {
        self.inner.uploads.get().ok_or_else(|| uploads::StoreError::Unavailable("this server is still starting".to_owned()))
    }

    /// Replaces the notification settings. Deliveries in progress are interrupted only if they differ.
    pub fn configure_notifications(&self, config: NotificationConfig) {
        if *self.notification_config() != config {
            *self.inner.notifications.write() = Arc::new(config);
            self.supervisor().reloaded.send_replace(());
        }
    }

    pub(crate) fn notification_config(&self) -> Arc<NotificationConfig> {
        self.inner.notifications.read().clone()
    }

    pub(crate) fn observed(&self) -> &problems::Observed {
        &self.inner.observed
    }

    /// Replaces the member tags that describe the health of this server's host. Empty ones are left out.
    pub fn set_host_health(&self, tags: StringMap) {
        let mut all = self.observed().host_health.lock();
        all.extend(tags);
        all.retain(|_, value| !value.is_empty());
    }

    /// Reports a panic in other work of this agent, like that of a controller that cannot be restarted.
    pub fn record_ended_work(&self, name: &'static str) {
        self.supervisor().statuses.record_end(name);
    }

    /// One sentence for each faulty controller.
    pub(crate) fn controller_faults(&self) -> Vec<String> {
        self.supervisor().statuses.faults(tokio::time::Instant::now())
    }

    /// Sets the certificate and the address for links with other regions.
    pub fn configure_federation(&self, security: &floe_rpc::Security, address: FederationAddress) {
        self.inner.federation.configure(security, address);
    }

    pub(crate) fn federation(&self) -> &Federation {
        &self.inner.federation
    }

    /// Replaces the backup repository. Work that has begun finishes with the old one.
    pub fn configure_backups(&self, repository: Option<floe_restic::Repository>) {
        self.inner.backups.configure(repository);
    }

    pub(crate) fn backups(&self) -> &Backups {
        &self.inner.backups
    }

    /// Replaces the key-encryption keys that wrap and unwrap root keys.
    pub fn set_keks(&self, keks: Option<Arc<Keks>>) {
        *self.inner.keks.write() = keks;
        self.root_keys().retry_failed();
    }

    /// The key-encryption keys, if any are configured.
    pub(crate) fn keks(&self) -> Option<Arc<Keks>> {
        self.inner.keks.read().clone()
    }

    /// The server's configuration.
    pub fn config(&self) -> &ServerConfig {
        &self.inner.config
    }
    /// The server's Raft handle.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }
    /// A handle that can write only while this server leads in `term`.
    pub(crate) fn for_term(&self, term: u64) -> Self {
        Self { inner: self.inner.clone(), consensus: self.consensus.for_term(term) }
    }
    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.inner.supervisor
    }
    /// The newest state that this server has applied.
    pub fn view(&self) -> State {
        self.consensus.view()
    }
    /// This server's wall clock time. It may go backwards.
    pub(crate) fn now(&self) -> Timestamp {
        self.consensus().now()
    }
    /// Whether this server is the leader and has applied everything committed before its term.
    pub(crate) fn is_leader(&self) -> bool {
        self.consensus.leadership().borrow().is_leader
    }
    /// The RPC addresses of the cluster's servers, as known to this one.
    pub(crate) fn rpc_addresses(&self) -> Vec<String> {
        self.consensus.members().into_iter().map(|m| m.address.rpc).collect()
    }
    pub(crate) fn events(&self) -> &events::EventLog {
        &self.inner.events
    }
    pub(crate) fn leader(&self) -> &LeaderHandle {
        &self.inner.leader
    }
    /// Server health as observed by the leader; `None` on other servers.
    pub(crate) fn servers_health(&self) -> Option<Health<String>> {
        self.inner.health.borrow().clone()
    }
    pub(crate) fn set_servers_health(&self, health: Option<Health<String>>) {
        self.inner.health.send_replace(health);
    }
    /// The label and status of each snapshot target.
    pub(crate) fn snapshots(&self) -> Vec<(&'static str, SnapshotStatus)> {
        self.inner.snapshots.statuses()
    }
    /// The time between scheduled snapshots; zero if there are none.
    pub(crate) fn snapshot_interval(&self) -> floe_model::Nanos {
        self.inner.snapshots.interval()
    }
    /// Waits until this server, as the leader, has polled the servers' health.
    pub(crate) async fn wait_for_servers_health(&self) -> Option<Health<String>> {
        let mut health = self.inner.health.subscribe();
        self.stopping().run_until_cancelled(health.wait_for(Option::is_some)).await?.ok().and_then(|h| h.clone())
    }
    /// This server's decrypted root keys.
    pub(crate) fn root_keys(&self) -> &RootKeys {
        &self.inner.root_keys
    }
    /// Limits the number of concurrent plan requests.
    pub(crate) fn plan_permits(&self) -> &Semaphore {
        &self.inner.plan_permits
    }
    pub(crate) fn writes(&self) -> WriteStats {
        *self.inner.writes.lock()
    }
    pub(crate) fn providers(&self) -> &super::sso::provider::Providers {
        &self.inner.providers
    }
    pub(crate) fn workers(&self) -> Arc<worker::Pool> {
        self.inner.workers.read().clone()
    }
    pub(crate) fn replace_workers(&self, count: usize, types: Arc<[JobType]>) {
        let Inner { leader, supervisor, workers, .. } = &*self.inner;
        let mut pool = workers.write();
        pool.stop.cancel();
        *pool = worker::Pool::start((count, types), &self.consensus, leader, supervisor);
    }
    pub(crate) fn join_handler(&self) -> Option<&JoinHandler> {
        self.inner.join_handler.as_ref()
    }
    pub(crate) fn reports(&self) -> &Reports {
        &self.inner.reports
    }
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.supervisor().stop
    }

    /// Proposes a command and waits until it is applied locally.
    ///
    /// # Errors
    /// If the command was not committed, or the state machine refused it.
    pub async fn propose(&self, command: Command) -> Result<(u64, Outcome), ServerError> {
        let started = Instant::now();
        let proposed = self.consensus.propose(command).await?;
        self.inner.writes.lock().add(started.elapsed());
        let (index, outcome) = match proposed.outcome {
            Outcome::Repeated { index, outcome } => (index, *outcome),
            outcome => (proposed.index, outcome),
        };
        match outcome {
            Outcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok((index, outcome)),
        }
    }

    /// Replaces the list of hosts that may join with a host secret.
    pub fn declare_hosts(&self, hosts: std::collections::BTreeMap<String, floe_pki::Role>) {
        if let Some(handler) = self.join_handler() {
            handler.declare_hosts(hosts);
        }
    }

    /// Records the IDs of the initial servers. For one day, they may join with the shared bootstrap secret.
    ///
    /// # Errors
    /// If the command was not committed, or there are too many initial servers.
    pub async fn begin_bootstrap(&self, initial_servers: impl IntoIterator<Item = String>) -> Result<(), ServerError> {
        self.propose(Command::BeginFounding { founders: initial_servers.into_iter().collect() }).await.map(drop)
    }

    /// Ends the leader's loops and all waits for state changes. The state remains readable. Call it before closing the ports, so that an
    /// unreachable leader does not mark its nodes down.
    pub fn begin_shutdown(&self) {
        self.supervisor().stop.cancel();
    }

    /// Stops the server's tasks, and flushes and closes the Raft log.
    pub async fn stop(&self) {
        self.supervisor().stop.cancel();
        self.supervisor().tasks.close();
        self.supervisor().tasks.wait().await;
        self.consensus.shutdown().await;
    }
}
