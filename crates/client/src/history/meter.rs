//! Turns the counters of one run of a task into figures.

use super::SAMPLE_INTERVAL;
use floe_model::{
    Allocation, Timestamp,
    history::{Figures, SeriesKey, SeriesKind},
};
use floe_runtime::TaskStats;

pub(super) struct Meter {
    pub(super) key: SeriesKey,
    reserved: Figures,
    limit_bytes: u64,
    last: (Timestamp, TaskStats),
}

/// A console is not part of its job's usage, so its task gets a name of its own.
pub(super) fn task_key(alloc: &Allocation, task: &str) -> SeriesKey {
    let child = alloc.job.as_deref().filter(|job| !job.parent_id.is_empty());
    SeriesKey {
        kind: SeriesKind::Task,
        namespace: alloc.namespace.clone(),
        job_id: child.map_or_else(|| alloc.job_id.clone(), |job| job.parent_id.as_str().into()),
        group: alloc.task_group.clone(),
        name: if child.is_some_and(|job| job.is_console()) { format!("{task} (console)") } else { task.to_owned() },
        ..SeriesKey::default()
    }
}

fn droppable_bytes(stats: &TaskStats) -> u64 {
    stats.memory_cache_bytes.saturating_sub(stats.memory_shared_bytes)
}

impl Meter {
    pub(super) fn new(alloc: &Allocation, task: &str, last: (Timestamp, TaskStats)) -> Self {
        let resources = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
        let bytes = |mb: i64| mb.max(0).unsigned_abs().saturating_mul(1 << 20);
        let reserved = Figures {
            cpu_reserved_mhz: resources.cpu.cpu_shares.unsigned_abs(),
            memory_reserved_bytes: bytes(resources.memory.memory_mb),
            ..Figures::default()
        };
        Self {
            key: task_key(alloc, task),
            reserved,
            limit_bytes: bytes(resources.memory.memory_mb.max(resources.memory.memory_max_mb)),
            last,
        }
    }

    /// The usage since the previous reading. `None` if the cgroup is gone, or the reading is older.
    pub(super) fn advance(&mut self, now: Timestamp, stats: TaskStats, core_mhz: f64) -> Option<Figures> {
        // The first and last moments of a run count as whole samples, so that starting a process is no CPU peak.
        let (span, before) = (now.since(self.last.0).max(SAMPLE_INTERVAL), &self.last.1);
        let cycles = stats.cpu_ns.checked_sub(before.cpu_ns).filter(|_| stats.cpu_ns > 0)? as f64 * core_mhz;
        let oom_kills = stats.oom_kills.saturating_sub(before.oom_kills);
        // The kernel's peak shows what happened between two readings, but only if it has risen, and it includes the page cache.
        let between = match stats.memory_peak_bytes {
            0 if oom_kills > 0 => self.limit_bytes,
            peak if oom_kills > 0 => peak,
            peak if peak > before.memory_peak_bytes => peak.saturating_sub(droppable_bytes(&stats).max(droppable_bytes(before))),
            _ => 0,
        };
        let resident = |stats: &TaskStats| stats.memory_rss_bytes + stats.memory_shared_bytes;
        let has_exited = stats.pids == 0;
        let memory_bytes = if has_exited { resident(before).max(between).max(resident(&stats)) } else { resident(&stats) };
        let figures = Figures {
            millis: span.as_millis().unsigned_abs(),
            cpu_mhz: cycles / span.0 as f64,
            cpu_peak_mhz: (cycles / span.0 as f64).ceil(),
            throttled_ms: stats.throttled_ns.saturating_sub(before.throttled_ns) / 1_000_000,
            memory_bytes,
            memory_peak_bytes: memory_bytes.max(between),
            oom_kills,
            ..self.reserved.clone()
        };
        self.last = (now, TaskStats { oom_kills: stats.oom_kills.max(before.oom_kills), ..stats });
        Some(figures)
    }
}
