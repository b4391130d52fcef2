//! Counts the requests that Caddy serves, and connects to the instances that have served none.

use super::{
    log_files::{self, Tail},
    spool::Spool,
};
use crate::settings::IngressSettings;
use floe_api::{history::RequestLog, rpc::RequestLogQuery};
use floe_catalog::{Catalog, caddy::request_log::Logging};
use floe_model::{
    AllocId, Nanos, Timestamp,
    traffic::{RequestCounts, Site, TrafficReport, TrafficRow, UnreachableInstance},
};
use floe_node::{clock, paths::NodePaths};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    io::ErrorKind,
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
    time::sleep,
};

const READ_INTERVAL: Duration = Duration::from_secs(1);
/// How long rows are kept for a new leader, and a withdrawn instance for its last requests.
const KEPT_TIME: Nanos = Nanos::from_mins(2);
/// Beyond this many rows, the oldest are dropped early.
const MAX_ROWS: usize = 10_000;
const PROBE_INTERVAL: Nanos = Nanos::from_secs(5);
/// The same as Caddy's.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_CONCURRENCY: usize = 64;
/// An instance is unreachable after this many failed probes in a row.
const FAILED_PROBES: u32 = 2;

struct Backend {
    instance: UnreachableInstance,
    /// When it left the passing instances.
    withdrawn: Option<Timestamp>,
    /// When it was last known to respond.
    responded: Timestamp,
    failed_probes: u32,
}

#[derive(Default)]
struct Recorded {
    logging: Logging,
    read_error: Option<String>,
    backends: BTreeMap<SocketAddr, Backend>,
    rows: VecDeque<(Timestamp, TrafficRow)>,
    /// What the history has not taken yet.
    counts: BTreeMap<Site, RequestCounts>,
}

/// The requests of an ingress node.
pub struct Traffic {
    /// Where Caddy logs to.
    directory: PathBuf,
    spool: Option<Spool>,
    has_new_lines: Notify,
    recorded: Mutex<Recorded>,
}

impl Traffic {
    pub(crate) fn new(settings: &IngressSettings, paths: &NodePaths) -> Self {
        let earlier = settings.directory.clone();
        let spool = settings.spool_directory.clone().map(|directory| Spool { directory, copies: paths.requests(), earlier });
        let directory = settings.spool_directory.as_ref().unwrap_or(&settings.directory).clone();
        Self { directory, spool, has_new_lines: Notify::new(), recorded: Mutex::default() }
    }

    /// Notes what Caddy was last configured to log.
    pub(super) fn set_logging(&self, logging: Logging) {
        self.recorded.lock().logging = logging;
    }

    pub(super) fn read_error(&self) -> Option<String> {
        self.recorded.lock().read_error.clone()
    }

    /// The requests since the previous call; `None` while they are not counted.
    pub fn take_counts(&self) -> Option<BTreeMap<Site, RequestCounts>> {
        let mut recorded = self.recorded.lock();
        let is_counting = recorded.logging != Logging::Nothing && recorded.read_error.is_none();
        Some(std::mem::take(&mut recorded.counts)).filter(|counts| is_counting || !counts.is_empty())
    }

    /// The requests after `cursor`, and the unreachable instances.
    pub fn report(&self, cursor: Timestamp) -> TrafficReport {
        let (recorded, now) = (self.recorded.lock(), clock::now());
        // A later cursor comes from an earlier agent, whose clock was ahead.
        let rows = recorded.rows.iter().filter(|(time, _)| *time > cursor || cursor > now);
        let unreachable =
            recorded.backends.values().filter(|backend| backend.withdrawn.is_none() && backend.failed_probes >= FAILED_PROBES);
        TrafficReport {
            cursor: now,
            rows: rows.map(|(time, row)| (now.since(*time), row.clone())).collect(),
            unreachable: unreachable.map(|backend| backend.instance.clone()).collect(),
        }
    }

    /// Searches the request log. Blocks.
    ///
    /// # Errors
    /// If its files cannot be read.
    pub fn search(&self, query: &RequestLogQuery) -> Result<RequestLog, String> {
        let files = self.spool.as_ref().map_or_else(|| log_files::open_all(&self.directory), Spool::open_all);
        let mut log = files.and_then(|files| log_files::search(files, query)).map_err(|error| self.describe(&error))?;
        log.warnings.extend(match self.recorded.lock().logging {
            Logging::Nothing => Some("Caddy logs no requests; see floe node status and client.ingress.count_requests".to_owned()),
            Logging::Outcomes => Some("paths and clients are not logged; set client.ingress.request_log = true".to_owned()),
            Logging::Requests => None,
        });
        Ok(log)
    }

    fn describe(&self, error: &std::io::Error) -> String {
        format!("cannot read the request log in {}: {error}", self.directory.display())
    }

