//! What templates read: one table for the node, kept up to date by one call to a server at a time, and by looks into stores outside of the cluster
//! ([`stores`]).
//!
//! Whoever renders takes a [`Reading`] and says what it wants; each thing is asked for once, however many want it. The asker (one task, fed by the
//! table, feeding the table) asks for all of it, and the server answers when something changed. What was found stays when no server can be asked.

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

/// How many values one task may follow.
pub(crate) const MAX_PER_TASK: usize = 128;
/// How long the servers may be away before those that run are told.
const AWAY: Duration = Duration::from_secs(15);
/// How long to wait after a failure, at most; it begins with an eighth of that.
const MAX_RETRY: Duration = Duration::from_secs(4);

/// The values of a node. Clones share them.
#[derive(Clone)]
pub(crate) struct Values {
    table: Arc<Mutex<Table>>,
    /// Something was found, or the servers went away or came back.
    found: watch::Sender<u64>,
    /// Something is wanted that was not.
    wanted: watch::Sender<u64>,
}

/// For whom something is read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reader {
    pub(crate) alloc: AllocId,
    pub(crate) workload: Arc<Workload>,
    /// A server that does not know this index yet does not know the allocation.
    pub(crate) index: u64,
}

impl Reader {
    pub(crate) fn of(alloc: &Allocation, task: &str) -> Reader {
        Reader { alloc: alloc.id.clone(), workload: Arc::new(Workload::of(alloc, task)), index: alloc.alloc_modify_index }
    }
}

/// Why something is not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Why {
    /// It is known not to be there.
    Absent,
    /// The servers cannot say, or cannot be asked.
    Trouble(String),
    /// What has it does not give it, whatever comes.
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
    /// A way to read for a task.
    pub(crate) fn reading(&self, alloc: &Allocation, task: &str) -> Reading {
        let reader = Reader::of(alloc, task);
        let id = self.lock().new_id();
        Reading { values: self.clone(), changes: self.found.subscribe(), reader, id, seen: BTreeMap::new(), wants: BTreeSet::new() }
    }

    /// The requests to make with a task's Vault token, each with whether it has a response.
    pub(crate) fn vault_requests(&self, reader: &Reader) -> BTreeMap<VaultRequest, bool> {
        self.lock().vault_requests(reader)
    }

    /// Changes whenever any task wants something new.
    pub(crate) fn demand(&self) -> watch::Receiver<u64> {
        self.wanted.subscribe()
    }

    /// Hands the result of a task's Vault request to its templates.
    pub(crate) fn deliver(&self, reader: &Reader, request: &VaultRequest, result: Result<Found, stores::Failure>) {
        if self.lock().take_read(&reader.key(&Dependency::Vault(request.clone())), result, Instant::now()) {
            self.found.send_modify(|n| *n += 1);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // A panic while the lock was held cannot leave it half changed: each use is one change.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The asker. It ends with `stop`.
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
                // The sender is in `self`, so this ends only when something is wanted.
                let _ = wanted.changed().await;
                continue;
            };
            let answer = if question.is_urgent() {
                Some(link.values(&question.wants, question.index, question.wait).await)
            } else {
                tokio::select! {
                    answer = link.values(&question.wants, question.index, question.wait) => Some(answer),
                    // What is wanted now must not wait for a change of what was wanted before.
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

/// What a task reads. Dropping it gives up what it wants.
pub(crate) struct Reading {
    values: Values,
    changes: watch::Receiver<u64>,
    reader: Reader,
    id: u64,
    wants: BTreeSet<Dependency>,
    /// The versions that were looked at last, and whether servers were away.
    seen: BTreeMap<Dependency, u64>,
}

impl Reading {
    /// Wants exactly these from now on. Files are none of its business.
    ///
    /// # Errors
    /// When they are too many.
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

    /// True when it wants something.
    pub(crate) fn wants_anything(&self) -> bool {
        !self.wants.is_empty()
    }

    /// What is known of what it wants.
    pub(crate) fn found(&mut self) -> BTreeMap<Dependency, Found> {
        self.changes.borrow_and_update();
        let table = self.values.lock();
        self.seen = table.versions(&self.reader, &self.wants);
        table.found(&self.reader, &self.wants)
    }

    /// Why this is not known, as far as anybody can say.
    pub(crate) fn why_not(&self, dependency: &Dependency) -> Option<Why> {
        self.values.lock().why_not(&self.reader, dependency)
    }

    /// What keeps this from being up to date, which is no want of servers; with `needed`, also that it does not exist.
    pub(crate) fn trouble(&self, dependency: &Dependency, needed: bool) -> Option<Why> {
        self.values.lock().stale(&self.reader, dependency, needed)
    }

    /// Why no server can be asked, when that has been so for a while.
    pub(crate) fn away(&self) -> Option<String> {
        self.values.lock().away()
    }

    /// Waits until something of it may have changed, or what is said of the servers.
    pub(crate) async fn changed(&mut self) {
        let away = self.away();
        loop {
            // The sender is in `values`, so it cannot be gone.
            let _ = self.changes.changed().await;
            let table = self.values.lock();
            if table.versions(&self.reader, &self.wants) != self.seen || table.away() != away {
                return;
            }
        }
    }

    /// Waits for any word, also that there is none.
    pub(crate) async fn heard(&mut self) {
        let _ = self.changes.changed().await;
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.values.lock().give_up(self.id);
    }
}
