//! Reclaims space on a nearly full disk by removing the directories of terminal allocations, before running allocations are affected.
//! Otherwise
//! the directories stay until the servers garbage-collect the allocation.

use super::{ASK_THE_DISK, pressure::Pressure};
use crate::{
    disk::Space,
    forward, gc,
    keeper::{Entry, Registry},
    runner::Shared,
};
use floe_model::AllocId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// How often directories are collected while free space is not low.
const EVERY: Duration = Duration::from_secs(10);

/// Reclaims space periodically until the agent stops.
pub(crate) async fn keep_room(shared: Arc<Shared>, registry: Registry, stop: CancellationToken) {
    let (mut pressure, mut collected_at) = (Pressure::default(), Instant::now());
    while stop.run_until_cancelled(tokio::time::sleep(ASK_THE_DISK)).await.is_some() {
        let space = Space::of(shared.paths.allocs());
        if space.is_low() || space.problem().is_some() || collected_at.elapsed() >= EVERY {
            let live = registry.read().values().filter(|entry| !entry.runner.has_ended()).cloned().collect();
            collect(&shared, &registry, &stop).await;
            collected_at = Instant::now();
            stop.run_until_cancelled(pressure.relieve(&shared, live)).await;
        }
    }
}

/// Collects directories before a new allocation starts, if space or inodes are scarce: short jobs can use up the rest between two checks.
/// The channel closes when that is done.
pub(crate) fn room_for_start(shared: &Arc<Shared>, registry: &Registry) -> Option<watch::Receiver<bool>> {
    let space = Space::of(shared.paths.allocs());
    if !space.is_low() && !space.inodes.is_above(shared.config.gc_disk_percent) {
        return None;
    }
    let (shared, registry, (done, waiting)) = (shared.clone(), registry.clone(), watch::channel(false));
    tokio::spawn(async move {
        collect(&shared, &registry, &CancellationToken::new()).await;
        drop(done);
    });
    Some(waiting)
}

/// Removes the directories of terminal allocations until usage is below the threshold.
async fn collect(shared: &Shared, registry: &Registry, stop: &CancellationToken) {
    let mut is_sent = false;
    while let Some(reason) = reason_to_collect(shared).filter(|_| !stop.is_cancelled()) {
        let Some(id) = first_to_go(shared, registry) else { break };
        if !std::mem::replace(&mut is_sent, true) {
            // Wait once for the log forwarders of all terminal allocations to finish.
            stop.run_until_cancelled(forward::finish(&shared.forwarders, registry, None)).await;
        }
        let alone = shared.folders.lock().await;
        shared.collected.note(registry, &shared.paths, Some(&id), &reason);
        let gone = gc::collect(registry.clone(), shared.paths.clone(), Some(id.clone())).await;
        drop(alone);
        if let Err(error) = gone {
            tracing::warn!(alloc = %id, %error, "the disk is nearly full, and terminal allocations could not be removed");
            break;
        }
        settle(shared).await;
    }
}

fn reason_to_collect(shared: &Shared) -> Option<String> {
    let (space, percent) = (Space::of(shared.paths.allocs()), shared.config.gc_disk_percent);
    let (what, _) = [("disk space", space.bytes), ("inodes", space.inodes)].into_iter().find(|(_, supply)| supply.is_above(percent))?;
    Some(format!("the node used more than {percent}% of its {what} (client.gc_disk_usage_threshold)"))
}

/// Syncs the file system. Some release freed space only on their next commit, and report the old usage until then.
async fn settle(shared: &Shared) {
    let folder = shared.paths.allocs().to_owned();
    let settled =
        tokio::task::spawn_blocking(move || nix::unistd::syncfs(std::fs::File::open(folder)?).map_err(std::io::Error::from)).await;
    if let Ok(Err(error)) = settled {
        tracing::warn!(%error, "failed to sync the disk after garbage collection");
    }
}

/// The oldest terminal allocation that still has a directory. Sticky disks are excluded, because a successor may need their data.
fn first_to_go(shared: &Shared, registry: &Registry) -> Option<AllocId> {
    let entries = registry.read();
    let may_go = |e: &&Entry| e.runner.has_ended() && !crate::disk::is_sticky(&e.alloc) && shared.paths.alloc(&e.alloc.id).root.exists();
    entries.values().filter(may_go).min_by_key(|e| e.alloc.create_time).map(|e| e.alloc.id.clone())
}
