//! Finds the names in a job that no declared host has, and the nearest valid ones.

use floe_model::{Job, Node, TaskGroup, host_network, ids::ALL_NODE_POOL, matches_glob, volume::HOST_VOLUME, wire::nearest};
use std::collections::BTreeSet;

/// How many valid names an explanation lists.
const MAX_LISTED: usize = 10;

/// Says that nothing has the name, and what was probably meant; `None` if it is valid.
pub fn unknown<'a>(what: &str, wanted: &str, valid: impl Iterator<Item = &'a str>) -> Option<String> {
    let valid = Vec::from_iter(valid.filter(|name| !name.is_empty()).collect::<BTreeSet<_>>());
    let advice = match nearest(wanted, &valid) {
        _ if valid.contains(&wanted) => return None,
        Some(name) => format!("; did you mean {name:?}?"),
        None if valid.is_empty() || valid.len() > MAX_LISTED => String::new(),
        None => format!("; the inventory has: {}", valid.join(", ")),
    };
    Some(format!("there is no {what} {wanted:?}{advice}"))
}

/// The names that keep the group of a canonical job off all nodes.
pub(super) fn misspelt(job: &Job, group: &TaskGroup, nodes: &[&Node]) -> Vec<String> {
    let of = |property: fn(&Node) -> &String| nodes.iter().map(move |node| property(node).as_str());
    let mut found = Vec::new();
    if !job.datacenters.iter().any(|pattern| nodes.iter().any(|node| matches_glob(pattern, &node.datacenter))) {
        found.extend(job.datacenters.iter().filter_map(|name| unknown("datacenter", name, of(|node| &node.datacenter))));
    }
    found.extend(unknown("host in the node pool", &job.node_pool, of(|node| &node.node_pool)).filter(|_| job.node_pool != ALL_NODE_POOL));
    let constraints = job.constraints.iter().chain(&group.constraints).chain(group.tasks.iter().flat_map(|task| &task.constraints));
    for constraint in constraints.filter(|constraint| ["=", "==", "is"].contains(&constraint.operand.as_str())) {
        let wanted = constraint.r_target.as_str();
        found.extend(match constraint.l_target.as_str() {
            "${node.class}" => unknown("node class", wanted, of(|node| &node.node_class)),
            "${node.unique.name}" => unknown("client", wanted, of(|node| &node.name)),
            "${node.datacenter}" => unknown("datacenter", wanted, of(|node| &node.datacenter)),
            target => target.strip_prefix("${meta.").and_then(|key| key.strip_suffix('}')).and_then(|key| {
                let keys = nodes.iter().flat_map(|node| node.meta.keys()).map(String::as_str);
                let values = nodes.iter().filter_map(|node| node.meta.get(key)).map(String::as_str);
                unknown("metadata key", key, keys).or_else(|| unknown(&format!("host whose {key} is"), wanted, values))
            }),
        });
    }
    let drivers = || nodes.iter().flat_map(|node| node.attributes.keys()).filter_map(|name| name.strip_prefix("driver."));
    let drivers = || drivers().filter(|name| !name.contains('.'));
    found.extend(group.tasks.iter().filter_map(|task| unknown("host with the driver", &task.driver, drivers())));
    for volume in group.volumes.values().filter(|volume| volume.volume_type == HOST_VOLUME && !volume.per_alloc) {
        found.extend(unknown("volume", &volume.source, nodes.iter().flat_map(|node| node.host_volumes.keys()).map(String::as_str)));
    }
    let networks = group.networks.iter().flat_map(|network| network.ports()).map(|port| &port.host_network);
    for name in networks.filter(|name| !name.contains("${") && nodes.iter().all(|node| host_network::address(node, name).is_none())) {
        found.extend(unknown("host network", name, nodes.iter().flat_map(|node| node.host_networks.keys()).map(String::as_str)));
    }
    let wants_device = group.tasks.iter().flat_map(|task| &task.resources).any(|resources| !resources.devices.is_empty());
    if wants_device && nodes.iter().all(|node| node.node_resources.devices.is_empty()) {
        found.push("no host has a device; for NVIDIA's GPUs, set gpu = true".to_owned());
    }
    found.dedup();
    found
}
