//! The data that templates read. One table per node is kept current by a single blocking query to the servers and by polling external
//! stores ([`stores`]).
//!
//! A renderer takes a [`Subscription`] and declares its dependencies; each is fetched once, however many tasks need it. One background task
//! queries the servers for all of them, and a server responds when something changes. Cached values are kept while no server is reachable.

pub mod stores;
mod table;

use floe_errors::Backoff;
use floe_model::{AllocId, Allocation, acl::Workload};
use floe_node::link::Link;
use floe_template::{Dependency, Found, VaultRequest};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};
use table::{Table, Version};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// Maximum number of values that one task may watch.
pub(crate) const MAX_PER_TASK: usize = 128;
/// How long the servers or a store may be unreachable before running tasks are notified.
const OUTAGE_GRACE: Duration = Duration::from_secs(15);
/// The delay after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));

/// The node's cache of template data. Clones share it.
#[derive(Clone, Default)]
pub struct Values {
    table: Arc<Mutex<Table>>,
    /// Incremented when a value changes, or the servers become unreachable or reachable.
    updates: watch::Sender<u64>,
    /// Incremented when a dependency must be fetched.
    demand: watch::Sender<u64>,
}

/// The task on whose behalf a value is read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reader {
    /// The task's allocation.
    pub alloc: AllocId,
    /// The identity that access is checked for.
    pub workload: Arc<Workload>,
    /// The allocation's modify index. A server that has not reached it may not know the allocation yet.
    pub index: u64,
    /// The allocation's create index. The task must see every value that was written before it.
    pub created: u64,
}

impl Reader {
    /// The reader for a task of `alloc`.
    pub fn of(alloc: &Allocation, task: &str) -> Reader {
        let workload = Arc::new(Workload::of(alloc, task));
        Reader { alloc: alloc.id.clone(), workload, index: alloc.alloc_modify_index, created: alloc.create_index }
    }
}

/// Why a value is unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingReason {
    /// The value does not exist.
    Absent,
    /// The source is unreachable or returned an error that may be temporary.
    Failed(String),
    /// The source refuses the request, and retrying will not help.
    Refused(String),
}

impl MissingReason {
    /// Whether the source responded that the value does not exist.
    pub fn is_absent(&self) -> bool {
        *self == MissingReason::Absent
    }
}

impl fmt::Display for MissingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MissingReason::Absent => f.write_str("it does not exist"),
            MissingReason::Failed(reason) | MissingReason::Refused(reason) => f.write_str(reason),
        }
    }
}

impl Values {
    /// Creates a subscription for a task.
    pub fn subscribe(&self, alloc: &Allocation, task: &str) -> Subscription {
        let reader = Reader::of(alloc, task);
        let id = self.lock().new_id();
        Subscription {
            values: self.clone(),
            changes: self.updates.subscribe(),
            reader,
            id,
            seen: BTreeMap::new(),
            dependencies: BTreeSet::new(),
        }
    }

    /// The requests to make with a task's Vault token, each with a flag that is true if it already has a response.
    pub fn vault_requests(&self, reader: &Reader) -> BTreeMap<VaultRequest, bool> {
        self.lock().vault_requests(reader)
    }

    /// A receiver that is notified whenever any task adds a new dependency.
    pub fn demand(&self) -> watch::Receiver<u64> {
        self.demand.subscribe()
    }

