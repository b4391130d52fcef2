//! The snapshot agent: on the leader, saves a backup once per interval. Each target has its own agent, so a slow or failing target does not
//! hold up the others.
//!
//! The time of the last backup is read from the target, so the schedule survives a restart and, if the target is shared, a leader change.

use super::{
    SaveError, save,
    target::{Own, Target, TargetError},
};
use crate::Server;
use bytes::Bytes;
use floe_control::snapshots::{Kept, Schedule};
use floe_model::{Nanos, Timestamp};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Maximum time between two listings of the target, from which an operator may have deleted backups.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// How long to wait after a failure, unless the interval is shorter.
const AFTER_FAILURE: Duration = Duration::from_secs(60);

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
    pub(crate) kept: usize,
    /// Number of backups that this server saved.
    pub(crate) made: u64,
    /// Number of failed attempts on this server.
    pub(crate) failures: u64,
    /// Why the last attempt failed; empty if it succeeded.
    pub(crate) error: String,
}

/// Shared handle to one target's status, which metrics read.
#[derive(Clone, Debug)]
struct LatestSnapshots {
    label: &'static str,
    status: Arc<Mutex<SnapshotStatus>>,
}

impl LatestSnapshots {
    fn of(label: &'static str) -> Self {
        Self { label, status: Arc::default() }
    }

    /// Returns the target's label and status.
    fn get(&self) -> (&'static str, SnapshotStatus) {
        (self.label, self.status.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    fn edit(&self, change: impl FnOnce(&mut SnapshotStatus)) {
        // Updates are never left half done, so a poisoned lock is safe to use.
        change(&mut self.status.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn note(&self, kept: &[Kept]) {
        self.edit(|s| (s.last, s.kept) = (kept.last().map(|k| k.created), kept.len()));
    }
}

/// A failed backup attempt.
#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Keep(#[from] TargetError),
}

/// A server's snapshot agents, one per currently configured target.
#[derive(Debug, Default)]
pub(crate) struct SnapshotAgents(Mutex<Present>);

#[derive(Debug, Default)]
struct Present {
    config: Option<SnapshotConfig>,
    latest: Vec<LatestSnapshots>,
    /// Stops the running agents.
    stop: CancellationToken,
}

impl SnapshotAgents {
    /// Returns each target's label and status.
    pub(crate) fn latest(&self) -> Vec<(&'static str, SnapshotStatus)> {
        self.lock().latest.iter().map(LatestSnapshots::get).collect()
    }

    /// Restarts the agents with a new configuration. Does nothing if it is unchanged.
    pub(crate) fn change(&self, server: &Server, tasks: &TaskTracker, wanted: Option<SnapshotConfig>) {
        let mut present = self.lock();
        if present.config == wanted {
            return;
        }
        present.stop.cancel();
        *present = Present { stop: server.stopping().child_token(), config: wanted.clone(), latest: Vec::new() };
        let Some(SnapshotConfig { targets, schedule }) = wanted else { return };
        for target in targets {
            let status = LatestSnapshots::of(target.label());
            present.latest.push(status.clone());
            tasks.spawn(run(server.clone(), target, schedule.clone(), status, present.stop.clone()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Present> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs until `stop` is cancelled. A backup in progress is abandoned; the next one cleans up its partial data.
async fn run(server: Server, target: Target, schedule: Schedule, status: LatestSnapshots, stop: CancellationToken) {
    stop.run_until_cancelled(keep_on(&server, &target, &schedule, &status)).await;
}

async fn keep_on(server: &Server, target: &Target, schedule: &Schedule, status: &LatestSnapshots) {
    let mut leadership = server.consensus().leadership();
    loop {
        let leads = leadership.borrow_and_update().is_leader;
        let rest = if leads { step(server, target, schedule, status).await } else { Duration::MAX };
        if !leads {
            status.edit(|s| s.last = None);
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(rest.min(LOOK_AGAIN)), if leads => {}
        }
    }
}

/// Saves a backup if one is due. Returns how long to sleep.
async fn step(server: &Server, target: &Target, schedule: &Schedule, status: &LatestSnapshots) -> Duration {
    match try_step(server, target, schedule, status).await {
        Ok(rest) => {
            status.edit(|s| s.error.clear());
            rest
        }
        Err(error) => {
            status.edit(|s| (s.failures, s.error) = (s.failures + 1, floe_errors::chain(&error)));
            tracing::warn!(%target, error = floe_errors::chain(&error), "failed to save a snapshot");
            AFTER_FAILURE.min(schedule.interval.to_std())
        }
    }
}

async fn try_step(server: &Server, target: &Target, schedule: &Schedule, status: &LatestSnapshots) -> Result<Duration, AgentError> {
    let cluster = server.consensus().cluster().ok_or(SaveError::NoCluster)?.to_string();
    let own = Own { schedule: schedule.clone(), cluster };
    let kept = target.list(&own).await?;
    status.note(&kept);
    let moment = server.now();
    let due = schedule.due(&kept, moment);
    if due > moment {
        return Ok(due.since(moment).to_std());
    }
    let backup = save(server, false).await?;
    let name = schedule.name(&own.cluster, moment, backup.index);
    let size = backup.bytes.len() as u64;
    target.keep(&name, Bytes::from(backup.bytes)).await?;
    status.edit(|s| (s.made, s.bytes) = (s.made + 1, size));
    let kept = target.tidy(&own, moment).await?;
    status.note(&kept);
    tracing::info!(%target, bytes = size, kept = kept.len(), "saved a snapshot");
    let rest = schedule.due(&kept, server.now()).since(server.now());
    Ok(rest.max(Nanos::ZERO).to_std())
}
