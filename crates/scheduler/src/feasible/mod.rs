//! Feasibility checks: whether a node can run a group regardless of its current load, and if not, why.
//!
//! The checks run in this order: job constraints, drivers, group and task constraints, network, volumes, devices, cores. The first failure
//! is the reported reason.

pub(crate) mod cache;
pub(crate) mod condition;
mod container;
pub(crate) mod target;
pub(crate) mod units;
pub(crate) mod version;
pub(crate) mod volumes;

use crate::{cores::CoreRequests, devices::DeviceRequests};
use cache::{CacheSlot, CheckKey, FeasibilityCache};
use condition::Condition;
use floe_model::{
    Job, Node, TaskGroup,
    ids::{ALL_NODE_POOL, DEFAULT_NODE_POOL},
    network::{NetworkMode, NetworkResource},
    node::{HOST_NAMESPACES, host_paths_attribute, privileged_attribute},
};

/// The node attribute that a client sets to `1` or `true` if it can connect allocations to its bridge.
pub const BRIDGE_ATTRIBUTE: &str = "network.bridge";

/// The node's pool name.
pub(crate) fn pool_of(node: &Node) -> &str {
    if node.node_pool.is_empty() { DEFAULT_NODE_POOL } else { &node.node_pool }
}

/// Whether `node` is in the job's datacenters and node pool.
pub fn is_in_datacenter_and_pool(job: &Job, node: &Node) -> bool {
    covers_datacenter(job, &node.datacenter) && covers_pool(job, pool_of(node))
}

/// Returns a test of whether a node meets the constraints of a canonical job and of at least one of its groups.
pub fn constraint_filter(job: &Job) -> impl Fn(&Node) -> bool {
    let shared: Vec<Condition<'_>> = job.constraints.iter().filter_map(Condition::from_constraint).collect();
    let groups = job.task_groups.iter().map(|group| group.constraints.iter().chain(group.tasks.iter().flat_map(|task| &task.constraints)));
    let groups: Vec<Vec<Condition<'_>>> = groups.map(|list| list.filter_map(Condition::from_constraint).collect()).collect();
    move |node: &Node| shared.iter().all(|c| c.holds(node)) && groups.iter().any(|list| list.iter().all(|c| c.holds(node)))
}

/// Returns a test of whether the group of a canonical job could be placed on a node, whatever that node's status and free capacity are.
pub fn feasibility_filter<'a>(job: &'a Job, group: &'a TaskGroup) -> impl FnMut(&Node) -> bool + 'a {
    let mut cache = FeasibilityCache::new(0);
    let requirements = Requirements::new(job, group, &mut cache);
    move |node: &Node| is_in_datacenter_and_pool(job, node) && requirements.filter_reason(node, None, &mut cache).is_none()
}

/// Whether `job` may use nodes of this datacenter.
pub(crate) fn covers_datacenter(job: &Job, datacenter: &str) -> bool {
    job.datacenters.is_empty() || job.datacenters.iter().any(|pattern| floe_model::matches_glob(pattern, datacenter))
}

/// Whether `job` may use nodes of this pool.
pub(crate) fn covers_pool(job: &Job, pool: &str) -> bool {
    match job.node_pool.as_str() {
        ALL_NODE_POOL => true,
        "" => pool == DEFAULT_NODE_POOL,
        wanted => pool == wanted,
    }
}

