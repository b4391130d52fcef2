//! Chooses a project's node, and compares what the project needs with what that node permits.

use super::{
    running::{Running, jobs_with_prefix, mounted_volumes},
    tasks,
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, ApiError, Rows,
    apps::ComposeNodes,
    route::endpoint,
    types::{NodeListStub, VolumeLocation},
};
use floe_compose::Conversion;
use floe_model::{
    Job, Nanos, Node, NodeStatus, Task,
    app::pinned_node,
    container::{
        compose::{COMPOSE_ATTRIBUTE, Compose, MAX_KILL_TIMEOUT_ATTRIBUTE, PEER_NAMES_ATTRIBUTE},
        config_strings,
        requirements::{self, added_capabilities, allow_caps, required_attributes},
    },
    group::Constraint,
    host_network,
    network::Port,
    node::{HOST_NAMESPACES, SchedulingEligibility, host_paths_attribute, parse_port_list, privileged_attribute},
    service::{ingress::INGRESS_PORT, routes::services},
    task::{DEFAULT_CAPABILITIES, capability_name},
    upload::ARCHITECTURE_ATTRIBUTE,
};
use std::collections::{BTreeMap, BTreeSet};

pub(in crate::commands) fn is_usable(node: &NodeListStub) -> bool {
    node.status.as_str() == "ready" && node.scheduling_eligibility.as_str() == "eligible"
}

fn takes_placements(node: &Node) -> bool {
    node.status == NodeStatus::Ready && node.scheduling_eligibility == SchedulingEligibility::Eligible
}

/// What the servers tell any token that may deploy; `None` if they refuse it, or the namespace does not exist.
async fn compose_nodes(client: &ApiClient) -> Result<Option<ComposeNodes>, ApiError> {
    nodes_for(client, "").await
}

async fn nodes_for(client: &ApiClient, app: &str) -> Result<Option<ComposeNodes>, ApiError> {
    match client.call(endpoint::ComposeNodes, &[("app", app.to_owned())], &()).await {
        Err(ApiError::Refused { status: 403 | 404, .. }) => Ok(None),
        response => Ok(Some(response?.value)),
    }
}

/// The nodes, and the names of those that serve ingress; `None` if the token may not know them.
async fn read_nodes(client: &ApiClient) -> anyhow::Result<Option<(Vec<Node>, Vec<String>)>> {
    let listed = match client.nodes(Rows::default()).await {
        Err(ApiError::Refused { status: 403, .. }) => {
            return Ok(compose_nodes(client).await.context("list the nodes")?.map(|known| (known.nodes, known.ingress_nodes)));
        }
        listed => listed.context("list the nodes")?,
    };
    let mut nodes = Vec::new();
    for stub in listed {
        nodes.push(client.node(stub.id.as_str()).await?);
    }
    let ingress_nodes = nodes.iter().filter(|node| node.attributes.contains_key(INGRESS_PORT)).map(|node| node.name.clone()).collect();
    Ok(Some((nodes, ingress_nodes)))
}

pub(super) struct Target {
    pub(super) name: String,
    pub(super) architecture: String,
    /// `None` if the token may not know the nodes.
    node: Option<Node>,
    ingress_nodes: Vec<String>,
    /// The nodes on which a spread project's services may run. Empty for any other project.
    pool: Vec<Node>,
    /// The networks that the project shares with others, and the nodes of those.
    neighbours: BTreeSet<(String, String)>,
    /// The project's running jobs, for what the token cannot read from the node.
    previous: Vec<Job>,
}

fn networks(job: &Job) -> impl Iterator<Item = String> {
    tasks(job).filter_map(Compose::of).flat_map(|compose| compose.names).filter_map(|name| Some(name.split_once('/')?.0.to_owned()))
}

fn ports(job: &Job) -> impl Iterator<Item = &Port> {
    job.task_groups.iter().flat_map(|group| &group.networks).flat_map(|network| network.ports())
}

