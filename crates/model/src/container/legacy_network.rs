//! Rewrites older and engine-specific network settings into a group network and `ports`.

use super::{blocks, setting, strings};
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
        let own = task.resources.as_mut().map(|resources| std::mem::take(&mut resources.networks)).unwrap_or_default();
        let had_network = !own.is_empty();
        own.into_iter().for_each(|network| move_to_group(network, task, &mut group.networks));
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
        let mode = match declared.strip_prefix("task:") {
            Some(name) => setting(group.task(name)?, "network_mode").unwrap_or_default(),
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

fn move_to_group(mut own: NetworkResource, task: &mut Task, networks: &mut Vec<NetworkResource>) {
    own.mbits = None;
    own.ports().for_each(|port| publish(task, &port.label));
    // Drop the mode, which has no effect on a task-level network.
    own.mode.clear();
    if let Some(shared) = networks.first_mut() {
        shared.reserved_ports.append(&mut own.reserved_ports);
        shared.dynamic_ports.append(&mut own.dynamic_ports);
    } else if own != NetworkResource::default() {
        networks.push(std::mem::take(&mut own));
    }
    if own != NetworkResource::default() {
        task.resources.get_or_insert_default().networks.push(own);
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
        publish(task, &label);
    }
    task.config.remove("port_map").is_some()
}

fn publish(task: &mut Task, label: &str) {
    if runs_images(&task.driver)
        && !strings(task, "ports").contains(&label)
        && let Value::Array(ports) = task.config.entry("ports".to_owned()).or_insert(Value::Array(Vec::new()))
    {
        ports.push(label.into());
    }
}
