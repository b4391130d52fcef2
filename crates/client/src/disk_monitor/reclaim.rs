//! Reclaims space on a nearly full disk by removing the directories of terminal allocations, before running allocations are affected.
//! Otherwise the directories stay until the servers garbage-collect the allocation.

use super::{POLL_INTERVAL, pressure::Evictor};
use crate::{
    gc::Collector,
    host::Host,
    registry::{Entry, Registry},
};
use floe_model::AllocId;
use floe_storage::disk::Space;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// How often directories are collected while free space is not low.
const GC_INTERVAL: Duration = Duration::from_secs(10);

/// Reclaims space periodically until the agent stops.
pub(crate) async fn reclaim_space(collector: Arc<Collector>, stop: CancellationToken) {
    let Collector { host, registry, .. } = &*collector;
    let (mut evictor, mut collected_at) = (Evictor::default(), Instant::now());
    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let space = Space::of(host.paths.allocs());
        if space.is_low() || space.problem().is_some() || collected_at.elapsed() >= GC_INTERVAL {
            let live = registry.read().values().filter(|entry| !entry.runner.is_finished()).cloned().collect();
            collect(&collector, &stop).await;
            collected_at = Instant::now();
            stop.run_until_cancelled(evictor.evict_if_needed(host, live)).await;
        }
    }
}

/// Collects directories before a new allocation starts, if space or inodes are scarce, because short jobs can fill the disk between two
/// checks. The returned channel closes when the collection has finished.
pub(crate) fn reclaim_before_start(collector: &Arc<Collector>) -> Option<watch::Receiver<bool>> {
    let host = &collector.host;
    let space = Space::of(host.paths.allocs());
    if !space.is_low() && !space.inodes.is_above(host.config.gc_disk_percent) {
        return None;
    }
    let (collector, (done, waiting)) = (collector.clone(), watch::channel(false));
    tokio::spawn(async move {
        collect(&collector, &CancellationToken::new()).await;
        drop(done);
    });
    Some(waiting)
}

/// Removes the directories of terminal allocations until usage is below the threshold.
async fn collect(collector: &Collector, stop: &CancellationToken) {
    let Collector { host, registry, .. } = collector;
    let mut logs_flushed = false;
    while let Some(reason) = reason_to_collect(host).filter(|_| !stop.is_cancelled()) {
        let Some(id) = next_to_collect(host, registry) else { break };
        if !std::mem::replace(&mut logs_flushed, true) {
            // Wait once for the log forwarders of all terminal allocations to finish.
            stop.run_until_cancelled(collector.flush_logs(None)).await;
        }
        if let Err(error) = collector.collect(Some(id.clone()), &reason).await {
            tracing::warn!(alloc = %id, %error, "the disk is nearly full, and terminal allocations could not be removed");
            break;
        }
        sync_disk(host).await;
    }
}

fn reason_to_collect(host: &Host) -> Option<String> {
    let (space, percent) = (Space::of(host.paths.allocs()), host.config.gc_disk_percent);
    let (resource, _) =
        [("disk space", space.bytes), ("inodes", space.inodes)].into_iter().find(|(_, capacity)| capacity.is_above(percent))?;
    Some(format!("the node used more than {percent}% of its {resource} (client.gc_disk_usage_threshold)"))
}

/// Syncs the file system, because some file systems report freed space only after their next commit.
async fn sync_disk(host: &Host) {
    let dir = host.paths.allocs().to_owned();
    let synced = tokio::task::spawn_blocking(move || nix::unistd::syncfs(std::fs::File::open(dir)?).map_err(std::io::Error::from)).await;
    if let Ok(Err(error)) = synced {
        tracing::warn!(%error, "failed to sync the disk after garbage collection");
    }
}

/// The oldest terminal allocation that still has a directory. Sticky disks are excluded, because a successor may need their data.
fn next_to_collect(host: &Host, registry: &Registry) -> Option<AllocId> {
    let entries = registry.read();
    let is_collectable =
        |e: &&Entry| e.runner.is_finished() && !floe_storage::disk::is_sticky(&e.alloc) && host.paths.alloc(&e.alloc.id).root.exists();
    entries.values().filter(is_collectable).min_by_key(|e| e.alloc.create_time).map(|e| e.alloc.id.clone())
}
