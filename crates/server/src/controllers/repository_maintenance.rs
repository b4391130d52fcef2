//! Prunes and checks the backup repository.

use super::{Controller, DAY, Next, Pass, Term};
use crate::core::{
    Server,
    volume_operations::{
        catalog::{Catalog, not_listed, unreadable},
        propose,
        repository::{check_owner, ensure_initialized},
    },
};
use floe_control::volumes::schedule::{DAMAGED, Maintenance, due_maintenance};
use floe_model::{
    Timestamp,
    volume_operation::{DataOperation, OperationKind, OperationPhase},
};
use floe_restic::{ErrorKind, Repository};
use floe_state::volume_operations::{DataChange, RepositoryTask};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How often running maintenance looks for a restore that it must give way to.
const TICK: Duration = Duration::from_millis(500);
/// How long maintenance keeps new backups waiting while it waits for running ones.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause between attempts to remove the lock of failed maintenance.
const UNLOCK_RETRY: Duration = Duration::from_secs(10);
/// The age from which any machine removes a lock.
const LOCK_EXPIRY: Duration = Duration::from_secs(30 * 60);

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
    const PERIOD: Duration = Duration::from_secs(1);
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
        backups.queue.lock().pop_front();
        recorded.map(|_| Next::Idle).map_err(|error| format!("failed to record the maintenance of the backup repository: {error}"))
    }

    async fn end(term: &Term) {
        term.server.backups().queue.lock().clear();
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
    ids.extend(crate::core::backup::expired_snapshots(server, &listing.snapshots));
    if !ids.is_empty() {
        tracing::info!(count = ids.len(), "removing expired backups");
        repository.forget(&ids).await.map_err(|error| error.to_string())?;
    }
    repository.prune().await.map_err(|error| error.to_string())
}
