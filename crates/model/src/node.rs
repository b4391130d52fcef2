//! The node: a machine that runs allocations.

use crate::{
    NodeId, StringMap,
    group::{Affinity, Constraint},
    network::{DEFAULT_MAX_DYNAMIC_PORT, DEFAULT_MIN_DYNAMIC_PORT, NetworkResource},
    resources::Amounts,
    time::{Nanos, Timestamp},
};
use std::collections::BTreeMap;

string_enum! {
    /// The status of a node.
    pub enum NodeStatus { Initializing = "initializing", Ready = "ready", Down = "down", Disconnected = "disconnected" }
    /// Whether new work may be placed on a node.
    pub enum SchedulingEligibility { Eligible = "eligible", Ineligible = "ineligible" }
    /// The status of a drain.
    pub enum DrainStatus { Draining = "draining", Complete = "complete", Canceled = "canceled" }
}

wire! {
    /// A node in its API form.
    pub struct Node {
        "ID" id: NodeId,
        "Datacenter" datacenter: String,
        "Name" name: String,
        "HTTPAddr" http_addr: String,
        "TLSEnabled" tls_enabled: bool,
        "Attributes" attributes: StringMap,
        "NodeResources" node_resources: NodeResources,
        "ReservedResources" reserved_resources: NodeReservedResources,
        "Links" links: StringMap,
        "Meta" meta: StringMap,
        "NodeClass" node_class: String,
        "NodePool" node_pool: String,
        "CgroupParent" cgroup_parent: String,
        "Drain" drain: bool,
        "DrainStrategy" drain_strategy: Option<DrainStrategy>,
        "SchedulingEligibility" scheduling_eligibility: SchedulingEligibility,
        "Status" status: NodeStatus,
        /// Why a connected node gets no placements; empty if it is healthy.
        "StatusDescription" status_description: String,
        /// Seconds since the Unix epoch.
        "StatusUpdatedAt" status_updated_at: i64,
        "Events" events: Vec<NodeEvent>,
        "Drivers" drivers: BTreeMap<String, DriverInfo>,
        "HostVolumes" host_volumes: BTreeMap<String, HostVolumeInfo>,
        "GCVolumesOnNodeGC" gc_volumes_on_node_gc: bool,
        "HostNetworks" host_networks: BTreeMap<String, HostNetworkInfo>,
        "LastDrain" last_drain: Option<DrainMetadata>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
        "NodeMaxAllocs" node_max_allocs: i64,
        /// floe extension: the agent stopped cleanly, left its tasks running, and is within its restart grace period.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Restarting" restarting: bool,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        "CSIControllerPlugins" csi_controller_plugins: BTreeMap<String, crate::csi::CsiInfo>,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        "CSINodePlugins" csi_node_plugins: BTreeMap<String, crate::csi::CsiInfo>,
        /// floe extension: what the node knows about its volumes' data. Only its registration has it.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "VolumeRecords" volume_records: Vec<crate::volume_mark::DataRecord>,
    }

    /// A node's total resources.
    pub struct NodeResources {
        "Cpu" cpu: NodeCpuResources,
        "Memory" memory: NodeMemoryResources,
        "Disk" disk: NodeDiskResources,
        "Networks" networks: Vec<NetworkResource>,
        "Devices" devices: Vec<NodeDeviceResource>,
        "MinDynamicPort" min_dynamic_port: i64,
        "MaxDynamicPort" max_dynamic_port: i64,
    }

    /// A node's CPUs.
    pub struct NodeCpuResources {
        /// Total capacity, in MHz.
        "CpuShares" cpu_shares: i64,
        "TotalCpuCores" total_cpu_cores: u16,
        "ReservableCpuCores" reservable_cpu_cores: Vec<u16>,
    }

    /// A node's memory.
    pub struct NodeMemoryResources {
        "MemoryMB" memory_mb: i64,
    }

    /// A node's disk.
    pub struct NodeDiskResources {
        "DiskMB" disk_mb: i64,
    }

    /// The resources that a node reserves for the host.
    pub struct NodeReservedResources {
        "Cpu" cpu: NodeReservedCpuResources,
        "Memory" memory: NodeReservedMemoryResources,
        "Disk" disk: NodeReservedDiskResources,
        "Networks" networks: NodeReservedNetworkResources,
    }

    /// Reserved CPU, in MHz.
    pub struct NodeReservedCpuResources {
        "CpuShares" cpu_shares: u64,
    }

    /// Reserved memory, in MiB.
    pub struct NodeReservedMemoryResources {
        "MemoryMB" memory_mb: u64,
    }

    /// Reserved disk space, in MiB.
    pub struct NodeReservedDiskResources {
        "DiskMB" disk_mb: u64,
    }

    /// Reserved ports, as in `22,80,8000-8100`.
    pub struct NodeReservedNetworkResources {
        "ReservedHostPorts" reserved_host_ports: String,
    }

    /// A group of identical devices on a node.
    pub struct NodeDeviceResource {
        "Vendor" vendor: String,
        "Type" device_type: String,
        "Name" name: String,
        "Instances" instances: Vec<NodeDevice>,
        "Attributes" attributes: BTreeMap<String, Attribute>,
    }

    /// One device.
    pub struct NodeDevice {
        "ID" id: String,
        "Healthy" healthy: bool,
        "HealthDescription" health_description: String,
        "Locality" locality: Option<NodeDeviceLocality>,
    }

    /// The hardware location of a device.
    pub struct NodeDeviceLocality {
        "PciBusID" pci_bus_id: String,
    }

    /// A device's attribute, with a unit.
    pub struct Attribute {
        #[serde(skip_serializing_if = "Option::is_none")]
        "Float" float_val: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Int" int_val: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "String" string_val: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Bool" bool_val: Option<bool>,
        "Unit" unit: String,
    }

    /// A task driver on a node.
    pub struct DriverInfo {
        "Attributes" attributes: StringMap,
        "Detected" detected: bool,
        "Healthy" healthy: bool,
        "HealthDescription" health_description: String,
        "UpdateTime" update_time: Timestamp,
    }

    /// A host volume on a node.
    pub struct HostVolumeInfo {
        "Path" path: String,
        "ReadOnly" read_only: bool,
        "ID" id: String,
    }

    /// A named network of a node.
    pub struct HostNetworkInfo {
        "Name" name: String,
        "CIDR" cidr: String,
        "Interface" interface: String,
        "ReservedPorts" reserved_ports: String,
    }

    /// A drain in progress.
    pub struct DrainStrategy {
        "Deadline" deadline: Nanos,
        "IgnoreSystemJobs" ignore_system_jobs: bool,
        "ForceDeadline" force_deadline: Timestamp,
        "StartedAt" started_at: Timestamp,
    }

    /// The last drain.
    pub struct DrainMetadata {
        "StartedAt" started_at: Timestamp,
        "UpdatedAt" updated_at: Timestamp,
        "Status" status: DrainStatus,
        "AccessorID" accessor_id: String,
        "Meta" meta: StringMap,
    }

    /// An event in a node's history.
    pub struct NodeEvent {
        "Message" message: String,
        "Subsystem" subsystem: String,
        "Details" details: StringMap,
        "Timestamp" timestamp: Timestamp,
        "CreateIndex" create_index: u64,
    }

    /// A job's constraints and affinities for a device.
    pub struct DeviceRequest {
        "Constraints" constraints: Vec<Constraint>,
        "Affinities" affinities: Vec<Affinity>,
    }
}

