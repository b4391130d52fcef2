//! Starts the parts of service networking in order, and holds the handles that allocations use.

use crate::{
    catalog::{self, consul::Registrar, routes},
    connect::Connect,
    dns::{self, Dns},
    ingress::{self, Traffic},
    settings::Settings,
};
use floe_catalog::Catalog;
use floe_model::{AllocId, Allocation, Node, container::compose::PEER_NAMES_ATTRIBUTE, host_network::LISTEN_ERRORS, service::requirements};
use floe_network::Network;
use floe_node::{link::Link, paths::NodePaths};
use floe_os::Work;
use std::{net::Ipv4Addr, path::PathBuf, sync::Arc};
use tokio::sync::{mpsc, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// A handle to the node's service networking. Clones share it.
#[derive(Clone)]
pub struct Services {
    /// The DNS server.
    pub dns: Arc<Dns>,
    /// The proxy for `connect` services.
    pub connect: Arc<Connect>,
    /// The node's copy of the service catalog.
    pub catalog: watch::Receiver<Catalog>,
    /// The requests, on an ingress node.
    pub traffic: Option<Arc<Traffic>>,
}

/// The background tasks of [`Services`], before they are started.
pub struct Background {
    /// The error, if service addresses are enabled but could not be set up.
    pub problem: Option<String>,
    settings: Settings,
    link: Link,
    network: Option<Network>,
    catalog: watch::Sender<Catalog>,
    journal_dir: PathBuf,
    dns_server: dns::BoundServer,
    dns_address: Option<Ipv4Addr>,
    traffic: Option<Arc<Traffic>>,
}

impl Services {
    /// Restores service addresses from the journal, binds the DNS sockets, and writes the resulting attributes into `node`. `live` are the
    /// allocations that the agent resumes.
    pub async fn restore(
        settings: Settings,
        paths: &NodePaths,
        (network, link): (Option<&Network>, &Link),
        live: Vec<&Allocation>,
        node: &mut Node,
    ) -> (Services, Background) {
        node.attributes
            .extend([requirements::SERVICE_HEALTH, requirements::ACKNOWLEDGES_CATALOG].map(|name| (name.to_owned(), "1".to_owned())));
        settings.ingress.iter().for_each(|ingress| ingress.write_into(node));
        let routes::Restored { catalog, subnet, problem } = routes::restore(&settings, paths, network).await;
        let (dns, dns_server) = dns::prepare(&settings, paths, network, subnet, live).await;
        let (catalog, dns_address) = (watch::Sender::new(catalog), dns.address);
        node.attributes.extend(dns_address.map(|address| (dns::ADDRESS_ATTRIBUTE.to_owned(), address.to_string())));
        node.attributes.extend(dns_address.and(subnet).map(|_| (PEER_NAMES_ATTRIBUTE.to_owned(), "1".to_owned())));
        if !dns_server.errors.is_empty() {
            node.attributes.insert(LISTEN_ERRORS.to_owned(), dns_server.errors.join("\n"));
        }
        let connect = Arc::new(Connect::new(&settings, link.clone(), catalog.subscribe()));
        let traffic = settings.ingress.as_ref().map(|ingress| Arc::new(Traffic::new(ingress, paths)));
        let services = Services { dns: Arc::new(dns), connect, catalog: catalog.subscribe(), traffic: traffic.clone() };
        let (link, network, journal_dir) = (link.clone(), network.cloned(), paths.catalog());
        (services, Background { problem, settings, link, network, catalog, journal_dir, dns_server, dns_address, traffic })
    }
}

impl Background {
    /// Spawns the tasks, which run until `stop`. Call it after the resumed allocations have registered with the DNS server. `failures`
    /// receives a message for each allocation whose services Consul does not accept.
    pub fn start(
        self,
        node: &watch::Sender<Arc<Node>>,
        registered: watch::Receiver<bool>,
        failures: mpsc::Sender<(AllocId, String)>,
        (tasks, stop): (&TaskTracker, &CancellationToken),
    ) {
        let Background { settings, link, network, catalog, journal_dir, dns_server, dns_address, traffic, .. } = self;
        let has_ingress = settings.ingress.is_some();
        tasks.spawn(Work::Essential("DNS").supervise(dns_server.run(catalog.subscribe(), stop.clone())));
        if let Some(consul) = settings.consul {
            let registrar = Registrar::new(consul, node.clone(), failures);
            tasks.spawn(
                Work::Reported("Consul registration").supervise(stop.clone().run_until_cancelled_owned(registrar.run(catalog.subscribe()))),
            );
        }
        if let Some((settings, traffic)) = settings.ingress.zip(traffic) {
            tasks.spawn(
                Work::Reported("request counts")
                    .supervise(stop.clone().run_until_cancelled_owned(traffic.clone().count(catalog.subscribe()))),
            );
            if settings.spool_directory.is_some() {
                tasks.spawn(Work::Reported("request log").supervise(stop.clone().run_until_cancelled_owned(traffic.clone().keep())));
            }
            if settings.probes_instances {
                tasks.spawn(Work::Reported("instance probes").supervise(stop.clone().run_until_cancelled_owned(traffic.clone().probe())));
            }
            let ingress = ingress::run((settings, traffic), link.clone(), node.clone(), catalog.subscribe(), dns_address);
            tasks.spawn(Work::Essential("ingress").supervise(stop.clone().run_until_cancelled_owned(ingress)));
        }
        catalog::start((catalog, journal_dir), (link, registered), network, has_ingress, (tasks, stop));
    }
}
