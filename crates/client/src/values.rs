//! The data that templates read. One table per node is kept current by a single blocking query to the servers and by polling external
//! stores
//! ([`stores`]).
//!
//! A renderer takes a [`Subscription`] and declares its dependencies; each is fetched once, however many tasks need it. One background task
//! queries
//! the servers for all of them, and a server responds when something changes. Cached values are kept while no server is reachable.

pub(crate) mod stores;
mod table;

use crate::link::Link;
use floe_model::{AllocId, Allocation, acl::Workload};
use floe_template::{Dependency, Found, VaultRequest};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use table::Table;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// Maximum number of values that one task may watch.
pub(crate) const MAX_PER_TASK: usize = 128;
/// How long the servers or a store may be unreachable before running tasks are notified.
const AWAY: Duration = Duration::from_secs(15);
/// Maximum retry delay after a failure. The backoff starts at an eighth of it.
const MAX_RETRY: Duration = Duration::from_secs(4);

/// The node's cache of template data. Clones share it.
#[derive(Clone)]
pub(crate) struct Values {
    table: Arc<Mutex<Table>>,
    /// Incremented when a value changes, or the servers become unreachable or reachable.
    found: watch::Sender<u64>,
    /// Incremented when a new dependency is added.
    wanted: watch::Sender<u64>,
}

/// The task on whose behalf a value is read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reader {
    pub(crate) alloc: AllocId,
    pub(crate) workload: Arc<Workload>,
    /// A server that has not reached this index does not know the allocation yet.
    pub(crate) index: u64,
}

impl Reader {
    pub(crate) fn of(alloc: &Allocation, task: &str) -> Reader {
        Reader { alloc: alloc.id.clone(), workload: Arc::new(Workload::of(alloc, task)), index: alloc.alloc_modify_index }
    }
}

/// Why a value is unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Why {
    /// The value does not exist.
    Absent,
    /// The source is unreachable or returned an error that may be temporary.
    Trouble(String),
    /// The source refuses the request, and retrying will not help.
    Refused(String),
}

impl Why {
    pub(crate) fn is_absent(&self) -> bool {
        *self == Why::Absent
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Why::Absent => f.write_str("it does not exist"),
            Why::Trouble(why) | Why::Refused(why) => f.write_str(why),
        }
    }
}

impl Default for Values {
    fn default() -> Self {
        Values { table: Arc::default(), found: watch::channel(0).0, wanted: watch::channel(0).0 }
    }
}

impl Values {
    /// Creates a subscription for a task.
    pub(crate) fn reading(&self, alloc: &Allocation, task: &str) -> Reading {
        let reader = Reader::of(alloc, task);
        let id = self.lock().new_id();
        Reading { values: self.clone(), changes: self.found.subscribe(), reader, id, seen: BTreeMap::new(), wants: BTreeSet::new() }
    }

    /// The requests to make with a task's Vault token, each with whether it has a response.
    pub(crate) fn vault_requests(&self, reader: &Reader) -> BTreeMap<VaultRequest, bool> {
        self.lock().vault_requests(reader)
    }

    /// Changes whenever any task adds a new dependency.
    pub(crate) fn demand(&self) -> watch::Receiver<u64> {
        self.wanted.subscribe()
    }

