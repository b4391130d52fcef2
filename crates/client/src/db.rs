//! The local database, written by a dedicated thread. Changes that arrive during a commit are batched into the next transaction.

use floe_model::{AllocId, Allocation, VolumeId, alloc::AllocUpdate};
use floe_network::Attachment;
use floe_os::Work;
use floe_runtime::TaskHandle;
use floe_storage::volumes::{DynamicVolume, VolumeStore};
use floe_store::{LocalError, LocalState};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::{mpsc, oneshot};

/// The capacity of the write queue. Callers wait when it is full.
const QUEUE_CAPACITY: usize = 1_024;
/// The maximum number of writes per transaction.
const MAX_BATCH: usize = 256;

/// A change to the database.
#[derive(Debug)]
pub(crate) enum Change {
    Allocation(Arc<Allocation>),
    Network(AllocId, Attachment),
    RemoveNetwork(AllocId),
    Handle(AllocId, String, TaskHandle),
    Status(AllocUpdate),
    /// The digests of a task's rendered templates, by destination.
    Rendered(AllocId, String, BTreeMap<String, String>),
    RemoveAllocation(AllocId),
    Volume(DynamicVolume),
    RemoveVolume(VolumeId),
    /// The dynamic node metadata.
    Metadata(DynamicMetadata),
}

/// Dynamic node metadata. `None` unsets a key.
pub(crate) type DynamicMetadata = BTreeMap<String, Option<String>>;

/// The error message of a failed write.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DbError(String);

type Write = (Vec<Change>, oneshot::Sender<Result<(), DbError>>);

/// Queued changes that no caller waits for, in order. Only the newest status per allocation is kept, and other changes are about as rare as
/// task starts, so the queue stays small however slow the disk is.
#[derive(Debug, Default)]
struct Deferred {
    changes: Vec<Change>,
    statuses: BTreeMap<AllocId, AllocUpdate>,
}

impl Deferred {
    fn add(&mut self, change: Change) {
        match change {
            Change::Status(status) => drop(self.statuses.insert(status.id.clone(), status)),
            other => self.changes.push(other),
        }
    }

    /// Requeues changes that failed to commit, ahead of newer ones.
    fn requeue(&mut self, unwritten: Vec<Change>) {
        let newer = self.take();
        unwritten.into_iter().chain(newer).for_each(|change| self.add(change));
    }

    fn take(&mut self) -> Vec<Change> {
        let statuses = std::mem::take(&mut self.statuses).into_values().map(Change::Status);
        let mut changes = std::mem::take(&mut self.changes);
        changes.extend(statuses);
        changes
    }
}

/// A handle to the database thread.
#[derive(Clone)]
pub(crate) struct Db {
    writes: mpsc::Sender<Write>,
    deferred: Arc<Mutex<Deferred>>,
    state: Arc<Mutex<Option<LocalState>>>,
    is_failing: Arc<AtomicBool>,
}

/// The database file. It is closed after a failed write, and reopened for the next.
struct Database {
    path: PathBuf,
    state: Arc<Mutex<Option<LocalState>>>,
    is_failing: Arc<AtomicBool>,
}

