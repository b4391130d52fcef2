//! RPCs with which a node subscribes to the service catalog, and waits until all nodes have stopped routing to a withdrawn instance.

use floe_model::{AllocId, NodeId, service::feed::CatalogVersion, wire};

/// A node watches the instances of all services.
pub const CATALOG: &str = "/rpc/v1/node/catalog";
/// A node acknowledges to the leader the catalog update that it now uses for routing.
pub const CATALOG_APPLIED: &str = "/rpc/v1/node/catalog-applied";
/// A node waits until no node routes to an instance. The response is true if that happened within [`WITHDRAWAL_WAIT_MS`].
pub const WITHDRAWN: &str = "/rpc/v1/node/withdrawn";
/// How long the leader waits for a node that does not acknowledge a withdrawal.
pub const WITHDRAWAL_WAIT_MS: u64 = 5_000;

wire! {
    /// An acknowledgement of a catalog update; see [`CATALOG_APPLIED`].
    pub struct CatalogApplied {
        "node_id" node_id: NodeId,
        "index" index: u64,
        "version" version: CatalogVersion,
    }

    /// A request to wait for the withdrawal of an allocation's service instances; see [`WITHDRAWN`].
    pub struct AwaitWithdrawal {
        "node_id" node_id: NodeId,
        "alloc" alloc: AllocId,
        /// The owners of the services, as written in service IDs: a task name, or `group-` followed by the group name.
        "owners" owners: Vec<String>,
    }

    /// A catalog subscription; see [`CATALOG`].
    pub struct WatchCatalog {
        "node_id" node_id: NodeId,
        /// The index of the last update that the node received. A server that is behind this index waits until it has caught up.
        "index" index: u64,
        /// The version that the node has. If it is current, the server sends no snapshot.
        "known" known: Option<CatalogVersion>,
    }
}
