//! What devices do, as their vendors' libraries tell it.

use crate::{clock, devices::Nvidia};
use floe_api::node::{AllocResourceUsage, DeviceGroupStats};
use floe_model::{Allocation, Node, resources::AllocatedDeviceResource};
use std::{sync::Arc, time::Duration};

/// How long a driver may take to say what its devices do. Without an answer nothing is said of them.
const PATIENCE: Duration = Duration::from_secs(5);

/// The usage of an allocation with that of the devices that its tasks have.
pub(crate) async fn of_tasks(nvidia: Nvidia, alloc: Arc<Allocation>, mut usage: AllocResourceUsage) -> AllocResourceUsage {
    for (task, used) in &mut usage.tasks {
        let held = alloc.allocated_resources.tasks.get(task).map(|task| task.devices.clone()).unwrap_or_default();
        used.resource_usage.devices = ask(&nvidia, held).await;
        usage.resource_usage.devices.extend(used.resource_usage.devices.clone());
    }
    usage
}

/// That of all devices of the node.
pub(crate) async fn of_node(nvidia: Nvidia, node: &Node) -> Vec<DeviceGroupStats> {
    let all = node.node_resources.devices.iter().map(|group| AllocatedDeviceResource {
        vendor: group.vendor.clone(),
        device_type: group.device_type.clone(),
        name: group.name.clone(),
        device_ids: group.instances.iter().map(|instance| instance.id.clone()).collect(),
    });
    ask(&nvidia, all.collect()).await
}

/// A driver may take its time.
async fn ask(nvidia: &Nvidia, devices: Vec<AllocatedDeviceResource>) -> Vec<DeviceGroupStats> {
    if devices.is_empty() {
        return Vec::new();
    }
    let nvidia = nvidia.clone();
    let asked = tokio::task::spawn_blocking(move || nvidia.usage(&devices, clock::now()));
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(stats)) => stats,
        Ok(Err(error)) => {
            tracing::error!(%error, "failed to collect device statistics");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}
