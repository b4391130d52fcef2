//! The snapshot agent: on the leader, saves a backup once per interval. Each target has its own agent, so a slow or failing target does not
//! hold up the others.
//!
//! The time of the last backup is read from the target, so the schedule survives a restart and, if the target is shared, a leader change.

use super::{
    SaveError, repository, save,
    target::{BackupScope, Target, TargetError},
};
use crate::{
    Server,
    controller::{Controller, DAY, NEVER, Next, Pass},
};
use bytes::Bytes;
use floe_control::snapshots::{Backup, Schedule};
use floe_model::{Nanos, Timestamp, volume_operation::VolumeKey};
use floe_restic::Repository;
use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Maximum time between two listings of the target, so that backups deleted by an operator are noticed.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The same for the repository, whose listing reads every snapshot.
const MAX_REPOSITORY_POLL_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// How often the state is compared with its [`Landmarks`].
const LANDMARK_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait after a failure, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);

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
enum Destination {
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

/// What the repository's newest snapshot must not be behind in. A recovery restores the volumes that it lists; a job that it lacks would
/// start on an empty volume.
struct Landmarks {
    has_content: bool,
    backed_up: BTreeSet<VolumeKey>,
}

impl Landmarks {
    fn of(server: &Server) -> Self {
        let state = server.view();
        let backed_up = state.volume_statuses().filter(|status| status.last_backup.is_some()).map(|status| status.volume.key());
        Self { has_content: !state.is_empty(), backed_up: backed_up.collect() }
    }

    fn is_ahead_of(&self, other: &Self) -> bool {
        (self.has_content && !other.has_content) || !self.backed_up.is_subset(&other.backed_up)
    }

    /// Waits until the state is ahead of these.
    async fn passed(&self, server: &Server) {
        while !Self::of(server).is_ahead_of(self) {
            tokio::time::sleep(LANDMARK_INTERVAL).await;
        }
    }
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

impl PartialEq for SharedStatus {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.status, &other.status)
    }
}