/// The compiled requirements of one group. Cached checks are paired with their slot in the feasibility cache.
#[derive(Debug)]
pub(crate) struct Requirements<'a> {
    job: Vec<(Condition<'a>, CacheSlot)>,
    group: Vec<(Condition<'a>, CacheSlot)>,
    drivers: Vec<(&'a str, CacheSlot)>,
    network: Option<(&'a NetworkResource, CacheSlot)>,
    pub(crate) devices: DeviceRequests<'a>,
    pub(crate) cores: CoreRequests<'a>,
    /// The driver of a privileged task.
    privileged_driver: Option<&'a str>,
    /// The driver of a task that mounts host paths.
    host_paths_driver: Option<&'a str>,
    /// Whether a task uses a host namespace.
    host_namespaces: bool,
    container: Vec<container::NodeRequirement<'a>>,
    spec: &'a TaskGroup,
}

impl<'a> Requirements<'a> {
    pub(crate) fn new(job: &'a Job, group: &'a TaskGroup, cache: &mut FeasibilityCache) -> Self {
        let mut conditions = |list: &'a [_]| -> Vec<_> {
            let compiled = list.iter().filter_map(Condition::from_constraint);
            compiled.map(|c| (cache.slot(c.cache_key()), c)).map(|(slot, c)| (c, slot)).collect()
        };
        let job_conditions = conditions(&job.constraints);
        let mut group_conditions = conditions(&group.constraints);
        let mut drivers: Vec<&str> = Vec::new();
        for task in &group.tasks {
            group_conditions.extend(conditions(&task.constraints));
            if !drivers.contains(&task.driver.as_str()) {
                drivers.push(&task.driver);
            }
        }
        let drivers = drivers.into_iter().map(|d| (d, cache.slot(CheckKey::Driver(d.to_owned())))).collect();
        let network = group.network().map(|n| (n, cache.slot(CheckKey::Network(n.mode.clone()))));
        let privileged_driver = group.tasks.iter().find(|t| t.is_privileged()).map(|t| t.driver.as_str());
        let host_paths_driver = group.tasks.iter().find(|t| t.wants_host_paths()).map(|t| t.driver.as_str());
        let host_namespaces = group.tasks.iter().any(|t| t.wants_host_namespaces());
        let (devices, cores) = (DeviceRequests::new(group), CoreRequests::new(group));
        Self {
            job: job_conditions,
            group: group_conditions,
            drivers,
            network,
            devices,
            cores,
            privileged_driver,
            host_paths_driver,
            host_namespaces,
            container: container::requirements(group),
            spec: group,
        }
    }

    /// Why the group cannot run on `node`; `None` if it can. `node_index` is the node's index in the feasibility cache.
    pub(crate) fn filter_reason(&self, node: &Node, node_index: Option<usize>, cache: &mut FeasibilityCache) -> Option<String> {
        if let Some(reason) = first_failed_condition(&self.job, node, node_index, cache) {
            return Some(reason);
        }
        if !self.drivers.iter().all(|(d, slot)| cache.check(*slot, node_index, || has_driver(node, d))) {
            return Some("missing drivers".to_owned());
        }
        if let Some(reason) = first_failed_condition(&self.group, node, node_index, cache) {
            return Some(reason);
        }
        if let Some(reason) = self.container.iter().find_map(|need| need.filter_reason(node)) {
            return Some(reason);
        }
        if let Some((network, _)) = self.network.filter(|(n, slot)| !cache.check(*slot, node_index, || offers_network(n, node))) {
            return Some(format!("missing network mode {:?}", network.mode));
        }
        if let Some(driver) = self.privileged_driver.filter(|d| !node.attributes.get(&privileged_attribute(d)).is_some_and(|v| is_true(v)))
        {
            return Some(format!("missing privileged containers of driver {driver:?} (client.images.privileged)"));
        }
        if self.host_namespaces && !node.attributes.get(HOST_NAMESPACES).is_some_and(|v| is_true(v)) {
            return Some("missing host namespace access (client.host_namespaces)".to_owned());
        }
        // Filter only on an explicit false value, because older clients do not set this attribute.
        if let Some(driver) = self.host_paths_driver.filter(|d| node.attributes.get(&host_paths_attribute(d)).is_some_and(|v| !is_true(v)))
        {
            return Some(format!("missing host path access for driver {driver:?} (client.images.host_paths)"));
        }
        let host_network = crate::host_networks::filter_reason(self.spec, node);
        let devices = || self.devices.filter_reason(node).or_else(|| self.cores.filter_reason(node));
        host_network.or_else(|| volumes::filter_reason(self.spec, node)).or_else(devices).or_else(|| unsupported(self.spec))
    }
}

/// Describes the first condition that does not hold.
fn first_failed_condition(
    list: &[(Condition<'_>, CacheSlot)],
    node: &Node,
    node_index: Option<usize>,
    cache: &mut FeasibilityCache,
) -> Option<String> {
    list.iter().find(|(c, slot)| !cache.check(*slot, node_index, || c.holds(node))).map(|(c, _)| c.to_string())
}

/// Whether the driver is detected and healthy on the node.
fn has_driver(node: &Node, driver: &str) -> bool {
    match node.drivers.get(driver) {
        Some(info) => info.detected && info.healthy,
        None => node.attributes.get(&format!("driver.{driver}")).is_some_and(|v| is_true(v)),
    }
}

fn is_true(value: &str) -> bool {
    matches!(value, "1" | "true")
}

fn offers_network(network: &NetworkResource, node: &Node) -> bool {
    let offers = |mode: &str| node.node_resources.networks.iter().any(|n| n.mode == mode);
    match network.network_mode() {
        NetworkMode::Host | NetworkMode::None => true,
        NetworkMode::Bridge => offers("bridge") || node.attributes.get(BRIDGE_ATTRIBUTE).is_some_and(|v| is_true(v)),
        NetworkMode::Cni(_) | NetworkMode::Unknown(_) => offers(&network.mode),
    }
}

/// Rejects a group that uses an unsupported feature. Registration normally refuses such a job, but a newer server may have accepted it, and
/// it must not be placed with the feature ignored.
fn unsupported(group: &TaskGroup) -> Option<String> {
    let is_unknown = group.volumes.values().any(|v| !["host", "csi"].contains(&v.volume_type.as_str()));
    is_unknown.then(|| "not supported yet: volumes other than host and CSI volumes".to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use floe_model::{
        Task,
        group::Constraint,
        network::Port,
        node::{DriverInfo, HostNetworkInfo, HostVolumeInfo},
        volume::VolumeRequest,
    };

    fn node() -> Node {
        let mut n = Node { datacenter: "dc1".to_owned(), ..Node::default() };
        n.drivers.insert("exec".to_owned(), DriverInfo { detected: true, healthy: true, ..DriverInfo::default() });
        n.attributes.insert("kernel.name".to_owned(), "linux".to_owned());
        n
    }

    fn job() -> Job {
        let task = Task { name: "t".to_owned(), driver: "exec".to_owned(), ..Task::default() };
        let group = TaskGroup { name: "g".to_owned(), tasks: vec![task], ..TaskGroup::default() };
        Job { task_groups: vec![group], ..Job::default() }
    }

    fn filter_reason(job: &Job, node: &Node) -> Option<String> {
        let mut cache = FeasibilityCache::new(1);
        let requirements = Requirements::new(job, &job.task_groups[0], &mut cache);
        let uncached = requirements.filter_reason(node, Some(0), &mut cache);
        assert_eq!(requirements.filter_reason(node, Some(0), &mut cache), uncached, "the cached result matches the computed one");
        uncached
    }

    fn constraint(l: &str, r: &str) -> Constraint {
        Constraint { l_target: l.to_owned(), r_target: r.to_owned(), operand: "=".to_owned() }
    }

    #[test]
    fn globs_match_whole_names() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("*", "dc1", true),
            ("dc1", "dc1", true),
            ("dc1", "dc11", false),
            ("dc*", "dc1", true),
            ("dc*", "edc1", false),
            ("*-eu-*", "a-eu-1", true),
            ("*-eu-*", "a-us-1", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*a", "a", false),
            ("**", "x", true),
        ] {
            assert_eq!(floe_model::matches_glob(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn first_failing_check_is_reported() {
        let mut j = job();
        assert_eq!(filter_reason(&j, &node()), None);
        j.task_groups[0].tasks[0].constraints.push(constraint("${meta.a}", "1"));
        assert_eq!(filter_reason(&j, &node()).unwrap(), "${meta.a} = 1");
        j.task_groups[0].tasks[0].driver = "docker".to_owned();
        assert_eq!(filter_reason(&j, &node()).unwrap(), "missing drivers");
        j.constraints.push(constraint("${attr.kernel.name}", "windows"));
        assert_eq!(filter_reason(&j, &node()).unwrap(), "${attr.kernel.name} = windows");
    }

    #[test]
    fn privileged_containers_require_a_node_that_allows_them() {
        let (mut j, mut n) = (job(), node());
        j.task_groups[0].tasks[0].driver = "docker".to_owned();
        j.task_groups[0].tasks[0].config.insert("privileged".to_owned(), true.into());
        n.attributes.insert("driver.docker".to_owned(), "1".to_owned());
        let reason = "missing privileged containers of driver \"docker\" (client.images.privileged)";
        assert_eq!(filter_reason(&j, &n).unwrap(), reason);
        n.attributes.insert("driver.docker.privileged.enabled".to_owned(), "false".to_owned());
        assert_eq!(filter_reason(&j, &n).unwrap(), reason);
        n.attributes.insert("driver.docker.privileged.enabled".to_owned(), "true".to_owned());
        assert_eq!(filter_reason(&j, &n), None);
        j.task_groups[0].tasks[0].config.insert("volumes".to_owned(), vec!["local/a:/a", "/srv:/b"].into());
        assert_eq!(filter_reason(&j, &n), None, "an older client without the attribute");
        n.attributes.insert("driver.docker.volumes.enabled".to_owned(), "false".to_owned());
        assert_eq!(filter_reason(&j, &n).unwrap(), "missing host path access for driver \"docker\" (client.images.host_paths)");
    }

    #[test]
    fn host_namespaces_require_a_node_that_allows_them() {
        let (mut j, mut n) = (job(), node());
        j.task_groups[0].tasks[0].config.insert("pid_mode".to_owned(), "private".into());
        assert_eq!(filter_reason(&j, &n), None);
        j.task_groups[0].tasks[0].config.insert("pid_mode".to_owned(), "host".into());
        assert_eq!(filter_reason(&j, &n).unwrap(), "missing host namespace access (client.host_namespaces)");
        n.attributes.insert(HOST_NAMESPACES.to_owned(), "true".to_owned());
        assert_eq!(filter_reason(&j, &n), None);
    }

    #[test]
    fn driver_must_be_healthy_or_set_as_an_attribute() {
        let mut n = node();
        n.drivers.get_mut("exec").unwrap().healthy = false;
        assert_eq!(filter_reason(&job(), &n).unwrap(), "missing drivers");
        n.drivers.clear();
        assert_eq!(filter_reason(&job(), &n).unwrap(), "missing drivers");
        n.attributes.insert("driver.exec".to_owned(), "1".to_owned());
        assert_eq!(filter_reason(&job(), &n), None);
    }

    #[test]
    fn node_must_offer_the_network_mode() {
        let mut j = job();
        let mut n = node();
        for (mode, expected) in [("host", None), ("none", None), ("", None), ("bridge", Some("missing network mode \"bridge\""))] {
            j.task_groups[0].networks = vec![NetworkResource { mode: mode.to_owned(), ..NetworkResource::default() }];
            assert_eq!(filter_reason(&j, &n).as_deref(), expected, "{mode}");
        }
        n.attributes.insert(BRIDGE_ATTRIBUTE.to_owned(), "1".to_owned());
        assert_eq!(filter_reason(&j, &n), None);
        j.task_groups[0].networks[0].mode = "cni/mesh".to_owned();
        assert_eq!(filter_reason(&j, &n).unwrap(), "missing CNI network \"mesh\" (no file in client.cni_config_dir defines it)");
        n.node_resources.networks.push(NetworkResource { mode: "cni/mesh".to_owned(), ..NetworkResource::default() });
        assert_eq!(filter_reason(&j, &n), None);
    }

    #[test]
    fn a_host_network_must_have_an_address() {
        let mut j = job();
        let port = Port { label: "p".to_owned(), host_network: "public".to_owned(), ..Port::default() };
        j.task_groups[0].networks = vec![NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() }];
        let mut n = node();
        assert_eq!(filter_reason(&j, &n).unwrap(), "missing host network \"public\" for port \"p\"");
        let info = HostNetworkInfo { name: "public".to_owned(), interface: "eth1".to_owned(), ..HostNetworkInfo::default() };
        n.host_networks.insert("public".to_owned(), info);
        assert!(filter_reason(&j, &n).is_some());
        n.attributes.insert(floe_model::host_network::address_attribute("public"), "203.0.113.1".to_owned());
        assert_eq!(filter_reason(&j, &n), None);
    }

    #[test]
    fn host_volume_must_exist_and_allow_requested_writes() {
        let mut j = job();
        let mut n = node();
        let request = VolumeRequest { volume_type: "host".to_owned(), source: "data".to_owned(), ..VolumeRequest::default() };
        j.task_groups[0].volumes.insert("v".to_owned(), request);
        assert_eq!(filter_reason(&j, &n).unwrap(), "missing host volume \"data\"");
        n.host_volumes.insert("data".to_owned(), HostVolumeInfo { read_only: true, ..HostVolumeInfo::default() });
        assert!(filter_reason(&j, &n).is_some());
        j.task_groups[0].volumes.get_mut("v").unwrap().read_only = true;
        assert_eq!(filter_reason(&j, &n), None);
    }

    #[test]
    fn unsupported_volume_type_is_reported() {
        let mut j = job();
        let request = VolumeRequest { volume_type: "other".to_owned(), ..VolumeRequest::default() };
        j.task_groups[0].volumes.insert("v".to_owned(), request);
        assert_eq!(filter_reason(&j, &node()).unwrap(), "not supported yet: volumes other than host and CSI volumes");
    }
}
