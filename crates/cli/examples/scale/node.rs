//! One simulated node: the client's heartbeat loop, allocation watcher and reporter, around a table of allocations that run nothing.

use floe_api::rpc::{self, AskAuthorities, Authorities, CatalogApplied, Desired, WatchCatalog};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, JobId, Nanos, Node, NodeId, Timestamp,
    alloc::{AllocDeploymentStatus, AllocUpdate, TaskPhase, TaskState},
    service::feed::CatalogVersion,
};
use floe_node::{
    clock,
    link::{Link, LinkError, RESPONSE_TIMEOUT},
    report::Reporter,
};
use floe_pki::{Credentials, Fingerprint};
use floe_rpc::{Channels, Security, Servers};
use floe_tasks::{Exit, events};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// The name of every job's only task.
pub(crate) const TASK: &str = "app";

/// The allocation that a node received last, and its job.
pub(crate) type Newest = Arc<Mutex<Option<(AllocId, JobId)>>>;

/// What the benchmark observes of a node.
#[derive(Default)]
pub(crate) struct Status {
    pub(crate) id: NodeId,
    /// The number of running allocations.
    pub(crate) running: AtomicUsize,
    /// Set by every successful heartbeat.
    pub(crate) has_lease: AtomicBool,
    /// Set by every frame of desired allocations.
    pub(crate) has_stream: AtomicBool,
}

/// Enough of an allocation to rebuild its status. Keeping the statuses themselves would take gigabytes.
#[derive(Clone, Copy)]
struct History {
    started: Timestamp,
    healthy: Option<Timestamp>,
    stopped: Option<Timestamp>,
}

struct Table {
    allocs: BTreeMap<AllocId, History>,
    known: watch::Sender<BTreeMap<AllocId, u64>>,
    reporter: Reporter,
    status: Arc<Status>,
    newest: Newest,
}

/// The part of a catalog frame that the acknowledgement needs.
#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CatalogPosition {
    version: Option<CatalogVersion>,
    index: u64,
}

/// Runs the node forever. It prefers the first of `servers`. Its heartbeats run on the runtime `urgent`, and so does its connection,
/// because they open that.
pub(crate) async fn run(node: Node, credentials: Credentials, servers: Vec<String>, status: Arc<Status>, newest: Newest, urgent: Handle) {
    let link = Link::new(Servers::new(Channels::new(Security::Tls(credentials.clone())), servers), node.id.clone());
    let (reporter, never) = (Reporter::default(), CancellationToken::new());
    let (registered, known) = (watch::Sender::new(false), watch::Sender::new(BTreeMap::new()));
    let ((lease, mut renewals), (frames, mut desired)) = (watch::channel(clock::now()), mpsc::channel(4));
    // A client queues its statuses again at once, and retries until a server is back. Queueing them when it is back causes the same
    // traffic, and takes no CPU time from a starting server.
    let must_resend = Arc::new(AtomicBool::new(false));
    let resend = || {
        let must_resend = must_resend.clone();
        move || must_resend.store(true, Relaxed)
    };
    tokio::spawn(link.clone().watch_desired(frames, known.subscribe(), registered.subscribe(), resend(), never.clone()));
    tokio::spawn(follow_catalog(link.clone(), registered.subscribe()));
    urgent.spawn(poll_authorities(link.clone(), credentials));
    tokio::spawn(reporter.clone().run(link.clone(), never.clone()));
    urgent.spawn(link.run_heartbeats(watch::channel(Arc::new(node)).1, resend(), (registered, lease), never));
    let mut table = Table { allocs: BTreeMap::new(), known, reporter, status, newest };
    loop {
        tokio::select! {
            Some(frame) = desired.recv() => table.apply(frame),
            Ok(()) = renewals.changed() => table.status.has_lease.store(true, Relaxed),
        }
        if must_resend.swap(false, Relaxed) {
            table.allocs.iter().for_each(|(id, history)| table.reporter.report_once(history.update(id, &table.status.id)));
        }
    }
}

