//! The network of containers whose group sets no network mode: their own, as under Docker.
//!
//! The default is written into the job at registration, so stored jobs never change their meaning.

use crate::{
    Job, Task, TaskGroup, Value,
    network::{NetworkMode, NetworkResource},
    validate::runs_images,
};

const NETWORK_MODE: &str = "network_mode";
const BRIDGE: &str = "bridge";

/// Node attribute of clients that connect single tasks of a host-mode group to the bridge.
pub const TASK_BRIDGE: &str = "network.task_bridge";

fn stated_mode(task: &Task) -> Option<&str> {
    task.config.get(NETWORK_MODE).and_then(Value::as_str).filter(|_| runs_images(&task.driver))
}

fn takes_default(task: &Task) -> bool {
    matches!(task.driver.as_str(), "docker" | "podman") && task.config.get(NETWORK_MODE).is_none_or(Value::is_null)
}

/// Whether the group sets neither a mode nor ports.
fn is_undecided(group: &TaskGroup) -> bool {
    group.network().is_none_or(|n| n.mode.is_empty() && n.ports().next().is_none())
}

fn group_mode(group: &TaskGroup) -> NetworkMode<'_> {
    group.network().map_or(NetworkMode::Host, NetworkResource::network_mode)
}

/// Whether the result of [`apply_default`] depends on the stored version of the job.
pub fn relies_on_default(job: &Job) -> bool {
    job.task_groups.iter().any(|group| is_undecided(group) && group.tasks.iter().any(takes_default))
}

/// Gives containers their own network, before the job is canonicalized. Returns warnings.
///
/// A group whose `stored` version runs such a container in the node's network stays there: declared jobs are submitted again after every
/// upgrade, and must not lose their listeners.
pub fn apply_default(job: &mut Job, stored: Option<&Job>) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in job.task_groups.iter_mut().filter(|group| is_undecided(group) && !group.tasks.is_empty()) {
        let keeps_host = stored.and_then(|job| job.group(&group.name)).is_some_and(|old| {
            old.networks.len() == group.networks.len() && group_mode(old) == NetworkMode::Host && old.tasks.iter().any(takes_default)
        });
        if keeps_host && group.tasks.iter().any(takes_default) {
            warnings.push(format!(
                "group {:?} keeps the node's network, as in the registered version of this job; in a new job its containers would get their own. \
                 Set network_mode = \"host\" or \"bridge\" in the config of each container task",
                group.name
            ));
        } else {
            choose(group);
        }
    }
    warnings
}

fn choose(group: &mut TaskGroup) {
    let wants = |task: &Task, mode: &str| if takes_default(task) { mode == BRIDGE } else { stated_mode(task) == Some(mode) };
    if let Some(mode) = [BRIDGE, "none"].into_iter().find(|mode| group.tasks.iter().all(|task| wants(task, mode))) {
        match group.networks.first_mut() {
            Some(network) => mode.clone_into(&mut network.mode),
            None => group.networks.push(NetworkResource { mode: mode.to_owned(), ..NetworkResource::default() }),
        }
        return;
    }
    for task in group.tasks.iter_mut().filter(|task| takes_default(task)) {
        task.config.insert(NETWORK_MODE.to_owned(), BRIDGE.into());
    }
}

/// Whether the group is in host mode but some of its containers are on the bridge.
pub fn has_bridged_tasks(group: &TaskGroup) -> bool {
    group_mode(group) == NetworkMode::Host && group.tasks.iter().any(|task| stated_mode(task) == Some(BRIDGE))
}

/// The kind of network namespace that an allocation of the group needs.
pub fn namespace_mode(group: &TaskGroup) -> NetworkMode<'_> {
    if has_bridged_tasks(group) { NetworkMode::Bridge } else { group_mode(group) }
}

/// Whether the task runs in its allocation's network namespace rather than the node's.
pub fn is_isolated(group: &TaskGroup, task: &Task) -> bool {
    group_mode(group) != NetworkMode::Host || stated_mode(task) == Some(BRIDGE)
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
    fn only_containers_without_a_stated_network_leave_the_nodes() {
        for (networks, tasks, want) in [
            (json!([]), "docker podman", &[true, true][..]),
            (json!([{}]), "docker", &[true]),
            (json!([]), "docker:none", &[true]),
            (json!([]), "docker raw_exec docker:host oci", &[true, false, false, false]),
            (json!([{"Mode": "host"}]), "docker", &[false]),
            (json!([{"DynamicPorts": [{"Label": "a"}]}]), "docker", &[false]),
        ] {
            let (mut first, mut second) = (job(networks.clone(), tasks), job(networks, tasks));
            apply_default(&mut first, None);
            assert_eq!(isolated(&first), want, "{tasks}");
            assert!(apply_default(&mut second, Some(&first)).is_empty());
            assert_eq!(first, second, "submitting {tasks} again changes nothing");
        }
    }

    #[test]
    fn a_stored_job_keeps_the_nodes_network_until_it_names_a_mode() {
        let stored = job(json!([]), "docker");
        let mut again = stored.clone();
        assert_eq!(apply_default(&mut again, Some(&stored)).len(), 1);
        assert_eq!(again, stored);
        let mut moved = job(json!([]), "docker:bridge");
        assert!(apply_default(&mut moved, Some(&stored)).is_empty());
        assert_eq!(group_mode(&moved.task_groups[0]), NetworkMode::Bridge);
    }
}
