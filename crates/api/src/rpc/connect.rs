//! Connections between `connect` services on different nodes.

use floe_model::{Namespace, NodeId, wire};

/// Opens a tunnel to a service; `ALLOC/SERVICE` is appended to the path. Any cluster member may call it. The request and response bodies
/// carry the two directions of one TCP connection.
pub const CONNECT: &str = "/rpc/v1/connect/";
/// A server opens a tunnel for `floe proxy`; `ALLOC/NETWORK/ADDRESS` is appended to the path. The bodies are as for [`CONNECT`].
pub const PROXY: &str = "/rpc/v1/proxy/";
/// A node asks a server whether another node may connect to a service. The response is a boolean.
pub const MAY_CONNECT: &str = "/rpc/v1/node/may-connect";

wire! {
    /// A connection authorization request; see [`MAY_CONNECT`].
    pub struct MayConnect {
        /// The connecting node. It must run an allocation that declares the service as an upstream.
        "caller" caller: NodeId,
        "namespace" namespace: Namespace,
        "service" service: String,
    }
}
