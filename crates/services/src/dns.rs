//! The node's DNS server. It listens on the bridge's gateway address, and optionally on a loopback address for the host.
//!
//! `floe-catalog` decides the responses. While tasks run, a [`standby`] process holds the same sockets, and responds whenever no agent does.
//! The sockets are on port 53, which works without nftables, unless a task needs that port.

pub mod files;
mod leases;
mod namespaces;
mod serve;
mod sockets;
mod standby;
mod upstream;

pub use namespaces::Resolver;
pub use standby::{STANDBY_COMMAND, standby_main};

use crate::settings::{DnsSettings, Settings};
use floe_catalog::Catalog;
use floe_model::{Allocation, Namespace, container_network::mapped_ports, ids::DEFAULT_NAMESPACE};
use floe_network::{DnsRules, Network, Subnet};
use floe_node::paths::NodePaths;
use leases::{Lease, Leases};
use serde::{Deserialize, Serialize};
use serve::Server;
use sockets::Sockets;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    sync::Arc,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// The node attribute with the address that tasks query. It is missing if the server is disabled or could not start.
pub(crate) const ADDRESS_ATTRIBUTE: &str = "floe.dns_address";
pub(crate) const PORT: u16 = floe_network::DNS_PORT;
/// The fallback port, used while a task has port 53. It is privileged, unassigned, and below the source ports of NFS clients.
const FALLBACK_PORT: u16 = 253;

/// Everything that responses depend on, except the catalog. The standby reads it from a file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Context {
    settings: DnsSettings,
    /// The bridge's subnet, from which queries are accepted.
    subnet: Option<Subnet>,
    subnet_ipv6: Option<Subnet<Ipv6Addr>>,
    datacenter: String,
    /// The directory of an ingress node's Caddy, which sends queries even if no task runs here.
    #[serde(skip_serializing_if = "Option::is_none")]
    ingress: Option<PathBuf>,
    /// The subnet from which service addresses are allocated.
    service_subnet: Option<Subnet>,
    /// Maps a query's source address to its namespace. Covers allocations on the bridge and the per-namespace loopback resolver addresses.
    namespaces: BTreeMap<IpAddr, Namespace>,
    #[serde(skip_serializing_if = "Leases::is_empty")]
    leases: Leases,
    /// The number of local allocations in each namespace.
    #[serde(skip)]
    allocations: BTreeMap<Namespace, usize>,
}

/// A request to move off port 53. It consists only of the reply channel.
type MoveRequest = oneshot::Sender<Result<(), String>>;

/// The allocation runners' handle to the DNS server.
pub struct Dns {
    /// The address for tasks' `resolv.conf`.
    pub address: Option<Ipv4Addr>,
    resolver_subnet: Subnet,
    /// Locked while the reserved addresses are sent to it, so that they arrive in order.
    network: tokio::sync::Mutex<Option<Network>>,
    context: watch::Sender<Context>,
    /// `None` if the server is not on port 53, or cannot move off it.
    moves: Option<mpsc::Sender<MoveRequest>>,
}

/// Registers an allocation as a source of queries until dropped.
pub struct DnsClient {
    context: watch::Sender<Context>,
    address: Option<Ipv4Addr>,
    namespace: Namespace,
}

impl Dns {
    /// Registers an allocation, with its address on the bridge if it has one.
    pub async fn add_client(&self, address: Option<Ipv4Addr>, alloc: &Allocation) -> DnsClient {
        let (namespace, lease) = (&alloc.namespace, Lease::of(alloc));
        let has_lease = lease.is_some();
        self.context.send_modify(|context| {
            *context.allocations.entry(namespace.clone()).or_default() += 1;
            if let Some(address) = address {
                context.namespaces.insert(address.into(), namespace.clone());
                context.leases.assign(address, lease);
            }
            context.assign_resolver(self.resolver_subnet, namespace);
        });
        let client = DnsClient { context: self.context.clone(), address, namespace: namespace.clone() };
        if has_lease {
            self.reserve_leases().await;
        }
        client
    }

    /// The address that a Compose service had before this allocation.
    pub fn former_address(&self, alloc: &Allocation) -> Option<Ipv4Addr> {
        self.context.borrow().leases.former_address(&alloc.namespace, &alloc.name)
    }

