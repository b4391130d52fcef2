//! Resets the connections to a former primary, in the node's network and in that of each allocation. A client with its driver's defaults
//! would otherwise wait for a dead machine for a quarter of an hour.

use floe_network::{
    Network, alloc_netns,
    sockets::{self, Reset},
};
use std::{collections::BTreeSet, net::SocketAddr};

pub(super) async fn reset_everywhere(network: Option<&Network>, destinations: BTreeSet<SocketAddr>) {
    let (mut count, mut errors) = (0, Vec::new());
    let attachments = match network {
        Some(network) => network.attachments().await.map_err(|error| errors.push(floe_errors::chain(&error))).unwrap_or_default(),
        None => Vec::new(),
    };
    let reset = move || {
        let in_allocs = attachments.iter().map(|attachment| (alloc_netns::reset_connections(&attachment.netns, &destinations), attachment));
        // An allocation may have ended meanwhile.
        let in_allocs = in_allocs.filter(|(result, attachment)| result.is_ok() || attachment.netns.exists()).map(|(result, _)| result);
        let all = in_allocs.chain([sockets::reset(&destinations, Reset::WithAttempts)]);
        all.map(|result| result.map_err(|error| floe_errors::chain(&error))).collect::<Vec<_>>()
    };
    for result in floe_node::spawn_blocking(reset).await.unwrap_or_else(|error| vec![Err(error.to_string())]) {
        count += result.map_err(|error| errors.push(error)).unwrap_or(0);
    }
    match errors.first() {
        Some(error) => tracing::warn!(error, "failed to reset connections to a former primary, so they may hang"),
        None => tracing::info!(count, "a service has another primary; reset the connections to the former one"),
    }
}
