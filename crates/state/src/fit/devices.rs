//! Tracks which allocations hold a node's devices and CPU cores.

use super::FitError;
use floe_model::{
    AllocId, Allocation, Node,
    node::{NodeDevice, NodeDeviceResource},
    resources::{AllocatedDeviceResource, AllocatedResources},
};
use imbl::OrdMap;
use std::sync::Arc;

/// A resource that only one allocation at a time may hold on a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Instance {
    /// A CPU core, by number.
    Core(u16),
    /// A device. The model name is not part of the key, because a driver update may change it while the device is held.
    Device { vendor: Box<str>, device_type: Box<str>, id: Box<str> },
}

impl Instance {
    fn of(held: &AllocatedDeviceResource, id: &str) -> Self {
        Self::Device { vendor: held.vendor.as_str().into(), device_type: held.device_type.as_str().into(), id: id.into() }
    }
}

/// The holders of each instance, sorted so that equal sets compare equal. A clone costs a few pointers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Holders {
    by_instance: OrdMap<Instance, Arc<[AllocId]>>,
    /// How many instances have more than one holder.
    shared: usize,
}

impl Holders {
    pub(super) fn add(&mut self, id: &AllocId, held: &AllocatedResources) {
        for instance in instances(held) {
            let holders = self.by_instance.get(&instance).cloned().unwrap_or_default();
            self.shared += usize::from(holders.len() == 1);
            let pos = holders.partition_point(|h| h < id);
            let updated = holders.iter().take(pos).chain([id]).chain(holders.iter().skip(pos)).cloned().collect();
            self.by_instance.insert(instance, updated);
        }
    }

    pub(super) fn remove(&mut self, id: &AllocId, held: &AllocatedResources) {
        for instance in instances(held) {
            let Some(holders) = self.by_instance.get(&instance) else { continue };
            let Ok(pos) = holders.binary_search(id) else { continue };
            let rest: Arc<[AllocId]> = holders.iter().enumerate().filter(|(i, _)| *i != pos).map(|(_, h)| h.clone()).collect();
            self.shared -= usize::from(rest.len() == 1);
            if rest.is_empty() {
                self.by_instance.remove(&instance);
            } else {
                self.by_instance.insert(instance, rest);
            }
        }
    }

    pub(super) fn is_held(&self, group: &NodeDeviceResource, id: &str) -> bool {
        self.by_instance.contains_key(&Instance::of(&empty_assignment(group), id))
    }

    pub(super) fn is_reserved(&self, core: u16) -> bool {
        self.by_instance.contains_key(&Instance::Core(core))
    }

    /// Finds an instance with more than one holder.
    pub(super) fn conflict(&self) -> Option<FitError> {
        if self.shared == 0 {
            return None;
        }
        let (instance, holders) = self.by_instance.iter().find(|(_, holders)| holders.len() > 1)?;
        let holder = holders.first().map(ToString::to_string).unwrap_or_default();
        Some(match instance {
            Instance::Core(core) => FitError::Core { core: *core, holder },
            Instance::Device { vendor, device_type, id } => {
                FitError::Device { device: format!("{vendor}/{device_type}"), id: id.to_string(), holder }
            }
        })
    }
}

fn instances(held: &AllocatedResources) -> impl Iterator<Item = Instance> {
    held.tasks.values().flat_map(|task| {
        let devices = task.devices.iter().flat_map(|d| d.device_ids.iter().map(|id| Instance::of(d, id)));
        devices.chain(task.cpu.reserved_cores.iter().copied().map(Instance::Core))
    })
}

/// An empty assignment from a device group, without any device IDs.
pub fn empty_assignment(group: &NodeDeviceResource) -> AllocatedDeviceResource {
    AllocatedDeviceResource {
        vendor: group.vendor.clone(),
        device_type: group.device_type.clone(),
        name: group.name.clone(),
        device_ids: Vec::new(),
    }
}

/// Whether all devices and cores assigned to the allocation exist on the node and are healthy. Checked only for new allocations: a running
/// one keeps its assignment until it ends, whatever happens to the hardware.
pub(crate) fn has_assigned_devices(alloc: &Allocation, node: &Node) -> bool {
    let is_available = |held: &AllocatedDeviceResource, id: &String| {
        let same = |g: &&NodeDeviceResource| (&g.vendor, &g.device_type, &g.name) == (&held.vendor, &held.device_type, &held.name);
        let is_healthy = |i: &NodeDevice| i.id == *id && i.healthy;
        node.node_resources.devices.iter().filter(same).any(|g| g.instances.iter().any(is_healthy))
    };
    let reservable = &node.node_resources.cpu.reservable_cpu_cores;
    alloc.allocated_resources.unpack().tasks.values().all(|task| {
        task.devices.iter().flat_map(|d| d.device_ids.iter().map(move |id| (d, id))).all(|(d, id)| is_available(d, id))
            && task.cpu.reserved_cores.iter().all(|core| reservable.contains(core))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    fn alloc(id: u8, devices: &[u8]) -> Allocation {
        let device = AllocatedDeviceResource {
            vendor: "v".to_owned(),
            device_type: "gpu".to_owned(),
            name: "X".to_owned(),
            device_ids: devices.iter().map(ToString::to_string).collect(),
        };
        let mut alloc = Allocation { id: id.to_string().into(), ..Allocation::default() };
        alloc.allocated_resources.tasks.entry("t".to_owned()).or_default().devices.push(device);
        alloc
    }

    fn add(holders: &mut Holders, alloc: &Allocation) {
        holders.add(&alloc.id, &alloc.allocated_resources);
    }

    #[test]
    fn conflict_names_the_holder() {
        let mut holders = Holders::default();
        add(&mut holders, &alloc(2, &[7]));
        assert_eq!(holders.conflict(), None);
        add(&mut holders, &alloc(1, &[6, 7]));
        assert_eq!(holders.conflict().unwrap().to_string(), "device v/gpu \"7\" is already held by allocation 1");
    }

    proptest! {
           #[test]
           fn remove_undoes_add(
               allocs in prop::collection::vec((0..4u8, prop::collection::vec(0..4u8, 0..4), any::<bool>()), 0..10),
           ) {
               let mut holders = Holders::default();
               allocs.iter().for_each(|(id, devices, _)| add(&mut holders, &alloc(*id, devices)));
               allocs.iter().filter(|(.., stays)| !stays).for_each(|(id, devices, _)| {
    let alloc = alloc(*id, devices);
    holders.remove(&alloc.id, &alloc.allocated_resources);
    });
               let mut expected = Holders::default();
               allocs.iter().rev().filter(|(.., stays)| *stays).for_each(|(id, devices, _)| add(&mut expected, &alloc(*id, devices)));
               prop_assert_eq!(&holders, &expected);
               let mut held: Vec<u8> = allocs.iter().filter(|(.., stays)| *stays).flat_map(|(_, d, _)| d.clone()).collect();
               let all = held.len();
               held.sort_unstable();
               held.dedup();
               prop_assert_eq!(holders.conflict().is_some(), held.len() < all);
           }
       }
}
