//! The handle to this server's Raft instance.

mod maintenance;
mod propose;
mod read;
pub(crate) mod search;
mod startup;
mod upgrade;

pub use propose::Proposed;
pub(crate) use startup::restore;

use crate::{
    ClusterId, Config, Events, Leadership, OpenError, ReadError, Rpc, ServerAddress, ServerId, Status, StopReason, Timings, TooOld,
    candidacies::Candidacies,
    coalesce::Coalescer,
    config::{PROPOSALS_IN_FLIGHT, TRANSFER_TIMEOUT},
    divergence::DigestCheck,
    executor::{self, Task},
    leader_probe, leadership,
    log::{Log, callback_channel},
    machine::Machine,
    network::{HandleError, handler, peer_client::Network, peers::Peers, snapshot_receiver::SnapshotReceiver, wire::ReadIndexResponse},
    publish::{self, Subscriber},
    raft_call,
    raft_types::{Metrics, Raft, WatchReceiver, position},
    stamp::Stamper,
    status,
    stop::StopCell,
};
use floe_model::Timestamp;
use floe_os::Work;
use floe_state::{State, command::DigestReport};
use floe_store::{DataDir, LogStore, Position, SnapshotId, SnapshotStore};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use propose::SeenProposals;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

/// A Raft server. Clones share the same instance.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
    /// The only term in which this handle writes, if it is bound to one.
    term: Option<u64>,
}

struct Inner {
    raft: Raft,
    store: LogStore,
    published: Subscriber,
    leadership: watch::Receiver<Leadership>,
    stop: StopCell,
    stamper: Stamper,
    in_flight: Semaphore,
    /// Coalesces read index requests that this server, as leader, confirms with a quorum.
    local_reads: Coalescer<ReadIndexResponse>,
    /// Coalesces read index requests sent to the leader.
    forwarded_reads: Coalescer<ReadIndexResponse>,
    seen_proposals: Mutex<SeenProposals>,
    candidacies: Mutex<Candidacies>,
    timings: Timings,
    finalize_delay: std::time::Duration,
    address: ServerAddress,
    /// This server's latest state digest, until it has been reported through the log.
    pending_report: watch::Receiver<Option<DigestReport>>,
    peers: Arc<Peers>,
    snapshot_receiver: SnapshotReceiver,
    /// Serializes membership changes.
    membership_lock: tokio::sync::Mutex<()>,
    tasks: Mutex<Vec<Task<()>>>,
    /// Holds the data directory lock while the files are open.
    data: DataDir,
}

impl Consensus {
    /// Opens the server from the newest intact snapshot and the log after it. A sole voter is leader and has applied its whole log when
    /// this returns; any other server catches up in the background. The first command of a new cluster sets the cluster version.
    ///
    /// # Errors
    /// If the files are damaged, in use, or from a newer build or another server, or if the server had to stop during startup.
    pub async fn open(config: Config) -> Result<Self, OpenError> {
        let data = config.data.clone();
        let open = move || -> Result<_, OpenError> {
            let store = LogStore::open(&data)?;
            let snapshots = SnapshotStore::open(&data).inspect_err(|_| store.close())?;
            Ok((store, snapshots))
        };
        let (store, snapshots) = executor::blocking(open).await.map_err(|_| OpenError::Runtime)??;
        Self::open_with_stores(config, store, snapshots).await
    }

