//! Device statistics from the vendors' libraries.

use crate::devices::Nvidia;
use floe_api::node::{AllocResourceUsage, DeviceGroupStats};
use floe_model::{Allocation, Node, resources::AllocatedDeviceResource};
use floe_node::clock;
use std::{sync::Arc, time::Duration};

/// How long a driver may take to report statistics. After that, they are omitted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the statistics of the tasks' devices to an allocation's usage.
pub(crate) async fn add_task_stats(nvidia: Nvidia, alloc: Arc<Allocation>, mut usage: AllocResourceUsage) -> AllocResourceUsage {
    for (task, used) in &mut usage.tasks {
        let allocated = alloc.allocated_resources.tasks.get(task).map(|task| task.devices.clone()).unwrap_or_default();
        used.resource_usage.devices = query(&nvidia, allocated).await;
        usage.resource_usage.devices.extend(used.resource_usage.devices.clone());
    }
    usage
}

/// The statistics of all of the node's devices.
pub(crate) async fn node_stats(nvidia: Nvidia, node: &Node) -> Vec<DeviceGroupStats> {
    let all = node.node_resources.devices.iter().map(|group| AllocatedDeviceResource {
        vendor: group.vendor.clone(),
        device_type: group.device_type.clone(),
        name: group.name.clone(),
        device_ids: group.instances.iter().map(|instance| instance.id.clone()).collect(),
    });
    query(&nvidia, all.collect()).await
}

/// Queries the driver on a blocking thread, with a timeout.
async fn query(nvidia: &Nvidia, devices: Vec<AllocatedDeviceResource>) -> Vec<DeviceGroupStats> {
    if devices.is_empty() {
        return Vec::new();
    }
    let nvidia = nvidia.clone();
    let pending = floe_node::spawn_blocking(move || nvidia.usage(&devices, clock::now()));
    match tokio::time::timeout(QUERY_TIMEOUT, pending).await {
        Ok(Ok(stats)) => stats,
        Ok(Err(error)) => {
            tracing::error!(%error, "failed to collect device statistics");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}
