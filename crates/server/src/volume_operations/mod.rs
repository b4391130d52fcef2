//! On the leader, runs volume backups, restores and moves, and maintains the repository. `floe_control::volumes` makes the decisions.

pub(crate) mod catalog;
pub(crate) mod driver;
pub(crate) mod marks;
pub(crate) mod repository;
pub(crate) mod schedule;
pub(crate) mod sets;
pub(crate) mod sizes;
pub(crate) mod steps;

use crate::{Server, ServerError};
use floe_api::types::VolumeProgress;
use floe_control::volumes::schedule::Maintenance;
use floe_model::backup_policy::VOLUME_BACKUPS_SINCE;
use floe_problems::RepositoryComparison;
use floe_restic::Repository;
use floe_state::{Command, Outcome, volume_operations::DataChange};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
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
    access: Arc<RwLock<()>>,
    /// Held while the repository may be created, so that it is created once.
    initializing: tokio::sync::Mutex<()>,
    /// When the repository was last found ready for backups.
    verified: tokio::sync::Mutex<Option<(Repository, Instant)>>,
    /// The latest comparison of the records with the repository.
    comparison: Mutex<Option<RepositoryComparison>>,
    /// The maintenance that was requested or is due. The first is running.
    queue: Mutex<VecDeque<Maintenance>>,
    activities: Mutex<BTreeMap<String, Activity>>,
}

/// What a running operation is doing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    /// What it waits for; empty if it works.
    pub(crate) waiting: String,
    pub(crate) progress: Option<VolumeProgress>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Backups {
    pub(crate) fn configure(&self, repository: Option<Repository>) {
        *lock(&self.repository) = repository;
    }

    pub(crate) fn repository(&self) -> Option<Repository> {
        lock(&self.repository).clone()
    }

    pub(crate) fn comparison(&self) -> Option<RepositoryComparison> {
        lock(&self.comparison).clone()
    }

    /// Keeps maintenance away from the repository until the guard is dropped.
    pub(crate) async fn shared(&self) -> OwnedRwLockReadGuard<()> {
        self.access.clone().read_owned().await
    }

    pub(crate) fn activity(&self, operation: &str) -> Option<Activity> {
        lock(&self.activities).get(operation).cloned()
    }

    /// Queues maintenance, unless the same is already queued.
    pub(crate) fn request(&self, work: Maintenance) {
        let mut queue = lock(&self.queue);
        if !queue.contains(&work) {
            queue.push_back(work);
        }
    }

    /// The maintenance that is running or next.
    pub(crate) fn maintenance(&self) -> Option<Maintenance> {
        lock(&self.queue).front().copied()
    }
}

pub(crate) async fn propose(server: &Server, change: DataChange) -> Result<(u64, Outcome), ServerError> {
    server.propose(Command::VolumeData(Box::new(change))).await
}
