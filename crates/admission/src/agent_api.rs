//! Warns about tasks that call an agent's HTTP API where it does not answer. Unlike Nomad's, it is on loopback by default, and
//! requires HTTPS elsewhere.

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
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

const SERVERS: &str = "nomad";
const CLIENTS: &str = "nomad-client";
/// A node's DNS server listens on the gateway address of its bridge.
const GATEWAY_ATTRIBUTE: &str = "floe.dns_address";
pub(crate) const USE_TASK_API: &str = "use the task API on the socket ${NOMAD_SECRETS_DIR}/api.sock, with identity { env = true }";

/// How a task addresses the API.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target<'a> {
    Loopback,
    /// The advertised address of the task's node.
    OwnNode,
    /// Any other name or address, which may belong to another cluster.
    Host(&'a str),
    /// The service `nomad` in DNS, which never gives a bridged task a loopback address.
    ServersByName,
    /// The service `nomad` in a template or on the catalog routes.
    ListedServers,
    ClientsByName,
    ListedClients,
}

/// What is known about the agents' listeners.
struct Listeners {
    server: ServerApi,
    /// Whether the API listens at each node's name and advertised address.
    hosts: BTreeMap<String, bool>,
    gateways: BTreeSet<String>,
    /// Whether it listens on the nodes where the job can expect to run, if that is known.
    is_own_open: Option<bool>,
    /// Those of the agents' service names that no job has taken over.
    names: Vec<&'static str>,
    /// Whether templates may get these services from a real Consul.
    has_consul: bool,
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
        let plain = plain_http_targets(task, server.port);
        targets.into_iter().find_map(|target| listeners.problem(target, is_isolated(group, task), plain.contains(&target)))
    })
}

/// Whether the group may serve the port on its own loopback, or names it only in a URL for the API socket.
fn may_forward(group: &TaskGroup, port: u16) -> bool {
    let inner_ports = group.networks.iter().flat_map(NetworkResource::ports).flat_map(|port| [port.to, port.value]);
    inner_ports.chain(upstreams(group).map(|upstream| upstream.local_bind_port)).any(|number| number == i64::from(port))
        || group.tasks.iter().flat_map(mentions::lines).any(|line| line.contains("api.sock") || line.contains("NOMAD_UNIX_ADDR"))
}

fn targets(task: &Task, api_port: u16) -> BTreeSet<Target<'_>> {
    let hosts = mentions::lines(task).flat_map(mentions::addresses).filter(|(_, port)| *port == api_port);
    let mut listed = [".Port", &format!(":{api_port}")].map(|port| mentions::lookups(task, "service", port)).concat();
    if ["consul_sd_configs", "/v1/metrics"].iter().all(|part| mentions::lines(task).any(|line| line.contains(part))) {
        let is_selection = |line: &&str| line.contains("services") || (line.trim_start().starts_with('-') && !line.contains(':'));
        listed.extend(mentions::lines(task).filter(is_selection).flat_map(mentions::names));
    }
    hosts.map(|(host, _)| target_of(host)).chain(listed.into_iter().filter_map(listed_target)).collect()
}

fn plain_http_targets(task: &Task, api_port: u16) -> BTreeSet<Target<'_>> {
    let hosts = mentions::lines(task).flat_map(mentions::plain_http_addresses).filter(|(_, port)| *port == api_port);
    let listed = mentions::lookups(task, "service", "http://{{");
    hosts.map(|(host, _)| target_of(host)).chain(listed.into_iter().filter_map(listed_target)).collect()
}

fn listed_target(query: &str) -> Option<Target<'_>> {
    match query.strip_prefix("http.").unwrap_or(query) {
        SERVERS => Some(Target::ListedServers),
        CLIENTS => Some(Target::ListedClients),
        _ => None,
    }
}

fn target_of(host: &str) -> Target<'_> {
    let service = mentions::service_and_domain(host).filter(|(_, domain)| mentions::is_served(domain));
    match (host, service) {
        (_, Some((SERVERS, _))) => Target::ServersByName,
        (_, Some((CLIENTS, _))) => Target::ClientsByName,
        ("localhost" | "127.0.0.1", _) => Target::Loopback,
        ("attr.unique.network.ip-address" | "attr.unique.hostname" | "node.unique.name" | "host.docker.internal", _) => Target::OwnNode,
        _ if host.starts_with("NOMAD_IP_") || host.starts_with("NOMAD_HOST_IP_") => Target::OwnNode,
        _ => Target::Host(host),
    }
}