/// The existing volumes of the jobs, except for read-only copies of the project's files.
fn data<'a>(jobs: &[Job], running: &'a Running) -> Vec<&'a VolumeLocation> {
    // The copies of a replicated database are on several nodes, and do not tie the project to one.
    let is_local = |job: &&Job| !job.task_groups.iter().any(floe_model::TaskGroup::is_replicated_database);
    let all = || jobs.iter().chain(running.jobs.iter().filter(|old| jobs.iter().any(|job| job.id == old.id))).filter(is_local);
    let mut names: BTreeSet<_> = all().flat_map(mounted_volumes).filter(|name| !name.contains("_path.")).collect();
    names.extend(floe_model::stage::written_volumes(all()).into_iter().map(|volume| volume.name));
    // The volume of a removed replica is used again when the service grows.
    let is_of_replica = |name: &str| {
        name.rsplit_once('.').is_some_and(|(stem, index)| index.parse::<u32>().is_ok() && names.contains(&format!("{stem}.0")))
    };
    running.volumes.iter().filter(|volume| names.contains(&volume.name) || is_of_replica(&volume.name)).collect()
}

/// The node of a new project. One with data goes where the servers would put a job file's, if it has room there.
async fn first_node(client: &ApiClient, nodes: &[Node], jobs: &[Job], app: &str) -> Result<Option<String>, ApiError> {
    let mut advice = ComposeNodes::default();
    if !floe_model::stage::written_volumes(jobs).is_empty() {
        // A new app has no namespace yet.
        advice = match nodes_for(client, app).await? {
            Some(advice) => advice,
            None => nodes_for(&client.in_namespace(floe_model::ids::DEFAULT_NAMESPACE), "").await?.unwrap_or_default(),
        };
    }
    let services = jobs.iter().filter(|job| !job.job_type.is_batch()).flat_map(|job| &job.task_groups);
    let needed: i64 =
        services.flat_map(|group| group.tasks.iter().map(|task| task.resources().memory_mb() * i64::from(group.count()))).sum();
    let rank = |node: &Node| {
        let lacks_room = advice.free_memory_mb.get(&node.name).is_some_and(|free| *free < needed);
        let position = advice.preferred.iter().position(|name| *name == node.name).unwrap_or(usize::MAX);
        // A repeated command must choose what the first one did.
        (
            node.name != advice.planned,
            node.node_pool.as_str() != "default",
            lacks(node, jobs).len(),
            lacks_room,
            position,
            node.name.clone(),
        )
    };
    Ok(nodes.iter().filter(|node| takes_placements(node)).min_by_key(|node| rank(node)).map(|node| node.name.clone()))
}

impl Target {
    /// The node that is named, or that has the project's data, its jobs or its networks, or else the first that suits it best.
    pub(super) async fn choose(client: &ApiClient, draft: &Conversion, jobs: &[Job], running: &Running) -> anyhow::Result<Self> {
        let listed = read_nodes(client).await?;
        let is_listed = listed.is_some();
        let (nodes, ingress_nodes) = listed.unwrap_or_default();
        let neighbours = neighbours(client, jobs, running).await?;
        let mut previous: Vec<Job> = running.jobs.iter().filter(|job| !job.stop).cloned().collect();
        // A migration still names a node that was replaced since its run.
        previous.sort_by_key(Job::runs_once);
        let (current, data) = (previous.iter().find_map(pinned_node), data(jobs, running));
        let of_data = data.iter().map(|volume| volume.node_name.as_str()).max_by_key(|name| Some(*name) == current);
        let mut name = draft.node.clone().or(of_data.or(current).or(neighbours.first().map(|(_, node)| node.as_str())).map(str::to_owned));
        if name.is_none() {
            ensure!(is_listed, "this token may not read nodes: name one with x-floe.node or -node");
            name = first_node(client, &nodes, jobs, &running.app).await?;
        }
        let name = name.context("the cluster has no eligible node")?;
        let reason = match nodes.iter().filter(|node| node.name == name).max_by_key(|node| node.status == NodeStatus::Ready) {
            None => "unknown",
            Some(node) if node.status == NodeStatus::Ready => "ineligible",
            Some(node) => node.status.as_str(),
        };
        let node = nodes.iter().find(|node| takes_placements(node) && node.name == name).cloned();
        ensure!(
            node.is_some() || !is_listed,
            "the project's node {name:?} is {reason}: see floe node status; floe node replace moves the project off a dead one"
        );
        let architecture = match node.as_ref().and_then(|node| node.attributes.get(ARCHITECTURE_ATTRIBUTE)) {
            Some(architecture) => architecture.clone(),
            None => {
                client.call(endpoint::UploadArchitectures, &[], &()).await?.value.into_iter().next().context("the cluster has no node")?
            }
        };
        ensure!(is_listed || !draft.is_spread, "x-floe.spread needs a token that may read nodes");
        let is_in_pool = |other: &Node| draft.is_spread && node.as_ref().is_some_and(|node| node.node_pool == other.node_pool);
        let pool = nodes.into_iter().filter(is_in_pool).collect();
        Ok(Self { name, architecture, node, pool, ingress_nodes, neighbours, previous })
    }

