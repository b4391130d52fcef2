//! Default networking for containers whose group sets no network mode: they get their own network, as under Docker.
//!
//! The default is written into the job at registration, so the behaviour of a stored job never changes.

use crate::{
    Job, Task, TaskGroup, Value,
    container::{config_strings, legacy_network, moved_ports},
    network::{NetworkMode, NetworkResource},
    validate::runs_images,
};

use std::collections::BTreeSet;

const NETWORK_MODE: &str = "network_mode";
const BRIDGE: &str = "bridge";

/// Node attribute set by clients that can attach individual tasks of a host-mode group to the bridge.
pub const TASK_BRIDGE: &str = "network.task_bridge";

fn declared_mode(task: &Task) -> Option<&str> {
    task.config.get(NETWORK_MODE).and_then(Value::as_str).filter(|_| runs_images(&task.driver))
}

fn uses_default(task: &Task) -> bool {
    matches!(task.driver.as_str(), "docker" | "podman") && task.config.get(NETWORK_MODE).is_none_or(Value::is_null)
}

/// Whether the group sets neither a mode nor ports.
fn has_no_network_config(group: &TaskGroup) -> bool {
    group.network().is_none_or(|n| n.mode.is_empty() && n.ports().next().is_none())
}

fn group_mode(group: &TaskGroup) -> NetworkMode<'_> {
    group.network().map_or(NetworkMode::Host, NetworkResource::network_mode)
}

/// Gives containers without a network mode their own network, and returns warnings. Runs before the job is canonicalized.
pub fn apply_default(job: &mut Job) -> Vec<String> {
    let warnings = job.task_groups.iter_mut().flat_map(legacy_network::upgrade).collect();
    job.task_groups.iter_mut().for_each(bridge_containers);
    job.task_groups.iter_mut().for_each(bridge_for_port_maps);
    job.task_groups.iter_mut().filter(|group| has_no_network_config(group) && !group.tasks.is_empty()).for_each(assign_default_mode);
    warnings
}

/// Gives the containers of a host-mode group with ports their own network, as Docker does. They stay in the node's network if the group
/// asks for it or has other tasks, and no container lists `ports`: none of its ports would be mapped.
fn bridge_containers(group: &mut TaskGroup) {
    if group_mode(group) != NetworkMode::Host || has_no_network_config(group) || !group.tasks.iter().any(uses_default) {
        return;
    }
    let has_no_mode = |task: &Task| runs_images(&task.driver) && declared_mode(task).is_none();
    let is_bridged = |task: &Task| has_no_mode(task) || declared_mode(task) == Some(BRIDGE);
    let lists_ports = group.tasks.iter().any(|task| has_no_mode(task) && !config_strings(task, "ports").is_empty());
    let can_share = group.tasks.iter().all(is_bridged) && moved_ports::collisions(group, is_bridged).is_empty();
    let Some(network) = group.networks.first_mut() else { return };
    if network.mode.is_empty() && can_share {
        BRIDGE.clone_into(&mut network.mode);
    } else if lists_ports {
        "host".clone_into(&mut network.mode);
        for task in group.tasks.iter_mut().filter(|task| has_no_mode(task)) {
            task.config.insert(NETWORK_MODE.to_owned(), BRIDGE.into());
        }
    }
}

/// Puts the containers of a host-mode group on the bridge if one of them maps a host port to a different container port, as Docker does.
fn bridge_for_port_maps(group: &mut TaskGroup) {
    let Some(network) = group.network().filter(|n| n.network_mode() == NetworkMode::Host) else { return };
    let has_no_mode = |task: &Task| runs_images(&task.driver) && declared_mode(task).is_none();
    // Skip a group that canonicalization will put on the bridge as a whole.
    if network.mode.is_empty() && group.tasks.iter().all(|task| has_no_mode(task) || declared_mode(task) == Some(BRIDGE)) {
        return;
    }
    let remapped: BTreeSet<&str> = network.ports().filter(|p| p.to > 0 && p.to != p.value).map(|p| p.label.as_str()).collect();
    if group.tasks.iter().any(|task| has_no_mode(task) && config_strings(task, "ports").iter().any(|label| remapped.contains(label))) {
        for task in group.tasks.iter_mut().filter(|task| has_no_mode(task)) {
            task.config.insert(NETWORK_MODE.to_owned(), BRIDGE.into());
        }
    }
}

