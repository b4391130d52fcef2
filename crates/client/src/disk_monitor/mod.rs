//! Background loops that stop allocations over their disk limit, free space on a nearly full disk, and report a full one.

mod collected;
mod health;
mod pressure;
mod room;

use crate::{
    clock,
    disk::{
        excess, free_bytes, has_limit, look, size_bytes,
        watch::{self, Watch},
    },
    keeper::{Entry, Registry},
    runner::{Event, Shared},
};
pub(crate) use collected::Collected;
pub(crate) use health::report_health;
pub(crate) use room::{keep_room, room_for_start};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// How often free space is polled.
const ASK_THE_DISK: Duration = Duration::from_secs(1);

/// Enforces the disk limits of all live allocations until the agent stops.
pub(crate) async fn keep_watch(shared: Arc<Shared>, registry: Registry, stop: CancellationToken) {
    let mut watch = Watch::default();
    while stop.run_until_cancelled(tokio::time::sleep(ASK_THE_DISK)).await.is_some() {
        let free = free_bytes(shared.paths.allocs());
        let began = clock::now();
        if !watch.is_due(free, began) {
            continue;
        }
        let live: Vec<Entry> = registry.read().values().filter(|e| !e.runner.has_ended() && has_limit(&e.alloc)).cloned().collect();
        let allocs = live.iter().map(|e| e.alloc.clone()).collect();
        let found = look(&shared.paths, allocs, |alloc| watch::far_above(size_bytes(alloc))).await;
        let standings: Vec<_> = found.iter().map(|(alloc, usage)| (alloc.id.clone(), watch::standing(*usage, size_bytes(alloc)))).collect();
        for id in watch.looked(&standings, free, (began, clock::now())) {
            let entry = live.iter().find(|e| e.alloc.id == id);
            let usage = found.iter().find(|(alloc, _)| alloc.id == id).map(|(_, usage)| *usage);
            if let (Some(entry), Some(usage)) = (entry, usage) {
                let excess = excess(&entry.alloc, usage);
                tracing::warn!(alloc = %id, used_mb = ?excess.used_mb, size_mb = excess.size_mb, "the allocation exceeds its disk limit");
                // The runner may already have exited.
                let _ = entry.runner.events.send(Event::DiskExceeded(excess)).await;
            }
        }
    }
}
