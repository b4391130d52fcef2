//! The configuration and the status of scheduled snapshots.

use super::target::Target;
use floe_control::snapshots::{Backup, Schedule};
use floe_model::{Nanos, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::{fmt, sync::Arc};

/// Backup targets and schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// The targets; at most one of each kind.
    pub targets: Vec<Target>,
    /// The location of the backup repository, which then is a target too. [`Server::configure_backups`] gives access to it.
    pub repository: Option<String>,
    /// The interval and retention.
    pub schedule: Schedule,
}

/// Where one agent saves.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Destination {
    Files(Target),
    /// With its location.
    Repository(String),
}

impl Destination {
    fn label(&self) -> &'static str {
        match self {
            Self::Files(target) => target.label(),
            Self::Repository(_) => "repository",
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files(target) => target.fmt(f),
            Self::Repository(location) => f.write_str(location),
        }
    }
}

/// Backup statistics of one target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SnapshotStatus {
    /// Creation time of the newest backup. Known only on the leader.
    pub(crate) last: Option<Timestamp>,
    /// When the running attempt began.
    pub(crate) started: Option<Timestamp>,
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
pub(crate) struct SharedStatus {
    label: &'static str,
    pub(crate) status: Arc<Mutex<SnapshotStatus>>,
}

impl PartialEq for SharedStatus {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.status, &other.status)
    }
}

/// One target of one configuration.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Assignment {
    pub(crate) target: Destination,
    pub(crate) schedule: Schedule,
    pub(crate) status: SharedStatus,
}

impl SharedStatus {
    fn new(label: &'static str) -> Self {
        Self { label, status: Arc::default() }
    }

    /// Returns the target's label and status.
    fn get(&self) -> (&'static str, SnapshotStatus) {
        (self.label, self.status.lock().clone())
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut SnapshotStatus)) {
        change(&mut self.status.lock());
    }

    pub(crate) fn record_listing(&self, retained: &[Backup]) {
        self.update(|s| (s.last, s.retained) = (retained.last().map(|k| k.created), retained.len()));
    }
}

/// A server's snapshot agents, one per currently configured target.
#[derive(Debug, Default)]
pub(crate) struct SnapshotAgents {
    running: Mutex<Running>,
    /// Held during a recovery from the repository, which has one staging directory.
    pub(super) recovery: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
pub(crate) struct Running {
    config: Option<SnapshotConfig>,
    pub(crate) assignments: Vec<Assignment>,
}

impl SnapshotAgents {
    /// Returns each target's label and status.
    pub(crate) fn statuses(&self) -> Vec<(&'static str, SnapshotStatus)> {
        self.lock().assignments.iter().map(|assignment| assignment.status.get()).collect()
    }

    pub(crate) fn interval(&self) -> Nanos {
        self.lock().config.as_ref().map(|config| config.schedule.interval).unwrap_or_default()
    }

    pub(super) fn schedule(&self) -> Option<Schedule> {
        self.lock().config.as_ref().map(|config| config.schedule.clone())
    }

    /// Replaces the configuration. Does nothing if it is unchanged.
    pub(crate) fn reconfigure(&self, config: Option<SnapshotConfig>) {
        let mut running = self.lock();
        if running.config == config {
            return;
        }
        *running = Running { config: config.clone(), assignments: Vec::new() };
        let Some(SnapshotConfig { targets, repository, schedule }) = config else { return };
        for target in targets.into_iter().map(Destination::Files).chain(repository.map(Destination::Repository)) {
            let status = SharedStatus::new(target.label());
            running.assignments.push(Assignment { target, schedule: schedule.clone(), status });
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Running> {
        self.running.lock()
    }
}
