//! The snapshot agent: on the leader, saves a backup once per interval. Each target has its own agent, so a slow or failing target does not
//! hold up the others.
//!
//! The time of the last backup is read from the target, so the schedule survives a restart and, if the target is shared, a leader change.

use super::{Controller, DAY, NEVER, Next, Pass};
use crate::core::{
    Server,
    backup::{
        SaveError, repository, save,
        schedule::{Assignment, Destination, SharedStatus},
        target::{BackupScope, Target, TargetError},
    },
};
use floe_control::{
    apps::migrations,
    snapshots::{Backup, Schedule},
};
use floe_errors::Backoff;
use floe_model::{Nanos, Timestamp, volume_operation::VolumeKey};
use floe_restic::Repository;
use std::{collections::BTreeSet, time::Duration};

/// Maximum time between two listings of the target, so that backups deleted by an operator are noticed.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The same for the repository, whose listing reads every snapshot.
const MAX_REPOSITORY_POLL_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// How often the state is compared with its [`Landmarks`].
const LANDMARK_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait after a failure, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// What the repository's newest snapshot must not be behind in. A recovery restores the volumes that it lists; a job that it lacks would
/// start on an empty volume.
struct Landmarks {
    has_content: bool,
    backed_up: BTreeSet<VolumeKey>,
    /// The databases whose archives can be restored. Their first dump may be a day away.
    archived: BTreeSet<floe_model::managed_database::DatabaseKey>,
    /// The end of the last release with a migration. An earlier snapshot would run old code on its data.
    migrated: Timestamp,
}

impl Landmarks {
    fn of(server: &Server) -> Self {
        let state = server.view();
        let backed_up = state.volume_statuses().filter(|status| status.last_backup.is_some()).map(|status| status.volume.key());
        let archived = state.databases().filter(|row| row.archive.as_ref().is_some_and(|archive| !archive.from.is_never()));
        let archived = archived.map(|row| row.key.clone()).collect();
        Self { has_content: !state.is_empty(), backed_up: backed_up.collect(), archived, migrated: migrations::last_end(&state) }
    }

    fn is_ahead_of(&self, other: &Self) -> bool {
        (self.has_content && !other.has_content) || !self.backed_up.is_subset(&other.backed_up) || !self.archived.is_subset(&other.archived)
    }

    /// Waits until the state is ahead of these.
    async fn passed(&self, server: &Server) {
        let is_passed = |present: Self| present.is_ahead_of(self) || present.migrated > self.migrated;
        while !is_passed(Self::of(server)) {
            tokio::time::sleep(LANDMARK_INTERVAL).await;
        }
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
        self.status.update(|s| s.started = Some(server.now()));
        let result = self.save_if_due().await;
        self.status.update(|s| s.started = None);
        let delay = result.map_err(|error| {
            let error = floe_errors::chain(&error);
            self.status.update(|s| (s.failures, s.error) = (s.failures + 1, error.clone()));
            format!("failed to save a snapshot to {}: {error}", self.target)
        })?;
        self.status.update(|s| s.error.clear());
        Ok(Next::After(delay.min(if is_repository { MAX_REPOSITORY_POLL_INTERVAL } else { MAX_POLL_INTERVAL })))
    }

    fn backoff(&self) -> Backoff {
        let pause = RETRY_DELAY.min(self.schedule.interval.to_std());
        Backoff::new(pause, pause)
    }

    async fn woken(&mut self, server: &Server) {
        match &self.seen {
            Some(landmarks) => landmarks.passed(server).await,
            None => std::future::pending().await,
        }
    }

    async fn end(server: &Server) {
        Self::targets(server).iter().for_each(|assignment| assignment.status.update(|s| (s.last, s.started) = (None, None)));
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
        let size = backup.archive.size;
        target.store(&self.schedule.name(&scope.cluster, now, backup.index), backup.archive).await?;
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
            let (name, size) = repository::store(&self.server, repository, scope, now).await?;
            self.record_saved(size);
            retained.extend(self.schedule.parse(&scope.cluster, &name));
        } else if self.saved.as_ref().is_none_or(|saved| landmarks.migrated > saved.migrated)
            && retained.last().is_some_and(|last| last.created < landmarks.migrated)
        {
            self.save_after_migration(repository, &scope.cluster, landmarks.migrated).await?;
        }
        self.saved = Some(landmarks);
        Ok(retained)
    }

    async fn save_after_migration(&self, repository: &Repository, cluster: &str, migrated: Timestamp) -> Result<(), AgentError> {
        let scope = BackupScope { schedule: self.schedule.after_migrations(), cluster: cluster.to_owned() };
        // An earlier leader may have saved it.
        if self.saved.is_none() && repository::list(&self.server, repository, &scope).await?.iter().any(|saved| saved.created >= migrated) {
            return Ok(());
        }
        let (_, size) = repository::store(&self.server, repository, &scope, self.server.now()).await?;
        self.record_saved(size);
        Ok(())
    }

    fn record_saved(&self, bytes: u64) {
        let target = &self.target;
        self.status.update(|s| (s.saved, s.bytes) = (s.saved + 1, bytes));
        tracing::info!(%target, bytes, "saved a snapshot");
    }
}
