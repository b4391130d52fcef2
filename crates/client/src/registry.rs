//! The node's allocations, and the handles through which other parts reach their runners.

use crate::events::{Event, send};
use floe_api::node::{ActError, ActRequest, AllocChecks};
use floe_model::{AllocId, Allocation};
use floe_node::paths::NodePaths;
use floe_runtime::TaskProcess;
use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};
use tokio::sync::{mpsc, oneshot, watch};

/// The capacity of a runner's inbox. Senders wait when it is full.
const INBOX_CAPACITY: usize = 64;

/// An allocation on this node, with its runner.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) runner: RunnerHandle,
}

/// The shared map of this node's allocations.
#[derive(Clone, Default)]
pub(crate) struct Registry {
    entries: Arc<RwLock<BTreeMap<AllocId, Entry>>>,
}

impl Registry {
    pub(crate) fn get(&self, id: &AllocId) -> Option<Entry> {
        self.read().get(id).cloned()
    }
    pub(crate) fn read(&self) -> std::sync::RwLockReadGuard<'_, BTreeMap<AllocId, Entry>> {
        self.entries.read().unwrap_or_else(PoisonError::into_inner)
    }
    pub(crate) fn insert(&self, entry: Entry) {
        self.entries.write().unwrap_or_else(PoisonError::into_inner).insert(entry.alloc.id.clone(), entry);
    }
    pub(crate) fn remove(&self, id: &AllocId) {
        self.entries.write().unwrap_or_else(PoisonError::into_inner).remove(id);
    }
    /// The chain of allocations that this one replaces, newest first, as far as this node knows it.
    pub(crate) fn ancestors(&self, alloc: &Allocation) -> Vec<AllocId> {
        let entries = self.read();
        let previous = |id: &AllocId| Some(entries.get(id)?.alloc.previous_allocation.clone());
        let chain = std::iter::successors(Some(alloc.previous_allocation.clone()), previous);
        chain.take_while(|id| !id.is_empty()).take(entries.len() + 1).collect()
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
        self.read().iter().map(|(id, e)| (id.clone(), e.alloc.alloc_modify_index)).collect()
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
