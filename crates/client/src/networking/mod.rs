//! The network monitor: repairs the bridge and the port maps, tracks the addresses of host networks, and reports problems in a node
//! attribute.
//!
//! It never stops a task, and a problem does not make the node ineligible.

mod attach;
pub(crate) mod cni;
mod host_networks;
mod port_maps;

pub(crate) use attach::{attach, status, zone};
pub use host_networks::{HostInterface, HostNetwork, HostNetworks};
pub(crate) use port_maps::{port_maps, restrict_wildcards};

use crate::{alloc_table::Registry, config::ClientConfig, fingerprint::network::default_interface, runner::Shared};
use floe_model::{Node, container_network::TASK_BRIDGE, host_network::NETWORK_PROBLEMS};
use floe_network::{AttachRequest, Network};
use host_networks::Resolved;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// The time between checks, which bounds the outage after a firewall reload.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Addresses are read only on every nth check, because listing them takes time for each allocation's link.
const CHECKS_PER_ADDRESS_SCAN: u64 = 5;

/// Writes the host networks and any problems into a node that is about to register. `bridge_error` says why `network` is missing.
pub(crate) async fn fingerprint(config: &ClientConfig, network: Option<&Network>, bridge_error: Option<&str>, node: &mut Node) {
    config.host_networks.write_into(&config.host_networks.resolve(&config.network.bridge), node);
    let mut problems = bridge_error.map(|reason| format!("{reason}; restart the agent after fixing this")).unwrap_or_default();
    if let Some(network) = network {
        if let Ok(networks) = cni::scan(config).await {
            networks.write_into(node);
        }
        node.attributes
            .extend(config.network.subnet_ipv6.map(|subnet| (floe_model::container_network::BRIDGE_IPV6.to_owned(), subnet.to_string())));
        node.attributes.insert(TASK_BRIDGE.to_owned(), "1".to_owned());
        problems = maintain(network, &uplinks(node, default_interface())).await.join("\n");
    }
    set_problems(node, problems);
}

/// Runs until `stop`.
pub(crate) async fn monitor(shared: Arc<Shared>, registry: Registry, stop: CancellationToken) {
    let orphans = cni::release_orphans(&shared, |id| registry.get(id).is_some_and(|entry| !entry.runner.is_finished()));
    stop.run_until_cancelled(futures::future::join(orphans, run(&shared, &registry))).await;
}

async fn run(shared: &Arc<Shared>, registry: &Registry) {
    let (mut resolved, mut interfaces) = (Resolved::new(), Vec::new());
    let mut republish_until = 0;
    for check in 0.. {
        if check % CHECKS_PER_ADDRESS_SCAN == 0
            && let Some((found, default)) = scan(shared.clone()).await
        {
            if found != resolved {
                set_host_networks(shared, &found);
                // The next check catches allocations that are being attached with the old address now.
                (resolved, republish_until) = (found, check + 1);
            }
            interfaces = uplinks(&shared.node(), default);
            refresh_cni(shared).await;
        }
        if let Some(network) = &shared.network {
            let mut problems = maintain(network, &interfaces).await;
            problems.extend(shared.service_problem.clone());
            if check <= republish_until
                && let Err(problem) = republish(network, registry, &shared.node()).await
            {
                problems.push(problem);
                republish_until = check + 1;
            }
            let problems = problems.join("\n");
            if shared.node().attributes.get(NETWORK_PROBLEMS).map_or("", String::as_str) != problems {
                shared.node.send_modify(|node| set_problems(Arc::make_mut(node), problems));
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The host networks and the default route's interface.
async fn scan(shared: Arc<Shared>) -> Option<(Resolved, Option<String>)> {
    let read = move || (shared.config.host_networks.resolve(&shared.config.network.bridge), default_interface());
    tokio::task::spawn_blocking(read).await.ok()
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
        // A check fails when the firewall is reloaded in the middle of it.
        result = network.maintain(uplinks.to_vec()).await;
    }
    result.unwrap_or_else(|error| vec![format!("failed to check or repair the bridge network: {}", floe_errors::chain(&error))])
}

/// Moves the port maps of all allocations to the node's current addresses. Returns the first failure.
async fn republish(network: &Network, registry: &Registry, node: &Node) -> Result<(), String> {
    let mut outcome = Ok(());
    for attachment in network.attachments().await.map_err(|e| floe_errors::chain(&e))?.into_iter().filter(|a| !a.ports.is_empty()) {
        let Some(entry) = registry.get(&attachment.id.as_str().into()) else { continue };
        let moved = match port_maps(&entry.alloc, node) {
            Ok(ports) if ports == attachment.ports => continue,
            Ok(ports) => network.republish(AttachRequest { id: attachment.id, ports }).await.map_err(|e| floe_errors::chain(&e)),
            Err(reason) => Err(reason),
        };
        outcome = outcome.and(moved.map_err(|reason| format!("allocation {} keeps its previous port maps: {reason}", entry.alloc.id)));
    }
    outcome
}

fn set_host_networks(shared: &Shared, found: &Resolved) {
    for (info, _) in found.iter().filter(|(_, address)| address.is_none()) {
        tracing::warn!(name = info.name, "no address matches this host network; jobs that use it are not placed on this node");
    }
    shared.node.send_if_modified(|node| {
        let before = node.clone();
        shared.config.host_networks.write_into(found, Arc::make_mut(node));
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

async fn refresh_cni(shared: &Shared) {
    if shared.network.is_some()
        && let Ok(networks) = cni::scan(&shared.config).await
    {
        shared.node.send_if_modified(|node| {
            let before = node.clone();
            networks.write_into(Arc::make_mut(node));
            before != *node
        });
    }
}