    /// Delivers the result of a task's Vault request to its templates.
    pub fn deliver(&self, reader: &Reader, request: &VaultRequest, result: Result<Found, stores::Failure>) {
        if self.lock().apply_read(&reader.key(&Dependency::Vault(request.clone())), result, Instant::now()) {
            self.updates.send_modify(|n| *n += 1);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Keeps the table current with blocking queries to the servers, until `stop`.
    pub async fn sync_with_servers(self, link: Link, stop: CancellationToken) {
        stop.run_until_cancelled(self.query_loop(link)).await;
    }

    async fn query_loop(self, link: Link) {
        let mut demand = self.demand.subscribe();
        let mut backoff = BACKOFF;
        let mut failing_since: Option<Instant> = None;
        loop {
            demand.borrow_and_update();
            let query = self.lock().query();
            let Some(query) = query else {
                // The sender is in `self`, so this returns only when a dependency is added.
                let _ = demand.changed().await;
                continue;
            };
            let response = if query.is_urgent() {
                Some(link.values(&query.wants, query.index, query.wait).await)
            } else {
                tokio::select! {
                    response = link.values(&query.wants, query.index, query.wait) => Some(response),
                    // Restart the query, so that a new dependency does not wait for a change to the old ones.
                    _ = demand.changed() => None,
                }
            };
            let should_back_off = match response {
                None => continue,
                Some(Ok(response)) => {
                    failing_since = None;
                    let outcome = self.lock().apply_response(query, response);
                    if outcome.has_changed {
                        self.updates.send_modify(|n| *n += 1);
                    }
                    outcome.needs_retry
                }
                Some(Err(error)) => {
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    tracing::debug!(error = %floe_errors::chain(&error), "failed to fetch template data");
                    self.lock().record_failure(floe_errors::chain(&error), since.elapsed() >= OUTAGE_GRACE);
                    self.updates.send_modify(|n| *n += 1);
                    true
                }
            };
            if should_back_off {
                tokio::time::sleep(backoff.advance()).await;
            } else {
                backoff.reset();
            }
        }
    }
}

/// A task's subscription to the values that its templates read. Dropping it unsubscribes.
pub struct Subscription {
    values: Values,
    changes: watch::Receiver<u64>,
    reader: Reader,
    id: u64,
    dependencies: BTreeSet<Dependency>,
    /// The version of each dependency when it was last read.
    seen: BTreeMap<Dependency, Version>,
}

impl Subscription {
    /// Replaces the set of dependencies. File dependencies are ignored.
    ///
    /// # Errors
    /// If there are too many.
    pub fn set_dependencies(&mut self, dependencies: BTreeSet<Dependency>) -> Result<(), String> {
        let dependencies: BTreeSet<Dependency> = dependencies.into_iter().filter(|d| !matches!(d, Dependency::File(_))).collect();
        if dependencies.len() > MAX_PER_TASK {
            return Err(format!("the task's templates read {} values, and at most {MAX_PER_TASK} can be watched", dependencies.len()));
        }
        if dependencies == self.dependencies {
            return Ok(());
        }
        let must_fetch = self.values.lock().subscribe(self.id, &self.reader, &dependencies)?;
        self.dependencies = dependencies;
        if must_fetch {
            self.values.demand.send_modify(|n| *n += 1);
        }
        Ok(())
    }

    /// Whether there are any dependencies.
    pub fn has_dependencies(&self) -> bool {
        !self.dependencies.is_empty()
    }

    /// The currently known values of the dependencies.
    pub fn current_values(&mut self) -> BTreeMap<Dependency, Found> {
        self.changes.borrow_and_update();
        let table = self.values.lock();
        self.seen = table.versions(&self.reader, &self.dependencies);
        table.found(&self.reader, &self.dependencies)
    }

    /// Why a dependency has no value, if the reason is known.
    pub fn missing_reason(&self, dependency: &Dependency) -> Option<MissingReason> {
        self.values.lock().missing_reason(&self.reader, dependency)
    }

    /// Why a dependency may be stale, other than unreachable servers. With `needed`, a value that does not exist also counts.
    pub fn stale_reason(&self, dependency: &Dependency, needed: bool) -> Option<MissingReason> {
        self.values.lock().stale_reason(&self.reader, dependency, needed)
    }

    /// The last error, if the servers have been unreachable for a while.
    pub fn server_outage(&self) -> Option<String> {
        self.values.lock().server_outage()
    }

    /// Waits until a dependency may have changed, or the servers' reachability has.
    pub async fn changed(&mut self) {
        let outage = self.server_outage();
        loop {
            // The sender is in `values`, so the channel cannot be closed.
            let _ = self.changes.changed().await;
            let table = self.values.lock();
            if table.versions(&self.reader, &self.dependencies) != self.seen || table.server_outage() != outage {
                return;
            }
        }
    }

    /// Waits for any update of the table, including a failed query.
    pub async fn any_update(&mut self) {
        let _ = self.changes.changed().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.values.lock().unsubscribe(self.id);
    }
}
