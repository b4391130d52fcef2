//! What the controllers and the endpoints of volume backups, restores and moves share. `floe_control::volumes` makes the decisions.

pub(crate) mod catalog;
pub(crate) mod drills;
pub(crate) mod repository;
pub(crate) mod steps;

pub(crate) use floe_control::volumes::backup::{backup_of, dump_kind, with_rest_of_set};

use super::{Server, ServerError};
use floe_api::types::VolumeProgress;
use floe_control::volumes::schedule::Maintenance;
use floe_model::volume_operation::DataOperation;
use floe_problems::RepositoryComparison;
use floe_restic::Repository;
use floe_state::{
    Command, Outcome,
    command::Refusal,
    volume_operations::{DataChange, DataRefusal},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tokio::{
    sync::{OwnedRwLockReadGuard, RwLock},
    time::Instant,
};

/// A server's repository, and what only the leader knows about running work.
#[derive(Default)]
pub(crate) struct Backups {
    repository: Mutex<Option<Repository>>,
    /// Maintenance holds it exclusively.
    pub(crate) access: Arc<RwLock<()>>,
    /// Held while the repository may be created, so that it is created once.
    initializing: tokio::sync::Mutex<()>,
    /// When the repository was last found ready for backups.
    verified: tokio::sync::Mutex<Option<(Repository, Instant)>>,
    /// The latest comparison of the records with the repository.
    pub(crate) comparison: Mutex<Option<RepositoryComparison>>,
    /// The maintenance that was requested or is due. The first is running.
    pub(crate) queue: Mutex<VecDeque<Maintenance>>,
    pub(crate) activities: Mutex<BTreeMap<String, Activity>>,
}

/// What a running operation is doing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    /// What it waits for; empty if it works.
    pub(crate) waiting: String,
    pub(crate) progress: Option<VolumeProgress>,
}

impl Backups {
    pub(crate) fn configure(&self, repository: Option<Repository>) {
        *self.repository.lock() = repository;
    }

    pub(crate) fn repository(&self) -> Option<Repository> {
        self.repository.lock().clone()
    }

    pub(crate) fn comparison(&self) -> Option<RepositoryComparison> {
        self.comparison.lock().clone()
    }

    /// Keeps maintenance away from the repository until the guard is dropped.
    pub(crate) async fn shared(&self) -> OwnedRwLockReadGuard<()> {
        self.access.clone().read_owned().await
    }

    pub(crate) fn activity(&self, operation: &str) -> Option<Activity> {
        self.activities.lock().get(operation).cloned()
    }

    /// Queues maintenance, unless the same is already queued.
    pub(crate) fn request(&self, work: Maintenance) {
        let mut queue = self.queue.lock();
        if !queue.contains(&work) {
            queue.push_back(work);
        }
    }

    /// The maintenance that is running or next.
    pub(crate) fn maintenance(&self) -> Option<Maintenance> {
        self.queue.lock().front().copied()
    }
}

pub(crate) async fn propose(server: &Server, change: DataChange) -> Result<(u64, Outcome), ServerError> {
    server.propose(Command::VolumeData(Box::new(change))).await
}

/// Starts a backup with the rest of its set, unless a volume is busy. Returns the reason if it cannot start.
pub(crate) async fn start_backup(server: &Server, first: DataOperation) -> Result<Option<String>, ServerError> {
    let state = server.view();
    let possible = repository::configured(server).and_then(|_| steps::capable_node(&state, &first.volume, true).map(drop));
    let operations = with_rest_of_set(&state, first);
    if operations.iter().any(|operation| state.operation_on(&operation.volume.key()).is_some()) {
        return Ok(None);
    }
    if let Err(reason) = possible.and_then(|()| floe_scheduler::volumes::check_restart(&state, &operations, server.now())) {
        return Ok(Some(reason));
    }
    match propose(server, DataChange::start(operations, false)).await {
        Ok(_) | Err(ServerError::Refused(Refusal::VolumeData(DataRefusal::Stale(_) | DataRefusal::Busy { .. }))) => Ok(None),
        Err(ServerError::Refused(refusal)) => Ok(Some(refusal.to_string())),
        Err(error) => Err(error),
    }
}

/// This cluster and the present time, for the choice of a restore's source.
pub(crate) fn occasion(server: &super::Server) -> floe_control::volumes::restore::source::Occasion {
    let cluster = server.consensus().cluster().map(|id| id.to_string()).unwrap_or_default();
    floe_control::volumes::restore::source::Occasion { cluster, now: server.now() }
}