/// Node attribute: `true` if the NixOS generation has a kernel or initrd that the machine has not booted.
pub const REBOOT_REQUIRED: &str = "os.nixos.reboot_required";
/// The node attribute with the agent's build identifier, a hash of its sources. Agents before 0.4.0 do not set it.
pub const REVISION_ATTRIBUTE: &str = "nomad.revision";
/// Node attribute set by clients that can prefetch an allocation's images and packages, and report completion (see
/// [`crate::Allocation::needs_prefetch`]).
pub const PREFETCH_ATTRIBUTE: &str = "floe.fetches_first";
/// The value of [`PREFETCH_ATTRIBUTE`] if prefetching includes artifacts. Older clients, which fetch them at task start, report `1`.
pub const PREFETCH_WITH_ARTIFACTS: &str = "2";

/// Node attribute of clients that run template change scripts; older clients ignore them.
pub const CHANGE_SCRIPT_ATTRIBUTE: &str = "floe.change_script";
/// The value of [`CHANGE_SCRIPT_ATTRIBUTE`] if `run_on_first_render` is supported. Older clients, which ignore it, report `1`.
pub const SCRIPT_ON_FIRST_RENDER: &str = "2";

/// The node attribute that is set if the node's templates can read from an external store: `vault` or `consul`.
pub fn store_attribute(store: &str) -> String {
    format!("{store}.configured")
}

/// Node attribute: `true` if containers may join host namespaces.
pub const HOST_NAMESPACES: &str = "floe.host_namespaces";

/// The attribute with the address of the agent's HTTP API, as `host:port`. It is a loopback address unless `addresses.http` is set.
pub const HTTP_ADDRESS_ATTRIBUTE: &str = "unique.floe.http_address";

/// The attribute with the agent's RPC address, as `host:port`.
pub const RPC_ADDRESS_ATTRIBUTE: &str = "unique.floe.rpc_address";

/// The node attribute that is `false` if this driver's containers may not mount host paths.
pub fn host_paths_attribute(driver: &str) -> String {
    format!("driver.{driver}.volumes.enabled")
}

/// The node attribute that is `true` if this driver may run privileged containers.
pub fn privileged_attribute(driver: &str) -> String {
    format!("driver.{driver}.privileged.enabled")
}

/// The attribute in which a client reports why it cannot store new allocations. Servers copy it to the node's `StatusDescription`.
pub const STORAGE_PROBLEM: &str = "unique.storage.problem";
/// The attribute of a node, and the tag of a server, that says how a timed write to its data directory has failed.
pub const STORAGE_FAULT: &str = "unique.storage.fault";

