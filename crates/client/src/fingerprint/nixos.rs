//! Keeps the node's `os.nixos.*` attributes current: a switch need not restart the agent.

use floe_api::nixos;
use floe_model::Node;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// How often the system's links are read.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Updates `node` for as long as it is polled. Returns at once on other operating systems.
pub(crate) async fn follow(node: watch::Sender<Arc<Node>>) {
    if !node.borrow().attributes.contains_key(nixos::SYSTEM) {
        return;
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let found = tokio::task::spawn_blocking(nixos::attributes).await.unwrap_or_default();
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
