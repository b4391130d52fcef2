//! Initializes, prunes and checks the repository.

use super::{Backups, lock, propose};
use crate::Server;
use floe_control::volumes::{
    retention::expired,
    schedule::{DAMAGED, Maintenance, due_maintenance},
};
use floe_model::{
    Timestamp,
    volume_operation::{DataOperation, OperationKind, OperationPhase},
};
use floe_restic::{BackupState, ErrorKind, Repository, Snapshot, VolumeBackup, volume_backups};
use floe_state::{
    State,
    volume_operations::{DataChange, RepositoryTask},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long backups rely on an earlier look at the repository. Each look costs a key derivation.
const VERIFIED_FOR: Duration = Duration::from_secs(600);
/// How often the leader looks for maintenance to do.
const TICK: Duration = Duration::from_millis(500);
/// How long maintenance keeps new backups waiting while it waits for running ones.
const PATIENCE: Duration = Duration::from_secs(30);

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
pub(crate) async fn snapshots(server: &Server, repository: &Repository) -> Result<Vec<Snapshot>, String> {
    match repository.snapshots().await {
        Err(error) if error.kind == ErrorKind::NotInitialized => refuse_if_vanished(server, repository).map(|()| Vec::new()),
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
pub(crate) async fn ensure_initialized(server: &Server, repository: &Repository) -> Result<Vec<Snapshot>, String> {
    let _initializing = server.backups().initializing.lock().await;
    match repository.snapshots().await {
        Err(error) if error.kind == ErrorKind::NotInitialized => {
            refuse_if_vanished(server, repository)?;
            tracing::info!(repository = repository.location(), "initializing the backup repository");
            repository.init().await.map(|()| Vec::new())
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

fn check_owner(server: &Server, snapshots: &[Snapshot]) -> Result<(), String> {
    crate::backup::check_owner(server, snapshots).map_err(|error| error.to_string())
}

/// Runs the maintenance that is requested or due, one at a time.
pub(super) async fn maintain(server: &Server) {
    let (backups, started) = (server.backups(), server.now());
    loop {
        tokio::time::sleep(TICK).await;
        let Some(repository) = backups.repository() else { continue };
        let status = server.view().repository_status().cloned().unwrap_or_default();
        let Some(work) = backups.maintenance().or_else(|| due_maintenance(&status, started, server.now())) else { continue };
        backups.request(work);
        let Some(result) = exclusively(server, perform(server, &repository, work)).await else { continue };
        let task = if work == Maintenance::Prune { RepositoryTask::Prune } else { RepositoryTask::Check };
        let error = result.err().unwrap_or_default();
        if !error.is_empty() {
            tracing::warn!(?task, error, "maintenance of the backup repository failed");
        }
        if let Err(error) = propose(server, DataChange::Repository { task, error }).await {
            tracing::warn!(?task, %error, "failed to record the maintenance of the backup repository");
        }
        lock(&backups.queue).pop_front();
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
    let snapshots = ensure_initialized(server, repository).await?;
    if let Maintenance::Check(percent) = work {
        let describe = |error: floe_restic::Error| format!("{}{error}", if error.kind == ErrorKind::Damaged { DAMAGED } else { "" });
        return repository.check(percent).await.map_err(describe);
    }
    check_owner(server, &snapshots)?;
    let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
    let mut ids = to_forget(&state, &volume_backups(&snapshots), server.now());
    ids.extend(crate::backup::expired_snapshots(server, &snapshots));
    if !ids.is_empty() {
        tracing::info!(count = ids.len(), "removing expired backups");
        repository.forget(&ids).await.map_err(|error| error.to_string())?;
    }
    repository.prune().await.map_err(|error| error.to_string())
}

/// The snapshots that retention removes. Each node's copy of a volume has its own history. A history for which no job has a `backup` block
/// is kept whole.
fn to_forget(state: &State, backups: &[VolumeBackup], now: Timestamp) -> Vec<String> {
    let policies = state.volume_policies();
    let prefixes: Vec<&str> =
        state.volume_statuses().filter_map(|status| Some(status.last_backup.as_ref()?.snapshot_id.as_str())).collect();
    // restic 0.14 reports only the first eight digits of a new snapshot's ID.
    let recorded: Vec<&str> =
        backups.iter().map(|b| b.id.as_str()).filter(|id| prefixes.iter().any(|prefix| id.starts_with(prefix))).collect();
    let mut histories = BTreeMap::<_, Vec<&VolumeBackup>>::new();
    for backup in backups {
        let l = &backup.labels;
        histories.entry((l.namespace.as_str(), l.is_named, l.name.as_str(), l.node_name.as_str())).or_default().push(backup);
    }
    let mut ids: Vec<&str> = Vec::new();
    for ((namespace, is_named, name, node), history) in histories {
        let in_state = |wanted: BackupState| history.iter().filter(move |b| b.state == wanted).map(|b| (b.id.as_str(), b.time));
        let complete: Vec<_> = in_state(BackupState::Complete).collect();
        ids.extend(in_state(BackupState::Preliminary).map(|(id, _)| id));
        // The history from before a move follows the policy of the job that made it.
        let candidates = policies.iter().filter(|(volume, policy)| {
            (volume.namespace.as_str(), volume.is_named(), volume.name.as_str()) == (namespace, is_named, name)
                && (volume.node_name == node || history.iter().all(|backup| policy.job.id == backup.labels.job.as_str()))
        });
        let Some((_, policy)) = candidates.max_by_key(|(volume, _)| volume.node_name == node) else { continue };
        let removed = expired(&policy.policy, &complete, &recorded, now);
        let oldest_kept = complete.iter().filter(|(id, time)| !removed.contains(id) && *time <= now).map(|(_, time)| *time).min();
        ids.extend(
            in_state(BackupState::Incomplete).filter(|(_, time)| oldest_kept.is_some_and(|oldest| *time < oldest)).map(|(id, _)| id),
        );
        ids.extend(removed);
    }
    ids.into_iter().filter(|id| !recorded.contains(id)).map(str::to_owned).collect()
}