/// One target of one configuration.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Assignment {
    target: Destination,
    schedule: Schedule,
    status: SharedStatus,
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
pub(crate) struct SnapshotAgents {
    running: Mutex<Running>,
    /// Held during a recovery from the repository, which has one staging directory.
    pub(super) recovery: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Running {
    config: Option<SnapshotConfig>,
    assignments: Vec<Assignment>,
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

    fn lock(&self) -> MutexGuard<'_, Running> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The snapshot agent of one target. If a backup is cancelled, the next one cleans up its partial data.
pub(crate) struct SnapshotAgent {
    server: Server,
    target: Destination,
    schedule: Schedule,
    status: SharedStatus,
    /// The landmarks of the repository's newest snapshot, if this server has seen them in its current term.
    saved: Option<Landmarks>,
    /// For the repository, the landmarks at the start of the last pass.
    seen: Option<Landmarks>,
}

impl Controller for SnapshotAgent {
    type Context = Server;
    const NAME: &str = "snapshots";
    const PERIOD: Duration = NEVER;
    const DEADLINE: Duration = DAY;
    const HAS_OWN_PROBLEM: bool = true;

    async fn pass(&mut self, server: &Server) -> Pass {
        let is_repository = matches!(self.target, Destination::Repository(_));
        self.seen = is_repository.then(|| Landmarks::of(server));
        let delay = self.save_if_due().await.map_err(|error| {
            let error = floe_errors::chain(&error);
            self.status.update(|s| (s.failures, s.error) = (s.failures + 1, error.clone()));
            format!("failed to save a snapshot to {}: {error}", self.target)
        })?;
        self.status.update(|s| s.error.clear());
        Ok(Next::After(delay.min(if is_repository { MAX_REPOSITORY_POLL_INTERVAL } else { MAX_POLL_INTERVAL })))
    }

    fn backoff(&self) -> (Duration, Duration) {
        let pause = RETRY_DELAY.min(self.schedule.interval.to_std());
        (pause, pause)
    }

    async fn woken(&mut self, server: &Server) {
        match &self.seen {
            Some(landmarks) => landmarks.passed(server).await,
            None => std::future::pending().await,
        }
    }

    async fn end(server: &Server) {
        Self::targets(server).iter().for_each(|assignment| assignment.status.update(|s| s.last = None));
    }
}

impl SnapshotAgent {
    pub(crate) fn targets(server: &Server) -> Vec<Assignment> {
        server.snapshot_agents().lock().assignments.clone()
    }

    pub(crate) fn new(server: &Server, Assignment { target, schedule, status }: Assignment) -> Self {
        Self { server: server.clone(), target, schedule, status, saved: None, seen: None }
    }

    /// Returns the time until the next backup.
    async fn save_if_due(&mut self) -> Result<Duration, AgentError> {
        let cluster = self.server.consensus().cluster().ok_or(SaveError::NoCluster)?.to_string();
        let scope = BackupScope { schedule: self.schedule.clone(), cluster };
        let retained = match (&self.target, self.server.backups().repository()) {
            (Destination::Files(target), _) => self.save_file(target, &scope).await?,
            (Destination::Repository(location), Some(repository)) if repository.location() == location && self.server.uploads().is_ok() => {
                self.save_to_repository(&repository, &scope).await?
            }
            // The server is still starting, or reloading.
            (Destination::Repository(_), _) => return Ok(LANDMARK_INTERVAL),
        };
        self.status.record_listing(&retained);
        let now = self.server.now();
        Ok(if retained.is_empty() { Duration::MAX } else { self.schedule.due(&retained, now).since(now).max(Nanos::ZERO).to_std() })
    }

    /// Saves a backup if one is due, and returns the retained ones.
    async fn save_file(&self, target: &Target, scope: &BackupScope) -> Result<Vec<Backup>, AgentError> {
        let retained = target.list(scope).await?;
        self.status.record_listing(&retained);
        let now = self.server.now();
        if self.schedule.due(&retained, now) > now {
            // Repeat a failed deletion. Otherwise its error would end at the first retry, before it is notified.
            let is_pruned = self.schedule.to_prune(&retained, now).is_empty();
            return Ok(if is_pruned { retained } else { target.prune(scope, now).await? });
        }
        let backup = save(&self.server, false).await?;
        let (name, size) = (self.schedule.name(&scope.cluster, now, backup.index), backup.bytes.len());
        target.store(&name, Bytes::from(backup.bytes)).await?;
        self.record_saved(size);
        Ok(target.prune(scope, now).await?)
    }

    /// Like [`Self::save_file`]. A cluster that has never had content saves nothing, and so leaves the repository free for another.
    async fn save_to_repository(&mut self, repository: &Repository, scope: &BackupScope) -> Result<Vec<Backup>, AgentError> {
        let mut retained = repository::list(&self.server, repository, scope).await?;
        self.status.record_listing(&retained);
        let (now, landmarks) = (self.server.now(), Landmarks::of(&self.server));
        let is_due = self.schedule.due(&retained, now) <= now || self.saved.as_ref().is_some_and(|saved| landmarks.is_ahead_of(saved));
        if is_due && (landmarks.has_content || !retained.is_empty()) {
            let backup = save(&self.server, false).await?;
            let (name, size) = (self.schedule.name(&scope.cluster, now, backup.index), backup.bytes.len());
            repository::store(&self.server, repository, scope, &name, backup).await?;
            self.record_saved(size);
            retained.extend(self.schedule.parse(&scope.cluster, &name));
        }
        self.saved = Some(landmarks);
        Ok(retained)
    }

    fn record_saved(&self, bytes: usize) {
        let target = &self.target;
        self.status.update(|s| (s.saved, s.bytes) = (s.saved + 1, bytes as u64));
        tracing::info!(%target, bytes, "saved a snapshot");
    }
}
