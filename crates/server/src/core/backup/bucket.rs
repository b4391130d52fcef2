//! Backup storage in an S3 bucket.

use super::target::{BackupScope, TargetError};
use floe_control::snapshots::Backup;
use floe_model::Timestamp;
use floe_s3::{Reason, S3Error, Store};

/// After this many refused deletions, pruning assumes that the store refuses the rest too.
const MAX_REFUSALS: usize = 10;

/// Lists the cluster's backups, oldest first. Deletes the newest backup for as long as it is incomplete: it determines when the next is
/// due, so it must be valid.
pub(super) async fn list(store: &Store, scope: &BackupScope) -> Result<Vec<Backup>, TargetError> {
    let objects = store.list(&scope.schedule.stem(&scope.cluster)).await?;
    let mut backups = scope.backups(objects.iter().map(|o| o.name.as_str()));
    while let Some(newest) = backups.last() {
        if !store.remove_if_partial(&newest.name).await? {
            break;
        }
        tracing::warn!(snapshot = newest.name, "removed a partial snapshot from the object store");
        backups.pop();
    }
    Ok(backups)
}

/// Deletes backups beyond the retention limit, and aborts uploads left behind by crashed servers.
pub(super) async fn prune(store: &Store, scope: &BackupScope, now: Timestamp) -> Result<Vec<Backup>, TargetError> {
    let mut backups = list(store, scope).await?;
    let surplus = scope.schedule.to_prune(&backups, now);
    let mut refusals = Vec::new();
    for old in &surplus {
        match store.remove(&old.name).await {
            // One protected object must not keep all later ones.
            Err(error @ S3Error::Call { reason: Reason::Rejected { status: 400..=499, .. }, .. }) if refusals.len() < MAX_REFUSALS => {
                refusals.push(error)
            }
            result => result?,
        }
    }
    backups.retain(|k| !surplus.contains(k));
    // Only log this error: some stores cannot list uploads, and a bucket lifecycle rule can remove them too.
    if let Err(error) = abort_uploads(store, scope).await {
        tracing::info!(%error, "incomplete uploads may remain in the bucket");
    }
    refusals.into_iter().next().map_or(Ok(backups), |error| Err(error.into()))
}

async fn abort_uploads(store: &Store, scope: &BackupScope) -> Result<(), S3Error> {
    for upload in store.incomplete_uploads(&scope.schedule.stem(&scope.cluster)).await? {
        if scope.schedule.parse(&scope.cluster, &upload.name).is_some() {
            store.abort_upload(&upload).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
