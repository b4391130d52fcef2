//! The node's allocations, and the handles through which other parts reach their runners.

pub(crate) mod archived;

use crate::events::{Event, send};
use archived::{Archived, Dir};
use floe_api::node::{ActError, ActRequest, AllocChecks};
use floe_model::{AllocId, Allocation};
use floe_node::paths::NodePaths;
use floe_runtime::TaskProcess;
use parking_lot::{RwLock, RwLockReadGuard};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{mpsc, oneshot, watch};

/// The capacity of a runner's inbox. Senders wait when it is full.
const INBOX_CAPACITY: usize = 64;

/// An allocation on this node, with its runner.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) runner: RunnerHandle,
}

/// The shared map of this node's allocations. Each is either an entry or archived; `entries` is always locked first.
#[derive(Clone, Default)]
pub(crate) struct Registry {
    entries: Arc<RwLock<BTreeMap<AllocId, Entry>>>,
    archived: Arc<RwLock<BTreeMap<AllocId, Archived>>>,
}

impl Registry {
    pub(crate) fn new(archived: BTreeMap<AllocId, Archived>) -> Self {
        Registry { entries: Arc::default(), archived: Arc::new(RwLock::new(archived)) }
    }
    /// Looks up an allocation. An archived one is returned as its stub.
    pub(crate) fn get(&self, id: &AllocId) -> Option<Entry> {
        let stub = || Some(Entry { alloc: Arc::new(self.archived().get(id)?.to_stub(id)), runner: RunnerHandle::already_finished() });
        self.read().get(id).cloned().or_else(stub)
    }
    pub(crate) fn archived(&self) -> RwLockReadGuard<'_, BTreeMap<AllocId, Archived>> {
        self.archived.read()
    }
    /// The allocations that are not archived.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, BTreeMap<AllocId, Entry>> {
        self.entries.read()
    }
    pub(crate) fn insert(&self, entry: Entry) {
        let mut entries = self.entries.write();
        self.archived.write().remove(&entry.alloc.id);
        entries.insert(entry.alloc.id.clone(), entry);
    }
    pub(crate) fn remove(&self, id: &AllocId) {
        let mut entries = self.entries.write();
        self.archived.write().remove(id);
        entries.remove(id);
    }
    /// Replaces an entry with its record. Returns false if the allocation was changed or removed in the meantime.
    pub(crate) fn archive(&self, alloc: &Arc<Allocation>, record: Archived) -> bool {
        let mut entries = self.entries.write();
        let is_current = entries.get(&alloc.id).is_some_and(|entry| Arc::ptr_eq(&entry.alloc, alloc));
        if is_current {
            self.archived.write().insert(alloc.id.clone(), record);
            entries.remove(&alloc.id);
        }
        is_current
    }
    /// Records the removal of these allocations' directories, for those that are archived.
    pub(crate) fn set_dirs(&self, ids: &[AllocId], dir: Dir) {
        let mut archived = self.archived.write();
        for id in ids {
            archived.get_mut(id).into_iter().filter(|record| record.dir == Dir::Present).for_each(|record| record.dir = dir);
        }
    }
    /// All finished allocations, including the archived ones.
    pub(crate) fn finished_ids(&self) -> Vec<AllocId> {
        let (entries, archived) = (self.read(), self.archived());
        entries.iter().filter(|(_, entry)| entry.runner.is_finished()).map(|(id, _)| id).chain(archived.keys()).cloned().collect()
    }
    /// The chain of allocations that this one replaces, newest first, as far as this node knows it.
    pub(crate) fn ancestors(&self, alloc: &Allocation) -> Vec<AllocId> {
        let (entries, archived) = (self.read(), self.archived());
        let previous = |id: &AllocId| match entries.get(id) {
            Some(entry) => Some(entry.alloc.previous_allocation.clone()),
            None => archived.get(id)?.previous.as_deref().cloned(),
        };
        let chain = std::iter::successors(Some(alloc.previous_allocation.clone()), previous);
        chain.take_while(|id| !id.is_empty()).take(entries.len() + archived.len() + 1).collect()
    }
    /// Returns the allocation that holds the ephemeral disk data of `id`. That is `id` itself, or a local replacement that was stopped
    /// while taking over the data. The servers do not know when that has happened.
    pub(crate) fn data_holder(&self, id: &AllocId, paths: &NodePaths) -> Option<Entry> {
        let finished: Vec<Entry> = self.read().values().filter(|e| e.runner.is_finished()).cloned().collect();
        let successors = finished
            .into_iter()
            .filter(|e| self.ancestors(&e.alloc).contains(id) && floe_storage::disk::has_data(&paths.alloc(&e.alloc.id)));
        successors.max_by_key(|e| e.alloc.create_index).or_else(|| self.get(id))
    }
    /// The `alloc_modify_index` of each allocation.
    pub(crate) fn indexes(&self) -> BTreeMap<AllocId, u64> {
        let (entries, archived) = (self.read(), self.archived());
        let archived = archived.iter().map(|(id, record)| (id.clone(), record.alloc_modify_index));
        entries.iter().map(|(id, e)| (id.clone(), e.alloc.alloc_modify_index)).chain(archived).collect()
    }
}

