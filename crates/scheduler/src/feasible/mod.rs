//! Feasibility checks: whether a node can run a group regardless of its current load, and if not, why.
//!
//! The checks run in this order: job constraints, drivers, group and task constraints, network, volumes, devices, cores. The first failure
//! is the reported reason.

pub(crate) mod condition;
mod container;
pub(crate) mod facts;
pub(crate) mod target;
pub(crate) mod units;
pub(crate) mod version;
pub(crate) mod volumes;

use crate::{cores::Cores, devices::Asks};
use condition::Condition;
use facts::{Facts, Place, Question};
use floe_model::{
    Job, Node, TaskGroup,
    ids::{ALL_NODE_POOL, DEFAULT_NODE_POOL},
    network::{NetworkMode, NetworkResource},
    node::{HOST_NAMESPACES, ON_FIRST_RENDER, RUNS_SCRIPTS, allows_host_paths, allows_privileged},
    service::{Service, ServiceCheck},
    task::ChangeMode,
};

/// The node attribute that a client sets to `1` or `true` if it can connect allocations to its bridge.
pub const BRIDGE_ATTRIBUTE: &str = "network.bridge";

/// The node's pool name.
pub(crate) fn pool_of(node: &Node) -> &str {
    if node.node_pool.is_empty() { DEFAULT_NODE_POOL } else { &node.node_pool }
}

/// Whether `node` is in the job's datacenters and node pool.
pub fn covers_node(job: &Job, node: &Node) -> bool {
    covers_datacenter(job, &node.datacenter) && covers_pool(job, pool_of(node))
}

/// Whether `job` may use nodes of this datacenter.
pub(crate) fn covers_datacenter(job: &Job, datacenter: &str) -> bool {
    job.datacenters.is_empty() || job.datacenters.iter().any(|pattern| glob(pattern, datacenter))
}

/// Whether `job` may use nodes of this pool.
pub(crate) fn covers_pool(job: &Job, pool: &str) -> bool {
    match job.node_pool.as_str() {
        ALL_NODE_POOL => true,
        "" => pool == DEFAULT_NODE_POOL,
        wanted => pool == wanted,
    }
}

/// Matches `text` against a pattern in which `*` matches any sequence of characters. At worst linear in the product of the lengths.
pub(crate) fn glob(pattern: &str, text: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(head) else { return false };
    let mut pieces: Vec<&str> = rest.split('*').collect();
    let tail = pieces.pop().unwrap_or_default();
    for piece in pieces {
        let Some(at) = text.find(piece) else { return false };
        text = text.get(at + piece.len()..).unwrap_or_default();
    }
    text.ends_with(tail)
}