/// Whether the node's API listens on its advertised address. An older client does not report where it listens.
fn is_open(node: &Node) -> Option<bool> {
    let api: SocketAddr = node.attributes.get(HTTP_ADDRESS_ATTRIBUTE)?.parse().ok()?;
    let advertised: IpAddr = node_address(node).parse().ok()?;
    // A node that advertises loopback says nothing about calls from other networks.
    (!advertised.is_loopback()).then_some(advertised == api.ip())
}

impl Listeners {
    fn new(job: &Job, cluster: &Cluster<'_>, server: ServerApi) -> Self {
        let state = cluster.state;
        let is_allowed = floe_scheduler::constraint_filter(job);
        let own: BTreeSet<bool> = mentions::nodes(job, state).filter(|node| is_allowed(node)).filter_map(is_open).collect();
        // A constraint may keep the calling group on the nodes that do listen.
        let is_constrained =
            job.task_groups.iter().any(|group| !group.constraints.is_empty()) || job.has_task(|task| !task.constraints.is_empty());
        let is_taken = |name: &str| mentions::is_registered(job, state, name) || services(job).any(|own| own.name == name);
        let (mut hosts, mut gateways) = (BTreeMap::new(), BTreeSet::new());
        for node in state.nodes().filter(|node| node.status != floe_model::NodeStatus::Down) {
            gateways.extend(node.attributes.get(GATEWAY_ATTRIBUTE).cloned());
            if let Some(listens) = is_open(node) {
                hosts.extend([(node.name.clone(), listens), (node_address(node), listens)]);
            }
        }
        Self {
            server,
            hosts,
            gateways,
            is_own_open: if is_constrained { own.last().copied() } else { own.first().copied() },
            names: [SERVERS, CLIENTS].into_iter().filter(|name| !is_taken(name)).collect(),
            has_consul: mentions::has_consul(job, state),
        }
    }

    fn problem(&self, target: Target<'_>, is_isolated: bool, is_plain_http: bool) -> Option<String> {
        let ServerApi { is_remote, is_plaintext, is_listed_on_loopback, .. } = self.server;
        let call = |place: &str, reason: &str| format!("it seems to call the HTTP API at {place}, {reason}; {USE_TASK_API}");
        let remote = |listens: bool, place: &str, agents: &str| {
            if !listens {
                return Some(format!("{}, or set addresses.http on {agents} and use HTTPS", call(place, "where it does not listen")));
            }
            let reason = "where it refuses http:// unless tls.http = false";
            (is_plain_http && !is_plaintext).then(|| format!("{}, or use HTTPS", call(place, reason)))
        };
        let loopback = |place: &str| call(place, "which is not the node's in the task's own network");
        match target {
            Target::Loopback => is_isolated.then(|| loopback("a loopback address")),
            Target::OwnNode => remote(self.is_own_open?, "its node's address", "the job's nodes"),
            Target::Host(host) if self.gateways.contains(host) => {
                Some(call("the bridge's gateway", "where it listens only if addresses.http covers that address"))
            }
            Target::Host(host) => remote(*self.hosts.get(host)?, host, "that node"),
            Target::ListedServers | Target::ListedClients if self.has_consul => None,
            Target::ClientsByName | Target::ListedClients => {
                let all_listen = self.hosts.values().min().filter(|_| self.names.contains(&CLIENTS))?;
                remote(*all_listen, "the addresses of the service \"nomad-client\"", "all nodes")
            }
            _ if !self.names.contains(&SERVERS) || (is_listed_on_loopback && !is_isolated) => None,
            Target::ListedServers if is_listed_on_loopback => Some(loopback("the loopback address of the service \"nomad\"")),
            Target::ListedServers | Target::ServersByName => remote(is_remote, "the addresses of the service \"nomad\"", "the servers"),
        }
    }
}
