//! Initializes, prunes and checks the repository, and compares it with the recorded backups.

use super::{
    Backups,
    catalog::{Catalog, not_listed, unreadable},
    lock, propose,
};
use crate::{
    Server,
    controller::{Controller, DAY, Next, Pass},
    term::Term,
};
use floe_control::volumes::schedule::{DAMAGED, Maintenance, due_maintenance};
use floe_model::{
    Timestamp,
    volume_operation::{DataOperation, OperationKind, OperationPhase},
};
use floe_problems::RepositoryComparison;
use floe_restic::{ErrorKind, Listing, Repository};
use floe_state::volume_operations::{DataChange, RepositoryTask};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long backups rely on an earlier look at the repository. Each look costs a key derivation.
const VERIFIED_FOR: Duration = Duration::from_secs(600);
/// How often the leader looks for maintenance to do.
const TICK: Duration = Duration::from_millis(500);
/// How long maintenance keeps new backups waiting while it waits for running ones.
const PATIENCE: Duration = Duration::from_secs(30);
/// The least time between comparisons, the longest, and the longest after a difference or an error.
const COMPARE_PAUSE: Duration = Duration::from_secs(5);
const COMPARE_INTERVAL: Duration = Duration::from_secs(3600);
const COMPARE_RETRY: Duration = Duration::from_secs(60);
/// The pause between attempts to remove the lock of failed maintenance.
const UNLOCK_RETRY: Duration = Duration::from_secs(10);
/// The age from which any machine removes a lock.
const LOCK_EXPIRY: Duration = Duration::from_secs(30 * 60);

impl Backups {
    /// Makes the next backup look at the repository again.
    pub(super) fn distrust(&self) {
        if let Ok(mut verified) = self.verified.try_lock() {
            *verified = None;
        }
    }
}

/// The server's repository, or an error that says how to configure one.
pub(crate) fn configured(server: &Server) -> Result<Repository, String> {
    let name = &server.config().name;
    let missing = || format!("server {name} has no backup repository: add a `backup` block to the configuration of all agents");
    server.backups().repository().ok_or_else(missing)
}

/// Lists the snapshots. A repository that does not exist has none, unless the cluster has written to one.
pub(crate) async fn listing(server: &Server, repository: &Repository) -> Result<Listing, String> {
    match repository.listing().await {
        Err(error) if error.kind == ErrorKind::NotInitialized => refuse_if_vanished(server, repository).map(|()| Listing::default()),
        listed => listed.map_err(|error| error.to_string()),
    }
}

/// Keeps an unmounted disk or a mistyped location from becoming a new, empty repository.
fn refuse_if_vanished(server: &Server, repository: &Repository) -> Result<(), String> {
    if server.view().volume_statuses().all(|status| status.last_backup.is_none()) {
        return Ok(());
    }
    Err(format!(
        "there is no repository at {}, although volumes were backed up: mount its disk or correct the location; to start a new one \
         there, run `restic init`",
        repository.location()
    ))
}

/// Lists the snapshots, after creating the repository if the store responds that there is none.
pub(crate) async fn ensure_initialized(server: &Server, repository: &Repository) -> Result<Listing, String> {
    let _initializing = server.backups().initializing.lock().await;
    match repository.listing().await {
        Err(error) if error.kind == ErrorKind::NotInitialized => {
            refuse_if_vanished(server, repository)?;
            tracing::info!(repository = repository.location(), "initializing the backup repository");
            repository.init().await.map(|()| Listing::default())
        }
        listed => listed,
    }
    .map_err(|error| error.to_string())
}

/// Makes sure that the repository exists, and is this cluster's.
pub(super) async fn prepare_for_backup(server: &Server) -> Result<(), String> {
    let repository = configured(server)?;
    let mut verified = server.backups().verified.lock().await;
    if verified.as_ref().is_some_and(|(known, time)| *known == repository && time.elapsed() < VERIFIED_FOR) {
        return Ok(());
    }
    check_owner(server, &ensure_initialized(server, &repository).await?)?;
    *verified = Some((repository, Instant::now()));
    Ok(())
}

fn check_owner(server: &Server, listing: &Listing) -> Result<(), String> {
    crate::backup::check_owner(server, &listing.snapshots).map_err(|error| error.to_string())
}

/// Runs the maintenance that is requested or due, one at a time.
pub(crate) struct Maintainer {
    started: Timestamp,
    /// When to try next to remove a lock, and when to give up. Only this machine can tell that the lock's process has ended.
    unlock: Option<(Instant, Instant)>,
}

impl Maintainer {
    pub(crate) fn new(term: &Term) -> Self {
        Self { started: term.server.now(), unlock: None }
    }
}

