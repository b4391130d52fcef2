//! Applies the container edits for a task's allocated devices.

use super::{groups, spec_dirs};
use floe_model::resources::AllocatedDeviceResource;
use floe_runtime::{DeviceEdits, DeviceMount, DeviceNode, Hook, NodeType, TaskSpec};
use std::path::PathBuf;

/// Adds the edits that the task's devices need to `spec`.
///
/// # Errors
/// If a device no longer exists or is unsupported.
pub(crate) fn assign(allocated: &[AllocatedDeviceResource], cdi_dirs: &[PathBuf], spec: &mut TaskSpec) -> Result<(), String> {
    if allocated.is_empty() {
        return Ok(());
    }
    let registry = spec_dirs::load(cdi_dirs);
    let mut selected = Vec::new();
    for (device, id) in allocated.iter().flat_map(|d| d.device_ids.iter().map(move |id| (d, id))) {
        let AllocatedDeviceResource { vendor, device_type, .. } = device;
        let found = registry.devices().find(|d| groups::matches(d, vendor, device_type, id)).ok_or_else(|| {
            let dirs: Vec<String> = cdi_dirs.iter().map(|f| f.display().to_string()).collect();
            format!("device {vendor}/{device_type} {id:?} no longer exists: no file in {} defines it", dirs.join(", "))
        })?;
        selected.push((&found.kind, found.name.as_str()));
    }
    let edits = registry.edits(selected)?;
    // The device's variables override the job's.
    spec.env.extend(edits.env);
    // Extend, because the image's configuration may already have added entries.
    let DeviceEdits { nodes, mounts, hooks, groups } = &mut spec.devices;
    nodes.extend(edits.nodes.into_iter().map(node));
    mounts.extend(edits.mounts.into_iter().map(mount));
    hooks.extend(edits.hooks.into_iter().map(hook));
    groups.extend(edits.groups);
    Ok(())
}

fn node(node: floe_cdi::DeviceNode) -> DeviceNode {
    let floe_cdi::DeviceNode { path, host_path, node_type, numbers, mode, owner: (uid, gid), read, write } = node;
    let node_type = node_type.map(|t| match t {
        floe_cdi::NodeType::Block => NodeType::Block,
        floe_cdi::NodeType::Character => NodeType::Character,
    });
    DeviceNode { path: path.into(), host_path: host_path.into(), node_type, numbers, mode, uid, gid, read, write }
}

fn mount(mount: floe_cdi::Mount) -> DeviceMount {
    let floe_cdi::Mount { host_path, container_path, read_only, no_exec } = mount;
    DeviceMount { source: host_path.into(), destination: container_path.into(), read_only, no_exec }
}

fn hook(hook: floe_cdi::Hook) -> Hook {
    let floe_cdi::Hook { path, args, env, timeout_s } = hook;
    Hook { path: path.into(), args, env, timeout_s }
}
