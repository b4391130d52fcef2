//! The agents as services, under the names that Nomad registers in Consul. They are derived from the Raft membership and the node table on
//! each read, and never stored. A job's service of the same name takes precedence.

use super::Server;
use floe_admission::ServerApi;
use floe_model::{
    Node, NodeId, NodeStatus, ServiceRegistration,
    endpoint::node_address,
    service::{
        CheckStatus, PROVIDER_CONSUL,
        feed::{CONSUL_API_ATTRIBUTE, Instance},
    },
    variable::kv::Source,
};
use floe_state::State;
use std::net::IpAddr;

const SERVERS: &str = "nomad";
const CLIENTS: &str = "nomad-client";
/// The name of a node's own Consul API. Other nodes cannot reach it, so they do not see it.
const CONSUL_API: &str = "consul";
/// The services that are the same for every caller.
pub(crate) const NAMES: [&str; 2] = [SERVERS, CLIENTS];
/// Maximum number of clients in DNS, which keeps the feed small in a large cluster.
const MAX_CLIENTS_IN_DNS: usize = 32;
/// Traefik publishes every service by default, which must not include the API.
const UNPUBLISHED_TAG: &str = "traefik.enable=false";

/// The instances of one of [`NAMES`]; none for other names.
pub(crate) fn instances(server: &Server, state: &State, name: &str) -> Vec<ServiceRegistration> {
    match name {
        SERVERS => servers(server, state),
        CLIENTS => state.nodes().map(|node| client(node)).collect(),
        _ => Vec::new(),
    }
}

/// The instances for the templates on a node. With a `consul` block, these names keep meaning what is registered in Consul.
pub(crate) fn for_templates(server: &Server, state: &State, node: &NodeId, name: &str) -> Vec<ServiceRegistration> {
    match state.node(node) {
        Some(node) if node.attributes.contains_key(&Source::Consul.attribute()) => Vec::new(),
        Some(node) if name == CONSUL_API => consul_api(node).into_iter().collect(),
        _ => instances(server, state, name),
    }
}

/// The instances for the DNS servers of all nodes.
pub(crate) fn for_dns(server: &Server, state: &State) -> Vec<Instance> {
    let clients = state.nodes().filter(|node| node.status == NodeStatus::Ready).take(MAX_CLIENTS_IN_DNS).map(|node| client(node));
    servers(server, state).into_iter().chain(clients).map(|agent| Instance::for_node(&agent, &NodeId::default())).collect()
}

/// The instance that only the node's own DNS server lists.
pub(crate) fn for_own_dns(node: &Node) -> Option<Instance> {
    consul_api(node).map(|agent| Instance::for_node(&agent, &NodeId::default()))
}

/// The Raft members that are known by an IP address.
pub(crate) fn server_addresses(server: &Server) -> Vec<(NodeId, IpAddr)> {
    let peers = server.consensus().status().peers.into_iter();
    peers.filter_map(|peer| Some((peer.server.id.to_string().into(), split_address(&peer.server.address.rpc)?.0.parse().ok()?))).collect()
}

/// How this server's API relates to the addresses that [`servers`] lists.
pub(crate) fn server_api(server: &Server) -> ServerApi {
    let peers = server.consensus().status().peers;
    let listed: Vec<IpAddr> = peers.iter().filter_map(|peer| split_address(&peer.server.address.rpc)?.0.parse().ok()).collect();
    let is_listed_on_loopback = listed.iter().any(IpAddr::is_loopback);
    // Neither loopback nor a host name can be compared with the API's address.
    let is_listed = |bind: IpAddr| bind.is_unspecified() || listed.contains(&bind) || is_listed_on_loopback || listed.len() < peers.len();
    ServerApi {
        port: server.config().http_port,
        is_remote: server.config().remote_api.is_some_and(is_listed),
        is_plaintext: server.config().is_remote_api_plaintext,
        is_listed_on_loopback,
    }
}

/// An `http` and an `rpc` instance for each Raft member. The membership records neither the HTTP port, the datacenter nor the health, so a
/// member that is not also a node gets those of this server.
fn servers(server: &Server, state: &State) -> Vec<ServiceRegistration> {
    let mut all = Vec::new();
    for peer in server.consensus().status().peers {
        let Some((host, rpc_port)) = split_address(&peer.server.address.rpc) else { continue };
        let id = NodeId::from(peer.server.id.to_string());
        let member = match state.node(&id) {
            Some(node) => ServiceRegistration { address: host.to_owned(), ..of_node(node) },
            None => ServiceRegistration {
                node_id: id,
                node_name: peer.server.address.name.clone(),
                node_address: host.to_owned(),
                address: host.to_owned(),
                port: server.config().http_port.into(),
                datacenter: server.config().datacenter.clone(),
                status: Some(CheckStatus::Passing),
                ..ServiceRegistration::default()
            },
        };
        all.push(named(SERVERS, "http", member.clone()));
        all.push(named(SERVERS, "rpc", ServiceRegistration { port: rpc_port, ..member }));
    }
    all
}

fn client(node: &Node) -> ServiceRegistration {
    named(CLIENTS, "http", of_node(node))
}

fn consul_api(node: &Node) -> Option<ServiceRegistration> {
    let port = node.attributes.get(CONSUL_API_ATTRIBUTE)?.parse().ok()?;
    Some(named(CONSUL_API, "http", ServiceRegistration { port, ..of_node(node) }))
}

/// The node's HTTP API. It has no indexes, so that an unrelated change to the node renders no template again.
fn of_node(node: &Node) -> ServiceRegistration {
    ServiceRegistration {
        node_id: node.id.clone(),
        node_name: node.name.clone(),
        node_address: node_address(node),
        address: node_address(node),
        port: split_address(&node.http_addr).map_or(i64::from(floe_api::HTTP_PORT), |(_, port)| port),
        datacenter: node.datacenter.clone(),
        status: Some(if node.status == NodeStatus::Ready { CheckStatus::Passing } else { CheckStatus::Critical }),
        ..ServiceRegistration::default()
    }
}

fn named(name: &str, tag: &str, agent: ServiceRegistration) -> ServiceRegistration {
    ServiceRegistration {
        id: format!("_{name}-{}-{tag}", agent.node_id),
        service_name: name.to_owned(),
        tags: vec![tag.to_owned(), UNPUBLISHED_TAG.to_owned()],
        provider: PROVIDER_CONSUL.to_owned(),
        ..agent
    }
}

fn split_address(address: &str) -> Option<(&str, i64)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}