    async fn reserve_leases(&self) {
        let Some(network) = &*self.network.lock().await else { return };
        let addresses = self.context.borrow().leases.addresses();
        if let Err(error) = network.reserve(addresses).await {
            tracing::warn!(%error, "failed to reserve the addresses of Compose services");
        }
    }

    /// The namespace of the allocation that has this address on the bridge.
    pub fn namespace_at(&self, address: IpAddr) -> Option<Namespace> {
        self.context.borrow().namespaces.get(&address).cloned()
    }

    /// The resolver for a task on the bridge.
    pub fn for_bridge(&self) -> Option<Resolver> {
        self.address.map(|gateway| Resolver { gateway, address: gateway })
    }

    /// The resolver for a host-network task of this namespace.
    pub fn for_host_network(&self, namespace: &Namespace) -> Result<Option<Resolver>, String> {
        let Some(gateway) = self.address.filter(|_| namespace.as_str() != DEFAULT_NAMESPACE) else { return Ok(self.for_bridge()) };
        let mut assigned = None;
        self.context.send_modify(|context| assigned = context.assign_resolver(self.resolver_subnet, namespace));
        let address = assigned.ok_or("this node has no DNS resolver address left for another namespace; use bridge mode")?;
        Ok(Some(Resolver { gateway, address }))
    }

    /// Moves the server off port 53 if the allocation's tasks bind it in the host network. The move lasts until the agent restarts.
    pub async fn free_port_for(&self, alloc: &Allocation) -> Result<(), String> {
        let Some(moves) = self.moves.as_ref().filter(|_| binds_dns_port(alloc)) else { return Ok(()) };
        let (reply, response) = oneshot::channel();
        let stopping = || "the agent is stopping".to_owned();
        moves.send(reply).await.map_err(|_| stopping())?;
        let moved = response.await.map_err(|_| stopping())?;
        moved.map_err(|reason| {
            format!("the node's DNS server cannot give up port {PORT}: {reason}; fix that, or set client.dns.enabled = false")
        })
    }
}

impl Drop for DnsClient {
    fn drop(&mut self) {
        self.context.send_modify(|context| {
            context.release(&self.namespace);
            if let Some(address) = self.address {
                context.namespaces.remove(&address.into());
                context.leases.release(address, floe_os::unix_time().as_secs());
            }
        });
    }
}

/// Whether the allocation binds port 53 on the host. A port mapping needs no socket and does not affect the server's addresses.
fn binds_dns_port(alloc: &Allocation) -> bool {
    let Some(group) = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)) else { return false };
    let mut ports = alloc.allocated_resources.shared.ports.iter();
    ports.any(|port| port.value == i64::from(PORT) && !mapped_ports(group).contains(port.label.as_str()))
}

/// A server whose sockets are bound but not served yet.
pub struct BoundServer {
    /// One message for each address that could not be bound.
    pub(crate) errors: Vec<String>,
    sockets: Sockets,
    predecessor: Option<standby::PreviousStandby>,
    context: watch::Receiver<Context>,
    moves: mpsc::Receiver<MoveRequest>,
    network: Option<Network>,
    dir: PathBuf,
    exe: PathBuf,
}