impl Database {
    /// Commits the changes. After a failed write, it commits even an empty batch, to find out whether the disk works again.
    fn write(&mut self, changes: &[&Change]) -> Result<(), DbError> {
        let mut open = self.state.lock();
        if changes.is_empty() && open.is_some() {
            return Ok(());
        }
        let state = open.take().map_or_else(|| LocalState::reopen(&self.path), Ok);
        let written = state.and_then(|state| apply(&state, changes).map(|()| *open = Some(state)));
        let written = written.map_err(|error| DbError(floe_errors::chain(&error)));
        match (&written, self.is_failing.swap(written.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => tracing::error!(%error, "failed to write the client state; retrying"),
            (Err(error), true) => tracing::debug!(%error, "the client state is still not writable"),
            (Ok(()), true) => tracing::info!("the client state is writable again"),
            (Ok(()), false) => {}
        }
        written
    }
}

impl Db {
    /// Starts the thread. It ends when the last clone is dropped.
    pub(crate) fn start(state: LocalState) -> std::io::Result<Db> {
        let (writes, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let deferred = Arc::new(Mutex::new(Deferred::default()));
        let waiting = deferred.clone();
        let is_failing = Arc::new(AtomicBool::new(false));
        let (path, state) = (state.path().to_owned(), Arc::new(Mutex::new(Some(state))));
        let database = Database { path, state: state.clone(), is_failing: is_failing.clone() };
        std::thread::Builder::new()
            .name("client-state".to_owned())
            .spawn(move || Work::Essential("client state").supervise_call(|| run(database, inbox, &waiting)))?;
        Ok(Db { writes, deferred, state, is_failing })
    }

    /// Whether the last write failed. The next write, including [`Db::flush`], tries the disk again.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Writes changes atomically. They are durable when it returns.
    pub(crate) async fn write(&self, changes: Vec<Change>) -> Result<(), DbError> {
        let closed = || DbError("the client's state is closed".to_owned());
        let (reply, response) = oneshot::channel();
        self.writes.send((changes, reply)).await.map_err(|_| closed())?;
        response.await.map_err(|_| closed())?
    }

    /// Reads the committed statuses of these allocations.
    pub(crate) async fn statuses(&self, ids: Vec<AllocId>) -> Result<Vec<AllocUpdate>, DbError> {
        let state = self.state.clone();
        let read = move || {
            let open = state.lock();
            let state = open.as_ref().ok_or_else(|| "the client's state is closed after a failed write".to_owned())?;
            ids.iter().filter_map(|id| state.status(id).transpose()).collect::<Result<_, _>>().map_err(|e| floe_errors::chain(&e))
        };
        floe_node::spawn_blocking(read).await.map_err(|e| e.to_string()).flatten().map_err(DbError)
    }

    /// Waits until all earlier [`Db::write_deferred`] changes are durable.
    pub(crate) async fn flush(&self) -> Result<(), DbError> {
        self.write(Vec::new()).await
    }

    /// Queues changes that are safe to lose in a crash, because the shims and the servers have the same information. They are written in
    /// call order, and before any later write.
    pub(crate) fn write_deferred(&self, changes: Vec<Change>) {
        {
            let mut deferred = self.deferred.lock();
            changes.into_iter().for_each(|c| deferred.add(c));
        }
        // If the channel is full, a batch is pending anyway and will include them.
        let (reply, _) = oneshot::channel();
        let _ = self.writes.try_send((Vec::new(), reply));
    }
}

fn run(mut database: Database, mut inbox: mpsc::Receiver<Write>, deferred: &Mutex<Deferred>) {
    while let Some(first) = inbox.blocking_recv() {
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH
            && let Ok(next) = inbox.try_recv()
        {
            batch.push(next);
        }
        let taken = deferred.lock().take();
        let changes: Vec<&Change> = taken.iter().chain(batch.iter().flat_map(|(changes, _)| changes)).collect();
        let result = database.write(&changes);
        if result.is_err() {
            deferred.lock().requeue(taken);
        }
        for (_, reply) in batch {
            // The caller may have stopped waiting.
            let _ = reply.send(result.clone());
        }
    }
}

fn apply(state: &LocalState, changes: &[&Change]) -> Result<(), LocalError> {
    state.transaction(|t| {
        for change in changes.iter().copied() {
            match change {
                Change::Allocation(alloc) => t.put_allocation(alloc)?,
                Change::Network(id, attachment) => t.put_network(id, attachment)?,
                Change::RemoveNetwork(id) => t.remove_network(id)?,
                Change::Handle(id, task, handle) => t.put_task_handle(id, task, handle)?,
                Change::Status(status) => t.put_status(status)?,
                Change::Rendered(id, task, record) => t.put_rendered(id, task, record)?,
                Change::RemoveAllocation(id) => t.remove_allocation(id)?,
                Change::Volume(volume) => t.put_volume(&volume.id, volume)?,
                Change::RemoveVolume(id) => t.remove_volume(id)?,
                Change::Metadata(metadata) => t.put_metadata(metadata)?,
            }
        }
        Ok(())
    })
}

impl VolumeStore for Db {
    fn write(&self, removed: Vec<VolumeId>, added: Option<DynamicVolume>) -> BoxFuture<'_, Result<(), String>> {
        let changes = removed.into_iter().map(Change::RemoveVolume).chain(added.map(Change::Volume)).collect();
        Box::pin(async { Db::write(self, changes).await.map_err(|error| error.to_string()) })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::AllocClientStatus;

    fn status(id: &str, client_status: AllocClientStatus) -> Change {
        Change::Status(AllocUpdate { id: id.into(), client_status, ..AllocUpdate::default() })
    }

    #[test]
    fn only_the_newest_status_is_written() {
        let mut deferred = Deferred::default();
        deferred.add(status("a", AllocClientStatus::Running));
        deferred.add(Change::RemoveNetwork("a".into()));
        deferred.add(status("b", AllocClientStatus::Running));
        deferred.add(status("a", AllocClientStatus::Complete));
        let taken: Vec<String> = deferred.take().iter().map(|c| format!("{c:?}")).collect();
        assert_eq!(taken.len(), 3, "{taken:?}");
        assert!(taken.iter().any(|c| c.contains("Complete")) && taken.iter().filter(|c| c.contains("Running")).count() == 1, "{taken:?}");
        assert!(deferred.take().is_empty());
    }

    #[test]
    fn requeued_changes_do_not_replace_newer_ones() {
        let mut deferred = Deferred::default();
        deferred.add(status("a", AllocClientStatus::Complete));
        deferred.requeue(vec![status("a", AllocClientStatus::Running), status("b", AllocClientStatus::Failed)]);
        let waiting: Vec<_> = deferred.statuses.values().map(|s| s.client_status).collect();
        assert_eq!(waiting, [AllocClientStatus::Complete, AllocClientStatus::Failed]);
    }

    #[tokio::test]
    async fn deferred_changes_are_written_before_later_writes() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = floe_store::DataDir::open(dir.path()).unwrap();
        let db = Db::start(LocalState::open(&data_dir).unwrap()).unwrap();
        for round in 0..2_000 {
            let client_status = if round == 1_999 { AllocClientStatus::Complete } else { AllocClientStatus::Running };
            db.write_deferred(vec![status("a", client_status)]);
        }
        db.write(vec![Change::RemoveAllocation("b".into())]).await.unwrap();
        drop(db);
        let found = loop {
            // The thread closes the database once the last handle is dropped.
            if let Ok(state) = LocalState::open(&data_dir) {
                break state.statuses().unwrap();
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(found.get(&AllocId::from("a")).map(|s| s.client_status), Some(AllocClientStatus::Complete));
    }
}