    /// Like [`Consensus::open`], but with stores that the caller opened, for example on a simulated disk. `config.data` is used only to
    /// hold the lock.
    ///
    /// # Errors
    /// Same as [`Consensus::open`]. The log is closed on failure.
    pub fn open_with_stores(config: Config, store: LogStore, snapshots: SnapshotStore) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(async move {
            let log = store.clone();
            let opened = Self::start(config, store, snapshots).await;
            if opened.is_err() {
                executor::blocking(move || log.close()).await.map_err(|_| OpenError::Runtime)?;
            }
            opened
        })
    }

    async fn start(config: Config, store: LogStore, snapshots: SnapshotStore) -> Result<Self, OpenError> {
        let raft_config = Arc::new(config.openraft_config()?);
        let (log, files) = (store.clone(), snapshots.clone());
        let restored = executor::blocking(move || startup::restore(&log, &files)).await.map_err(|_| OpenError::Runtime)??;
        TooOld::check(restored.state().cluster_version(), config.supported_version)?;
        // Ignore a stored cluster ID until the server has data from that cluster. A snapshot counts as data even without log entries, since
        // a crash may leave nothing else.
        let has_data = store.bounds().last.is_some() || restored.last_index().is_some();
        startup::claim_log(&store, &config.id).await?;
        let stop = StopCell::new();
        let (publisher, published) = publish::channel(restored.state().clone());
        let check = DigestCheck::new(config.id.clone(), config.digest_check_interval);
        let mut machine = Machine::new(restored, snapshots.clone(), publisher, stop.clone(), check);
        machine.apply = config.apply;
        machine.supported_version = config.supported_version;
        machine.compaction.send_modify(|compaction| compaction.configure(config.snapshot_entries, config.log_entries_kept));
        let compaction = machine.compaction.subscribe();
        let pending_report = machine.pending_report.subscribe();
        let log = Log::new(store.clone(), stop.clone());
        let cluster = store.cluster_id().filter(|_| has_data).map(ClusterId::from);
        let peers = Arc::new(Peers::new(config.id.clone(), Arc::clone(&config.transport), cluster));
        let network = Network::new(Arc::clone(&peers), &config);
        let raft = match Raft::new(config.id.clone(), raft_config, network, log, machine).await {
            Ok(raft) => raft,
            Err(fatal) => {
                stop.set(StopReason::Failed(fatal.to_string()));
                return Err(OpenError::Stopped(stop.get().unwrap_or(StopReason::Closed)));
            }
        };
        let (sender, leadership) = watch::channel(Leadership::default());
        let inner = Inner {
            raft,
            store,
            published,
            leadership,
            stop,
            stamper: Stamper::new(Arc::clone(&config.clock), Arc::clone(&config.entropy)),
            in_flight: Semaphore::new(PROPOSALS_IN_FLIGHT),
            local_reads: Coalescer::default(),
            forwarded_reads: Coalescer::default(),
            seen_proposals: Mutex::default(),
            candidacies: Mutex::default(),
            timings: config.timings.clone(),
            finalize_delay: config.finalize_delay,
            address: ServerAddress { version: config.supported_version, ..config.address.clone() },
            pending_report,
            peers,
            snapshot_receiver: SnapshotReceiver::new(snapshots),
            membership_lock: tokio::sync::Mutex::new(()),
            tasks: Mutex::default(),
            data: config.data.clone(),
        };
        let consensus = Self { inner: Arc::new(inner), term: None };
        consensus.track_task(executor::spawn(Work::Essential("leadership").supervise(leadership::track(consensus.clone(), sender))));
        consensus.track_task(executor::spawn(Work::Essential("leader probe").supervise(leader_probe::watch(consensus.clone()))));
        consensus.track_task(executor::spawn(Work::Essential("log compaction").supervise(consensus.clone().run_compaction(compaction))));
        match consensus.start_up(&config).await {
            Ok(()) => Ok(consensus),
            Err(error) => {
                consensus.shutdown().await;
                Err(error)
            }
        }
    }

    /// This server's ID.
    pub fn id(&self) -> &ServerId {
        self.inner.raft.node_id()
    }

    /// This server's cluster ID, or `None` before it has joined a cluster.
    pub fn cluster(&self) -> Option<&ClusterId> {
        self.inner.peers.cluster()
    }

    /// The agent's data directory.
    pub fn data_dir(&self) -> &DataDir {
        &self.inner.data
    }

    /// The locally applied state, which may be stale on a follower.
    pub fn view(&self) -> State {
        self.inner.published.view()
    }

    /// The current time on this server's clock. Not monotonic.
    pub fn now(&self) -> Timestamp {
        self.inner.stamper.now()
    }

    /// 128 random bits, for decisions that are not replicated.
    pub fn random(&self) -> (u64, u64) {
        self.inner.stamper.random()
    }

    /// Subscribes to changes of `topics`, for blocking queries and streams.
    pub fn subscribe(&self, topics: Vec<floe_state::Topic>) -> crate::Subscription {
        self.inner.published.subscribe(topics)
    }

    /// Watches the state. Clone the result of `borrow` immediately, because holding the borrow keeps new entries from being applied.
    pub fn watch(&self) -> watch::Receiver<State> {
        self.inner.published.watch()
    }

    /// Subscribes to the changes of all future entries, in order. A subscriber that falls [`publish::EVENT_BACKLOG`] events behind gets a
    /// lag error.
    pub fn events(&self) -> Events {
        self.inner.published.events()
    }

    /// Watches leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// This server's current Raft status.
    pub fn status(&self) -> Status {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let extras = status::Extras {
            leader: self.inner.leadership.borrow().leader.clone(),
            // Take the applied index from the state, because openraft's metrics may lag behind responses that were already sent.
            applied_index: self.view().log_index(),
            log: self.inner.store.stats(),
            is_removed: self.inner.peers.is_removed(),
            stopped: self.inner.stop.get(),
        };
        status::status(&metrics, extras)
    }

    /// Snapshots everything applied so far and returns the snapshot's ID. Returns the last snapshot if there are no new entries.
    ///
    /// # Errors
    /// On timeout, or if this server has stopped.
    pub async fn snapshot(&self) -> Result<Option<SnapshotId>, ReadError> {
        const ACTION: &str = "make a snapshot";
        let stopped = || ReadError::Stopped { action: ACTION, reason: self.stop_reason() };
        let applied = self.view().log_index();
        if applied == 0 {
            return Ok(None);
        }
        let after = self.inner.timings.deadline;
        raft_call::call(self.raft(), |raft| async move { raft.trigger().snapshot().await }).await.map_err(|_| stopped())?;
        let covers_applied = |m: &Metrics| m.snapshot.as_ref().is_some_and(|id| position(id).index >= applied);
        let metrics = self.inner.raft.wait(Some(after)).metrics(covers_applied, "snapshot").await;
        let metrics = metrics.map_err(|_| match self.inner.stop.get() {
            Some(reason) => ReadError::Stopped { action: ACTION, reason },
            None => ReadError::Timeout { action: ACTION, after },
        })?;
        Ok(metrics.snapshot.as_ref().map(position).map(|p| SnapshotId { index: p.index, term: p.term }))
    }

    /// Records an address that a server reported for itself. All RPCs use it immediately, until the membership has a newer one. Call this
    /// for every such report, however it arrived. The caller must have authenticated the sender.
    pub fn learn_address(&self, id: ServerId, address: ServerAddress) {
        self.inner.peers.learn_address(id, address);
    }

    /// Handles an RPC from another server that the transport received for `target`.
    ///
    /// # Errors
    /// If the RPC is for another server, is from another cluster or is malformed, or if this server has stopped. The RPC then had no
    /// effect.
    pub fn handle<'a>(&'a self, target: &'a ServerId, rpc: Rpc, body: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, HandleError>> {
        Box::pin(async move {
            if target != self.id() {
                return Err(HandleError::WrongTarget { target: target.clone(), own: self.id().clone() });
            }
            if let Some(reason) = self.inner.stop.get() {
                return Err(HandleError::Stopped(reason));
            }
            if self.inner.peers.is_suspended() {
                return Err(HandleError::PermanentlyRemoved(self.id().clone()));
            }
            handler::reply(self, rpc, body).await
        })
    }

    /// Suspends Raft on this server after a member reports that it was permanently removed. The server stops sending and handling RPCs, so
    /// that it cannot form a second cluster with other removed servers. The rest of the agent keeps running.
    pub fn suspend_as_removed(&self) {
        self.inner.peers.suspend_as_removed();
    }

    /// Undoes [`Consensus::suspend_as_removed`] after the cluster reports that this server is a member again.
    pub fn resume_as_member(&self) {
        self.inner.peers.resume_as_member();
    }

    /// Waits until this server stops and returns the reason. The agent exits on [`StopReason::Failed`].
    pub async fn stopped(&self) -> StopReason {
        self.inner.stop.wait().await
    }

    /// Transfers leadership if this server is the leader, waiting at most [`TRANSFER_TIMEOUT`]. Call this while the other servers can still
    /// reach this one, because it learns of the transfer from the new leader.
    pub async fn step_down(&self) {
        if self.inner.stop.get().is_none() {
            self.try_transfer_leadership(TRANSFER_TIMEOUT).await;
        }
    }

    /// Stops the server. A leader first tries to transfer leadership for at most [`TRANSFER_TIMEOUT`]. Pending proposals fail; acknowledged
    /// ones are on disk. The files are closed when this returns, but the data directory stays locked until the last clone is dropped.
    /// Idempotent.
    pub async fn shutdown(&self) {
        self.step_down().await;
        self.inner.stop.close();
        // Shut down in a separate task to contain a panic, since the files must be closed regardless. openraft panics if its core has
        // failed and a call that was waiting for the failure reason was cancelled.
        let raft = self.inner.raft.clone();
        match executor::spawn(async move { raft.shutdown().await }).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!("the Raft core did not shut down cleanly: {error}"),
            Err(error) => tracing::warn!("the Raft core did not shut down cleanly: {error}"),
        }
        let tasks = std::mem::take(&mut *self.inner.tasks.lock());
        for task in tasks {
            if task.await.is_err() {
                tracing::warn!("a server task did not shut down cleanly");
            }
        }
        let store = self.inner.store.clone();
        if executor::blocking(move || store.close()).await.is_err() {
            tracing::warn!("the log was not closed, because the runtime is shutting down");
        }
    }

    /// Registers a task to be awaited at shutdown.
    fn track_task(&self, task: Task<()>) {
        self.inner.tasks.lock().push(task);
    }

    #[cfg(test)]
    pub(crate) fn in_flight(&self) -> &Semaphore {
        &self.inner.in_flight
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    pub(crate) fn candidacies(&self) -> MutexGuard<'_, Candidacies> {
        self.inner.candidacies.lock()
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    pub(crate) fn snapshot_receiver(&self) -> &SnapshotReceiver {
        &self.inner.snapshot_receiver
    }

    pub(crate) fn stop(&self) -> &StopCell {
        &self.inner.stop
    }

    pub(crate) fn timings(&self) -> &Timings {
        &self.inner.timings
    }

    /// The last entry in this server's log, which may not be durable yet.
    pub(crate) fn last_log_position(&self) -> Option<Position> {
        self.inner.store.bounds().last
    }

    pub(crate) fn membership_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.membership_lock
    }

    /// Whether this server is the only voter.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.inner.raft.voter_ids().eq([self.id().clone()])
    }

    /// Persists the cluster ID in the log and adopts it.
    pub(crate) async fn save_cluster_id(&self, cluster: ClusterId) -> Result<(), StopReason> {
        let (done, receiver) = callback_channel();
        let saved = self.inner.store.save_cluster_id(cluster.as_str().to_owned(), done).await;
        saved.map_err(|e| StopReason::Failed(e.to_string()))?;
        let durable = receiver.await.map_err(|_| self.stop_reason())?;
        durable.map_err(|e| StopReason::Failed(e.to_string()))?;
        self.inner.peers.set_cluster(cluster);
        Ok(())
    }

    /// The reason openraft stopped. Falls back to openraft's metrics, because it may stop shortly before the reason is recorded.
    pub(crate) fn stop_reason(&self) -> StopReason {
        let from_metrics = || match self.inner.raft.metrics().borrow_watched().running_state.clone() {
            Err(fatal) => StopReason::Failed(fatal.to_string()),
            Ok(()) => StopReason::Closed,
        };
        self.inner.stop.get().unwrap_or_else(from_metrics)
    }
}