    /// Delivers the result of a task's Vault request to its templates.
    pub(crate) fn deliver(&self, reader: &Reader, request: &VaultRequest, result: Result<Found, stores::Failure>) {
        if self.lock().take_read(&reader.key(&Dependency::Vault(request.clone())), result, Instant::now()) {
            self.found.send_modify(|n| *n += 1);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // A panic while the lock was held cannot leave the table inconsistent, because each use is a single change.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the table current with blocking queries to the servers, until `stop`.
    pub(crate) async fn ask(self, link: Link, stop: CancellationToken) {
        stop.run_until_cancelled(self.ask_on(link)).await;
    }

    async fn ask_on(self, link: Link) {
        let mut wanted = self.wanted.subscribe();
        let mut retry = MAX_RETRY / 8;
        let mut failing_since: Option<Instant> = None;
        loop {
            wanted.borrow_and_update();
            let question = self.lock().question();
            let Some(question) = question else {
                // The sender is in `self`, so this returns only when a dependency is added.
                let _ = wanted.changed().await;
                continue;
            };
            let answer = if question.is_urgent() {
                Some(link.values(&question.wants, question.index, question.wait).await)
            } else {
                tokio::select! {
                    answer = link.values(&question.wants, question.index, question.wait) => Some(answer),
                    // Restart the query, so that a new dependency does not wait for a change to the old ones.
                    _ = wanted.changed() => None,
                }
            };
            let wait = match answer {
                None => continue,
                Some(Ok(answer)) => {
                    failing_since = None;
                    let taken = self.lock().take(question, answer);
                    if taken.is_news {
                        self.found.send_modify(|n| *n += 1);
                    }
                    taken.has_trouble
                }
                Some(Err(error)) => {
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    tracing::debug!(error = %floe_errors::chain(&error), "failed to fetch template data");
                    self.lock().failed(floe_errors::chain(&error), since.elapsed() >= AWAY);
                    self.found.send_modify(|n| *n += 1);
                    true
                }
            };
            if wait {
                tokio::time::sleep(retry).await;
                retry = (retry * 2).min(MAX_RETRY);
            } else {
                retry = MAX_RETRY / 8;
            }
        }
    }
}

/// A task's subscription to the values that its templates read. Dropping it unsubscribes.
pub(crate) struct Reading {
    values: Values,
    changes: watch::Receiver<u64>,
    reader: Reader,
    id: u64,
    wants: BTreeSet<Dependency>,
    /// The change counter of each dependency when it was last read.
    seen: BTreeMap<Dependency, u64>,
}

impl Reading {
    /// Replaces the set of dependencies. File dependencies are ignored.
    ///
    /// # Errors
    /// If there are too many.
    pub(crate) fn want(&mut self, wants: BTreeSet<Dependency>) -> Result<(), String> {
        let wants: BTreeSet<Dependency> = wants.into_iter().filter(|d| !matches!(d, Dependency::File(_))).collect();
        if wants.len() > MAX_PER_TASK {
            return Err(format!("the task's templates read {} values, and at most {MAX_PER_TASK} can be watched", wants.len()));
        }
        if wants == self.wants {
            return Ok(());
        }
        let is_more = self.values.lock().want(self.id, &self.reader, &wants)?;
        self.wants = wants;
        if is_more {
            self.values.wanted.send_modify(|n| *n += 1);
        }
        Ok(())
    }

    /// Whether there are any dependencies.
    pub(crate) fn wants_anything(&self) -> bool {
        !self.wants.is_empty()
    }

    /// The currently known values of the dependencies.
    pub(crate) fn found(&mut self) -> BTreeMap<Dependency, Found> {
        self.changes.borrow_and_update();
        let table = self.values.lock();
        self.seen = table.versions(&self.reader, &self.wants);
        table.found(&self.reader, &self.wants)
    }

    /// Why a dependency has no value, if the reason is known.
    pub(crate) fn why_not(&self, dependency: &Dependency) -> Option<Why> {
        self.values.lock().why_not(&self.reader, dependency)
    }

    /// Why a dependency may be stale, other than unreachable servers. With `needed`, a value that does not exist also counts.
    pub(crate) fn trouble(&self, dependency: &Dependency, needed: bool) -> Option<Why> {
        self.values.lock().stale(&self.reader, dependency, needed)
    }

    /// The last error, if the servers have been unreachable for a while.
    pub(crate) fn away(&self) -> Option<String> {
        self.values.lock().away()
    }

    /// Waits until a dependency may have changed, or the servers' reachability has.
    pub(crate) async fn changed(&mut self) {
        let away = self.away();
        loop {
            // The sender is in `values`, so the channel cannot be closed.
            let _ = self.changes.changed().await;
            let table = self.values.lock();
            if table.versions(&self.reader, &self.wants) != self.seen || table.away() != away {
                return;
            }
        }
    }

    /// Waits for any update of the table, including a failed query.
    pub(crate) async fn heard(&mut self) {
        let _ = self.changes.changed().await;
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.values.lock().give_up(self.id);
    }
}
