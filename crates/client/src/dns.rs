//! The node's DNS server. It listens on the bridge's gateway address, and optionally on a loopback address for the host.
//!
//! `floe-catalog` decides the responses. While tasks run, a [`standby`] process holds the same sockets, and responds whenever no agent does.

mod serve;
mod sockets;
mod standby;
mod upstream;

pub use standby::{STANDBY_COMMAND, standby_main};

use crate::{config::ClientConfig, paths::NodePaths};
use floe_catalog::Catalog;
use floe_model::Namespace;
use floe_network::Subnet;
use serde::{Deserialize, Serialize};
use serve::Server;
use sockets::Sockets;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The node attribute with the address that tasks query. It is missing if the server is disabled or could not start.
pub(crate) const ADDRESS_ATTRIBUTE: &str = "floe.dns_address";
pub(crate) const PORT: u16 = 53;

/// How the DNS server is set up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsSettings {
    /// Where other names are forwarded. If empty, to the servers in the node's `resolv.conf`.
    pub upstreams: Vec<SocketAddr>,
    /// Where `.consul` names that the catalog lacks are forwarded.
    pub consul: Option<SocketAddr>,
    /// A loopback address to listen on for the host's resolver.
    pub host_address: Option<IpAddr>,
    /// Whether tasks outlive the agent, so that a standby is needed.
    pub standby: bool,
}

/// Everything that responses depend on, except the catalog. The standby reads it from a file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Context {
    settings: DnsSettings,
    /// The bridge's subnet, from which queries are accepted.
    subnet: Option<Subnet>,
    /// Where service addresses are taken from.
    service_subnet: Option<Subnet>,
    /// The namespaces of the allocations on the bridge.
    namespaces: BTreeMap<IpAddr, Namespace>,
    #[serde(skip)]
    allocations: usize,
}

/// What runners know of the DNS server.
pub(crate) struct Dns {
    /// The address for tasks' `resolv.conf`.
    pub(crate) address: Option<Ipv4Addr>,
    context: watch::Sender<Context>,
}

/// An allocation whose tasks may send queries, until this is dropped.
pub(crate) struct DnsClient {
    context: watch::Sender<Context>,
    address: Option<IpAddr>,
}

impl Dns {
    /// Registers an allocation, with its address on the bridge if it has one.
    pub(crate) fn add_client(&self, address: Option<IpAddr>, namespace: &Namespace) -> DnsClient {
        self.context.send_modify(|context| {
            context.allocations += 1;
            context.namespaces.extend(address.map(|address| (address, namespace.clone())));
        });
        DnsClient { context: self.context.clone(), address }
    }
}

impl Drop for DnsClient {
    fn drop(&mut self) {
        self.context.send_modify(|context| {
            context.allocations -= 1;
            if let Some(address) = self.address {
                context.namespaces.remove(&address);
            }
        });
    }
}

/// A server that has its sockets and does not respond yet.
pub(crate) struct Prepared {
    sockets: Sockets,
    predecessor: Option<standby::Predecessor>,
    context: watch::Receiver<Context>,
    dir: PathBuf,
    exe: PathBuf,
}

/// Takes over the sockets of an earlier agent's standby, or binds new ones.
pub(crate) async fn prepare(config: &ClientConfig, paths: &NodePaths, has_bridge: bool, service_subnet: Option<Subnet>) -> (Dns, Prepared) {
    let dir = paths.catalog();
    let inherit = tokio::task::spawn_blocking(move || standby::Predecessor::connect(&dir));
    let (predecessor, mut sockets) = inherit.await.ok().flatten().map_or((None, Sockets::default()), |(old, sockets)| (Some(old), sockets));
    let settings = config.dns.clone().unwrap_or_default();
    let subnet = (has_bridge && config.dns.is_some()).then_some(config.network.subnet);
    let gateway = subnet.map(Subnet::gateway);
    let wanted: Vec<_> = gateway.map(IpAddr::from).into_iter().chain(settings.host_address).map(|ip| SocketAddr::new(ip, PORT)).collect();
    sockets.keep_only(&wanted);
    for address in wanted {
        if let Err(error) = sockets.bind(address) {
            tracing::warn!(%address, %error, "failed to start the DNS server, so service names do not resolve here; free the port, or set \
                client.dns.enabled = false");
        }
    }
    let address = gateway.filter(|gateway| sockets.addresses().contains(&(*gateway).into()));
    let (context, watched) = watch::channel(Context { settings, subnet, service_subnet, ..Context::default() });
    (Dns { address, context }, Prepared { sockets, predecessor, context: watched, dir: paths.catalog(), exe: config.exe.clone() })
}

impl Prepared {
    /// Responds until `stop`, then leaves the sockets to the standby.
    pub(crate) async fn run(self, catalog: watch::Receiver<Catalog>, stop: CancellationToken) {
        let Prepared { sockets, predecessor, context, dir, exe } = self;
        let server = Server::start(&sockets, catalog, context.clone());
        standby::Supervisor::new(&sockets, dir, exe).run(context, predecessor, stop).await;
        server.stop().await;
    }
}
