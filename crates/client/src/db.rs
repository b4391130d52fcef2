//! The local database behind a thread of its own: changes that arrive while one transaction is on its way to the disk go into the next.

use crate::volumes::MadeVolume;
use floe_model::alloc::AllocUpdate;
use floe_model::{AllocId, Allocation, VolumeId};
use floe_network::Attachment;
use floe_runtime::TaskHandle;
use floe_store::{LocalError, LocalState};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::{mpsc, oneshot};

/// How many writes may wait; at the bound callers wait for their turn.
const WAITING: usize = 1_024;
/// How many writes one transaction takes.
const BATCH: usize = 256;

/// A change.
#[derive(Debug)]
pub(crate) enum Change {
    Allocation(Arc<Allocation>),
    Network(AllocId, Attachment),
    NoNetwork(AllocId),
    Handle(AllocId, String, TaskHandle),
    Status(AllocUpdate),
    /// What the templates of a task say: a digest of each by its destination.
    Rendered(AllocId, String, BTreeMap<String, String>),
    Forget(AllocId),
    Volume(MadeVolume),
    NoVolume(VolumeId),
    /// What was said of the node while it ran.
    Said(Said),
}

/// Dynamic node metadata. `None` unsets a key.
pub(crate) type Said = BTreeMap<String, Option<String>>;

/// Why nothing was written, in words.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DbError(String);

type Write = (Vec<Change>, oneshot::Sender<Result<(), DbError>>);

/// Changes that nobody waits for, in their order. Of one allocation only the newest status is kept, and there are as few others as starts
/// of tasks, so this stays small however long the disk takes.
#[derive(Debug, Default)]
struct Soon {
    changes: Vec<Change>,
    statuses: BTreeMap<AllocId, AllocUpdate>,
}

impl Soon {
    fn add(&mut self, change: Change) {
        match change {
            Change::Status(status) => drop(self.statuses.insert(status.id.clone(), status)),
            other => self.changes.push(other),
        }
    }

    /// What could not be written goes with the next write, before what came since.
    fn put_back(&mut self, unwritten: Vec<Change>) {
        let since = self.take();
        unwritten.into_iter().chain(since).for_each(|change| self.add(change));
    }

    fn take(&mut self) -> Vec<Change> {
        let statuses = std::mem::take(&mut self.statuses).into_values().map(Change::Status);
        let mut changes = std::mem::take(&mut self.changes);
        changes.extend(statuses);
        changes
    }
}

/// The way to the database.
#[derive(Clone)]
pub(crate) struct Db {
    writes: mpsc::Sender<Write>,
    soon: Arc<Mutex<Soon>>,
    is_failing: Arc<AtomicBool>,
}

/// The database file. It is closed after a failed write, and reopened for the next.
struct Database {
    path: PathBuf,
    state: Option<LocalState>,
    is_failing: Arc<AtomicBool>,
}

impl Database {
    /// After a failure it commits even without changes, to find out whether the disk works again.
    fn write(&mut self, changes: &[&Change]) -> Result<(), DbError> {
        if changes.is_empty() && self.state.is_some() {
            return Ok(());
        }
        let state = self.state.take().map_or_else(|| LocalState::reopen(&self.path), Ok);
        let written = state.and_then(|state| apply(&state, changes).map(|()| self.state = Some(state)));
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
        let (writes, inbox) = mpsc::channel(WAITING);
        let soon = Arc::new(Mutex::new(Soon::default()));
        let waiting = soon.clone();
        let is_failing = Arc::new(AtomicBool::new(false));
        let database = Database { path: state.path().to_owned(), state: Some(state), is_failing: is_failing.clone() };
        std::thread::Builder::new().name("client-state".to_owned()).spawn(move || run(database, inbox, &waiting))?;
        Ok(Db { writes, soon, is_failing })
    }

    /// Whether the last write failed. Any write tries again, also [`Db::flush`].
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Writes changes, all of them or none; durable when it returns.
    pub(crate) async fn write(&self, changes: Vec<Change>) -> Result<(), DbError> {
        let closed = || DbError("the client's state is closed".to_owned());
        let (reply, answer) = oneshot::channel();
        self.writes.send((changes, reply)).await.map_err(|_| closed())?;
        answer.await.map_err(|_| closed())?
    }

