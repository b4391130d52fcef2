//! The network checks of a job submission that depend on the cluster's state.

use crate::request::Cluster;
use floe_model::{
    Job, Node, TaskGroup, container_network,
    host_network::{self, EXPOSED_ADDRESS, NETWORK_PROBLEMS},
    network::{NetworkMode, NetworkResource},
    network_policy::is_private,
    service::ingress::{INGRESS_PORT, claimed_hostnames},
};
use floe_state::State;

/// Maximum number of nodes with network problems that a response names; the rest are only counted.
const MAX_NAMED_NODES: usize = 3;

/// Warns about anything that would make the job's ports or host names unreachable, or would expose them.
pub(crate) fn warnings(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    let state = cluster.state;
    let unserved = claimed_hostnames(job).next().filter(|_| state.nodes().all(|node| !node.attributes.contains_key(INGRESS_PORT)));
    let no_ingress = unserved
        .map(|(host, _)| format!("no node serves {host}: set ingress = true for a host of the inventory, or configure client.ingress"));
    let ingress_warnings = claimed_hostnames(job).next().into_iter().flat_map(|_| (cluster.ingress_warnings)()).take(MAX_NAMED_NODES);
    no_ingress.into_iter().chain(ingress_warnings).chain(broken_bridges(job, state)).chain(exposed_ports(job, state)).collect()
}

/// Warns if a static port without a host network would be reachable on a public address of a node that could receive the job.
fn exposed_ports(job: &Job, state: &State) -> Option<String> {
    let has_default_port = |group: &&TaskGroup| {
        group.networks.iter().flat_map(NetworkResource::ports).any(|port| host_network::is_default(&port.host_network) && !is_private(port))
    };
    let mut groups = job.task_groups.iter().filter(has_default_port).peekable();
    groups.peek()?;
    // In host mode nothing is mapped, so only the advertised address matters.
    let maps_ports = groups.any(|group| !container_network::mapped_ports(group).is_empty());
    let mut exposed = state.nodes().filter_map(|node| {
        let address = node.attributes.get(EXPOSED_ADDRESS)?;
        let applies = node.is_schedulable()
            && floe_scheduler::is_in_datacenter_and_pool(job, node)
            && (maps_ports || host_network::has_public_default(node));
        applies.then_some((node, address))
    });
    let (node, address) = exposed.next()?;
    let others = Some(exposed.count()).filter(|count| *count > 0).map(|count| format!(" (and of {count} more)")).unwrap_or_default();
    Some(format!(
        "the job's ports would answer on the public address {address} of node {:?}{others}: on that node, {}",
        node.name,
        host_network::private_ports_advice(node)
    ))
}

/// Warns about nodes that could receive the job and whose bridge network does not work.
///
/// A firewall problem does not exclude a node from placement: its ports are still reachable from the node itself, which is enough for some
/// jobs.
fn broken_bridges(job: &Job, state: &State) -> Vec<String> {
    if !job.task_groups.iter().any(|group| container_network::namespace_mode(group) == NetworkMode::Bridge) {
        return Vec::new();
    }
    let describe = |node: &Node| {
        let problems = node
            .attributes
            .get(NETWORK_PROBLEMS)
            .filter(|_| node.is_schedulable() && floe_scheduler::is_in_datacenter_and_pool(job, node))?;
        Some(format!("bridge networking does not work on node {:?}: {}", node.name, problems.replace('\n', "; ")))
    };
    let mut all = state.nodes().filter_map(|node| describe(node));
    let mut warnings: Vec<String> = all.by_ref().take(MAX_NAMED_NODES).collect();
    let more = all.count();
    if more > 0 {
        warnings.push(format!("other nodes with network problems: {more}; see floe node status NODE"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
}
