//! Lets several containers of a group listen on the same port, as they can under Docker, where each has its own network.
//!
//! Here they share one. The first task by name keeps the port. For each other task the port is moved: the host port is mapped to a spare
//! port, and the task's shim binds that one when the task asks for the original.

use super::config_strings;
use crate::{
    Task, TaskGroup,
    container_network::{has_bridged_tasks, is_isolated},
    network::{NetworkResource, Port},
    validate::runs_images,
};
use std::collections::{BTreeMap, BTreeSet};

/// Node attribute set by clients that can move ports.
pub const NODE_ATTRIBUTE: &str = "network.moved_ports";
/// The first spare port, just above the kernel's range for outgoing connections.
const FIRST_SPARE_PORT: u16 = 61_000;

/// A port that is bound under another number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MovedPort<'a> {
    /// The task that lists the port.
    pub task: &'a str,
    /// The port's label.
    pub label: &'a str,
    /// The number in the job.
    pub from: u16,
    /// The number that is bound.
    pub to: u16,
}

/// The group's moved ports. A group in bridge mode has none, because its tasks share their ports under Nomad too.
pub fn moved_ports(group: &TaskGroup) -> Vec<MovedPort<'_>> {
    if group.nomad_defaults && has_bridged_tasks(group) { collisions(group, |task| is_isolated(group, task)) } else { Vec::new() }
}

/// The ports that have to move if the selected containers share a network.
pub(crate) fn collisions(group: &TaskGroup, selects: impl Fn(&Task) -> bool) -> Vec<MovedPort<'_>> {
    let number = |port: &Port| u16::try_from(if port.to > 0 { port.to } else { port.value }).ok().filter(|number| *number > 0);
    let ports = group.network().into_iter().flat_map(NetworkResource::ports);
    let mut unclaimed: BTreeMap<&str, u16> = ports.filter_map(|port| Some((port.label.as_str(), number(port)?))).collect();
    let declared: BTreeSet<u16> = unclaimed.values().copied().collect();
    let mut spare = (FIRST_SPARE_PORT..=u16::MAX).filter(|port| !declared.contains(port));
    // Sort by name, because reordering the tasks does not replace an allocation.
    let mut tasks: Vec<&Task> = group.tasks.iter().filter(|task| runs_images(&task.driver) && selects(task)).collect();
    tasks.sort_by(|a, b| a.name.cmp(&b.name));
    let mut owners: BTreeMap<u16, &str> = BTreeMap::new();
    let mut moved: Vec<MovedPort<'_>> = Vec::new();
    for (task, label) in tasks.into_iter().flat_map(|task| config_strings(task, "ports").into_iter().map(move |l| (task.name.as_str(), l)))
    {
        let Some(from) = unclaimed.remove(label) else { continue };
        if *owners.entry(from).or_insert(task) != task {
            let earlier = moved.iter().find(|port| port.task == task && port.from == from).map(|port| port.to);
            moved.extend(earlier.or_else(|| spare.next()).map(|to| MovedPort { task, label, from, to }));
        }
    }
    moved
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use crate::{Job, canonical::canonicalize, container_network::apply_default};
    use serde_json::json;

    fn moves(mode: &str, nomad_defaults: bool) -> Vec<(String, u16)> {
        let task = |name: &str, ports: &[&str]| json!({"Name": name, "Driver": "docker", "Config": {"ports": ports}});
        let ports = [("a", 80), ("b", 80), ("b2", 80), ("c", 80), ("own", 61_000)].map(|(label, to)| json!({"Label": label, "To": to}));
        let tasks = [task("c", &["c", "a"]), task("b", &["b", "b2", "own"]), task("a", &["a"])];
        let group = json!({"NomadDefaults": nomad_defaults, "Networks": [{"Mode": mode, "DynamicPorts": ports}], "Tasks": tasks});
        let mut job: Job = crate::wire::from_value(json!({"TaskGroups": [group]})).unwrap().value;
        apply_default(&mut job);
        canonicalize(&mut job);
        moved_ports(&job.task_groups[0]).iter().map(|port| (port.label.to_owned(), port.to)).collect()
    }

    #[test]
    fn later_tasks_get_spare_ports_only_where_docker_separates_them() {
        let expected = [("b", 61_001), ("b2", 61_001), ("c", 61_002)].map(|(label, to)| (label.to_owned(), to));
        assert_eq!([moves("", true), moves("host", true)], [expected.to_vec(), expected.to_vec()]);
        assert!(moves("bridge", true).is_empty() && moves("", false).is_empty());
    }
}
