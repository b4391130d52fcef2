//! Keeps the node's `os.nixos.*` attributes current, because switching to a new NixOS configuration may not restart the agent.

use floe_api::nixos;
use floe_model::Node;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// How often the NixOS system symlinks are read.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps the attributes of `node` current until the future is dropped. Returns at once on other operating systems.
pub(crate) async fn monitor(node: watch::Sender<Arc<Node>>) {
    if !node.borrow().attributes.contains_key(nixos::SYSTEM) {
        return;
    }
    loop {
        tokio::time::sleep(floe_os::until_tick(POLL_INTERVAL)).await;
        let found = floe_node::spawn_blocking(nixos::attributes).await.unwrap_or_default();
        node.send_if_modified(|node| {
            let known = node.attributes.iter().filter(|(name, _)| name.starts_with(nixos::PREFIX));
            if found.is_empty() || known.eq(found.iter()) {
                return false;
            }
            let attributes = &mut Arc::make_mut(node).attributes;
            attributes.retain(|name, _| !name.starts_with(nixos::PREFIX));
            attributes.extend(found);
            true
        });
    }
}
