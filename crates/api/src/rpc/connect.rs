//! Connections between `connect` services on different nodes.

use floe_model::{Namespace, NodeId, wire};

/// Followed by `ALLOC/SERVICE`. Any member may call it. The bodies carry the two directions of one TCP connection.
pub const CONNECT: &str = "/rpc/v1/connect/";
/// A node asks a server whether another node may connect to a service. The response is a boolean.
pub const MAY_CONNECT: &str = "/rpc/v1/node/may-connect";

wire! {
    /// See [`MAY_CONNECT`].
    pub struct MayConnect {
        /// The node that must run an allocation with this upstream.
        "caller" caller: NodeId,
        "namespace" namespace: Namespace,
        "service" service: String,
    }
}