    /// Returns when what was left for [`Db::write_soon`] before is durable.
    pub(crate) async fn flush(&self) -> Result<(), DbError> {
        self.write(Vec::new()).await
    }

    /// Writes changes whose loss in a crash does no harm: the shims and the servers know the same. They are written in the order of the
    /// calls, and before what is written later.
    pub(crate) fn write_soon(&self, changes: Vec<Change>) {
        {
            let mut soon = lock(&self.soon);
            changes.into_iter().for_each(|c| soon.add(c));
        }
        // Without room in the channel a batch is due anyway, and takes them along.
        let (reply, _) = oneshot::channel();
        let _ = self.writes.try_send((Vec::new(), reply));
    }
}

fn lock(soon: &Mutex<Soon>) -> MutexGuard<'_, Soon> {
    // A panic while the lock was held cannot leave it half changed: each use is one move.
    soon.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run(mut database: Database, mut inbox: mpsc::Receiver<Write>, soon: &Mutex<Soon>) {
    while let Some(first) = inbox.blocking_recv() {
        let mut batch = vec![first];
        while batch.len() < BATCH
            && let Ok(next) = inbox.try_recv()
        {
            batch.push(next);
        }
        let taken = lock(soon).take();
        let changes: Vec<&Change> = taken.iter().chain(batch.iter().flat_map(|(changes, _)| changes)).collect();
        let result = database.write(&changes);
        if result.is_err() {
            lock(soon).put_back(taken);
        }
        for (_, reply) in batch {
            // Nobody may be waiting any more.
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
                Change::NoNetwork(id) => t.remove_network(id)?,
                Change::Handle(id, task, handle) => t.put_task_handle(id, task, handle)?,
                Change::Status(status) => t.put_status(status)?,
                Change::Rendered(id, task, record) => t.put_rendered(id, task, record)?,
                Change::Forget(id) => t.remove_allocation(id)?,
                Change::Volume(volume) => t.put_volume(&volume.id, volume)?,
                Change::NoVolume(id) => t.remove_volume(id)?,
                Change::Said(said) => t.put_metadata(said)?,
            }
        }
        Ok(())
    })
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
    fn the_newest_status_is_the_one_that_is_written() {
        let mut soon = Soon::default();
        soon.add(status("a", AllocClientStatus::Running));
        soon.add(Change::NoNetwork("a".into()));
        soon.add(status("b", AllocClientStatus::Running));
        soon.add(status("a", AllocClientStatus::Complete));
        let taken: Vec<String> = soon.take().iter().map(|c| format!("{c:?}")).collect();
        assert_eq!(taken.len(), 3, "{taken:?}");
        assert!(taken.iter().any(|c| c.contains("Complete")) && taken.iter().filter(|c| c.contains("Running")).count() == 1, "{taken:?}");
        assert!(soon.take().is_empty());
    }

    #[test]
    fn what_was_not_written_waits_and_hides_nothing_newer() {
        let mut soon = Soon::default();
        soon.add(status("a", AllocClientStatus::Complete));
        soon.put_back(vec![status("a", AllocClientStatus::Running), status("b", AllocClientStatus::Failed)]);
        let waiting: Vec<_> = soon.statuses.values().map(|s| s.client_status).collect();
        assert_eq!(waiting, [AllocClientStatus::Complete, AllocClientStatus::Failed]);
    }

    #[tokio::test]
    async fn what_nobody_waits_for_is_written_before_what_comes_later() {
        let dir = tempfile::tempdir().unwrap();
        let folder = floe_store::DataFolder::open(dir.path()).unwrap();
        let db = Db::start(LocalState::open(&folder).unwrap()).unwrap();
        for round in 0..2_000 {
            let end = if round == 1_999 { AllocClientStatus::Complete } else { AllocClientStatus::Running };
            db.write_soon(vec![status("a", end)]);
        }
        db.write(vec![Change::Forget("b".into())]).await.unwrap();
        drop(db);
        let found = loop {
            // The thread closes the database when the last way to it is gone.
            if let Ok(state) = LocalState::open(&folder) {
                break state.statuses().unwrap();
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(found.get(&AllocId::from("a")).map(|s| s.client_status), Some(AllocClientStatus::Complete));
    }
}
