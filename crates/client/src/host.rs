//! Host state that most of the client's modules share.

use crate::config::ClientConfig;
use floe_model::Node;
use floe_network::Network;
use floe_node::paths::NodePaths;
use std::sync::Arc;
use tokio::sync::watch;

/// The client's configuration, directories, node record and bridge.
pub(crate) struct Host {
    pub(crate) config: ClientConfig,
    pub(crate) paths: NodePaths,
    /// The node as it is registered with the servers. It changes with fingerprints and configuration reloads.
    pub(crate) node: watch::Sender<Arc<Node>>,
    /// `None` when this machine cannot connect allocations to a bridge.
    pub(crate) network: Option<Network>,
}

impl Host {
    /// A snapshot of the node.
    pub(crate) fn node(&self) -> Arc<Node> {
        self.node.borrow().clone()
    }

    /// The address at which a task reaches its node.
    pub(crate) fn address(&self) -> String {
        self.node().attributes.get("unique.network.ip-address").cloned().unwrap_or_default()
    }
}
