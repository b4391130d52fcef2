//! Background loops that stop allocations over their disk limit, free space on a nearly full disk, and report a full one.

mod health;
mod pressure;
mod reclaim;
mod retained;

use crate::{
    events::Event,
    host::Host,
    registry::{Entry, Registry},
};
use floe_node::clock;
use floe_storage::disk::{
    excess, free_bytes, has_limit, measure_allocs, size_bytes,
    watch::{self, ScanSchedule},
};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

pub(crate) use health::report_health;
pub(crate) use reclaim::{reclaim_before_start, reclaim_space};

/// How often free space is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Enforces the disk limits of all live allocations until the agent stops.
pub(crate) async fn enforce_limits(host: Arc<Host>, registry: Registry, stop: CancellationToken) {
    let mut schedule = ScanSchedule::default();
    while stop.run_until_cancelled(tokio::time::sleep(floe_os::until_tick(POLL_INTERVAL))).await.is_some() {
        let free = free_bytes(host.paths.allocs());
        let started = clock::now();
        if !schedule.is_due(free, started) {
            continue;
        }
        let live: Vec<Entry> = registry.read().values().filter(|e| !e.runner.is_finished() && has_limit(&e.alloc)).cloned().collect();
        let allocs = live.iter().map(|e| e.alloc.clone()).collect();
        let measured = measure_allocs(&host.paths, allocs, |alloc| watch::hard_limit(size_bytes(alloc))).await;
        let levels: Vec<_> =
            measured.iter().map(|(alloc, usage)| (alloc.id.clone(), watch::usage_level(*usage, size_bytes(alloc)))).collect();
        for id in schedule.record_scan(&levels, free, (started, clock::now())) {
            let entry = live.iter().find(|e| e.alloc.id == id);
            let usage = measured.iter().find(|(alloc, _)| alloc.id == id).map(|(_, usage)| *usage);
            if let (Some(entry), Some(usage)) = (entry, usage) {
                let excess = excess(&entry.alloc, usage);
                tracing::warn!(alloc = %id, used_mb = ?excess.used_mb, size_mb = excess.size_mb, "the allocation exceeds its disk limit");
                // The runner may already have exited.
                let _ = entry.runner.events.send(Event::DiskExceeded(excess)).await;
            }
        }
    }
}
