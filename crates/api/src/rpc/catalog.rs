//! How a node subscribes to the service catalog, and learns that all nodes have dropped an instance.

use floe_model::{AllocId, NodeId, service::feed::CatalogVersion, wire};

/// A node follows the instances of all services.
pub const CATALOG: &str = "/rpc/v1/node/catalog";
/// A node tells the leader which update it routes by.
pub const CATALOG_APPLIED: &str = "/rpc/v1/node/catalog-applied";
/// A node waits until no node routes to an instance. The response says whether that happened within [`WITHDRAWAL_WAIT_MS`].
pub const WITHDRAWN: &str = "/rpc/v1/node/withdrawn";
/// How long the leader waits for a node that does not acknowledge a withdrawal.
pub const WITHDRAWAL_WAIT_MS: u64 = 5_000;

wire! {
    /// See [`CATALOG_APPLIED`].
    pub struct CatalogApplied {
        "node_id" node_id: NodeId,
        "index" index: u64,
        "version" version: CatalogVersion,
    }

    /// See [`WITHDRAWN`].
    pub struct AwaitWithdrawal {
        "node_id" node_id: NodeId,
        "alloc" alloc: AllocId,
        /// The owners of the services, as in their IDs: task names, and `group-` with the group's name.
        "owners" owners: Vec<String>,
    }

    /// See [`CATALOG`].
    pub struct WatchCatalog {
        "node_id" node_id: NodeId,
        /// The index of the last update that the node received. A server that is behind it waits.
        "index" index: u64,
        /// The version that the node has. If it is current, the server sends no snapshot.
        "known" known: Option<CatalogVersion>,
    }
}
