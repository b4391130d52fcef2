//! Resource usage of tasks and hosts, with Nomad's JSON names.

use floe_model::wire;
use std::collections::BTreeMap;

wire! {
    /// An allocation's resource usage.
    pub struct AllocResourceUsage {
        /// The sum of its tasks.
        "ResourceUsage" resource_usage: ResourceUsage,
        /// Usage of each running task.
        "Tasks" tasks: BTreeMap<String, TaskResourceUsage>,
        /// Nanoseconds since 1970.
        "Timestamp" timestamp: i64,
    }

    /// A task's resource usage.
    pub struct TaskResourceUsage {
        "ResourceUsage" resource_usage: ResourceUsage,
        "Timestamp" timestamp: i64,
        /// Per-process usage. Always empty, because floe does not measure it.
        "Pids" pids: BTreeMap<String, ResourceUsage>,
    }

    /// Memory, CPU and device usage.
    pub struct ResourceUsage {
        "MemoryStats" memory: MemoryStats,
        "CpuStats" cpu: CpuStats,
        /// Statistics of the devices whose vendor library floe supports.
        "DeviceStats" devices: Vec<DeviceGroupStats>,
        /// floe extension: the number of processes and threads.
        "PidCount" pid_count: u64,
    }

    /// Memory, in bytes.
    pub struct MemoryStats {
        "RSS" rss: u64,
        "Cache" cache: u64,
        "Swap" swap: u64,
        "Usage" usage: u64,
        "MaxUsage" max_usage: u64,
        "KernelUsage" kernel_usage: u64,
        "KernelMaxUsage" kernel_max_usage: u64,
        /// The names of the fields that are measured.
        "Measured" measured: Vec<String>,
    }

    /// CPU usage. Percentages are relative to one core, so two busy cores are 200.
    pub struct CpuStats {
        "SystemMode" system_mode: f64,
        "UserMode" user_mode: f64,
        /// Megahertz.
        "TotalTicks" total_ticks: f64,
        "ThrottledPeriods" throttled_periods: u64,
        /// Nanoseconds.
        "ThrottledTime" throttled_time: u64,
        "Percent" percent: f64,
        "Measured" measured: Vec<String>,
    }

    /// A host's resource usage.
    pub struct HostStats {
        "Memory" memory: HostMemoryStats,
        "CPU" cpu: Vec<HostCpuStats>,
        "DiskStats" disks: Vec<HostDiskStats>,
        /// The disk that holds the allocation directories.
        "AllocDirStats" alloc_dir: HostDiskStats,
        "DeviceStats" devices: Vec<DeviceGroupStats>,
        /// Seconds.
        "Uptime" uptime: u64,
        /// Megahertz.
        "CPUTicksConsumed" cpu_ticks_consumed: f64,
        /// Nanoseconds since 1970.
        "Timestamp" timestamp: i64,
        /// Statistics of the task log forwarders.
        "LogForwarders" log_forwarders: Vec<LogForwarderStats>,
    }

    /// Statistics of the devices of one model.
    pub struct DeviceGroupStats {
        "Vendor" vendor: String,
        "Type" device_type: String,
        "Name" name: String,
        /// By device ID.
        "InstanceStats" instance_stats: BTreeMap<String, DeviceStats>,
    }

    /// Statistics of one device.
    pub struct DeviceStats {
        /// The most important statistic.
        "Summary" summary: StatValue,
        "Stats" stats: StatObject,
        "Timestamp" timestamp: String,
    }

    /// Named statistics and nested groups of them.
    pub struct StatObject {
        "Nested" nested: BTreeMap<String, StatObject>,
        "Attributes" attributes: BTreeMap<String, StatValue>,
    }

    /// A single value or a fraction.
    pub struct StatValue {
        #[serde(skip_serializing_if = "Option::is_none")]
        "FloatNumeratorVal" float_numerator_val: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "FloatDenominatorVal" float_denominator_val: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "IntNumeratorVal" int_numerator_val: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "IntDenominatorVal" int_denominator_val: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "StringVal" string_val: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "BoolVal" bool_val: Option<bool>,
        "Unit" unit: String,
        "Desc" description: String,
    }

    /// A log forwarder's statistics since it started.
    pub struct LogForwarderStats {
        "Name" name: String,
        "SentLines" sent_lines: u64,
        /// Lines that the destination rejected permanently.
        "RefusedLines" refused_lines: u64,
        /// Log bytes that were deleted before the forwarder read them.
        "LostBytes" lost_bytes: u64,
        /// Bytes not yet read.
        "BehindBytes" behind_bytes: u64,
        /// Why delivery is failing; empty if the forwarder is healthy.
        "Problem" problem: String,
    }

    /// A machine's memory, in bytes.
    pub struct HostMemoryStats {
        "Total" total: u64,
        "Available" available: u64,
        "Used" used: u64,
        "Free" free: u64,
    }

    /// Usage of one CPU core, in percent.
    pub struct HostCpuStats {
        "CPU" cpu: String,
        "User" user: f64,
        "System" system: f64,
        "Idle" idle: f64,
        "TotalPercent" total_percent: f64,
    }

    /// Disk usage, in bytes.
    pub struct HostDiskStats {
        "Device" device: String,
        "Mountpoint" mountpoint: String,
        "Size" size: u64,
        "Used" used: u64,
        "Available" available: u64,
        "UsedPercent" used_percent: f64,
        "InodesUsedPercent" inodes_used_percent: f64,
    }
}

impl HostStats {
    /// The local file systems that can fill up.
    pub fn writable_disks(&self) -> Vec<&HostDiskStats> {
        let is_always_full = |disk: &HostDiskStats| ["/dev/loop", "/dev/sr"].iter().any(|prefix| disk.device.starts_with(prefix));
        let mut disks: Vec<_> = self.disks.iter().filter(|disk| !is_always_full(disk)).collect();
        // The list has only block devices. The data directory may be elsewhere, such as on ZFS.
        if disks.iter().all(|disk| disk.size != self.alloc_dir.size) {
            disks.push(&self.alloc_dir);
        }
        disks
    }
}
