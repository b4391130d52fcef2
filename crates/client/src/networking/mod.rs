//! The network monitor: repairs the bridge and the port maps, tracks the addresses of host networks, and reports problems in a node
//! attribute.
//!
//! It never stops a task, and a problem does not make the node ineligible.

mod address_wait;
mod attach;
mod cni;
mod filter;
pub(crate) mod ipv6;
mod port_maps;
mod refusals;

pub(crate) use address_wait::wait_for_addresses;
pub(crate) use attach::{attach, detach, status};
pub(crate) use filter::PacketFilter;
pub(crate) use port_maps::{port_maps, restrict_wildcards};

use crate::{
    config::ClientConfig,
    host::Host,
    host_networks::ResolvedNetworks,
    interfaces::{reachable_addresses, uplink},
    registry::Registry,
};
use floe_model::{
    Node,
    container_network::TASK_BRIDGE,
    host_network::NETWORK_PROBLEMS,
    network_policy::{ADDRESSES_ATTRIBUTE, PRIVATE_PORTS_ATTRIBUTE, REFUSED_ATTRIBUTE},
};
use floe_network::{AttachRequest, Network};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

/// The time between checks, which bounds the outage after a firewall reload.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Addresses are read only on every nth check, because the cost of listing them grows with the number of allocation links.
const CHECKS_PER_ADDRESS_SCAN: u64 = 5;

/// Writes the host networks and any problems into a node that is about to register. `bridge_error` says why `network` is missing.
pub(crate) async fn fingerprint(config: &ClientConfig, network: Option<&Network>, bridge_error: Option<&str>, node: &mut Node) {
    config.host_networks.write_into(&config.host_networks.resolve(&config.network.bridge), node);
    node.attributes.insert(ADDRESSES_ATTRIBUTE.to_owned(), reachable_addresses(&config.network.bridge));
    let mut problems = bridge_error.map(|reason| format!("{reason}; restart the agent after fixing this")).unwrap_or_default();
    if let Some(network) = network {
        if let Ok(networks) = cni::scan(config).await {
            networks.write_into(node);
        }
        node.attributes
            .extend(config.network.subnet_ipv6.map(|subnet| (floe_model::container_network::BRIDGE_IPV6.to_owned(), subnet.to_string())));
        node.attributes.insert(TASK_BRIDGE.to_owned(), "1".to_owned());
        problems = maintain(network, &uplinks(node, uplink())).await.join("\n");
    }
    set_problems(node, problems);
}

/// Runs until `stop` is cancelled. `service_problem` is reported together with the network problems.
pub(crate) async fn monitor(filter: Arc<PacketFilter>, registry: Registry, service_problem: Option<String>, stop: CancellationToken) {
    let host = filter.host.clone();
    let orphans = cni::release_orphans(&host, |id| registry.get(id).is_some_and(|entry| !entry.runner.is_finished()));
    stop.run_until_cancelled(futures::future::join(orphans, run(&filter, &registry, service_problem))).await;
}

async fn run(filter: &PacketFilter, registry: &Registry, service_problem: Option<String>) {
    let (host, mut refusals) = (&filter.host, refusals::Refusals::default());
    let (mut resolved, mut interfaces) = (ResolvedNetworks::new(), Vec::new());
    let mut update_ports_until = 0;
    for check in 0..u64::MAX {
        if check % CHECKS_PER_ADDRESS_SCAN == 0
            && let Some((found, default, addresses)) = scan(host.clone()).await
        {
            set_attribute(host, ADDRESSES_ATTRIBUTE, Some(addresses));
            if found != resolved {
                set_host_networks(host, &found);
                // Update the port maps in the next check too, to catch allocations that are being attached with the old address right now.
                (resolved, update_ports_until) = (found, check + 1);
            }
            interfaces = uplinks(&host.node(), default);
            refresh_cni(host).await;
        }
        if let Some(network) = &host.network {
            let mut problems = maintain(network, &interfaces).await;
            problems.extend(service_problem.clone().into_iter().chain(filter.problem().await));
            set_attribute(host, PRIVATE_PORTS_ATTRIBUTE, filter.has_private_ports().then(|| true.to_string()));
            match network.refused_connections().await {
                Ok(seen) => set_attribute(host, REFUSED_ATTRIBUTE, refusals.update(seen, filter.is_enforced(), Instant::now())),
                // Expected while a firewall is reloaded.
                Err(error) => tracing::debug!(error = %floe_errors::chain(&error), "failed to read the refused connections"),
            }
            if check <= update_ports_until
                && let Err(problem) = update_port_maps(network, registry, &host.node()).await
            {
                problems.push(problem);
                update_ports_until = check + 1;
            }
            let problems = problems.join("\n");
            if host.node().attributes.get(NETWORK_PROBLEMS).map_or("", String::as_str) != problems {
                host.node.send_modify(|node| set_problems(Arc::make_mut(node), problems));
            }
        }
        tokio::time::sleep(floe_os::until_tick(CHECK_INTERVAL)).await;
    }
}

