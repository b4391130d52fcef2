//! Makes room while the disk is nearly full: folders of allocations that have ended go, before a full disk stops those that run. Otherwise they stay until the
//! servers forget the allocation.

use crate::{
    forward, gc,
    keeper::{Entry, Registry},
    runner::Shared,
};
use floe_model::AllocId;
use nix::sys::statvfs::statvfs;
use std::{path::Path, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// How often is asked how full the disk is.
const EVERY: Duration = Duration::from_secs(10);

/// Looks again and again, until the agent ends.
pub(crate) async fn keep_room(shared: Arc<Shared>, registry: Registry, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(EVERY)).await.is_some() {
        let mut is_sent = false;
        while !stop.is_cancelled() && used_percent(shared.paths.allocs()) > f64::from(shared.config.gc_disk_percent) {
            let Some(id) = first_to_go(&shared, &registry) else { break };
            if !std::mem::replace(&mut is_sent, true) {
                // One wait for the last lines of all of them.
                stop.run_until_cancelled(forward::finish(&shared.forwarders, &registry, None)).await;
            }
            let alone = shared.folders.lock().await;
            let gone = gc::collect(registry.clone(), shared.paths.clone(), Some(id.clone())).await;
            drop(alone);
            if let Err(error) = gone {
                tracing::warn!(alloc = %id, %error, "the disk is nearly full, and terminal allocations could not be removed");
                break;
            }
            settle(&shared).await;
        }
    }
}

/// Some file systems give room back only with what they write next, and until then the disk looks as full as before.
async fn settle(shared: &Shared) {
    let folder = shared.paths.allocs().to_owned();
    let settled =
        tokio::task::spawn_blocking(move || nix::unistd::syncfs(std::fs::File::open(folder)?).map_err(std::io::Error::from)).await;
    if let Ok(Err(error)) = settled {
        tracing::warn!(%error, "failed to sync the disk after garbage collection");
    }
}

/// Of the disk that a folder is on; zero when nobody knows.
fn used_percent(folder: &Path) -> f64 {
    let of = |s: nix::sys::statvfs::Statvfs| {
        let (all, free) = (s.blocks() as f64, s.blocks_free() as f64);
        if all > 0.0 { (all - free) / all * 100.0 } else { 0.0 }
    };
    statvfs(folder).map_or(0.0, of)
}

/// The oldest allocation that has ended and still has folders; none whose data may be wanted by the next one of its group.
fn first_to_go(shared: &Shared, registry: &Registry) -> Option<AllocId> {
    let entries = registry.read();
    let may_go = |e: &&Entry| e.runner.has_ended() && !crate::disk::is_sticky(&e.alloc) && shared.paths.alloc(&e.alloc.id).root.exists();
    entries.values().filter(may_go).min_by_key(|e| e.alloc.create_time).map(|e| e.alloc.id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_between_empty_and_full() {
        let used = used_percent(Path::new("/"));
        assert!(used > 0.0 && used < 100.0, "{used}");
        assert!(used_percent(Path::new("/nowhere")).abs() < f64::EPSILON);
    }
}
