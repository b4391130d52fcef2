//! Holds a task back until the node has the addresses of its allocation's ports. DHCP or a VPN may provide them after the agent starts.

use crate::{
    events::{Event, send},
    host::Host,
    interfaces,
};
use floe_model::{
    Allocation, Node,
    container_network::{mapped_protocols, namespace_mode},
    disconnect::group_of,
    host_network,
    network::NetworkMode,
    task::LifecycleHook,
};
use floe_tasks::events::WAITING_FOR_ADDRESS;
use std::time::Duration;
use tokio::sync::mpsc;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when no address is missing, and reports any wait in the task's events. Cancel-safe.
pub(crate) async fn wait_for_addresses(host: &Host, alloc: &Allocation, task: &str, events: &mpsc::Sender<Event>) {
    // A poststop task that waited would keep the allocation from stopping.
    if group_of(alloc).and_then(|group| group.task(task)?.hook()) == Some(LifecycleHook::Poststop) {
        return;
    }
    let mut reported = None;
    loop {
        let missing = first_missing(alloc, &host.node());
        if missing != reported {
            let message = missing.clone().unwrap_or_else(|| "The node has the addresses of all ports".to_owned());
            send(events, Event::DriverMessage(task.to_owned(), message)).await;
        }
        if missing.is_none() {
            return;
        }
        reported = missing;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the first port whose address the node lacks.
fn first_missing(alloc: &Allocation, node: &Node) -> Option<String> {
    let is_bridged = group_of(alloc).is_some_and(|group| namespace_mode(group) == NetworkMode::Bridge);
    mapped_protocols(alloc).into_iter().find_map(|(port, protocols)| {
        let (network, ip) = (host_network::name_of(alloc, port), host_network::current_address(alloc, node, port));
        let is_mapped_on_it = is_bridged && !protocols.is_empty() && host_network::mapped_address(alloc, node, port).is_some();
        // Any other address is only advertised, and may be that of a NAT gateway.
        let must_be_local = is_mapped_on_it || node.host_networks.contains_key(&network);
        (must_be_local && ip.parse().is_ok_and(interfaces::is_missing))
            .then(|| format!("{WAITING_FOR_ADDRESS} in host network {network:?} for port {:?}: the node does not have {ip}", port.label))
    })
}