impl Controller for Maintainer {
    type Context = Term;
    const NAME: &str = "repository-maintenance";
    const PERIOD: Duration = TICK;
    const SINCE: u32 = super::VOLUME_BACKUPS_SINCE;
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let backups = server.backups();
        let Some(repository) = backups.repository() else { return Ok(Next::Idle) };
        if let Some((_, end)) = self.unlock.take_if(|(next, _)| *next <= Instant::now())
            && let Err(error) = repository.unlock().await
        {
            tracing::warn!(%error, "failed to unlock the backup repository after its maintenance");
            self.unlock = Some((Instant::now() + UNLOCK_RETRY, end)).filter(|(next, end)| next < end);
        }
        let status = server.view().repository_status().cloned().unwrap_or_default();
        let Some(work) = backups.maintenance().or_else(|| due_maintenance(&status, self.started, server.now())) else {
            return Ok(Next::Idle);
        };
        backups.request(work);
        let Some(result) = exclusively(server, perform(server, &repository, work)).await else { return Ok(Next::Idle) };
        let task = if work == Maintenance::Prune { RepositoryTask::Prune } else { RepositoryTask::Check };
        let error = result.err().unwrap_or_default();
        if !error.is_empty() {
            tracing::warn!(?task, error, "maintenance of the backup repository failed");
            self.unlock = Some((Instant::now(), Instant::now() + LOCK_EXPIRY));
        }
        let recorded = propose(server, DataChange::Repository { task, error }).await;
        lock(&backups.queue).pop_front();
        recorded.map(|_| Next::Idle).map_err(|error| format!("failed to record the maintenance of the backup repository: {error}"))
    }

    async fn end(term: &Term) {
        lock(&term.server.backups().queue).clear();
    }
}

/// Runs `work` while no backup or restore uses the repository. Returns `None` if it has to be tried again: a restore interrupts it.
async fn exclusively<T>(server: &Server, work: impl Future<Output = T>) -> Option<T> {
    let any = |matches: fn(&Arc<DataOperation>) -> bool| server.view().running_data_operations().any(matches);
    let restore_started = async {
        while !any(|op| op.kind == OperationKind::Restore) {
            tokio::time::sleep(TICK).await;
        }
    };
    let run = async {
        // A waiting writer blocks new readers, so give up now and then instead of holding up all backups behind a long one.
        let _access = tokio::time::timeout(PATIENCE, server.backups().access.write()).await.ok()?;
        // Operations that an earlier leader began hold no guard.
        if any(|op| op.kind != OperationKind::Move && op.phase != OperationPhase::Prepare) {
            return None;
        }
        Some(work.await)
    };
    tokio::select! {
        biased;
        () = restore_started => None,
        result = run => result,
    }
}

async fn perform(server: &Server, repository: &Repository, work: Maintenance) -> Result<(), String> {
    let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
    let listing = ensure_initialized(server, repository).await?;
    if let Maintenance::Check(percent) = work {
        let describe = |error: floe_restic::Error| format!("{}{error}", if error.kind == ErrorKind::Damaged { DAMAGED } else { "" });
        repository.check(percent).await.map_err(describe)?;
        return Catalog::new(server, &state, &listing).missing().pop().map(not_listed).map_or(Ok(()), Err);
    }
    check_owner(server, &listing)?;
    // Such a snapshot may be a member of a set, or say that another is incomplete.
    unreadable(&listing).map_or(Ok(()), Err)?;
    // The blocks may have changed during the listing.
    let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
    let mut ids = Catalog::new(server, &state, &listing).expired(server.now());
    ids.extend(crate::backup::expired_snapshots(server, &listing.snapshots));
    if !ids.is_empty() {
        tracing::info!(count = ids.len(), "removing expired backups");
        repository.forget(&ids).await.map_err(|error| error.to_string())?;
    }
    repository.prune().await.map_err(|error| error.to_string())
}

/// Compares the recorded backups with the repository: after each backup, check or change of the `backup` block, and now and then.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The repository, and the times of the backups and the check, at the last comparison.
    compared: Option<(Repository, Vec<Timestamp>, Option<Timestamp>)>,
    due: Option<Instant>,
}

impl Controller for Comparison {
    type Context = Term;
    const NAME: &str = "repository-comparison";
    const PERIOD: Duration = COMPARE_PAUSE;
    const SINCE: u32 = super::VOLUME_BACKUPS_SINCE;
    const DELAY: Duration = COMPARE_PAUSE;
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let Some(repository) = server.backups().repository() else {
            (self.compared, *lock(&server.backups().comparison)) = (None, Some(RepositoryComparison::default()));
            return Ok(Next::Idle);
        };
        let state = server.view();
        let records: Vec<_> = state.volume_statuses().filter_map(|status| Some(status.last_backup.as_ref()?.end_time)).collect();
        let inputs = Some((repository.clone(), records, state.repository_status().map(|status| status.check_time)));
        if inputs == self.compared && self.due.is_some_and(|due| Instant::now() < due) {
            return Ok(Next::Idle);
        }
        // A snapshot that a prune removes during the listing would count as unreadable.
        let _no_pruning = server.backups().shared().await;
        let mut interval = COMPARE_RETRY;
        match listing(server, &repository).await {
            Ok(listing) => {
                let missing = Catalog::new(server, &state, &listing).missing().iter().map(|(_, last)| last.snapshot_id.clone()).collect();
                let comparison = RepositoryComparison { missing, unreadable: unreadable(&listing) };
                if comparison == RepositoryComparison::default() {
                    interval = COMPARE_INTERVAL;
                }
                *lock(&server.backups().comparison) = Some(comparison);
            }
            // The cluster's snapshots fail too, which is reported as a problem.
            Err(error) => tracing::warn!(error, "failed to compare the recorded backups with the repository; retrying"),
        }
        (self.compared, self.due) = (inputs, Some(Instant::now() + interval));
        Ok(Next::Idle)
    }

    async fn end(term: &Term) {
        *lock(&term.server.backups().comparison) = None;
    }
}
