//! Node resource usage. Additions are exactly reversible, so each node's usage is maintained incrementally instead of being recomputed.

use super::{FitError, devices::Holders};
use floe_model::{
    AllocId, Allocation, Node,
    network::PortMapping,
    node::{NodeDeviceResource, parse_port_list},
    resources::Amounts,
};
use imbl::OrdMap;
use std::sync::Arc;

/// The holder reported for a node's reserved ports.
const RESERVED: &str = "the node's reserved ports";

/// The resources, host ports, devices and CPU cores in use on a node, with their holders. A clone costs a few pointers.
///
/// The value depends only on the set of allocations, not on the order in which they were added and removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    sum: Totals,
    count: usize,
    /// Host ports held by allocations. The users of each port are sorted.
    ports: OrdMap<u16, Arc<[PortUse]>>,
    /// The node's reserved ports, as sorted inclusive ranges.
    reserved: Arc<[(u16, u16)]>,
    /// The number of pairs of users that hold the same port on the same address. The node's reservation counts as a user.
    collisions: usize,
    devices: Holders,
}

/// Resource totals that neither overflow nor saturate: that would take at least 2^64 allocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    cpu_mhz: i128,
    memory_mb: i128,
    disk_mb: i128,
}

impl Totals {
    fn plus(self, other: Amounts, sign: i128) -> Totals {
        Totals {
            cpu_mhz: self.cpu_mhz + sign * i128::from(other.cpu_mhz),
            memory_mb: self.memory_mb + sign * i128::from(other.memory_mb),
            disk_mb: self.disk_mb + sign * i128::from(other.disk_mb),
        }
    }
}

/// One user of a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PortUse {
    /// Empty: all addresses.
    host_ip: Box<str>,
    holder: AllocId,
}

impl PortUse {
    fn of(mapping: &PortMapping, holder: &AllocId) -> Self {
        Self { host_ip: mapping.host_ip.as_str().into(), holder: holder.clone() }
    }
    fn collides_with(&self, host_ip: &str) -> bool {
        self.host_ip.is_empty() || host_ip.is_empty() || &*self.host_ip == host_ip
    }
}

impl Usage {
    /// The usage of an idle node: only its reserved ports.
    pub fn of_node(node: &Node) -> Usage {
        let mut usage = Usage::default();
        usage.reserve(node);
        usage
    }

    /// The resource totals of all allocations.
    pub fn amounts(&self) -> Amounts {
        // Clamping is harmless: the limit is far beyond any node's capacity.
        let clamp = |n: i128| i64::try_from(n).unwrap_or(if n < 0 { i64::MIN } else { i64::MAX });
        Amounts { cpu_mhz: clamp(self.sum.cpu_mhz), memory_mb: clamp(self.sum.memory_mb), disk_mb: clamp(self.sum.disk_mb) }
    }