fn set_attribute(host: &Host, name: &str, value: Option<String>) {
    if host.node().attributes.get(name) != value.as_ref() {
        host.node.send_modify(|node| {
            let attributes = &mut Arc::make_mut(node).attributes;
            attributes.remove(name);
            attributes.extend(value.map(|value| (name.to_owned(), value)));
        });
    }
}

/// Resolves the host networks, finds the default route's interface, and lists the node's addresses.
async fn scan(host: Arc<Host>) -> Option<(ResolvedNetworks, Option<String>, String)> {
    let read = move || {
        let bridge = &host.config.network.bridge;
        (host.config.host_networks.resolve(bridge), uplink(), reachable_addresses(bridge))
    };
    floe_node::spawn_blocking(read).await.ok()
}

/// The interfaces over which allocations and other machines are expected to communicate.
fn uplinks(node: &Node, default: Option<String>) -> Vec<String> {
    let advertised = node.node_resources.networks.iter().map(|network| &network.device);
    let all = advertised.chain(node.host_networks.values().map(|info| &info.interface)).cloned().chain(default);
    all.filter(|name| !matches!(name.as_str(), "" | "lo")).collect()
}

async fn maintain(network: &Network, uplinks: &[String]) -> Vec<String> {
    let mut result = network.maintain(uplinks.to_vec()).await;
    if result.is_err() {
        // Retry once, because a check fails if the firewall is reloaded in the middle of it.
        result = network.maintain(uplinks.to_vec()).await;
    }
    result.unwrap_or_else(|error| vec![format!("failed to check or repair the bridge network: {}", floe_errors::chain(&error))])
}

/// Moves the port maps of all allocations to the node's current addresses. Returns the first failure.
async fn update_port_maps(network: &Network, registry: &Registry, node: &Node) -> Result<(), String> {
    let mut outcome = Ok(());
    for attachment in network.attachments().await.map_err(|e| floe_errors::chain(&e))?.into_iter().filter(|a| !a.ports.is_empty()) {
        let Some(entry) = registry.get(&attachment.id.as_str().into()) else { continue };
        let moved = match port_maps(&entry.alloc, node) {
            Ok(ports) if ports == attachment.ports => continue,
            Ok(ports) => network.update_port_mappings(AttachRequest { id: attachment.id, ports }).await.map_err(|e| floe_errors::chain(&e)),
            Err(reason) => Err(reason),
        };
        outcome = outcome.and(moved.map_err(|reason| format!("allocation {} keeps its previous port maps: {reason}", entry.alloc.id)));
    }
    outcome
}

fn set_host_networks(host: &Host, found: &ResolvedNetworks) {
    for (info, _) in found.iter().filter(|(_, address)| address.is_none()) {
        tracing::warn!(name = info.name, "no address matches this host network; jobs that use it are not placed on this node");
    }
    host.node.send_if_modified(|node| {
        let before = node.clone();
        host.config.host_networks.write_into(found, Arc::make_mut(node));
        before != *node
    });
}

fn set_problems(node: &mut Node, problems: String) {
    if !problems.is_empty() {
        tracing::warn!("bridge networking does not work: {problems}");
        node.attributes.insert(NETWORK_PROBLEMS.to_owned(), problems);
    } else if node.attributes.remove(NETWORK_PROBLEMS).is_some() {
        tracing::info!("bridge networking works again");
    }
}

async fn refresh_cni(host: &Host) {
    if host.network.is_some()
        && let Ok(networks) = cni::scan(&host.config).await
    {
        host.node.send_if_modified(|node| {
            let before = node.clone();
            networks.write_into(Arc::make_mut(node));
            before != *node
        });
    }
}