fn assign_default_mode(group: &mut TaskGroup) {
    let wants = |task: &Task, mode: &str| if uses_default(task) { mode == BRIDGE } else { declared_mode(task) == Some(mode) };
    if let Some(mode) = [BRIDGE, "none"].into_iter().find(|mode| group.tasks.iter().all(|task| wants(task, mode))) {
        match group.networks.first_mut() {
            Some(network) => mode.clone_into(&mut network.mode),
            None => group.networks.push(NetworkResource { mode: mode.to_owned(), ..NetworkResource::default() }),
        }
        return;
    }
    for task in group.tasks.iter_mut().filter(|task| uses_default(task)) {
        task.config.insert(NETWORK_MODE.to_owned(), BRIDGE.into());
    }
}

/// Whether the group's ports are mapped regardless of the `ports` that its containers list.
pub fn maps_all_ports(group: &TaskGroup) -> bool {
    group_mode(group) != NetworkMode::Host
}

/// Whether the group is in host mode but some of its containers are on the bridge.
pub fn has_bridged_tasks(group: &TaskGroup) -> bool {
    group_mode(group) == NetworkMode::Host && group.tasks.iter().any(|task| declared_mode(task) == Some(BRIDGE))
}

/// The kind of network namespace that an allocation of the group needs.
pub fn namespace_mode(group: &TaskGroup) -> NetworkMode<'_> {
    match group_mode(group) {
        NetworkMode::Host if has_bridged_tasks(group) => NetworkMode::Bridge,
        NetworkMode::Host => group.tasks.iter().find_map(named_network).map_or(NetworkMode::Host, NetworkMode::Cni),
        mode => mode,
    }
}

/// Whether the task runs in its allocation's network namespace rather than the node's.
pub fn is_isolated(group: &TaskGroup, task: &Task) -> bool {
    declared_mode(task).map_or_else(|| group_mode(group) != NetworkMode::Host, |mode| mode != "host")
}

/// Node attribute with the IPv6 subnet of a dual-stack bridge.
pub const BRIDGE_IPV6: &str = "network.bridge_ipv6";
/// Prefix of the node attributes that explain why a CNI network is unusable. The network's name follows the prefix.
pub const CNI_PROBLEM: &str = "network.cni_problem.";

/// The user-defined Docker network that the task names, if any. It refers to the CNI network of the same name.
fn named_network(task: &Task) -> Option<&str> {
    declared_mode(task).filter(|mode| !matches!(*mode, "" | "host" | "none" | BRIDGE))
}

fn declared_cni_networks(group: &TaskGroup) -> impl Iterator<Item = &str> {
    group.networks.iter().filter_map(|network| network.mode.strip_prefix("cni/"))
}

/// The CNI networks that an allocation joins, in the order of their interfaces.
pub fn cni_networks(group: &TaskGroup) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    declared_cni_networks(group).chain(group.tasks.iter().filter_map(named_network)).filter(|name| seen.insert(*name)).collect()
}

/// The CNI network that a container's fixed addresses and aliases apply to.
pub fn cni_network_of<'a>(group: &'a TaskGroup, task: &'a Task) -> Option<&'a str> {
    named_network(task).or_else(|| declared_cni_networks(group).next()).filter(|_| runs_images(&task.driver) && is_isolated(group, task))
}

