//! Rewrites older and engine-specific network settings into a group network and `ports`.

use super::{blocks, config_strings, image_setting};
use crate::{
    Task, TaskGroup, Value,
    network::NetworkResource,
    report::quoted,
    validate::{port_number, runs_images},
};

/// Rewrites a group's legacy settings and returns warnings. Settings that cannot be rewritten are left for validation to report.
pub(crate) fn upgrade(group: &mut TaskGroup) -> Vec<String> {
    resolve_mode_aliases(group);
    let mut warnings = Vec::new();
    // Skip oversized port lists: the rewrite is quadratic in the number of ports, and validation has not run yet.
    let task_networks = group.tasks.iter().flat_map(|task| &task.resources).flat_map(|resources| &resources.networks);
    if task_networks.chain(&group.networks).flat_map(NetworkResource::ports).count() > crate::validate::MAX_LIST {
        return warnings;
    }
    for task in &mut group.tasks {
        let legacy_networks = task.resources.as_mut().map(|resources| std::mem::take(&mut resources.networks)).unwrap_or_default();
        let had_network = !legacy_networks.is_empty();
        legacy_networks.into_iter().for_each(|network| move_to_group(network, task, &mut group.networks));
        if apply_port_map(task, group.networks.first_mut()) || had_network {
            warnings.push(format!(
                "task {}: resources.network and port_map are deprecated, and mbits has no effect; \
                 declare the ports with \"to\" in the group's network and list them in config.ports",
                quoted(&task.name)
            ));
        }
    }
    warnings
}

fn resolve_mode_aliases(group: &mut TaskGroup) {
    let resolve = |task: &Task| {
        let declared = task.config.get("network_mode")?.as_str().filter(|_| runs_images(&task.driver))?;
        // Resolve Podman's `task:NAME` to the named task's mode: containers in a group that have the same mode share a network namespace.
        // Docker's equivalent names the task's container.
        let container = || declared.strip_prefix("container:")?.strip_suffix("-${NOMAD_ALLOC_ID}");
        let mode = match declared.strip_prefix("task:").or_else(container) {
            Some(name) => image_setting(group.task(name)?, "network_mode").unwrap_or_default(),
            None => declared,
        };
        Some(if matches!(mode, "default" | "slirp4netns" | "pasta") { "bridge" } else { mode }.to_owned())
    };
    let modes: Vec<_> = group.tasks.iter().map(resolve).collect();
    for (task, mode) in group.tasks.iter_mut().zip(modes) {
        match mode.as_deref() {
            Some("") => drop(task.config.remove("network_mode")),
            Some(mode) => drop(task.config.insert("network_mode".to_owned(), mode.into())),
            None => {}
        }
    }
}

fn move_to_group(mut task_network: NetworkResource, task: &mut Task, networks: &mut Vec<NetworkResource>) {
    task_network.mbits = None;
    task_network.ports().for_each(|port| add_published_port(task, &port.label));
    // Drop the mode, which has no effect on a task-level network.
    task_network.mode.clear();
    if let Some(group_network) = networks.first_mut() {
        group_network.reserved_ports.append(&mut task_network.reserved_ports);
        group_network.dynamic_ports.append(&mut task_network.dynamic_ports);
    } else if task_network != NetworkResource::default() {
        networks.push(std::mem::take(&mut task_network));
    }
    if task_network != NetworkResource::default() {
        task.resources.get_or_insert_default().networks.push(task_network);
    }
}

/// Moves a task's `port_map` into the group network. Returns whether it was rewritten.
fn apply_port_map(task: &mut Task, network: Option<&mut NetworkResource>) -> bool {
    let (Some(map), Some(network)) = (task.config.get("port_map").filter(|_| runs_images(&task.driver)), network) else { return false };
    let entries = blocks(map).filter_map(Value::as_object).flatten();
    let entries: Option<Vec<_>> = entries.map(|(label, to)| Some((label.clone(), port_number(to)?))).collect();
    let is_declared = |(label, _): &(String, u16)| network.ports().any(|port| port.label == *label);
    let Some(entries) = entries.filter(|entries| entries.iter().all(is_declared) && blocks(map).all(Value::is_object)) else {
        return false;
    };
    for (label, to) in entries {
        let ports = network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports);
        ports.filter(|port| port.label == label).for_each(|port| port.to = to.into());
        add_published_port(task, &label);
    }
    task.config.remove("port_map").is_some()
}

fn add_published_port(task: &mut Task, label: &str) {
    if runs_images(&task.driver)
        && !config_strings(task, "ports").contains(&label)
        && let Value::Array(ports) = task.config.entry("ports".to_owned()).or_insert(Value::Array(Vec::new()))
    {
        ports.push(label.into());
    }
}