/// Takes over the sockets of an earlier agent's standby, or binds new ones. `live` are the allocations that this agent resumes.
pub async fn prepare(
    config: &Settings,
    paths: &NodePaths,
    network: Option<&Network>,
    service_subnet: Option<Subnet>,
    live: Vec<&Allocation>,
) -> (Dns, BoundServer) {
    let dir = paths.catalog();
    let inherit =
        floe_node::spawn_blocking(move || (standby::PreviousStandby::connect(&dir), standby::saved_context(&dir).unwrap_or_default()));
    let (inherited, Context { mut namespaces, mut leases, .. }) = inherit.await.unwrap_or_default();
    // The allocations that still run register again.
    leases.addresses().into_iter().for_each(|address| leases.release(address, floe_os::unix_time().as_secs()));
    let (predecessor, mut sockets) = inherited.map_or((None, Sockets::default()), |(old, sockets)| (Some(old), sockets));
    // Keep the resolver addresses that an earlier agent gave to tasks that are still running.
    namespaces.retain(|address, namespace| address.is_loopback() && live.iter().any(|alloc| alloc.namespace == *namespace));
    let settings = config.dns.clone().unwrap_or_default();
    let subnet = (network.is_some() && config.dns.is_some()).then_some(config.network.subnet);
    let gateway = subnet.map(Subnet::gateway);
    let port = if subnet.is_some() && live.into_iter().any(binds_dns_port) { FALLBACK_PORT } else { PORT };
    let wanted: Vec<_> = gateway.map(IpAddr::from).into_iter().chain(settings.host_address).map(|ip| sockets::address(ip, port)).collect();
    sockets.retain(&wanted);
    // Never retry: a port that becomes free may belong to a resolver that is only stopped for a while.
    let mut errors = Vec::new();
    for address in wanted {
        if let Err(error) = sockets.bind(address) {
            tracing::warn!(%address, %error, "failed to start the DNS server, so service names do not resolve here; free the port, or set \
                client.dns.enabled = false");
            errors.push(format!("Service names do not resolve: listen on {address} for client.dns: {error}"));
        }
    }
    if let Err(error) = set_rules(network, &sockets, port).await {
        tracing::warn!(error, "failed to set the nftables rules of the DNS server; retrying");
    }
    let address = gateway.filter(|gateway| sockets.addresses().contains(&(*gateway).into()));
    let (datacenter, subnet_ipv6) = (config.datacenter.clone(), config.network.subnet_ipv6);
    let ingress = config.ingress.as_ref().map(|ingress| ingress.directory.clone());
    let context =
        Context { settings, subnet, subnet_ipv6, service_subnet, datacenter, ingress, namespaces, leases, allocations: BTreeMap::new() };
    let ((context, watched), (move_requests, moves)) = (watch::channel(context), mpsc::channel(1));
    let move_requests = (subnet.is_some() && port == PORT).then_some(move_requests);
    let dns =
        Dns { address, resolver_subnet: config.network.resolver_subnet(), network: network.cloned().into(), context, moves: move_requests };
    dns.reserve_leases().await;
    let (network, exe) = (network.cloned(), config.exe.clone());
    (dns, BoundServer { errors, sockets, predecessor, context: watched, moves, network, dir: paths.catalog(), exe })
}

async fn set_rules(network: Option<&Network>, sockets: &Sockets, port: u16) -> Result<(), String> {
    let Some(network) = network else { return Ok(()) };
    let addresses: Vec<_> =
        sockets.addresses().into_iter().filter_map(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None }).collect();
    network.set_dns((!addresses.is_empty()).then_some(DnsRules { addresses, port })).await.map_err(|e| floe_errors::chain(&e))
}

impl BoundServer {
    /// Serves until `stop`, then leaves the sockets to the standby.
    pub async fn run(mut self, catalog: watch::Receiver<Catalog>, stop: CancellationToken) {
        let (mut server, mut has_moved) = (Server::start(&self.sockets, catalog.clone(), self.context.clone()), false);
        loop {
            let supervisor = standby::Supervisor::new(&self.sockets, self.dir.clone(), self.exe.clone());
            let Some(reply) = supervisor.run(self.context.clone(), self.predecessor.take(), &mut self.moves, &stop).await else { break };
            let moved = if has_moved { Ok(()) } else { self.move_to_fallback_port(&mut server, &catalog).await };
            has_moved = moved.is_ok();
            // Ignore a closed channel: the requesting allocation may have been stopped.
            drop(reply.send(moved));
        }
        server.stop().await;
    }

    /// Moves to the fallback port. The old sockets keep serving until queries are redirected to the new ones.
    async fn move_to_fallback_port(&mut self, server: &mut Arc<Server>, catalog: &watch::Receiver<Catalog>) -> Result<(), String> {
        let sockets = self.sockets.on_port(FALLBACK_PORT).map_err(|error| format!("listen on port {FALLBACK_PORT}: {error}"))?;
        if let Err(reason) = set_rules(self.network.as_ref(), &sockets, FALLBACK_PORT).await {
            // Restore the old rules, or the network layer would keep retrying the new ones.
            return set_rules(self.network.as_ref(), &self.sockets, PORT).await.and(Err(reason));
        }
        std::mem::replace(server, Server::start(&sockets, catalog.clone(), self.context.clone())).stop().await;
        self.sockets = sockets;
        tracing::info!("the DNS server moved to port {FALLBACK_PORT} for an allocation; nftables still leads its queries to it");
        Ok(())
    }
}