/// The labels of the ports that are mapped into the allocation's network namespace. Tasks bind all other ports directly on the host.
pub fn mapped_ports(group: &TaskGroup) -> BTreeSet<&str> {
    let is_host = group_mode(group) == NetworkMode::Host;
    let exceptions = group.tasks.iter().filter(|task| is_isolated(group, task) == is_host);
    let exceptions: BTreeSet<&str> = exceptions.flat_map(|task| config_strings(task, "ports")).collect();
    let labels = group.network().into_iter().flat_map(NetworkResource::ports).map(|port| port.label.as_str());
    labels.filter(|label| exceptions.contains(label) == is_host).collect()
}

/// The protocols, `tcp` and `udp`, that are mapped for each port of an allocation. An unmapped port has none.
pub fn mapped_protocols(alloc: &crate::Allocation) -> Vec<(&crate::network::PortMapping, &'static [&'static str])> {
    let mapped = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)).map(mapped_ports);
    let shared = &alloc.allocated_resources.shared;
    let protocols = |label: &str| -> &'static [&'static str] {
        let declared = shared.networks.iter().flat_map(NetworkResource::ports).find(|port| port.label == label);
        match declared.map(|port| port.protocol.as_str()) {
            _ if mapped.as_ref().is_some_and(|mapped| !mapped.contains(label)) => &[],
            Some("tcp") => &["tcp"],
            Some("udp") => &["udp"],
            _ => &["tcp", "udp"],
        }
    };
    let private = crate::service::connect::private_ports(alloc);
    let is_private = |port: &crate::network::PortMapping| u16::try_from(port.inner_port()).is_ok_and(|inside| private.contains(&inside));
    shared.ports.iter().map(|port| (port, if is_private(port) { &[] } else { protocols(&port.label) })).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    /// Each task is `driver` or `driver:network_mode`.
    fn job(networks: Value, tasks: &str) -> Job {
        let task = |text: &str| match text.split_once(':') {
            Some((driver, mode)) => json!({"Driver": driver, "Config": {"network_mode": mode}}),
            None => json!({"Driver": text}),
        };
        let tasks: Vec<_> = tasks.split(' ').map(task).collect();
        crate::wire::from_value(json!({"TaskGroups": [{"Name": "g", "Networks": networks, "Tasks": tasks}]})).unwrap().value
    }

    fn isolated(job: &Job) -> Vec<bool> {
        let group = &job.task_groups[0];
        group.tasks.iter().map(|task| is_isolated(group, task)).collect()
    }

    #[test]
    fn only_containers_without_a_network_mode_are_isolated() {
        for (networks, tasks, want) in [
            (json!([]), "docker podman", &[true, true][..]),
            (json!([{}]), "docker", &[true]),
            (json!([]), "docker:none", &[true]),
            (json!([]), "docker raw_exec docker:host oci", &[true, false, false, false]),
            (json!([{"Mode": "host"}]), "docker", &[false]),
            (json!([{"DynamicPorts": [{"Label": "a"}]}]), "docker", &[true]),
        ] {
            let mut first = job(networks, tasks);
            apply_default(&mut first);
            assert_eq!(isolated(&first), want, "{tasks}");
        }
    }

    #[test]
    fn containers_of_new_groups_leave_the_host_network_if_their_ports_stay_reachable() {
        for (mode, tasks, lists_port, want) in [
            ("", "docker podman", false, &[true, true][..]),
            ("", "docker exec", true, &[true, false]),
            ("", "docker exec", false, &[false, false]),
            ("host", "docker docker:host", true, &[true, false]),
            ("host", "docker", false, &[false]),
            ("", "oci", false, &[false]),
        ] {
            let mut job = job(json!([{"Mode": mode, "DynamicPorts": [{"Label": "a"}]}]), tasks);
            job.task_groups[0].nomad_defaults = true;
            job.task_groups[0].tasks[0].config.extend(lists_port.then(|| ("ports".to_owned(), json!(["a"]))));
            apply_default(&mut job);
            assert_eq!(isolated(&job), want, "{mode} {tasks}");
        }
    }
}
