//! Moves finished allocations out of memory. Their final statuses stay in the database, from where they are sent again whenever the servers
//! may have lost them.

use super::Collector;
use crate::{
    components::Components,
    db::{Change, DbError},
    registry::{Entry, Registry, archived},
};
use floe_api::rpc::MAX_REPORTED;
use floe_model::AllocId;
use floe_storage::disk::is_sticky;
use std::{sync::Arc, time::Duration};
use tokio::sync::Notify;

/// The most allocations that are archived in one transaction.
const BATCH_SIZE: usize = 256;
/// The delay before statuses that could not be read or sent are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Archives the finished allocations whose jobs nothing needs any more. Sticky disks, retained failures and logs that are still to be
/// forwarded keep theirs.
pub(super) async fn archive_finished(collector: &Collector) -> Result<(), DbError> {
    let Collector { host, registry, forwarders, reporter, db, .. } = collector;
    let is_idle = |e: &&Entry| e.runner.is_finished() && !is_sticky(&e.alloc) && !e.alloc.is_retained();
    let mut finished: Vec<_> = registry.read().values().filter(is_idle).map(|entry| entry.alloc.clone()).collect();
    finished.retain(|alloc| forwarders.has_sent(&alloc.id));
    for batch in finished.chunks(BATCH_SIZE) {
        let (mut changes, mut stubs) = (Vec::new(), Vec::new());
        for alloc in batch {
            let status = reporter.latest(&alloc.id);
            let stub = Arc::new(archived::stub(alloc, status.as_ref()));
            changes.extend(status.is_some().then(|| Change::RemoveAllocation(alloc.id.clone())));
            changes.extend([Change::Allocation(stub.clone())].into_iter().chain(status.map(Change::Status)));
            stubs.push(stub);
        }
        db.write(changes).await?;
        for (alloc, stub) in batch.iter().zip(stubs) {
            let record = archived::Archived::from_stub(&stub, || host.paths.alloc(&alloc.id).root.exists());
            // A status that no server has accepted yet stays in the reporter's queue.
            if record.is_some_and(|record| registry.archive(alloc, record)) {
                reporter.remove(&alloc.id);
            }
        }
    }
    Ok(())
}

/// Sends the statuses that the reporter no longer has, after each notification. Runs until it is cancelled.
pub(crate) async fn resend_statuses(components: Arc<Components>, registry: Registry, is_due: Arc<Notify>) {
    loop {
        is_due.notified().await;
        let mut ids = registry.finished_ids();
        ids.retain(|id| components.reporter.status(id).is_none());
        for page in ids.chunks(MAX_REPORTED) {
            while let Err(error) = resend(&components, page).await {
                tracing::warn!(error, "failed to report the statuses of finished allocations; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn resend(components: &Components, ids: &[AllocId]) -> Result<(), String> {
    let statuses = components.db.statuses(ids.to_vec()).await.map_err(|error| error.to_string())?;
    if statuses.is_empty() {
        return Ok(());
    }
    components.link.report(&statuses).await.map_err(|error| error.to_string())
}
