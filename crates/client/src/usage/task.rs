//! Computes a task's resource usage from two cgroup samples. Does no I/O.

use floe_api::node::{AllocResourceUsage, CpuStats, MemoryStats, ResourceUsage, TaskResourceUsage};
use floe_model::Timestamp;
use floe_runtime::TaskStats;
use std::collections::BTreeMap;

/// A task's cgroup statistics at one point in time.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) at: Timestamp,
    pub(crate) stats: TaskStats,
}

/// The task's CPU usage between two samples, and its memory usage at the later one. `core_mhz` is the speed of one core.
pub(crate) fn usage(before: &Sample, now: &Sample, core_mhz: f64) -> TaskResourceUsage {
    let span = now.at.since(before.at).0.max(1) as f64;
    // Saturate at zero, because a cgroup that was recreated between the samples restarts its counters.
    let percent = |counter: fn(&TaskStats) -> u64| counter(&now.stats).saturating_sub(counter(&before.stats)) as f64 / span * 100.0;
    let total = percent(|s| s.cpu_ns);
    let cpu = CpuStats {
        system_mode: percent(|s| s.cpu_system_ns),
        user_mode: percent(|s| s.cpu_user_ns),
        total_ticks: total / 100.0 * core_mhz,
        throttled_periods: now.stats.throttled_periods,
        throttled_time: now.stats.throttled_ns,
        percent: total,
        measured: to_strings(&["System Mode", "User Mode", "Total Ticks", "Throttled Periods", "Throttled Time", "Percent"]),
    };
    let stats = &now.stats;
    let mut measured = to_strings(&["RSS", "Cache", "Swap", "Usage"]);
    // Kernels before 5.19 do not track peak memory in cgroup v2.
    if stats.memory_peak_bytes > 0 {
        measured.push("Max Usage".to_owned());
    }
    let memory = MemoryStats {
        rss: stats.memory_rss_bytes,
        cache: stats.memory_cache_bytes,
        swap: stats.swap_bytes,
        usage: stats.memory_bytes,
        max_usage: stats.memory_peak_bytes,
        measured,
        ..MemoryStats::default()
    };
    let resource_usage = ResourceUsage { memory, cpu, devices: Vec::new(), pid_count: stats.pids };
    TaskResourceUsage { resource_usage, timestamp: now.at.0, pids: BTreeMap::new() }
}

fn to_strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Sums the usage of an allocation's tasks.
pub(crate) fn sum(tasks: BTreeMap<String, TaskResourceUsage>, at: Timestamp) -> AllocResourceUsage {
    let mut total = ResourceUsage::default();
    for ResourceUsage { memory, cpu, pid_count, .. } in tasks.values().map(|task| &task.resource_usage) {
        let (sum, value) = (&mut total.memory, memory);
        for (sum, value) in [
            (&mut sum.rss, value.rss),
            (&mut sum.cache, value.cache),
            (&mut sum.swap, value.swap),
            (&mut sum.usage, value.usage),
            (&mut sum.max_usage, value.max_usage),
            (&mut total.cpu.throttled_periods, cpu.throttled_periods),
            (&mut total.cpu.throttled_time, cpu.throttled_time),
            (&mut total.pid_count, *pid_count),
        ] {
            *sum = sum.saturating_add(value);
        }
        total.cpu.system_mode += cpu.system_mode;
        total.cpu.user_mode += cpu.user_mode;
        total.cpu.total_ticks += cpu.total_ticks;
        total.cpu.percent += cpu.percent;
        total.memory.measured.clone_from(&memory.measured);
        total.cpu.measured.clone_from(&cpu.measured);
    }
    AllocResourceUsage { resource_usage: total, tasks, timestamp: at.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at_ms: i64, cpu_ms: u64, memory: u64) -> Sample {
        let stats = TaskStats {
            cpu_ns: cpu_ms * 1_000_000,
            cpu_user_ns: cpu_ms * 750_000,
            cpu_system_ns: cpu_ms * 250_000,
            memory_bytes: memory,
            pids: 2,
            ..TaskStats::default()
        };
        Sample { at: Timestamp(at_ms * 1_000_000), stats }
    }

    #[test]
    fn cpu_percent_is_cpu_time_over_elapsed_time() {
        let used = usage(&sample(1_000, 100, 5), &sample(1_500, 850, 7), 2_000.0).resource_usage;
        let near = |a: f64, b: f64| (a - b).abs() < 1e-6;
        assert!(near(used.cpu.percent, 150.0) && near(used.cpu.total_ticks, 3_000.0), "{used:?}");
        assert!(near(used.cpu.user_mode, 112.5) && near(used.cpu.system_mode, 37.5), "{used:?}");
        assert_eq!((used.memory.usage, used.pid_count), (7, 2));
        assert!(!used.memory.measured.contains(&"Max Usage".to_owned()), "the peak was not measured");
    }

    #[test]
    fn counter_resets_and_zero_intervals_are_handled() {
        let again = usage(&sample(1_000, 900, 5), &sample(1_500, 10, 7), 2_000.0).resource_usage;
        assert!(again.cpu.percent.abs() < 1e-6);
        assert!(usage(&sample(1_000, 1, 5), &sample(1_000, 2, 5), 1.0).resource_usage.cpu.percent.is_finite());
    }

    #[test]
    fn allocation_usage_is_the_sum_of_its_tasks() {
        let one = usage(&sample(0, 0, 0), &sample(1_000, 500, 4), 1_000.0);
        let total = sum(BTreeMap::from([("a".to_owned(), one.clone()), ("b".to_owned(), one)]), Timestamp(9));
        let used = &total.resource_usage;
        assert!((used.cpu.percent - 100.0).abs() < 1e-6 && (used.cpu.total_ticks - 1_000.0).abs() < 1e-6, "{used:?}");
        assert_eq!((used.memory.usage, used.pid_count, total.tasks.len(), total.timestamp), (8, 4, 2, 9));
        assert_eq!(sum(BTreeMap::new(), Timestamp(1)).resource_usage, ResourceUsage::default());
    }
}
