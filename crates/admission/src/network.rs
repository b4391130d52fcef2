//! The network checks of a job submission that depend on the cluster's state.

use crate::request::Cluster;
use floe_model::{
    Job, Node, TaskGroup,
    container::network_volume::{NETWORK_VOLUMES_SINCE, network_mounts},
    container_network,
    host_network::{self, EXPOSED_ADDRESS, HOST_NETWORKS_SINCE, NETWORK_PROBLEMS},
    network::{NetworkMode, NetworkResource},
    service::ingress::{INGRESS_PORT, claimed_hostnames},
};
use floe_state::State;

/// Maximum number of nodes with network problems that a response names; the rest are only counted.
const MAX_NAMED_NODES: usize = 3;

/// Applies the default network mode to containers. Returns warnings.
///
/// While older servers remain, a job must mean the same on all of them, and an older leader would misplace groups with named host networks
/// or individually bridged tasks. Until all are upgraded, the default is not applied and those features are rejected.
pub(crate) fn apply_and_check(job: &mut Job, stored: Option<&Job>, cluster_version: u32) -> Result<Vec<String>, String> {
    // Version 0 is a new cluster before its first command.
    let mounts_share = job.task_groups.iter().flat_map(|group| &group.tasks).find(|task| network_mounts(task).next().is_some());
    if let Some(task) = mounts_share.filter(|_| (1..NETWORK_VOLUMES_SINCE).contains(&cluster_version)) {
        return Err(format!(
            "task {:?}: a network volume needs cluster version {NETWORK_VOLUMES_SINCE}; upgrade all servers first",
            task.name
        ));
    }
    if cluster_version == 0 || cluster_version >= HOST_NETWORKS_SINCE {
        return Ok(container_network::apply_default(job, stored));
    }
    let needs = format!("needs cluster version {HOST_NETWORKS_SINCE}; upgrade all servers first");
    let mut canonical = job.clone();
    floe_model::canonical::canonicalize(&mut canonical);
    for group in &canonical.task_groups {
        let mut ports = group.networks.iter().flat_map(NetworkResource::ports);
        if let Some(port) = ports.find(|port| !host_network::is_default(&port.host_network)) {
            return Err(format!("group {:?} -> port {:?}: host_network {needs}", group.name, port.label));
        }
        let cni = container_network::cni_networks(group).first().map(|_| "a CNI network");
        let service_feature = floe_model::service::requirements::version_13_feature(group);
        if let Some(feature) = cni.or(service_feature).or_else(|| floe_model::container::requirements::version_13_feature(group)) {
            return Err(format!("group {:?}: {feature} {needs}", group.name));
        }
        if container_network::has_bridged_tasks(group) {
            return Err(format!("group {:?}: network_mode \"bridge\" outside a bridge-mode group {needs}", group.name));
        }
    }
    let mut upgraded = job.clone();
    container_network::apply_default(&mut upgraded, stored);
    if let Some(feature) = upgraded.task_groups.iter().find_map(floe_model::container::requirements::version_13_feature) {
        return Err(format!("{feature} {needs}"));
    }
    let warning = "not all servers are upgraded, so containers without a network mode use the node's network and will keep it; \
                   set the group's network mode to \"bridge\" to isolate them";
    Ok(container_network::relies_on_default(job).then(|| warning.to_owned()).into_iter().collect())
}

/// Warns about anything that would make the job's ports or host names unreachable, or would expose them.
pub(crate) fn warnings(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    let state = cluster.state;
    let unserved = claimed_hostnames(job).next().filter(|_| state.nodes().all(|node| !node.attributes.contains_key(INGRESS_PORT)));
    let no_ingress = unserved
        .map(|(host, _)| format!("no node serves {host}: set ingress = true for a host of the inventory, or configure client.ingress"));
    let ingress_warnings = claimed_hostnames(job).next().into_iter().flat_map(|_| (cluster.ingress_warnings)()).take(MAX_NAMED_NODES);
    no_ingress.into_iter().chain(ingress_warnings).chain(broken_bridges(job, state)).chain(exposed_ports(job, state)).collect()
}

/// Warns if a port without a host network would be reachable on a public address of a node that could receive the job.
fn exposed_ports(job: &Job, state: &State) -> Option<String> {
    let has_default_port = |group: &&TaskGroup| {
        group.networks.iter().flat_map(NetworkResource::ports).any(|port| host_network::is_default(&port.host_network))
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
    use super::*;
    use serde_json::{Value, json};

    /// Returns whether admission changed the job, and the number of warnings.
    fn admit_at_version(group: &Value, version: u32) -> Result<(bool, usize), String> {
        let before: Job = floe_model::wire::from_value(json!({"TaskGroups": [group]})).unwrap().value;
        let mut job = before.clone();
        apply_and_check(&mut job, None, version).map(|warnings| (job != before, warnings.len()))
    }

    #[test]
    fn network_volumes_wait_for_all_servers() {
        let options = json!({"driver_config": {"options": {"type": "nfs", "device": "nas.test:/films"}}});
        let group = json!({"Tasks": [{"Driver": "docker", "Config": {"mount": [{"source": "films", "volume_options": options}]}}]});
        assert!(admit_at_version(&group, NETWORK_VOLUMES_SINCE - 1).unwrap_err().contains("upgrade all servers"));
        assert!(admit_at_version(&group, NETWORK_VOLUMES_SINCE).is_ok());
    }

    #[test]
    fn new_network_behaviour_waits_for_all_servers() {
        let plain = json!({"Tasks": [{"Driver": "docker"}]});
        let versions = [12, 13, State::default().cluster_version()];
        assert_eq!(versions.map(|version| admit_at_version(&plain, version).unwrap()), [(false, 1), (true, 0), (true, 0)]);
        for group in [
            json!({"Tasks": [{"Driver": "docker", "Config": {"network_mode": "bridge"}}, {"Driver": "exec"}]}),
            json!({"Networks": [{"DynamicPorts": [{"Label": "a", "HostNetwork": "public"}]}]}),
            json!({"Networks": [{"Mode": "bridge", "DynamicPorts": [{"Label": "a", "Protocol": "udp"}]}]}),
            json!({"Networks": [{"Mode": "cni/lan"}]}),
            json!({"Services": [{"Provider": "consul"}]}),
            json!({"Services": [{"Hostnames": ["a.test"]}]}),
            json!({"Services": [{"Connect": {"SidecarService": {}}}]}),
            json!({"Services": [{"OnUpdate": "ignore", "Checks": [{"Type": "tcp"}]}]}),
            json!({"Tasks": [{"Driver": "oci", "Config": {"tty": true}}]}),
        ] {
            assert!(admit_at_version(&group, 12).unwrap_err().contains("upgrade all servers"));
            assert_eq!(admit_at_version(&group, 13), Ok((false, 0)));
        }
    }
}