    /// Keeps the job in the node's pool, and one that names no node also on the architecture of its images.
    pub(super) fn set_pool(&self, job: &mut Job) {
        if pinned_node(job).is_none() {
            let l_target = format!("${{attr.{ARCHITECTURE_ATTRIBUTE}}}");
            job.constraints.push(Constraint { l_target, r_target: self.architecture.clone(), operand: "=".to_owned() });
        }
        job.node_pool =
            self.node.as_ref().map(|node| &node.node_pool).or(self.previous.first().map(|old| &old.node_pool)).cloned().unwrap_or_default();
    }

    /// A port on another address would lead around ingress.
    pub(super) fn guards_on_loopback(&self) -> bool {
        match &self.node {
            Some(_) if !self.pool.is_empty() => false,
            Some(node) => {
                self.ingress_nodes == [self.name.as_str()] && (host_network::binds_wildcard(node) || host_network::has_public_default(node))
            }
            None => self
                .previous
                .iter()
                .flat_map(ports)
                .any(|port| port.label.starts_with("ingress_") && !host_network::is_default(&port.host_network)),
        }
    }

    /// If the token may not read nodes, a running project may depend on an emulator.
    pub(super) fn may_emulate(&self) -> bool {
        match &self.node {
            Some(node) => !node.attributes.contains_key(floe_api::node::NATIVE_ONLY_ATTRIBUTE),
            None => !self.previous.is_empty(),
        }
    }

    fn has_open_guarded_port(&self, jobs: &[Job]) -> bool {
        !self.guards_on_loopback()
            && jobs
                .iter()
                .flat_map(services)
                .flat_map(|service| &service.ingress)
                .any(|rules| !rules.allow.is_empty() || !rules.basic_auth.is_empty())
    }

    /// Names the volumes that are on other nodes. The jobs must include those of their images.
    pub(super) fn missing_data(&self, jobs: &[Job], running: &Running, stage: Option<&str>) -> Option<String> {
        let flag = stage.map(|stage| format!(" -stage {stage}")).unwrap_or_default();
        let hint = stage.map(|stage| format!(". To recreate the stage, run floe stage remove {stage}")).unwrap_or_default();
        let (name, data) = (&self.name, data(jobs, running));
        let elsewhere = data.iter().filter(|volume| !data.iter().any(|other| other.name == volume.name && other.node_name == *name));
        let volumes = Vec::from_iter(BTreeSet::from_iter(elsewhere.map(|volume| volume.name.as_str()))).join(" ");
        (!volumes.is_empty()).then(|| {
            format!(
                "the project has data on another node: stop its jobs, and run floe volume move{flag} {volumes} {name}; if that node is lost, run \
                 floe volume restore{flag} -to-node {name} {volumes}; then deploy again{hint}"
            )
        })
    }

    /// Why the jobs must not go to this node.
    pub(super) fn obstacles(&self, jobs: &[Job]) -> Vec<String> {
        let (name, mut all) = (&self.name, Vec::new());
        if let Some(node) = &self.node {
            all.extend(lacks(node, jobs));
            if self.has_open_guarded_port(jobs) && exposes_dynamic_ports(node) {
                all.push(format!(
                    "the port behind a protected route would be public on node {name}: {}",
                    host_network::private_ports_advice(node)
                ));
            }
        }
        all.extend(self.pool.iter().filter_map(|node| self.obstacle_to_spreading(node)));
        all
    }

    /// The services of a spread project, and so its database, listen on ports of their nodes.
    fn obstacle_to_spreading(&self, node: &Node) -> Option<String> {
        let reason = if host_network::has_public_default(node) {
            format!(
                "the services would call each other over the public address of node {}: {}",
                node.name,
                host_network::private_ports_advice(node)
            )
        } else if exposes_dynamic_ports(node) {
            format!("the services' ports would be public on node {}: {}", node.name, host_network::private_ports_advice(node))
        } else if node.name == self.name && !node.attributes.contains_key(PEER_NAMES_ATTRIBUTE) {
            format!("node {} runs an older version, or has no service addresses: see floe node status", node.name)
        } else if host_network::address(node, "").is_some_and(|address| address.contains(':')) {
            format!("node {} has no IPv4 address, which service addresses need", node.name)
        } else {
            return None;
        };
        Some(format!("x-floe.spread: {reason}"))
    }

