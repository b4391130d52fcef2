//! Derives the backends of service addresses from the catalog.

use crate::{journal, settings::Settings};
use floe_catalog::Catalog;
use floe_model::service::{CheckStatus, DEFAULT_SERVICE_PORT, feed::Instance};
use floe_network::{Backend, Network, Subnet};
use floe_node::paths::NodePaths;
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
};

/// The catalog restored from the journal, with its service addresses programmed into the kernel.
pub(crate) struct Restored {
    pub catalog: Catalog,
    /// `None` if services have no addresses here. Their names then resolve to the instances.
    pub subnet: Option<Subnet>,
    /// The error, if service addresses are unavailable because of a failure.
    pub problem: Option<String>,
}

pub(crate) async fn restore(config: &Settings, paths: &NodePaths, network: Option<&Network>) -> Restored {
    let load = async |subnet| {
        let dir = paths.catalog();
        floe_node::spawn_blocking(move || journal::load(&dir, subnet)).await.unwrap_or_default()
    };
    let subnet = (network.is_some() && config.dns.is_some()).then(|| config.network.service_subnet());
    let catalog = load(subnet).await;
    let Some(network) = network else { return Restored { catalog, subnet, problem: None } };
    match network.reset_services(subnet.map(|_| backends_by_address(&catalog, catalog.addresses()))).await {
        Ok(()) => Restored { catalog, subnet, problem: None },
        Err(error) => {
            let problem = format!("service addresses do not work: {}; restart the agent after fixing this", floe_errors::chain(&error));
            Restored { catalog: load(None).await, subnet: None, problem: Some(problem) }
        }
    }
}

/// The passing and reachable instances behind each address.
pub(super) fn backends_by_address(catalog: &Catalog, addresses: impl IntoIterator<Item = Ipv4Addr>) -> Vec<(Ipv4Addr, Vec<Backend>)> {
    let backends = |address| {
        let mut usable = catalog.instances_at(address).filter(|instance| backend(instance).is_some()).collect();
        floe_catalog::primaries::keep_latest(&mut usable);
        catalog.prefer_reachable(&mut usable);
        let declared: BTreeSet<u16> =
            catalog.instances_at(address).filter_map(|instance| Some(instance.routing.as_ref()?.service_port)).collect();
        let own_ports = usable.iter().copied().filter_map(on_own_port).filter(|backend| !declared.contains(&backend.service_port));
        usable.iter().copied().filter_map(backend).chain(own_ports).collect()
    };
    addresses.into_iter().map(|address| (address, backends(address))).collect()
}

/// Before cluster version 14, a dynamic port without `to` had its own number on the service address, and callers may still use it. The
/// catalog does not tell such a port from one with `to = 80`.
fn on_own_port(instance: &Instance) -> Option<Backend> {
    let routing = instance.routing.as_deref().filter(|routing| routing.service_port == DEFAULT_SERVICE_PORT)?;
    Some(Backend { service_port: routing.port, ..backend(instance)? })
}

fn backend(instance: &Instance) -> Option<Backend> {
    let routing = instance.routing.as_deref().filter(|_| instance.status == CheckStatus::Passing)?;
    // Route to a local instance by its allocation address. A packet is translated only once, so it cannot also go through this node's port
    // mappings.
    let is_local = routing.alloc_port != 0;
    let (address, port) = if is_local { (&routing.alloc_address, routing.alloc_port) } else { (&routing.address, routing.port) };
    Some(Backend {
        service_port: routing.service_port,
        to: SocketAddrV4::new(address.parse().ok()?, port),
        weight: instance.weight,
        attachment: is_local.then(|| instance.alloc.to_string()),
    })
}
