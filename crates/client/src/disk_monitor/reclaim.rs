//! Reclaims space on a nearly full disk by removing unused images and the directories of terminal allocations.
//! Otherwise the directories stay until the servers garbage-collect the allocation. The logs of failed allocations go last.

use super::{POLL_INTERVAL, pressure::Evictor, retained::RetainedLogs};
use crate::{
    gc::{Collector, trim},
    host::Host,
    registry::{Entry, archived::Dir},
};
use floe_model::{AllocClientStatus, AllocId, Allocation};
use floe_storage::disk::Space;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// How often directories are collected while free space is not low.
const GC_INTERVAL: Duration = Duration::from_secs(10);
/// How long an unused image waits for its next task while free space is not low.
const IMAGE_GRACE: Duration = Duration::from_secs(300);

/// Reclaims space periodically until the agent stops.
pub(crate) async fn reclaim_space(collector: Arc<Collector>, stop: CancellationToken) {
    let Collector { host, registry, .. } = &*collector;
    let (mut evictor, mut collected_at) = (Evictor::default(), Instant::now());
    let mut retained = RetainedLogs::default();
    while stop.run_until_cancelled(tokio::time::sleep(floe_os::until_tick(POLL_INTERVAL))).await.is_some() {
        let space = Space::of(host.paths.allocs());
        if space.is_low() || space.problem().is_some() || collected_at.elapsed() >= GC_INTERVAL {
            let live = registry.read().values().filter(|entry| !entry.runner.is_finished()).cloned().collect();
            if space.is_low() || reason_to_collect(host).is_some() {
                let age = if space.is_low() { Duration::ZERO } else { IMAGE_GRACE };
                if let Some(Err(error)) = stop.run_until_cancelled(collector.remove_unused_images(age)).await {
                    tracing::warn!(%error, "the disk is nearly full, and unused images could not be removed");
                }
            }
            retained.enforce(&collector, &stop).await;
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
    floe_node::spawn(async move {
        collect(&collector, &CancellationToken::new()).await;
        drop(done);
    });
    Some(waiting)
}

/// Removes the directories of terminal allocations until usage is below the threshold.
async fn collect(collector: &Collector, stop: &CancellationToken) {
    let host = &collector.host;
    let mut logs_flushed = false;
    while let Some(reason) = reason_to_collect(host).filter(|_| !stop.is_cancelled()) {
        let Some((stage, id)) = next_to_collect(collector) else { break };
        if !std::mem::replace(&mut logs_flushed, true) {
            // Wait once for the log forwarders of all terminal allocations to finish.
            stop.run_until_cancelled(collector.flush_logs(None)).await;
        }
        let freed = match stage {
            Stage::FilesOfFailure => collector.trim(&id, &reason).await,
            Stage::Other | Stage::LogsOfFailure => collector.collect(Some(id.clone()), &reason).await.map(drop),
        };
        if let Err(error) = freed {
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
    let synced = floe_node::spawn_blocking(move || nix::unistd::syncfs(std::fs::File::open(dir)?).map_err(std::io::Error::from)).await;
    if let Ok(Err(error)) = synced {
        tracing::warn!(%error, "failed to sync the disk after garbage collection");
    }
}

/// What is removed under disk pressure, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The directory of an allocation that did not fail.
    Other,
    /// All but the logs of a failed allocation.
    FilesOfFailure,
    /// The logs of a failed allocation.
    LogsOfFailure,
}

/// The oldest terminal allocation of the earliest stage that still has a directory. Sticky disks are excluded, because a successor may need
/// their data; the servers retain an allocation only after that need has ended.
fn next_to_collect(Collector { host, registry, reporter, .. }: &Collector) -> Option<(Stage, AllocId)> {
    let (entries, archived) = (registry.read(), registry.archived());
    let is_needed = |alloc: &Allocation| floe_storage::disk::is_sticky(alloc) && !alloc.is_retained();
    let is_collectable = |e: &&Entry| e.runner.is_finished() && !is_needed(&e.alloc) && host.paths.alloc(&e.alloc.id).root.exists();
    let has_failed = |a: &Allocation| a.is_retained() || a.is_unhealthy() || reporter.status(&a.id) == Some(AllocClientStatus::Failed);
    let stage = |id: &AllocId, has_failed: bool| match has_failed {
        false => Stage::Other,
        true if trim::is_trimmed(&host.paths.alloc(id)) => Stage::LogsOfFailure,
        true => Stage::FilesOfFailure,
    };
    let whole = entries.values().filter(is_collectable).map(|e| (&e.alloc.id, has_failed(&e.alloc), e.alloc.create_time));
    let archived = archived.iter().filter(|(_, a)| a.dir == Dir::Present).map(|(id, a)| (id, a.failed_group.is_some(), a.create_time));
    let (stage, _, id) = whole.chain(archived).map(|(id, has_failed, created)| (stage(id, has_failed), created, id)).min()?;
    Some((stage, id.clone()))
}