    /// The number of allocations.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether nothing is used or reserved.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0 && self.reserved.is_empty()
    }

    /// Updates the reserved ports from the node.
    pub(crate) fn reserve(&mut self, node: &Node) {
        self.collisions -= self.reserved_collisions();
        self.reserved = ranges(parse_port_list(&node.reserved_resources.networks.reserved_host_ports).unwrap_or_default());
        self.collisions += self.reserved_collisions();
    }

    /// Clears the reserved ports of a removed node.
    pub(crate) fn unreserve(&mut self) {
        self.collisions -= self.reserved_collisions();
        self.reserved = Arc::default();
    }

    fn reserved_collisions(&self) -> usize {
        if self.reserved.is_empty() {
            return 0;
        }
        self.ports.iter().filter(|(port, _)| self.is_reserved(**port)).map(|(_, users)| users.len()).sum()
    }

    fn is_reserved(&self, port: u16) -> bool {
        let pos = self.reserved.partition_point(|(_, last)| *last < port);
        self.reserved.get(pos).is_some_and(|(first, _)| *first <= port)
    }

    /// Adds an allocation.
    pub fn add(&mut self, alloc: &Allocation) {
        let held = alloc.allocated_resources.unpack();
        self.sum = self.sum.plus(held.amounts(), 1);
        self.count += 1;
        for mapping in &held.shared.ports {
            self.add_port(mapping, &alloc.id);
        }
        self.devices.add(&alloc.id, &held);
    }

    /// Removes an allocation, which must have the same resources as when it was added.
    pub fn remove(&mut self, alloc: &Allocation) {
        let held = alloc.allocated_resources.unpack();
        self.sum = self.sum.plus(held.amounts(), -1);
        self.count = self.count.saturating_sub(1);
        for mapping in &held.shared.ports {
            self.remove_port(mapping, &alloc.id);
        }
        self.devices.remove(&alloc.id, &held);
    }

    fn add_port(&mut self, mapping: &PortMapping, holder: &AllocId) {
        let Ok(port) = u16::try_from(mapping.value) else { return };
        let new = PortUse::of(mapping, holder);
        self.collisions += usize::from(self.is_reserved(port));
        let users = match self.ports.get(&port) {
            None => Arc::from([new]),
            Some(users) => {
                self.collisions += users.iter().filter(|u| u.collides_with(&new.host_ip)).count();
                let pos = users.partition_point(|u| *u < new);
                users.iter().take(pos).cloned().chain([new]).chain(users.iter().skip(pos).cloned()).collect()
            }
        };
        self.ports.insert(port, users);
    }

    fn remove_port(&mut self, mapping: &PortMapping, holder: &AllocId) {
        let Ok(port) = u16::try_from(mapping.value) else { return };
        let old = PortUse::of(mapping, holder);
        let Some(users) = self.ports.get(&port) else { return };
        let Ok(pos) = users.binary_search(&old) else { return };
        let rest: Arc<[PortUse]> = users.iter().enumerate().filter(|(i, _)| *i != pos).map(|(_, u)| u.clone()).collect();
        self.collisions -= usize::from(self.is_reserved(port)) + rest.iter().filter(|u| u.collides_with(&old.host_ip)).count();
        if rest.is_empty() {
            self.ports.remove(&port);
        } else {
            self.ports.insert(port, rest);
        }
    }

    /// The holder of `port` on `host_ip`. An empty address means all addresses.
    pub fn holder_of(&self, port: u16, host_ip: &str) -> Option<&str> {
        if self.is_reserved(port) {
            return Some(RESERVED);
        }
        self.ports.get(&port)?.iter().find(|u| u.collides_with(host_ip)).map(|u| u.holder.as_str())
    }

    /// Whether an allocation holds this instance of the device group.
    pub fn holds_device(&self, group: &NodeDeviceResource, id: &str) -> bool {
        self.devices.is_held(group, id)
    }

    /// Whether an allocation has reserved this CPU core.
    pub fn reserves_core(&self, core: u16) -> bool {
        self.devices.is_reserved(core)
    }

    /// Finds a port, device or core with two holders, as happens when the node's addresses or reserved ports change. Nothing more fits
    /// until one holder is gone.
    pub fn conflict(&self) -> Option<FitError> {
        if self.collisions == 0 {
            return self.devices.conflict();
        }
        self.ports.iter().find_map(|(port, users)| {
            let error = |u: &PortUse, holder: String| FitError::Port { port: *port, host_ip: (*u.host_ip).to_owned(), holder };
            if self.is_reserved(*port) {
                return users.first().map(|u| error(u, RESERVED.to_owned()));
            }
            let first_of = |i: usize, u: &PortUse| users.iter().take(i).find(|first| first.collides_with(&u.host_ip));
            let second = |(i, u): (usize, &PortUse)| first_of(i, u).map(|first| error(u, format!("allocation {}", first.holder)));
            users.iter().enumerate().find_map(second)
        })
    }

    /// Checks that the usage is within the node's capacity.
    ///
    /// # Errors
    /// A port, device or core that is held twice, or the first dimension that is exceeded.
    pub fn check(&self, node: &Node) -> Result<(), FitError> {
        if let Some(conflict) = self.conflict() {
            return Err(conflict);
        }
        if let Some(dimension) = self.amounts().exceeds(node.capacity()) {
            return Err(FitError::Resource(dimension));
        }
        match usize::try_from(node.node_max_allocs) {
            Ok(max) if max > 0 && self.count > max => Err(FitError::MaxAllocs(max)),
            _ => Ok(()),
        }
    }
}

