//! Warns about tasks that call an agent's HTTP API at an address where it does not listen. Unlike Nomad's, it is on loopback by default.

use crate::{
    mentions,
    request::{Cluster, ServerApi},
};
use floe_model::{
    Job, Node, Task, TaskGroup,
    container_network::is_isolated,
    endpoint::node_address,
    network::NetworkResource,
    node::HTTP_ADDRESS_ATTRIBUTE,
    service::{connect::upstreams, routes::services},
};
use std::{
    cell::LazyCell,
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

const SERVERS: &str = "nomad";
const CLIENTS: &str = "nomad-client";
pub(crate) const USE_TASK_API: &str = "use the task API on the socket ${NOMAD_SECRETS_DIR}/api.sock, with identity { env = true }";

/// How a task addresses the API.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Loopback,
    /// The advertised address of the task's node.
    OwnNode,
    Address(IpAddr),
    /// The service `nomad` in DNS, which never gives a bridged task a loopback address.
    ServersByName,
    /// The service `nomad` in a template or on the catalog routes.
    ListedServers,
    Clients,
}

/// What is known about the agents' listeners.
struct Listeners {
    server: ServerApi,
    /// The advertised addresses of nodes whose API does not listen there.
    closed: BTreeSet<IpAddr>,
    /// Whether the job can expect to run on such a node.
    is_own_closed: bool,
    /// Those of the agents' service names that neither a job nor a real Consul has taken over.
    names: Vec<&'static str>,
}

/// The warnings for a canonical job.
pub(crate) fn warnings(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    let server = (cluster.server_api)();
    let listeners = LazyCell::new(|| Listeners::new(job, cluster, server));
    let forwarding = job.task_groups.iter().filter(|group| may_forward(group, server.port));
    let forwarding: BTreeSet<&str> = forwarding.map(|group| group.name.as_str()).collect();
    mentions::per_task(job, |group, task| {
        let mut targets = targets(task, server.port);
        if forwarding.contains(group.name.as_str()) {
            targets.remove(&Target::Loopback);
        }
        targets.into_iter().find_map(|target| listeners.problem(target, is_isolated(group, task)))
    })
}

/// Whether the group may serve the port on its own loopback, or names it only in a URL for the API socket.
fn may_forward(group: &TaskGroup, port: u16) -> bool {
    let inner_ports = group.networks.iter().flat_map(NetworkResource::ports).flat_map(|port| [port.to, port.value]);
    inner_ports.chain(upstreams(group).map(|upstream| upstream.local_bind_port)).any(|number| number == i64::from(port))
        || group.tasks.iter().flat_map(mentions::lines).any(|line| line.contains("api.sock") || line.contains("NOMAD_UNIX_ADDR"))
}

fn targets(task: &Task, api_port: u16) -> BTreeSet<Target> {
    let hosts = mentions::lines(task).flat_map(mentions::addresses).filter(|(_, port)| *port == api_port);
    let mut listed = [".Port", &format!(":{api_port}")].map(|port| mentions::lookups(task, "service", port)).concat();
    if ["consul_sd_configs", "/v1/metrics"].iter().all(|part| mentions::lines(task).any(|line| line.contains(part))) {
        let is_selection = |line: &&str| line.contains("services") || (line.trim_start().starts_with('-') && !line.contains(':'));
        listed.extend(mentions::lines(task).filter(is_selection).flat_map(mentions::names));
    }
    let listed = listed.into_iter().filter_map(|name| match name.strip_prefix("http.").unwrap_or(name) {
        SERVERS => Some(Target::ListedServers),
        CLIENTS => Some(Target::Clients),
        _ => None,
    });
    hosts.filter_map(|(host, _)| target_of(host)).chain(listed).collect()
}

/// `None` for other hosts, which may belong to another cluster.
fn target_of(host: &str) -> Option<Target> {
    let service = mentions::service_and_domain(host).filter(|(_, domain)| mentions::is_served(domain));
    match (host, service) {
        (_, Some((SERVERS, _))) => Some(Target::ServersByName),
        (_, Some((CLIENTS, _))) => Some(Target::Clients),
        ("localhost" | "127.0.0.1", _) => Some(Target::Loopback),
        ("attr.unique.network.ip-address" | "host.docker.internal", _) => Some(Target::OwnNode),
        _ if host.starts_with("NOMAD_IP_") || host.starts_with("NOMAD_HOST_IP_") => Some(Target::OwnNode),
        _ => host.parse().ok().map(Target::Address),
    }
}

/// The node's advertised address, if its API does not listen there. An older client does not report where it listens.
fn closed_address(node: &Node) -> Option<IpAddr> {
    let api: SocketAddr = node.attributes.get(HTTP_ADDRESS_ATTRIBUTE)?.parse().ok()?;
    node_address(node).parse::<IpAddr>().ok().filter(|advertised| *advertised != api.ip())
}

impl Listeners {
    fn new(job: &Job, cluster: &Cluster<'_>, server: ServerApi) -> Self {
        let state = cluster.state;
        let own: BTreeSet<bool> = mentions::nodes(job, state).map(|node| closed_address(node).is_some()).collect();
        // A constraint may keep the job on the nodes that do listen.
        let is_constrained = !job.constraints.is_empty()
            || job.task_groups.iter().any(|group| !group.constraints.is_empty())
            || job.has_task(|task| !task.constraints.is_empty());
        let is_taken = |name: &str| {
            mentions::has_consul(job, state) || mentions::is_registered(job, state, name) || services(job).any(|own| own.name == name)
        };
        let ready = state.nodes().filter(|node| node.status != floe_model::NodeStatus::Down);
        Self {
            server,
            closed: ready.filter_map(|node| closed_address(node)).collect(),
            is_own_closed: own.contains(&true) && !(is_constrained && own.contains(&false)),
            names: [SERVERS, CLIENTS].into_iter().filter(|name| !is_taken(name)).collect(),
        }
    }

    fn problem(&self, target: Target, is_isolated: bool) -> Option<String> {
        let ServerApi { is_remote, is_listed_on_loopback, .. } = self.server;
        let closed = |place: &str, agents: &str| {
            format!(
                "it seems to call the HTTP API at {place}, where it does not listen; {USE_TASK_API}, or set addresses.http on {agents} and use HTTPS"
            )
        };
        let loopback = |place: &str| {
            format!("it seems to call the HTTP API at {place}, which is not the node's in the task's own network; {USE_TASK_API}")
        };
        match target {
            Target::Loopback => is_isolated.then(|| loopback("a loopback address")),
            Target::OwnNode => self.is_own_closed.then(|| closed("its node's address", "the job's nodes")),
            Target::Address(ip) => self.closed.contains(&ip).then(|| closed(&ip.to_string(), "that node")),
            Target::Clients => (self.names.contains(&CLIENTS) && !self.closed.is_empty())
                .then(|| closed("the addresses of the service \"nomad-client\"", "all nodes")),
            _ if !self.names.contains(&SERVERS) || (is_listed_on_loopback && !is_isolated) => None,
            Target::ListedServers if is_listed_on_loopback => Some(loopback("the loopback address of the service \"nomad\"")),
            Target::ListedServers | Target::ServersByName => {
                (!is_remote).then(|| closed("the addresses of the service \"nomad\"", "the servers"))
            }
        }
    }
}