/// Maximum number of events kept per node.
pub const MAX_NODE_EVENTS: usize = 10;

impl Node {
    /// True when new work may be placed here.
    pub fn is_schedulable(&self) -> bool {
        self.is_open() && !self.is_outdated()
    }

    /// Whether its client is older than the previous release, and so may ignore what a job asks for. Its stated version does not tell,
    /// because `client.reported_version` overrides that.
    pub fn is_outdated(&self) -> bool {
        self.attributes.contains_key("nomad.version") && !self.attributes.contains_key(crate::failover::FAILOVER_ATTRIBUTE)
    }

    /// Whether its status and its operator allow new work. `apply` reads this, because old logs have placements on outdated nodes.
    pub fn is_open(&self) -> bool {
        let is_healthy = self.status == NodeStatus::Ready && self.status_description.is_empty();
        is_healthy && self.scheduling_eligibility == SchedulingEligibility::Eligible && !self.drain
    }
    /// The resources available to allocations: total minus reserved.
    pub fn capacity(&self) -> Amounts {
        let (total, reserved) = (&self.node_resources, &self.reserved_resources);
        let subtract = |a: i64, b: u64| a.saturating_sub(i64::try_from(b).unwrap_or(i64::MAX)).max(0);
        Amounts {
            cpu_mhz: subtract(total.cpu.cpu_shares, reserved.cpu.cpu_shares),
            memory_mb: subtract(total.memory.memory_mb, reserved.memory.memory_mb),
            disk_mb: subtract(total.disk.disk_mb, reserved.disk.disk_mb),
        }
    }
    /// The MHz of one core. A task is charged this much CPU for each core that it reserves.
    pub fn core_mhz(&self) -> i64 {
        let cpu = &self.node_resources.cpu;
        cpu.cpu_shares / i64::from(cpu.total_cpu_cores.max(1))
    }
    /// The inclusive range from which dynamic ports are assigned.
    pub fn dynamic_port_range(&self) -> (u16, u16) {
        let port = |n: i64, default: u16| u16::try_from(n).ok().filter(|p| *p > 0).unwrap_or(default);
        (
            port(self.node_resources.min_dynamic_port, DEFAULT_MIN_DYNAMIC_PORT),
            port(self.node_resources.max_dynamic_port, DEFAULT_MAX_DYNAMIC_PORT),
        )
    }
    /// Appends an event, dropping the oldest beyond [`MAX_NODE_EVENTS`].
    pub fn push_event(&mut self, event: NodeEvent) {
        self.events.push(event);
        if self.events.len() > MAX_NODE_EVENTS {
            self.events.remove(0);
        }
    }
}

/// Parses a list of ports like `22,80,8000-8100`.
///
/// # Errors
/// Names the entry that is not a port or range.
pub fn parse_port_list(list: &str) -> Result<Vec<u16>, String> {
    parse_list(list, "port")
}

/// Parses a list of cores in the kernel's format, like `0-3,8`.
///
/// # Errors
/// Names the entry that is not a number or range.
pub fn parse_core_list(list: &str) -> Result<Vec<u16>, String> {
    parse_list(list, "core")
}

fn parse_list(list: &str, noun: &str) -> Result<Vec<u16>, String> {
    let mut numbers = Vec::new();
    for part in list.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let parse = |s: &str| s.trim().parse::<u16>().map_err(|_| format!("{part:?} is not a {noun} or a range of {noun}s"));
        let (first, last) = (parse(first)?, parse(last)?);
        if first > last {
            return Err(format!("{part:?} is an empty range of {noun}s"));
        }
        numbers.extend(first..=last);
        if numbers.len() > usize::from(u16::MAX) {
            return Err(format!("the list names more {noun}s than there are"));
        }
    }
    Ok(numbers)
}

/// Formats sorted cores as a list that [`parse_core_list`] accepts.
pub fn format_core_list(cores: &[u16]) -> String {
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for core in cores {
        match runs.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(*core) => *last = *core,
            _ => runs.push((*core, *core)),
        }
    }
    let run = |(first, last): (u16, u16)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    runs.into_iter().map(run).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn port_lists_read_ranges() {
        assert_eq!(parse_port_list("22, 80-82").unwrap(), vec![22, 80, 81, 82]);
        assert_eq!(parse_port_list("").unwrap(), Vec::<u16>::new());
        for bad in ["x", "1-", "9-8", "70000", "1-65535,1"] {
            assert!(parse_port_list(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn core_lists_round_trip() {
        for list in ["", "0", "0-3,8", "1,3,5-6", "65534-65535"] {
            assert_eq!(format_core_list(&parse_core_list(list).unwrap()), list);
        }
        assert_eq!(parse_core_list("a").unwrap_err(), "\"a\" is not a core or a range of cores");
    }

    #[test]
    fn capacity_never_goes_below_zero() {
        let mut node = Node::default();
        node.node_resources.memory.memory_mb = 100;
        node.reserved_resources.memory.memory_mb = u64::MAX;
        assert_eq!(node.capacity().memory_mb, 0);
    }
}
