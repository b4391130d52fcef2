//! The API representation of an allocation.

use floe_model::{
    Allocation,
    resources::{AllocatedTaskResources, Resources},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An allocation, with `AllocatedResources` repeated in the older form that Nomad's CLI reads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AllocationDetails {
    /// The stored allocation.
    #[serde(flatten)]
    pub allocation: Allocation,
    /// The total of the task and shared resources.
    pub resources: Resources,
    /// Resources by task name.
    pub task_resources: BTreeMap<String, Resources>,
    /// The group's disk and networks.
    pub shared_resources: Resources,
}

/// Returns resources with every amount set to zero. Nomad's CLI dereferences every amount, so none may be null.
fn zero_resources() -> Resources {
    Resources { cpu: Some(0), cores: Some(0), memory_mb: Some(0), memory_max_mb: Some(0), disk_mb: Some(0), ..Resources::default() }
}

fn task_resources(task: &AllocatedTaskResources) -> Resources {
    Resources {
        cpu: Some(task.cpu.cpu_shares),
        cores: i64::try_from(task.cpu.reserved_cores.len()).ok(),
        memory_mb: Some(task.memory.memory_mb),
        memory_max_mb: Some(task.memory.memory_max_mb),
        networks: task.networks.clone(),
        ..zero_resources()
    }
}

impl From<&Allocation> for AllocationDetails {
    fn from(allocation: &Allocation) -> Self {
        let allocated = allocation.allocated_resources.unpack();
        let shared = Resources { disk_mb: Some(allocated.shared.disk_mb), networks: allocated.shared.networks.clone(), ..zero_resources() };
        let total = allocated.amounts();
        let limits = allocated.tasks.values().map(|task| task.memory.memory_max_mb.max(task.memory.memory_mb));
        Self {
            resources: Resources {
                cpu: Some(total.cpu_mhz),
                memory_mb: Some(total.memory_mb),
                memory_max_mb: Some(limits.fold(0, i64::saturating_add)),
                ..shared.clone()
            },
            task_resources: allocated.tasks.iter().map(|(name, task)| (name.clone(), task_resources(task))).collect(),
            shared_resources: shared,
            allocation: Allocation { network_status: Some(allocation.network_status.clone().unwrap_or_default()), ..allocation.clone() },
        }
    }
}
