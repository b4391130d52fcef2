//! How a node subscribes to the service catalog.

use floe_model::{NodeId, service::feed::CatalogVersion, wire};

/// A node follows the instances of all services.
pub const CATALOG: &str = "/rpc/v1/node/catalog";

wire! {
    /// See [`CATALOG`].
    pub struct WatchCatalog {
        "node_id" node_id: NodeId,
        /// The index of the last update that the node received. A server that is behind it waits.
        "index" index: u64,
        /// The version that the node has. If it is current, the server sends no snapshot.
        "known" known: Option<CatalogVersion>,
    }
}