/// Merges ports into sorted inclusive ranges.
fn ranges(mut ports: Vec<u16>) -> Arc<[(u16, u16)]> {
    ports.sort_unstable();
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for port in ports {
        match ranges.last_mut() {
            Some((_, last)) if u32::from(port) <= u32::from(*last) + 1 => *last = port,
            _ => ranges.push((port, port)),
        }
    }
    ranges.into()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::resources::{AllocatedResources, AllocatedTaskResources};
    use proptest::prelude::*;

    fn alloc(id: u8, cpu: i64, ports: &[(u16, u8)]) -> Allocation {
        let mut task = AllocatedTaskResources::default();
        task.cpu.cpu_shares = cpu;
        let mut held = AllocatedResources { tasks: [("t".to_owned(), task)].into(), ..AllocatedResources::default() };
        let address = |n: u8| if n == 0 { String::new() } else { format!("10.0.0.{n}") };
        let mapping = |(value, ip): &(u16, u8)| PortMapping { value: i64::from(*value), host_ip: address(*ip), ..PortMapping::default() };
        held.shared.ports = ports.iter().map(mapping).collect();
        Allocation { id: id.to_string().into(), allocated_resources: held.into(), ..Allocation::default() }
    }

    fn node(reserved: &str) -> Node {
        let mut n = Node::default();
        n.reserved_resources.networks.reserved_host_ports = reserved.to_owned();
        n
    }

    #[test]
    fn adjacent_reserved_ports_merge() {
        let reserved = |list: &str| Usage::of_node(&node(list)).reserved.to_vec();
        assert_eq!(reserved("8002,8000-8001,22,22,65534-65535"), [(22, 22), (8000, 8002), (65534, 65535)]);
        assert_eq!(reserved("nonsense"), []);
        let usage = Usage::of_node(&node("22,8000-8002"));
        let taken: Vec<u16> = (0..=u16::MAX).filter(|p| usage.holder_of(*p, "10.0.0.1").is_some()).collect();
        assert_eq!(taken, [22, 8000, 8001, 8002]);
    }

    #[test]
    fn totals_recover_after_exceeding_i64() {
        let (a, b) = (alloc(1, i64::MAX, &[]), alloc(2, 5, &[]));
        let mut usage = Usage::default();
        for each in [&a, &b, &a] {
            usage.add(each);
        }
        assert_eq!(usage.amounts().cpu_mhz, i64::MAX);
        usage.remove(&a);
        usage.remove(&a);
        assert_eq!((usage.amounts().cpu_mhz, usage.count()), (5, 1));
    }

    #[test]
    fn new_reservation_collides_with_existing_allocation() {
        let mut usage = Usage::default();
        usage.add(&alloc(1, 1, &[(80, 1), (81, 1)]));
        assert_eq!(usage.conflict(), None);
        usage.reserve(&node("80"));
        assert_eq!(usage.conflict().unwrap().to_string(), "port 80 on 10.0.0.1 is already taken by the node's reserved ports");
        usage.reserve(&node("82"));
        assert_eq!(usage.conflict(), None);
        usage.unreserve();
        assert_eq!(usage.holder_of(82, ""), None);
    }

    proptest! {
        #[test]
        fn remove_undoes_add(
            allocs in prop::collection::vec((any::<u8>(), any::<i64>(), prop::collection::vec((1..5u16, 0..3u8), 0..3), any::<bool>()), 0..12),
            reserved in prop::sample::select(vec!["", "2", "1-3", "4,9"]),
        ) {
            let all: Vec<(Allocation, bool)> = allocs.iter().map(|(id, cpu, ports, stays)| (alloc(*id, *cpu, ports), *stays)).collect();
            let mut usage = Usage::of_node(&node("3"));
            all.iter().for_each(|(a, _)| usage.add(a));
            usage.reserve(&node(reserved));
            all.iter().filter(|(_, stays)| !stays).for_each(|(a, _)| usage.remove(a));
            let mut expected = Usage::of_node(&node(reserved));
            // Add in reverse, since the order must not matter.
            all.iter().rev().filter(|(_, stays)| *stays).for_each(|(a, _)| expected.add(a));
            prop_assert_eq!(&usage, &expected);
            // There is a conflict exactly when a port is held twice or is reserved.
            let held: Vec<(i64, &str)> = all.iter().filter(|(_, stays)| *stays)
                .flat_map(|(a, _)| a.allocated_resources.shared.ports.iter().map(|p| (p.value, p.host_ip.as_str()))).collect();
            let same = |(p, ip): &(i64, &str), (q, jp): &(i64, &str)| p == q && (ip.is_empty() || jp.is_empty() || ip == jp);
            let is_held_twice = held.iter().enumerate().any(|(i, a)| held.iter().skip(i + 1).any(|b| same(a, b)));
            let is_reserved = held.iter().any(|(p, _)| expected.is_reserved(u16::try_from(*p).unwrap()));
            prop_assert_eq!(usage.conflict().is_some(), is_held_twice || is_reserved);
        }
    }
}