/// The compiled requirements of one group. Cached checks are paired with their slot in the feasibility cache.
#[derive(Debug)]
pub(crate) struct Requirements<'a> {
    job: Vec<(Condition<'a>, Place)>,
    group: Vec<(Condition<'a>, Place)>,
    drivers: Vec<(&'a str, Place)>,
    network: Option<(&'a NetworkResource, Place)>,
    pub(crate) devices: Asks<'a>,
    pub(crate) cores: Cores<'a>,
    /// The minimum script support that the node must advertise, if a template runs a change script.
    scripts: Option<&'static str>,
    /// The driver of a privileged task.
    privileged: Option<&'a str>,
    /// The driver of a task that mounts host paths.
    host_paths: Option<&'a str>,
    /// Whether a task uses a host namespace.
    host_namespaces: bool,
    /// Whether the group uses a feature that clients ignore if they predate the host namespaces attribute.
    newer: bool,
    is_child: bool,
    container: Vec<container::Need<'a>>,
    spec: &'a TaskGroup,
}

impl<'a> Requirements<'a> {
    pub(crate) fn new(job: &'a Job, group: &'a TaskGroup, facts: &mut Facts) -> Self {
        let mut conditions = |list: &'a [_]| -> Vec<_> {
            let compiled = list.iter().filter_map(Condition::of_constraint);
            compiled.map(|c| (facts.place(c.question()), c)).map(|(place, c)| (c, place)).collect()
        };
        let of_job = conditions(&job.constraints);
        let mut of_group = conditions(&group.constraints);
        let mut drivers: Vec<&str> = Vec::new();
        for task in &group.tasks {
            of_group.extend(conditions(&task.constraints));
            if !drivers.contains(&task.driver.as_str()) {
                drivers.push(&task.driver);
            }
        }
        let drivers = drivers.into_iter().map(|d| (d, facts.place(Question::Driver(d.to_owned())))).collect();
        let network = group.network().map(|n| (n, facts.place(Question::Network(n.mode.clone()))));
        let with_script = group.tasks.iter().flat_map(|t| &t.templates).filter(|t| t.change_mode == Some(ChangeMode::Script));
        let scripts = with_script.map(|t| if t.script_at_start().is_some() { ON_FIRST_RENDER } else { "1" }).max();
        let privileged = group.tasks.iter().find(|t| t.is_privileged()).map(|t| t.driver.as_str());
        let host_paths = group.tasks.iter().find(|t| t.wants_host_paths()).map(|t| t.driver.as_str());
        let host_namespaces = group.tasks.iter().any(|t| t.wants_host_namespaces());
        let more_secrets = group.tasks.iter().any(|t| t.resources().secrets_mb.is_some_and(|mb| mb > 0));
        let newer = more_secrets || group.services.iter().any(restarts_all);
        let (devices, cores) = (Asks::new(group), Cores::new(group));
        Self {
            job: of_job,
            group: of_group,
            drivers,
            network,
            devices,
            cores,
            scripts,
            privileged,
            host_paths,
            host_namespaces,
            newer,
            is_child: !job.parent_id.is_empty(),
            container: container::of(group),
            spec: group,
        }
    }

    /// Why the group cannot run on `node`; `None` if it can. `node_index` is the node's index in the feasibility cache.
    pub(crate) fn obstacle(&self, node: &Node, seat: Option<usize>, facts: &mut Facts) -> Option<String> {
        if let Some(why) = failing(&self.job, node, seat, facts) {
            return Some(why);
        }
        if !self.drivers.iter().all(|(d, place)| facts.ask(*place, seat, || has_driver(node, d))) {
            return Some("missing drivers".to_owned());
        }
        if let Some(why) = failing(&self.group, node, seat, facts) {
            return Some(why);
        }
        if let Some(why) = self.container.iter().find_map(|need| need.obstacle(node)) {
            return Some(why);
        }
        if let Some((network, _)) = self.network.filter(|(n, place)| !facts.ask(*place, seat, || offers_network(n, node))) {
            return Some(format!("missing network mode {:?}", network.mode));
        }
        if self.scripts.is_some_and(|wanted| node.attributes.get(RUNS_SCRIPTS).is_none_or(|has| has.as_str() < wanted)) {
            return Some("missing change_script support (needs a newer floe)".to_owned());
        }
        if let Some(driver) = self.privileged.filter(|d| !node.attributes.get(&allows_privileged(d)).is_some_and(|v| is_true(v))) {
            return Some(format!("missing privileged containers of driver {driver:?} (client.images.privileged)"));
        }
        if self.host_namespaces && !node.attributes.get(HOST_NAMESPACES).is_some_and(|v| is_true(v)) {
            return Some("missing host namespace access (client.host_namespaces)".to_owned());
        }
        if self.newer && !node.attributes.contains_key(HOST_NAMESPACES) {
            return Some("missing support for resources.secrets or group-level check_restart (needs a newer floe)".to_owned());
        }
        if self.is_child && !node.attributes.contains_key(floe_model::child_job::CHILD_JOBS_ATTRIBUTE) {
            return Some("missing support for periodic and dispatched jobs (needs a newer floe)".to_owned());
        }
        // Older clients do not set this attribute.
        if let Some(driver) = self.host_paths.filter(|d| node.attributes.get(&allows_host_paths(d)).is_some_and(|v| !is_true(v))) {
            return Some(format!("missing host path access for driver {driver:?} (client.images.host_paths)"));
        }
        let host_network = crate::host_networks::obstacle(self.spec, node);
        let devices = || self.devices.obstacle(node).or_else(|| self.cores.obstacle(node));
        host_network.or_else(|| volumes::obstacle(self.spec, node)).or_else(devices).or_else(|| unsupported(self.spec))
    }
}

/// Whether a check of the service restarts all main tasks of its group.
fn restarts_all(service: &Service) -> bool {
    let names_none = |check: &ServiceCheck| check.task_name.is_empty() && service.task_name.is_empty();
    service.checks.iter().any(|check| names_none(check) && check.check_restart.as_ref().is_some_and(|restart| restart.limit > 0))
}

/// Describes the first condition that does not hold.
fn failing(list: &[(Condition<'_>, Place)], node: &Node, seat: Option<usize>, facts: &mut Facts) -> Option<String> {
    list.iter().find(|(c, place)| !facts.ask(*place, seat, || c.holds(node))).map(|(c, _)| c.to_string())
}

/// Whether the driver is detected and healthy on the node.
fn has_driver(node: &Node, driver: &str) -> bool {
    match node.drivers.get(driver) {
        Some(info) => info.detected && info.healthy,
        None => node.attributes.get(&format!("driver.{driver}")).is_some_and(|v| is_true(v)),
    }
}

fn is_true(word: &str) -> bool {
    matches!(word, "1" | "true")
}

fn offers_network(network: &NetworkResource, node: &Node) -> bool {
    let offers = |mode: &str| node.node_resources.networks.iter().any(|n| n.mode == mode);
    match network.network_mode() {
        NetworkMode::Host | NetworkMode::None => true,
        NetworkMode::Bridge => offers("bridge") || node.attributes.get(BRIDGE_ATTRIBUTE).is_some_and(|v| is_true(v)),
        NetworkMode::Cni(_) | NetworkMode::Unknown(_) => offers(&network.mode),
    }
}

/// Filters groups that use unsupported features. Registration refuses such jobs; this keeps one accepted by a newer server from being
/// placed with the feature ignored.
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
        task::{ChangeScript, Template},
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

    fn obstacle(job: &Job, node: &Node) -> Option<String> {
        let mut facts = Facts::new(1);
        let requirements = Requirements::new(job, &job.task_groups[0], &mut facts);
        let looked_up = requirements.obstacle(node, Some(0), &mut facts);
        assert_eq!(requirements.obstacle(node, Some(0), &mut facts), looked_up, "what is remembered is what was looked up");
        looked_up
    }

    fn constraint(l: &str, r: &str) -> Constraint {
        Constraint { l_target: l.to_owned(), r_target: r.to_owned(), operand: "=".to_owned() }
    }

    #[test]
    fn globs_match_whole_names() {
        for (pattern, text, wanted) in [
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
            assert_eq!(glob(pattern, text), wanted, "{pattern} {text}");
        }
    }

    #[test]
    fn the_first_failing_check_is_named() {
        let mut j = job();
        assert_eq!(obstacle(&j, &node()), None);
        j.task_groups[0].tasks[0].constraints.push(constraint("${meta.a}", "1"));
        assert_eq!(obstacle(&j, &node()).unwrap(), "${meta.a} = 1");
        j.task_groups[0].tasks[0].driver = "docker".to_owned();
        assert_eq!(obstacle(&j, &node()).unwrap(), "missing drivers");
        j.constraints.push(constraint("${attr.kernel.name}", "windows"));
        assert_eq!(obstacle(&j, &node()).unwrap(), "${attr.kernel.name} = windows");
    }

    #[test]
    fn a_client_that_would_pass_over_a_script_gets_no_task_with_one() {
        let mut j = job();
        j.task_groups[0].tasks[0].templates = vec![Template { change_mode: Some(ChangeMode::Script), ..Template::default() }];
        let mut n = node();
        assert_eq!(obstacle(&j, &n).unwrap(), "missing change_script support (needs a newer floe)");
        n.attributes.insert(RUNS_SCRIPTS.to_owned(), "1".to_owned());
        assert_eq!(obstacle(&j, &n), None);
        let at_start = ChangeScript { run_on_first_render: Some(true), ..ChangeScript::default() };
        j.task_groups[0].tasks[0].templates[0].change_script = Some(at_start);
        assert_eq!(obstacle(&j, &n).unwrap(), "missing change_script support (needs a newer floe)");
        n.attributes.insert(RUNS_SCRIPTS.to_owned(), ON_FIRST_RENDER.to_owned());
        assert_eq!(obstacle(&j, &n), None);
    }

    #[test]
    fn privileged_containers_are_for_nodes_that_allow_them() {
        let (mut j, mut n) = (job(), node());
        j.task_groups[0].tasks[0].driver = "docker".to_owned();
        j.task_groups[0].tasks[0].config.insert("privileged".to_owned(), true.into());
        n.attributes.insert("driver.docker".to_owned(), "1".to_owned());
        let why = "missing privileged containers of driver \"docker\" (client.images.privileged)";
        assert_eq!(obstacle(&j, &n).unwrap(), why);
        n.attributes.insert("driver.docker.privileged.enabled".to_owned(), "false".to_owned());
        assert_eq!(obstacle(&j, &n).unwrap(), why);
        n.attributes.insert("driver.docker.privileged.enabled".to_owned(), "true".to_owned());
        assert_eq!(obstacle(&j, &n), None);
        j.task_groups[0].tasks[0].config.insert("volumes".to_owned(), vec!["local/a:/a", "/srv:/b"].into());
        assert_eq!(obstacle(&j, &n), None, "a client that does not say it");
        n.attributes.insert("driver.docker.volumes.enabled".to_owned(), "false".to_owned());
        assert_eq!(obstacle(&j, &n).unwrap(), "missing host path access for driver \"docker\" (client.images.host_paths)");
    }

    #[test]
    fn tasks_share_namespaces_only_with_nodes_that_allow_it() {
        let (mut j, mut n) = (job(), node());
        j.task_groups[0].tasks[0].config.insert("pid_mode".to_owned(), "private".into());
        assert_eq!(obstacle(&j, &n), None);
        j.task_groups[0].tasks[0].config.insert("pid_mode".to_owned(), "host".into());
        assert_eq!(obstacle(&j, &n).unwrap(), "missing host namespace access (client.host_namespaces)");
        n.attributes.insert(HOST_NAMESPACES.to_owned(), "true".to_owned());
        assert_eq!(obstacle(&j, &n), None);
    }

    #[test]
    fn a_driver_counts_when_it_works_and_an_attribute_stands_in_for_it() {
        let mut n = node();
        n.drivers.get_mut("exec").unwrap().healthy = false;
        assert_eq!(obstacle(&job(), &n).unwrap(), "missing drivers");
        n.drivers.clear();
        assert_eq!(obstacle(&job(), &n).unwrap(), "missing drivers");
        n.attributes.insert("driver.exec".to_owned(), "1".to_owned());
        assert_eq!(obstacle(&job(), &n), None);
    }

    #[test]
    fn a_network_mode_must_be_there() {
        let mut j = job();
        let mut n = node();
        for (mode, wanted) in [("host", None), ("none", None), ("", None), ("bridge", Some("missing network mode \"bridge\""))] {
            j.task_groups[0].networks = vec![NetworkResource { mode: mode.to_owned(), ..NetworkResource::default() }];
            assert_eq!(obstacle(&j, &n).as_deref(), wanted, "{mode}");
        }
        n.attributes.insert(BRIDGE_ATTRIBUTE.to_owned(), "1".to_owned());
        assert_eq!(obstacle(&j, &n), None);
        j.task_groups[0].networks[0].mode = "cni/mesh".to_owned();
        assert_eq!(obstacle(&j, &n).unwrap(), "missing CNI network \"mesh\" (no file in client.cni_config_dir defines it)");
        n.node_resources.networks.push(NetworkResource { mode: "cni/mesh".to_owned(), ..NetworkResource::default() });
        assert_eq!(obstacle(&j, &n), None);
    }

    #[test]
    fn a_host_network_must_have_an_address() {
        let mut j = job();
        let port = Port { label: "p".to_owned(), host_network: "public".to_owned(), ..Port::default() };
        j.task_groups[0].networks = vec![NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() }];
        let mut n = node();
        assert_eq!(obstacle(&j, &n).unwrap(), "missing host network \"public\" for port \"p\"");
        let info = HostNetworkInfo { name: "public".to_owned(), interface: "eth1".to_owned(), ..HostNetworkInfo::default() };
        n.host_networks.insert("public".to_owned(), info);
        assert!(obstacle(&j, &n).is_some());
        n.attributes.insert(floe_model::host_network::address_attribute("public"), "203.0.113.1".to_owned());
        assert_eq!(obstacle(&j, &n), None);
    }

    #[test]
    fn a_host_volume_must_be_there_and_writable_where_it_is_written() {
        let mut j = job();
        let mut n = node();
        let request = VolumeRequest { volume_type: "host".to_owned(), source: "data".to_owned(), ..VolumeRequest::default() };
        j.task_groups[0].volumes.insert("v".to_owned(), request);
        assert_eq!(obstacle(&j, &n).unwrap(), "missing host volume \"data\"");
        n.host_volumes.insert("data".to_owned(), HostVolumeInfo { read_only: true, ..HostVolumeInfo::default() });
        assert!(obstacle(&j, &n).is_some());
        j.task_groups[0].volumes.get_mut("v").unwrap().read_only = true;
        assert_eq!(obstacle(&j, &n), None);
    }

    #[test]
    fn what_is_not_placed_yet_is_said() {
        let mut j = job();
        let request = VolumeRequest { volume_type: "other".to_owned(), ..VolumeRequest::default() };
        j.task_groups[0].volumes.insert("v".to_owned(), request);
        assert_eq!(obstacle(&j, &node()).unwrap(), "not supported yet: volumes other than host and CSI volumes");
    }
}
