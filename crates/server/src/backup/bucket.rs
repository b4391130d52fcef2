//! Backup storage in an S3 bucket.

use super::target::{Own, TargetError};
use floe_control::snapshots::Kept;
use floe_model::Timestamp;
use floe_s3::Store;

/// Lists the cluster's backups, oldest first. Deletes incomplete ones from the end: the newest backup determines when the next is due, so
/// it must be valid.
pub(super) async fn list(store: &Store, own: &Own) -> Result<Vec<Kept>, TargetError> {
    let objects = store.list(&own.schedule.stem(&own.cluster)).await?;
    let mut kept = own.kept(objects.iter().map(|o| o.name.as_str()));
    while let Some(newest) = kept.last() {
        if !store.remove_if_torn(&newest.name).await? {
            break;
        }
        tracing::warn!(snapshot = newest.name, "removed a partial snapshot from the object store");
        kept.pop();
    }
    Ok(kept)
}

/// Deletes backups beyond the retention limit, and aborts uploads left behind by crashed servers.
pub(super) async fn tidy(store: &Store, own: &Own, now: Timestamp) -> Result<Vec<Kept>, TargetError> {
    let mut kept = list(store, own).await?;
    let surplus = own.schedule.surplus(&kept, now);
    for old in &surplus {
        store.remove(&old.name).await?;
    }
    kept.retain(|k| !surplus.contains(k));
    // Not a backup failure: some stores cannot list uploads, and a bucket lifecycle rule can remove them too.
    if let Err(error) = take_back_uploads(store, own).await {
        tracing::info!(%error, "incomplete uploads may remain in the bucket");
    }
    Ok(kept)
}

async fn take_back_uploads(store: &Store, own: &Own) -> Result<(), floe_s3::S3Error> {
    for upload in store.open_uploads(&own.schedule.stem(&own.cluster)).await? {
        if own.schedule.parse(&own.cluster, &upload.name).is_some() {
            store.take_back(&upload).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
