//! Warns about containers that `mode = "host"` puts on the node's addresses. Under Docker they would keep their own network.

use crate::mentions;
use floe_model::{Job, TaskGroup, Value, service::requirements::group_services};
use std::collections::BTreeSet;

const EXPOSED: &str = "with the group's network mode \"host\", the container listens on the node's addresses, unlike under Docker; set \
    network_mode = \"bridge\" in its config to isolate it, or \"host\" to keep this";

/// Runs before the network defaults, because only a mode that the submitter wrote counts.
pub(crate) fn warnings(job: &Job) -> Vec<String> {
    let is_host = |group: &&TaskGroup| group.network().is_some_and(|network| network.mode == "host");
    let groups = job.task_groups.iter().filter(is_host).filter(|group| !expects_callers(group));
    let groups: BTreeSet<&str> = groups.map(|group| group.name.as_str()).collect();
    mentions::per_task(job, |group, task| {
        let has_no_mode = matches!(task.driver.as_str(), "docker" | "podman") && task.config.get("network_mode").is_none_or(Value::is_null);
        (has_no_mode && groups.contains(group.name.as_str())).then(|| EXPOSED.to_owned())
    })
}

/// A group with a port or a service is meant to be reachable on the node's address.
fn expects_callers(group: &TaskGroup) -> bool {
    let legacy = group.tasks.iter().flat_map(|task| &task.resources).flat_map(|resources| &resources.networks);
    group.networks.iter().chain(legacy).any(|network| network.ports().next().is_some()) || group_services(group).next().is_some()
}