    /// Follows the log until it is dropped.
    pub(crate) async fn count(self: Arc<Self>, mut catalog: watch::Receiver<Catalog>) {
        let mut tail = Tail::default();
        catalog.mark_changed();
        loop {
            let changed = catalog.has_changed().unwrap_or(false).then(|| catalog.borrow_and_update().clone());
            let traffic = self.clone();
            let pass = floe_node::spawn_blocking(move || {
                changed.iter().for_each(|catalog| traffic.set_backends(catalog.ingress_backends()));
                let error = tail.read(&traffic.directory, |bytes| traffic.add_lines(bytes)).err();
                let (mut recorded, now) = (traffic.recorded.lock(), clock::now());
                recorded.read_error = error.map(|error| traffic.describe(&error));
                let expired = recorded.rows.partition_point(|(time, _)| now.since(*time) > KEPT_TIME);
                let excess = recorded.rows.len().saturating_sub(MAX_ROWS);
                recorded.rows.drain(..expired.max(excess));
                tail
            });
            tail = pass.await.inspect_err(|error| tracing::error!(%error, "failed to count requests")).unwrap_or_default();
            sleep(floe_os::until_tick(READ_INTERVAL)).await;
        }
    }

    /// Copies the spool to the disk whenever it has grown, until it is dropped. The counting must not wait for that.
    pub(crate) async fn keep(self: Arc<Self>) {
        let mut was_failing = false;
        while let Some(spool) = self.spool.clone() {
            let kept = floe_node::spawn_blocking(move || spool.keep()).await.map_err(std::io::Error::other).flatten();
            // The spool is missing until Caddy has started.
            let error = kept.err().filter(|error| error.kind() != ErrorKind::NotFound);
            if let Some(error) = error.as_ref().filter(|_| !was_failing) {
                tracing::warn!(%error, "failed to copy the request log to the disk");
            }
            was_failing = error.is_some();
            sleep(floe_os::until_tick(READ_INTERVAL)).await;
            self.has_new_lines.notified().await;
        }
    }

    fn set_backends(&self, mut passing: BTreeMap<SocketAddr, (AllocId, Site)>) {
        let (mut recorded, now) = (self.recorded.lock(), clock::now());
        recorded.backends.retain(|address, backend| {
            let is_same = |(alloc, site): &(AllocId, Site)| *alloc == backend.instance.alloc_id && *site == backend.instance.site;
            if backend.withdrawn.is_none() && passing.get(address).is_some_and(is_same) {
                passing.remove(address);
                return true;
            }
            now.since(*backend.withdrawn.get_or_insert(now)) < KEPT_TIME
        });
        recorded.backends.extend(passing.into_iter().map(|(address, (alloc_id, site))| {
            let instance = UnreachableInstance { site, alloc_id, address: address.to_string(), is_refused: false };
            (address, Backend { instance, withdrawn: None, responded: Timestamp(0), failed_probes: 0 })
        }));
    }

    fn add_lines(&self, bytes: &[u8]) {
        self.has_new_lines.notify_one();
        let mut targets = BTreeMap::new();
        for line in log_files::lines(bytes) {
            let (.., requests) = targets.entry(line.target()).or_insert_with(|| (line.site(), line.upstream(), RequestCounts::default()));
            requests.count(&line.outcome());
        }
        let (mut recorded, now) = (self.recorded.lock(), clock::now());
        for (site, upstream, requests) in targets.into_values() {
            let mut alloc_id = AllocId::default();
            if let Some(backend) = upstream.and_then(|address| recorded.backends.get_mut(&address)) {
                alloc_id = backend.instance.alloc_id.clone();
                if requests.conclusive() > requests.failed() {
                    (backend.responded, backend.failed_probes) = (now, 0);
                }
            }
            recorded.counts.entry(site.clone()).or_default().add(&requests);
            recorded.rows.push_back((now, TrafficRow { site, alloc_id, requests }));
        }
    }

    /// Opens and closes a connection to each idle instance, until it is dropped.
    pub(crate) async fn probe(self: Arc<Self>) {
        loop {
            sleep(floe_os::until_tick(PROBE_INTERVAL.to_std())).await;
            let is_idle = |backend: &Backend| backend.withdrawn.is_none() && clock::now().since(backend.responded) > PROBE_INTERVAL;
            let idle: Vec<_> = self.recorded.lock().backends.iter().filter(|(_, backend)| is_idle(backend)).map(|(to, _)| *to).collect();
            stream::iter(idle).for_each_concurrent(PROBE_CONCURRENCY, |address| self.dial(address)).await;
        }
    }

    async fn dial(&self, address: SocketAddr) {
        let connected = tokio::time::timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if let Some(backend) = self.recorded.lock().backends.get_mut(&address) {
            // An instance may reset a connection on which nothing is sent.
            let error = connected.err().map(|error| error.kind()).filter(|kind| *kind != ErrorKind::ConnectionReset);
            backend.failed_probes = error.map_or(0, |_| backend.failed_probes.saturating_add(1));
            backend.instance.is_refused = error == Some(ErrorKind::ConnectionRefused);
        }
    }
}
