//! Reads a task's resource usage from its cgroup.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Cgroup, Layout};

/// A task's current resource usage. Counters that the kernel does not provide are 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStats {
    /// All memory charged to the task, including the page cache.
    pub memory_bytes: u64,
    /// Anonymous memory.
    pub memory_rss_bytes: u64,
    /// Page cache.
    pub memory_cache_bytes: u64,
    /// The part of the page cache that cannot be dropped: shared memory and tmpfs.
    #[serde(default)]
    pub memory_shared_bytes: u64,
    /// The highest value of `memory_bytes` so far.
    pub memory_peak_bytes: u64,
    /// Swap usage.
    pub swap_bytes: u64,
    /// Total CPU time.
    pub cpu_ns: u64,
    /// CPU time in user mode.
    pub cpu_user_ns: u64,
    /// CPU time in kernel mode.
    pub cpu_system_ns: u64,
    /// Number of periods in which the CPU quota throttled the task.
    pub throttled_periods: u64,
    /// Total time for which the CPU quota throttled the task.
    pub throttled_ns: u64,
    /// Number of processes and threads.
    pub pids: u64,
    /// Number of processes killed by the OOM killer.
    pub oom_kills: u64,
}

/// Length of a clock tick in `cpuacct.stat`, which is fixed by the kernel ABI.
const NS_PER_TICK: u64 = 10_000_000;

impl Cgroup {
    /// Reads the task's resource usage. All zero if the cgroup is gone.
    pub fn stats(&self) -> TaskStats {
        match self.layout {
            Layout::V2 { .. } => self.dir("").map(|dir| v2_stats(&dir)).unwrap_or_default(),
            Layout::V1 { .. } => self.v1_stats(),
        }
    }

    /// Number of the task's processes killed by the OOM killer.
    pub(crate) fn oom_kills(&self) -> u64 {
        let file = match self.layout {
            Layout::V2 { .. } => "memory.events",
            Layout::V1 { .. } => "memory.oom_control",
        };
        self.dir("memory").map(|dir| read_key(&dir.join(file), "oom_kill")).unwrap_or(0)
    }

    /// How often the cgroup's own limit has called the OOM killer. `None` on v1, which does not count that.
    pub(crate) fn limit_ooms(&self) -> Option<u64> {
        let Layout::V2 { root } = self.layout else { return None };
        Some(read_key(&root.join(&self.path).join("memory.events"), "oom"))
    }

    /// Anonymous and shared memory, which the kernel cannot drop.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let keys = match self.layout {
            Layout::V2 { .. } => ["anon", "shmem"],
            Layout::V1 { .. } => ["total_rss", "total_shmem"],
        };
        let text = self.dir("memory").and_then(|dir| fs::read_to_string(dir.join("memory.stat")).ok()).unwrap_or_default();
        keys.iter().map(|key| find_key(&text, key)).sum()
    }

    /// The lowest memory limit of the cgroups above this one.
    pub(crate) fn inherited_memory_limit(&self) -> u64 {
        let file = match self.layout {
            Layout::V2 { .. } => "memory.max",
            Layout::V1 { .. } => "memory.limit_in_bytes",
        };
        let Some(dir) = self.dir("memory") else { return u64::MAX };
        let above = dir.ancestors().skip(1).take(self.path.components().count());
        // "max" reads as 0.
        above.map(|dir| read_number(&dir.join(file))).filter(|bytes| *bytes > 0).min().unwrap_or(u64::MAX)
    }

    fn v1_stats(&self) -> TaskStats {
        let read = |controller: &str, file: &str| self.dir(controller).map_or(0, |dir| read_number(&dir.join(file)));
        let [memory, times, quota] = [("memory", "memory.stat"), ("cpuacct", "cpuacct.stat"), ("cpu", "cpu.stat")]
            .map(|(controller, file)| self.dir(controller).and_then(|dir| fs::read_to_string(dir.join(file)).ok()).unwrap_or_default());
        TaskStats {
            memory_bytes: read("memory", "memory.usage_in_bytes"),
            memory_rss_bytes: find_key(&memory, "total_rss"),
            memory_cache_bytes: find_key(&memory, "total_cache"),
            memory_shared_bytes: find_key(&memory, "total_shmem"),
            memory_peak_bytes: read("memory", "memory.max_usage_in_bytes"),
            swap_bytes: find_key(&memory, "total_swap"),
            cpu_ns: read("cpuacct", "cpuacct.usage"),
            cpu_user_ns: find_key(&times, "user").saturating_mul(NS_PER_TICK),
            cpu_system_ns: find_key(&times, "system").saturating_mul(NS_PER_TICK),
            throttled_periods: find_key(&quota, "nr_throttled"),
            throttled_ns: find_key(&quota, "throttled_time"),
            pids: read("pids", "pids.current"),
            oom_kills: self.oom_kills(),
        }
    }
}

fn v2_stats(dir: &Path) -> TaskStats {
    let [memory, cpu] = ["memory.stat", "cpu.stat"].map(|file| fs::read_to_string(dir.join(file)).unwrap_or_default());
    let microseconds = |key: &str| find_key(&cpu, key).saturating_mul(1_000);
    TaskStats {
        memory_bytes: read_number(&dir.join("memory.current")),
        memory_rss_bytes: find_key(&memory, "anon"),
        memory_cache_bytes: find_key(&memory, "file"),
        memory_shared_bytes: find_key(&memory, "shmem"),
        memory_peak_bytes: read_number(&dir.join("memory.peak")),
        swap_bytes: read_number(&dir.join("memory.swap.current")),
        cpu_ns: microseconds("usage_usec"),
        cpu_user_ns: microseconds("user_usec"),
        cpu_system_ns: microseconds("system_usec"),
        throttled_periods: find_key(&cpu, "nr_throttled"),
        throttled_ns: microseconds("throttled_usec"),
        pids: read_number(&dir.join("pids.current")),
        oom_kills: read_key(&dir.join("memory.events"), "oom_kill"),
    }
}

fn read_number(path: &Path) -> u64 {
    fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Looks up `key` in a file of `key value` lines.
fn read_key(path: &Path, key: &str) -> u64 {
    find_key(&fs::read_to_string(path).unwrap_or_default(), key)
}

fn find_key(text: &str, key: &str) -> u64 {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .find(|(name, _)| *name == key)
        .and_then(|(_, value)| value.trim().parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn keys_are_matched_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("memory.events");
        fs::write(&path, "oom 7\noom_kill 3\noom_group_kill 9\nbad\n").unwrap();
        assert_eq!((read_key(&path, "oom"), read_key(&path, "oom_kill"), read_key(&path, "kill")), (7, 3, 0));
        assert_eq!(read_key(&dir.path().join("missing"), "oom"), 0);
    }
}
