//! The resources that tasks request and are allocated.

use crate::{
    group::{Affinity, Constraint},
    network::{NetworkResource, PortMapping},
};
use std::collections::BTreeMap;

/// Default CPU of a task, in MHz.
pub const DEFAULT_CPU_MHZ: i64 = 100;
/// Default memory of a task, in MiB.
pub const DEFAULT_MEMORY_MB: i64 = 300;
/// Minimum memory of a task, in MiB.
pub const MIN_MEMORY_MB: i64 = 10;
/// Minimum CPU of a task, in MHz.
pub const MIN_CPU_MHZ: i64 = 1;

/// Parses a byte size with an optional unit: `100GB`, `10 GiB`, `20G`, `512`.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit = text.get(digits.len()..)?.trim().to_ascii_uppercase();
    let (prefix, base) = match unit.strip_suffix('B').unwrap_or(&unit) {
        binary if binary.ends_with('I') => (binary.strip_suffix('I')?, 1 << 10),
        decimal => (decimal, 1_000_u64),
    };
    let power = ["", "K", "M", "G", "T"].iter().position(|p| *p == prefix)?;
    // Reject "1iB": a binary unit needs a prefix.
    let lacks_prefix = prefix.is_empty() && base != 1_000;
    if lacks_prefix { None } else { digits.parse::<u64>().ok()?.checked_mul(base.pow(u32::try_from(power).ok()?)) }
}

wire! {
    /// The resources that a task requests.
    pub struct Resources {
        /// Megahertz, a share rather than a limit.
        "CPU" cpu: Option<i64>,
        /// Whole cores reserved exclusively for this task. Cannot be combined with `CPU`.
        "Cores" cores: Option<i64>,
        /// Mebibytes reserved.
        "MemoryMB" memory_mb: Option<i64>,
        /// The memory limit in MiB, if above the reservation; -1 for all of the node's memory.
        "MemoryMaxMB" memory_max_mb: Option<i64>,
        "DiskMB" disk_mb: Option<i64>,
        "Networks" networks: Vec<NetworkResource>,
        "Devices" devices: Vec<RequestedDevice>,
        "NUMA" numa: Option<NumaResource>,
        "SecretsMB" secrets_mb: Option<i64>,
        "IOPS" iops: Option<i64>,
    }

    /// Placement relative to the node's memory controllers.
    pub struct NumaResource {
        "Affinity" affinity: String,
        "Devices" devices: Vec<String>,
    }

    /// A device request, by `type`, `vendor/type` or `vendor/type/name`.
    pub struct RequestedDevice {
        "Name" name: String,
        "Count" count: Option<u64>,
        "Constraints" constraints: Vec<Constraint>,
        "Affinities" affinities: Vec<Affinity>,
    }

    /// The resources allocated to an allocation on its node.
    pub struct AllocatedResources {
        "Tasks" tasks: BTreeMap<String, AllocatedTaskResources>,
        "Shared" shared: AllocatedSharedResources,
    }

    /// The resources allocated to one task.
    pub struct AllocatedTaskResources {
        "Cpu" cpu: AllocatedCpuResources,
        "Memory" memory: AllocatedMemoryResources,
        "Networks" networks: Vec<NetworkResource>,
        "Devices" devices: Vec<AllocatedDeviceResource>,
    }

    /// The resources that the tasks of an allocation share.
    pub struct AllocatedSharedResources {
        /// Mebibytes.
        "DiskMB" disk_mb: i64,
        "Networks" networks: Vec<NetworkResource>,
        "Ports" ports: Vec<PortMapping>,
    }

    /// A share of the node's CPU.
    pub struct AllocatedCpuResources {
        /// Megahertz.
        "CpuShares" cpu_shares: i64,
        /// Cores reserved exclusively for the task, as sorted kernel CPU numbers. Omitted when empty, so that older rows keep their
        /// encoding.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "ReservedCores" reserved_cores: Vec<u16>,
    }

    /// A share of the node's memory.
    pub struct AllocatedMemoryResources {
        /// Mebibytes reserved.
        "MemoryMB" memory_mb: i64,
        /// The memory limit in MiB; zero means the same as the reservation.
        "MemoryMaxMB" memory_max_mb: i64,
    }

    /// The device instances allocated to a task.
    pub struct AllocatedDeviceResource {
        "Vendor" vendor: String,
        "Type" device_type: String,
        "Name" name: String,
        "DeviceIDs" device_ids: Vec<String>,
    }
}

impl Resources {
    /// The requested CPU, in MHz.
    pub fn cpu_mhz(&self) -> i64 {
        self.cpu.unwrap_or(DEFAULT_CPU_MHZ)
    }
    /// The number of exclusive cores requested.
    pub fn cores(&self) -> i64 {
        self.cores.unwrap_or_default().max(0)
    }
    /// The requested memory, in MiB.
    pub fn memory_mb(&self) -> i64 {
        self.memory_mb.unwrap_or(DEFAULT_MEMORY_MB)
    }
}

/// Resource totals that can be added and compared, such as an allocation's usage or a node's capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    /// Megahertz.
    pub cpu_mhz: i64,
    /// Mebibytes.
    pub memory_mb: i64,
    /// Mebibytes.
    pub disk_mb: i64,
}

impl Amounts {
    /// Saturating addition.
    pub fn plus(self, other: Amounts) -> Amounts {
        Amounts {
            cpu_mhz: self.cpu_mhz.saturating_add(other.cpu_mhz),
            memory_mb: self.memory_mb.saturating_add(other.memory_mb),
            disk_mb: self.disk_mb.saturating_add(other.disk_mb),
        }
    }
    /// Saturating subtraction.
    pub fn minus(self, other: Amounts) -> Amounts {
        Amounts {
            cpu_mhz: self.cpu_mhz.saturating_sub(other.cpu_mhz),
            memory_mb: self.memory_mb.saturating_sub(other.memory_mb),
            disk_mb: self.disk_mb.saturating_sub(other.disk_mb),
        }
    }
    /// The user-facing name of the first dimension in which `self` exceeds `capacity`.
    pub fn exceeds(self, capacity: Amounts) -> Option<&'static str> {
        if self.cpu_mhz > capacity.cpu_mhz {
            Some("cpu")
        } else if self.memory_mb > capacity.memory_mb {
            Some("memory")
        } else if self.disk_mb > capacity.disk_mb {
            Some("disk")
        } else {
            None
        }
    }
}

impl AllocatedResources {
    /// The totals over all tasks and the shared resources.
    pub fn amounts(&self) -> Amounts {
        let shared = Amounts { disk_mb: self.shared.disk_mb, ..Amounts::default() };
        self.tasks
            .values()
            .fold(shared, |sum, t| sum.plus(Amounts { cpu_mhz: t.cpu.cpu_shares, memory_mb: t.memory.memory_mb, disk_mb: 0 }))
    }
}