impl Table {
    fn apply(&mut self, desired: Desired) {
        self.status.has_stream.store(true, Relaxed);
        desired.changed.iter().for_each(|alloc| self.change(alloc));
        if desired.allocs.len() < self.allocs.len() {
            self.allocs.retain(|id, _| desired.allocs.contains_key(id));
            self.known.send_modify(|known| known.retain(|id, _| desired.allocs.contains_key(id)));
        }
        self.status.running.store(self.allocs.values().filter(|history| history.stopped.is_none()).count(), Relaxed);
    }

    fn change(&mut self, alloc: &Allocation) {
        let now = clock::now();
        self.known.send_modify(|known| {
            known.insert(alloc.id.clone(), alloc.alloc_modify_index);
        });
        let history = self.allocs.entry(alloc.id.clone()).or_insert(History { started: now, healthy: None, stopped: None });
        if alloc.is_terminal() {
            history.stopped.get_or_insert(now);
        } else {
            history.healthy = (!alloc.deployment_id.is_empty()).then_some(now);
            *self.newest.lock().unwrap() = Some((alloc.id.clone(), alloc.job_id.clone()));
        }
        self.reporter.report_once(history.update(&alloc.id, &self.status.id));
    }
}

impl History {
    fn update(self, id: &AllocId, node_id: &NodeId) -> AllocUpdate {
        let before = |ms: i64| self.started.plus(Nanos::from_millis(-ms));
        let mut task = TaskState { state: TaskPhase::Running, started_at: self.started, ..TaskState::default() };
        task.push_event(events::received(before(20)));
        task.push_event(events::setup(before(10), "Directories and network are ready"));
        task.push_event(events::started(self.started));
        let (mut client_status, mut description) = (AllocClientStatus::Running, "Tasks are running");
        if let Some(at) = self.stopped {
            task.push_event(events::killing(at, Nanos::from_secs(5), "alloc is being updated due to job update"));
            task.push_event(events::terminated(&Exit { at, ..Exit::default() }));
            task.push_event(events::killed(at));
            (task.state, task.finished_at) = (TaskPhase::Dead, at);
            (client_status, description) = (AllocClientStatus::Complete, "All tasks have completed");
        }
        let health = |timestamp| AllocDeploymentStatus { healthy: Some(true), timestamp, ..AllocDeploymentStatus::default() };
        AllocUpdate {
            id: id.clone(),
            node_id: node_id.clone(),
            client_status,
            client_description: description.to_owned(),
            task_states: [(TASK.to_owned(), task)].into_iter().collect(),
            deployment_status: self.healthy.map(health),
            ..AllocUpdate::default()
        }
    }
}

/// Holds the service catalog stream and acknowledges its updates, with the client's backoff.
async fn follow_catalog(link: Link, mut registered: watch::Receiver<bool>) {
    const FIRST_RETRY: Duration = Duration::from_millis(100);
    let (mut request, mut retry) = (WatchCatalog { node_id: link.node_id().clone(), ..WatchCatalog::default() }, FIRST_RETRY);
    while registered.wait_for(|is_registered| *is_registered).await.is_ok() {
        if let Ok(mut stream) = link.subscribe("watch the service catalog", rpc::CATALOG, &request).await {
            while let Ok(Some(CatalogPosition { version, index })) = stream.next().await {
                let Some(version) = version else { continue };
                (request.known, request.index, retry) = (Some(version), index, FIRST_RETRY);
                let applied = CatalogApplied { node_id: request.node_id.clone(), index, version };
                while link.post("acknowledge the service catalog", rpc::CATALOG_APPLIED, &applied).await.is_err() {
                    sleep(Duration::from_secs(1)).await;
                }
            }
        }
        sleep(retry).await;
        retry = (retry * 2).min(Duration::from_secs(4));
    }
}

/// Polls for the cluster's CAs, as every agent does.
async fn poll_authorities(link: Link, credentials: Credentials) {
    let trusts = credentials.trust().certificates().iter().map(|der| Fingerprint::of(der).to_string()).collect();
    let request = AskAuthorities { trusts, signer: credentials.issuer().to_string() };
    loop {
        let response: Result<Authorities, LinkError> = link.call("fetch the CAs", rpc::AUTHORITIES, &request, RESPONSE_TIMEOUT).await;
        sleep(Duration::from_millis(response.map_or(5000, |authorities| authorities.again_ms.max(100)))).await;
    }
}
