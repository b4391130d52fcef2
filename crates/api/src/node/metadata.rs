//! Node metadata, which jobs read as `${meta.KEY}`.

use floe_model::{NodeId, StringMap, wire};
use std::collections::BTreeMap;

wire! {
    /// A node's metadata and its sources.
    pub struct NodeMetadata {
        /// The effective metadata.
        "Meta" meta: StringMap,
        /// Metadata set at runtime, which takes precedence. `null` hides a configured key.
        "Dynamic" dynamic: BTreeMap<String, Option<String>>,
        /// Metadata from the configuration.
        "Static" configured: StringMap,
    }

    /// An update to a node's dynamic metadata.
    pub struct NodeMetadataRequest {
        /// The target node. If empty, the node of the agent that receives the request.
        "NodeID" node_id: NodeId,
        /// `null` unsets a key.
        "Meta" meta: BTreeMap<String, Option<String>>,
    }
}