    fn cut_grace_period(&self, jobs: &[Job]) -> Option<String> {
        let name = &self.name;
        let stated = self.node.as_ref().and_then(|node| Nanos::parse(node.attributes.get(MAX_KILL_TIMEOUT_ATTRIBUTE)?).ok());
        let limit = stated.unwrap_or(floe_compose::MAX_KILL_TIMEOUT);
        let (wanted, task) = jobs.iter().flat_map(tasks).map(|task| (task.kill_timeout(), &task.name)).max()?;
        let verb = if stated.is_some() { "cuts" } else { "may cut" };
        (wanted > limit).then(|| format!(
            "{task}: node {name} {verb} its stop_grace_period to {limit}; add services.floe.settings.client.max_kill_timeout = \"{wanted}\"; \
             to a module in the inventory's hosts.{name}.modules"
        ))
    }

    pub(super) fn warnings(&self, jobs: &[Job]) -> Vec<String> {
        let name = &self.name;
        let apart = self.neighbours.iter().filter(|(_, node)| node != name);
        let mut all: Vec<_> = apart
            .map(|(network, node)| format!("the services of network {network:?} on node {node} cannot be resolved from node {name}"))
            .collect();
        all.extend(self.cut_grace_period(jobs));
        let open: Vec<_> = self.pool.iter().filter(|node| host_network::binds_wildcard(node) && !has_private_ports(node)).collect();
        all.extend(open.first().map(|node| {
            let names = Vec::from_iter(open.iter().map(|node| node.name.as_str()).collect::<BTreeSet<_>>()).join(", ");
            format!("x-floe.spread: the services' ports are open on all addresses of {names}: {}", host_network::private_ports_advice(node))
        }));
        let Some(node) = &self.node else {
            all.push("this token may not read nodes, so the node's permissions and addresses were not checked".to_owned());
            return all;
        };
        if host_network::binds_wildcard(node) {
            all.extend((self.has_open_guarded_port(jobs) && !has_private_ports(node)).then(|| {
                format!(
                    "the port behind a protected route is open on all addresses of node {name}: {}",
                    host_network::private_ports_advice(node)
                )
            }));
        } else if jobs.iter().flat_map(ports).any(|port| port.value > 0 && host_network::is_default(&port.host_network)) {
            let address = host_network::address(node, "").unwrap_or_default();
            all.push(format!("published ports listen only on {address}; x-floe.host_network selects another of the node's host networks"));
        }
        all
    }
}

async fn neighbours(client: &ApiClient, jobs: &[Job], running: &Running) -> Result<BTreeSet<(String, String)>, ApiError> {
    let shared: BTreeSet<_> = jobs.iter().flat_map(networks).filter(|network| !network.starts_with(&format!("{}_", running.app))).collect();
    let others = if shared.is_empty() { Vec::new() } else { jobs_with_prefix(client, "").await? };
    let others = others.iter().filter(|job| !job.stop && job.app() != Some(&running.app));
    Ok(others
        .flat_map(|job| {
            networks(job).filter(|network| shared.contains(network)).filter_map(|network| Some((network, pinned_node(job)?.to_owned())))
        })
        .collect())
}

fn has_private_ports(node: &Node) -> bool {
    node.attributes.contains_key(floe_model::network_policy::PRIVATE_PORTS_ATTRIBUTE)
}

/// Whether the internet reaches the node's dynamic ports.
fn exposes_dynamic_ports(node: &Node) -> bool {
    !has_private_ports(node) && (host_network::has_public_default(node) || node.attributes.contains_key(host_network::EXPOSED_ADDRESS))
}

