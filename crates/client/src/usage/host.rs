//! Host resource usage, parsed from /proc.

use floe_api::node::{HostCpuStats, HostDiskStats, HostMemoryStats, HostStats};
use floe_model::Timestamp;
use nix::sys::statvfs::{Statvfs, statvfs};
use std::{collections::BTreeMap, fs, path::Path};

/// Each core's user, system and idle time, in ticks since boot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuTimes(BTreeMap<usize, [u64; 3]>);

/// Samples the CPU times.
pub(crate) fn cpu_times() -> CpuTimes {
    parse_cpu_times(&fs::read_to_string("/proc/stat").unwrap_or_default())
}

/// Lines are `cpu<n> user nice system idle iowait irq softirq steal ...`. Guest time is already included in the first two fields.
fn parse_cpu_times(stat: &str) -> CpuTimes {
    let line = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let number: usize = fields.next()?.strip_prefix("cpu")?.parse().ok()?;
        let n: Vec<u64> = fields.map(|f| f.parse().unwrap_or(0)).collect();
        let at = |i: usize| n.get(i).copied().unwrap_or(0);
        Some((number, [at(0) + at(1), at(2) + at(5) + at(6) + at(7), at(3) + at(4)]))
    };
    CpuTimes(stat.lines().filter_map(line).collect())
}

/// Each core's utilization between two samples, in percent.
fn cpu_percentages(before: &CpuTimes, now: &CpuTimes) -> Vec<HostCpuStats> {
    let core_stats = |(number, now): (&usize, &[u64; 3])| {
        let before = before.0.get(number).copied().unwrap_or_default();
        let used: Vec<u64> = now.iter().zip(before).map(|(now, before)| now.saturating_sub(before)).collect();
        let all = used.iter().sum::<u64>().max(1) as f64;
        let percent = |i: usize| used.get(i).copied().unwrap_or(0) as f64 / all * 100.0;
        let (user, system, idle) = (percent(0), percent(1), percent(2));
        HostCpuStats { cpu: format!("cpu{number}"), user, system, idle, total_percent: user + system }
    };
    now.0.iter().map(core_stats).collect()
}

/// The host's usage. CPU usage covers the time since `before`.
pub(crate) fn usage(before: &CpuTimes, now: &CpuTimes, core_mhz: f64, allocs: &Path, at: Timestamp) -> HostStats {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let cpu = cpu_percentages(before, now);
    let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
    HostStats {
        memory: memory(&fs::read_to_string("/proc/meminfo").unwrap_or_default()),
        cpu_ticks_consumed: cpu.iter().map(|c| c.total_percent / 100.0 * core_mhz).sum(),
        cpu,
        disks: disks(&mounts).into_iter().filter_map(|(device, mountpoint)| disk(device, mountpoint)).collect(),
        alloc_dir: disk(String::new(), allocs.display().to_string()).unwrap_or_default(),
        devices: Vec::new(),
        uptime: uptime.split('.').next().and_then(|seconds| seconds.parse().ok()).unwrap_or(0),
        timestamp: at.0,
        log_forwarders: Vec::new(),
    }
}

fn memory(meminfo: &str) -> HostMemoryStats {
    let bytes = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let kib: Option<u64> = line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok());
        kib.unwrap_or(0).saturating_mul(1024)
    };
    let (total, available) = (bytes("MemTotal"), bytes("MemAvailable"));
    HostMemoryStats { total, available, used: total.saturating_sub(available), free: bytes("MemFree") }
}

/// Each local disk with its first mount point. Network file systems are excluded, because they may hang.
fn disks(mounts: &str) -> Vec<(String, String)> {
    let mut seen = BTreeMap::new();
    let mut disks = Vec::new();
    for line in mounts.lines() {
        let mut fields = line.split(' ');
        let (Some(device), Some(point)) = (fields.next(), fields.next()) else { continue };
        if device.starts_with("/dev/") && seen.insert(device.to_owned(), ()).is_none() {
            // The kernel escapes spaces in octal.
            disks.push((device.to_owned(), point.replace("\\040", " ")));
        }
    }
    disks
}

fn disk(device: String, mountpoint: String) -> Option<HostDiskStats> {
    Some(disk_stats(device, &mountpoint, &statvfs(Path::new(&mountpoint)).ok()?))
}

fn disk_stats(device: String, mountpoint: &str, stat: &Statvfs) -> HostDiskStats {
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
    let (size, free, available) = (bytes(stat.blocks()), bytes(stat.blocks_free()), bytes(stat.blocks_available()));
    let used = size.saturating_sub(free);
    let percent = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 * 100.0 };
    HostDiskStats {
        device,
        mountpoint: mountpoint.to_owned(),
        size,
        used,
        available,
        // Relative to the space not reserved for root, like df.
        used_percent: percent(used, used.saturating_add(available)),
        inodes_used_percent: percent(stat.files().saturating_sub(stat.files_free()), stat.files()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_usage_is_computed_per_core() {
        let before = parse_cpu_times("cpu  9 9 9 9\ncpu0 10 0 10 80 0 0 0 0 0 0\ncpu1 0 0 0 100\nintr 5\n");
        let now = parse_cpu_times("cpu  9 9 9 9\ncpu0 30 10 20 120 10 5 3 2 7 7\ncpu1 0 0 0 100\n");
        let cpu_percentages = cpu_percentages(&before, &now);
        let whole = |x: f64| format!("{x:.0}");
        let actual: Vec<_> = cpu_percentages.iter().map(|s| (s.cpu.as_str(), whole(s.user), whole(s.system), whole(s.idle))).collect();
        let expected = |cpu, [user, system, idle]: [&str; 3]| (cpu, user.to_owned(), system.to_owned(), idle.to_owned());
        assert_eq!(actual, [expected("cpu0", ["30", "20", "50"]), expected("cpu1", ["0", "0", "0"])]);
    }

    #[test]
    fn used_memory_is_total_minus_available() {
        let actual = memory("MemTotal:       1000 kB\nMemFree:         100 kB\nMemAvailable:    400 kB\nBuffers: 1 kB\n");
        assert_eq!(actual, HostMemoryStats { total: 1_024_000, available: 409_600, used: 614_400, free: 102_400 });
        assert_eq!(memory(""), HostMemoryStats::default());
    }

    #[test]
    fn each_local_disk_is_listed_once() {
        let mounts = "/dev/vda / ext4 rw 0 0\n/dev/vda /var/lib ext4 rw 0 0\nserver:/x /net nfs rw 0 0\ntmpfs /run tmpfs rw 0 0\n/dev/vdb /my\\040disk xfs rw 0 0\n";
        let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
        assert_eq!(disks(mounts), [pair("/dev/vda", "/"), pair("/dev/vdb", "/my disk")]);
    }

    #[test]
    fn host_usage_is_plausible() {
        let stats = usage(&CpuTimes::default(), &cpu_times(), 1_000.0, Path::new("/"), Timestamp(1));
        assert!(stats.memory.total > 0 && stats.memory.used <= stats.memory.total && stats.uptime > 0, "{stats:?}");
        assert!(!stats.cpu.is_empty() && stats.alloc_dir.size > 0, "{stats:?}");
    }
}
