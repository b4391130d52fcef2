//! The snapshot agent: on the leader, saves a backup once per interval. Each target has its own agent, so a slow or failing target does not
//! hold up the others.
//!
//! The time of the last backup is read from the target, so the schedule survives a restart and, if the target is shared, a leader change.

use super::{
    SaveError, save,
    target::{BackupScope, Target, TargetError},
};
use crate::Server;
use bytes::Bytes;
use floe_control::snapshots::{Backup, Schedule};
use floe_model::{Nanos, Timestamp};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Maximum time between two listings of the target, so that backups deleted by an operator are noticed.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait after a failure, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Backup targets and schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// The targets; at most one of each kind.
    pub targets: Vec<Target>,
    /// The interval and retention.
    pub schedule: Schedule,
}

/// Backup statistics of one target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SnapshotStatus {
    /// Creation time of the newest backup. Known only on the leader.
    pub(crate) last: Option<Timestamp>,
    /// Size of the last backup that this server saved; zero before the first.
    pub(crate) bytes: u64,
    /// Number of retained backups.
    pub(crate) retained: usize,
    /// Number of backups that this server saved.
    pub(crate) saved: u64,
    /// Number of failed attempts on this server.
    pub(crate) failures: u64,
    /// Why the last attempt failed; empty if it succeeded.
    pub(crate) error: String,
}

/// Shared handle to one target's status, which metrics read.
#[derive(Clone, Debug)]
struct SharedStatus {
    label: &'static str,
    status: Arc<Mutex<SnapshotStatus>>,
}

impl SharedStatus {
    fn new(label: &'static str) -> Self {
        Self { label, status: Arc::default() }
    }

    /// Returns the target's label and status.
    fn get(&self) -> (&'static str, SnapshotStatus) {
        (self.label, self.status.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    fn update(&self, change: impl FnOnce(&mut SnapshotStatus)) {
        // Updates are never left half done, so a poisoned lock is safe to use.
        change(&mut self.status.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn record_listing(&self, retained: &[Backup]) {
        self.update(|s| (s.last, s.retained) = (retained.last().map(|k| k.created), retained.len()));
    }
}

/// A failed backup attempt.
#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Store(#[from] TargetError),
}

/// A server's snapshot agents, one per currently configured target.
#[derive(Debug, Default)]
pub(crate) struct SnapshotAgents(Mutex<Running>);

#[derive(Debug, Default)]
struct Running {
    config: Option<SnapshotConfig>,
    statuses: Vec<SharedStatus>,
    /// Stops the running agents.
    stop: CancellationToken,
}

impl SnapshotAgents {
    /// Returns each target's label and status.
    pub(crate) fn statuses(&self) -> Vec<(&'static str, SnapshotStatus)> {
        self.lock().statuses.iter().map(SharedStatus::get).collect()
    }

    pub(crate) fn interval(&self) -> Nanos {
        self.lock().config.as_ref().map(|config| config.schedule.interval).unwrap_or_default()
    }

    /// Restarts the agents with a new configuration. Does nothing if it is unchanged.
    pub(crate) fn reconfigure(&self, server: &Server, tasks: &TaskTracker, config: Option<SnapshotConfig>) {
        let mut running = self.lock();
        if running.config == config {
            return;
        }
        running.stop.cancel();
        *running = Running { stop: server.stopping().child_token(), config: config.clone(), statuses: Vec::new() };
        let Some(SnapshotConfig { targets, schedule }) = config else { return };
        for target in targets {
            let status = SharedStatus::new(target.label());
            running.statuses.push(status.clone());
            tasks.spawn(run(server.clone(), target, schedule.clone(), status, running.stop.clone()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Running> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs until `stop` is cancelled. A backup in progress is abandoned; the next one cleans up its partial data.
async fn run(server: Server, target: Target, schedule: Schedule, status: SharedStatus, stop: CancellationToken) {
    stop.run_until_cancelled(run_loop(&server, &target, &schedule, &status)).await;
}

async fn run_loop(server: &Server, target: &Target, schedule: &Schedule, status: &SharedStatus) {
    let mut leadership = server.consensus().leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_leader;
        let delay = if is_leader { step(server, target, schedule, status).await } else { Duration::MAX };
        if !is_leader {
            status.update(|s| s.last = None);
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(delay.min(MAX_POLL_INTERVAL)), if is_leader => {}
        }
    }
}

/// Saves a backup if one is due. Returns how long to sleep.
async fn step(server: &Server, target: &Target, schedule: &Schedule, status: &SharedStatus) -> Duration {
    match try_step(server, target, schedule, status).await {
        Ok(delay) => {
            status.update(|s| s.error.clear());
            delay
        }
        Err(error) => {
            status.update(|s| (s.failures, s.error) = (s.failures + 1, floe_errors::chain(&error)));
            tracing::warn!(%target, error = floe_errors::chain(&error), "failed to save a snapshot");
            RETRY_DELAY.min(schedule.interval.to_std())
        }
    }
}

async fn try_step(server: &Server, target: &Target, schedule: &Schedule, status: &SharedStatus) -> Result<Duration, AgentError> {
    let cluster = server.consensus().cluster().ok_or(SaveError::NoCluster)?.to_string();
    let scope = BackupScope { schedule: schedule.clone(), cluster };
    let retained = target.list(&scope).await?;
    status.record_listing(&retained);
    let now = server.now();
    let due = schedule.due(&retained, now);
    if due > now {
        return Ok(due.since(now).to_std());
    }
    let backup = save(server, false).await?;
    let name = schedule.name(&scope.cluster, now, backup.index);
    let size = backup.bytes.len() as u64;
    target.store(&name, Bytes::from(backup.bytes)).await?;
    status.update(|s| (s.saved, s.bytes) = (s.saved + 1, size));
    let retained = target.prune(&scope, now).await?;
    status.record_listing(&retained);
    tracing::info!(%target, bytes = size, kept = retained.len(), "saved a snapshot");
    let delay = schedule.due(&retained, server.now()).since(server.now());
    Ok(delay.max(Nanos::ZERO).to_std())
}