/// What the node lacks for the jobs, with the lines that grant it.
fn lacks(node: &Node, jobs: &[Job]) -> Vec<String> {
    let (name, mut all) = (&node.name, Vec::new());
    if !node.attributes.contains_key(COMPOSE_ATTRIBUTE) {
        all.push(format!("node {name} runs an older version: upgrade it"));
    }
    if !node.attributes.contains_key("floe.dns_address") && jobs.len() > 1 {
        all.push(format!("node {name} runs no DNS server for the services' names: see client.dns"));
    }
    let reserved = parse_port_list(&node.reserved_resources.networks.reserved_host_ports).unwrap_or_default();
    all.extend(jobs.iter().filter_map(|job| reserved_ports(node, job, &reserved)));
    for (job, port) in jobs.iter().flat_map(|job| ports(job).map(move |port| (&job.id, port))) {
        if host_network::address(node, &port.host_network).is_none() {
            all.push(format!(
                "{job}: node {name} needs the inventory line hosts.{name}.hostNetworks.{}.cidr = \"ADDRESS/32\";",
                port.host_network
            ));
        }
    }
    let mut settings = BTreeMap::<String, BTreeSet<&str>>::new();
    for task in jobs.iter().flat_map(tasks) {
        missing_settings(node, task, jobs).into_iter().for_each(|line| settings.entry(line).or_default().extend([task.name.as_str()]));
    }
    if !settings.is_empty() {
        all.push(format!("node {name} lacks permissions. Add hosts.{name}.modules = [ \"permissions.nix\" ]; to the inventory, with this file, and apply it:"));
        let lines = settings.into_iter().map(|(line, tasks)| format!("    services.floe.{line}; # {}", Vec::from_iter(tasks).join(", ")));
        all.extend(["  {".to_owned()].into_iter().chain(lines).chain(["  }".to_owned()]));
    }
    all.dedup();
    all
}

/// Names the job's ports that the node reserves, with the edit that puts a site behind ingress.
fn reserved_ports(node: &Node, job: &Job, reserved: &[u16]) -> Option<String> {
    let taken: Vec<_> = ports(job).filter(|port| reserved.iter().any(|number| i64::from(*number) == port.value)).collect();
    let lowest = taken.iter().min_by_key(|port| port.value)?;
    let entries = taken.iter().map(|port| format!("\"{}:{}\"", port.value, port.to)).collect::<Vec<_>>().join(" and ");
    let removal = format!(
        "{}: node {} reserves port {}; in services.{}, remove {entries} from ports",
        job.id,
        node.name,
        lowest.value,
        tasks(job).next()?.name
    );
    if !node.attributes.contains_key(INGRESS_PORT) || ![80, 443].contains(&lowest.value) {
        return Some(format!("{removal}, or publish another port; for a site, use x-floe.hostnames"));
    }
    let plain = if lowest.value == 80 { lowest.to } else { 80 };
    Some(format!(
        "{removal}, and add this, with your host names:\n    x-floe: {{ hostnames: [www.example.com], port: {plain} }}\n  \
         Ingress then does HTTPS, so the service must serve plain HTTP on port {plain} without a redirect (in a Caddyfile, put http:// before each site)."
    ))
}

fn missing_settings(node: &Node, task: &Task, jobs: &[Job]) -> Vec<String> {
    let is_required = |name: &str| required_attributes(task).iter().any(|(attribute, _)| *attribute == name);
    let switches = [
        (task.wants_host_paths(), &*host_paths_attribute(&task.driver), "client.images.allowHostPaths = true"),
        (task.is_privileged(), &privileged_attribute(&task.driver), "client.images.allowPrivileged = true"),
        (task.wants_host_namespaces(), HOST_NAMESPACES, "settings.client.host_namespaces = true"),
        (false, requirements::UNCONFINED, "client.images.allowUnconfined = true"),
        (false, requirements::NETWORK_VOLUMES, "client.images.allowNetworkVolumes = true"),
        (false, requirements::NVIDIA_RUNTIME, "client.images.allowRuntimes = [ \"nvidia\" ]"),
    ];
    let missing = switches.iter().filter(|(is_needed, name, _)| {
        (*is_needed || is_required(name)) && node.attributes.get(*name).is_none_or(|value| !["true", "1"].contains(&value.as_str()))
    });
    let mut lines: Vec<String> = missing.map(|(.., line)| (*line).to_owned()).collect();
    let allowed = node.attributes.get(allow_caps(&task.driver).0).map(String::as_str);
    if added_capabilities(task).is_some_and(|request| request.first_denied(allowed).is_some()) {
        // The option replaces the default list.
        let current = allowed.map_or_else(
            || [&DEFAULT_CAPABILITIES[..], &["AUDIT_WRITE", "MKNOD", "NET_BIND_SERVICE"]].concat(),
            |list| list.split_terminator(',').collect(),
        );
        let added = jobs.iter().flat_map(tasks).filter(|task| !task.is_privileged()).flat_map(|task| config_strings(task, "cap_add"));
        let names: BTreeSet<_> =
            current.into_iter().chain(added).map(|name| format!("{:?}", capability_name(name).to_ascii_lowercase())).collect();
        lines.push(format!("client.images.allowCaps = [ {} ]", Vec::from_iter(names).join(" ")));
    }
    lines
}