/// A handle to a runner.
#[derive(Clone, Debug)]
pub(crate) struct RunnerHandle {
    pub(crate) events: mpsc::Sender<Event>,
    /// True once the runner has finished.
    pub(crate) finished: watch::Receiver<bool>,
    /// True once the tasks have exited and cleanup has started.
    cleaning_up: watch::Receiver<bool>,
}

/// The runner's ends of the channels in its [`RunnerHandle`].
pub(crate) struct Mailbox {
    /// A sender for the async tasks that the runner spawns.
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) inbox: mpsc::Receiver<Event>,
    pub(crate) finished: watch::Sender<bool>,
    pub(crate) cleaning_up: watch::Sender<bool>,
}

impl RunnerHandle {
    pub(crate) fn new() -> (RunnerHandle, Mailbox) {
        let (events, inbox) = mpsc::channel(INBOX_CAPACITY);
        let (finished, cleaning_up) = (watch::Sender::new(false), watch::Sender::new(false));
        let handle = RunnerHandle { events: events.clone(), finished: finished.subscribe(), cleaning_up: cleaning_up.subscribe() };
        (handle, Mailbox { events, inbox, finished, cleaning_up })
    }

    /// A handle for an allocation that has already finished and has no runner.
    pub(crate) fn already_finished() -> Self {
        let (events, _) = mpsc::channel(1);
        let (_, finished) = watch::channel(true);
        RunnerHandle { events, cleaning_up: finished.clone(), finished }
    }

    /// The text without the allocation's secret values. Empty once the runner has finished, and has forgotten them.
    pub(crate) async fn redact(&self, text: String) -> String {
        let (reply, response) = oneshot::channel();
        send(&self.events, Event::Redact(text, reply)).await;
        response.await.unwrap_or_default()
    }

    /// Waits for the runner to finish if its cleanup has started. Otherwise returns at once.
    pub(crate) async fn wait_for_cleanup(&self) {
        let mut finished = self.finished.clone();
        if *self.cleaning_up.borrow() {
            // A closed channel also means that it has finished.
            let _ = finished.wait_for(|e| *e).await;
        }
    }

    /// A handle that counts as running until the returned sender publishes `true`.
    #[cfg(test)]
    pub(crate) fn for_tests() -> (watch::Sender<bool>, Self) {
        let (events, _) = mpsc::channel(1);
        let (finish_tx, finished) = watch::channel(false);
        (finish_tx, RunnerHandle { events, cleaning_up: finished.clone(), finished })
    }

    /// Whether the runner has finished.
    pub(crate) fn is_finished(&self) -> bool {
        *self.finished.borrow()
    }

    /// The processes of the running tasks; empty for a finished allocation.
    pub(crate) async fn processes(&self) -> BTreeMap<String, Arc<TaskProcess>> {
        let (reply, response) = oneshot::channel();
        send(&self.events, Event::GetProcesses(reply)).await;
        response.await.unwrap_or_default()
    }

    /// Asks the runner to stop. Does nothing if it has finished.
    pub(crate) async fn stop(&self, reason: String) {
        send(&self.events, Event::Stop(reason)).await;
    }

    /// Restarts or signals tasks. A restart returns when the old processes have exited.
    pub(crate) async fn restart_or_signal(&self, request: ActRequest) -> Result<(), ActError> {
        // Nomad's clients match on these texts.
        let is_signal = matches!(request.action, floe_api::node::TaskAction::Signal(_));
        let summary = if is_signal { "Task not running" } else { "restart of an alloc that should not run" };
        let terminal = ActError::NotRunning(format!("{summary}: allocation {:?} is terminal", request.alloc.as_str()));
        let (reply, response) = oneshot::channel();
        match self.events.send(Event::RestartOrSignal(request, reply)).await {
            Ok(()) => response.await.unwrap_or(Err(terminal)),
            Err(_) => Err(terminal),
        }
    }

    /// The latest results of the checks. A terminal allocation has none.
    pub(crate) async fn checks(&self) -> AllocChecks {
        let (reply, response) = oneshot::channel();
        send(&self.events, Event::GetChecks(reply)).await;
        response.await.unwrap_or_default()
    }
}
