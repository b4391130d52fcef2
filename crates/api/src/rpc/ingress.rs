//! The RPC with which ingress nodes share TLS certificates.

use floe_model::{NodeId, wire};

/// An ingress node uploads the certificates that it obtained, and fetches certificates that have changed.
pub const INGRESS: &str = "/rpc/v1/node/ingress";

wire! {
    /// A certificate sync request; see [`INGRESS`].
    pub struct SyncIngress {
        "node_id" node_id: NodeId,
        /// Each host name that the node serves, with the [`IngressCertificate::version`] of the node's copy, or zero if it has none.
        "known" known: Vec<(String, u64)>,
        "obtained" obtained: Vec<IngressCertificate>,
    }

    /// The response to [`SyncIngress`].
    pub struct IngressState {
        /// The only node that orders certificates. Empty while no proxy is running.
        "issuer" issuer: NodeId,
        /// The issuer's HTTP address, as `IP:PORT`. The other ingress nodes forward ACME challenges to it.
        "issuer_address" issuer_address: String,
        /// The certificates that differ from the node's copies. A deleted certificate has version zero.
        "changed" changed: Vec<IngressCertificate>,
        /// Why the node was rejected, or why a certificate could not be stored or read.
        "problem" problem: String,
        /// The default of `client.ingress.request_log`.
        "logs_requests" logs_requests: bool,
    }

    /// A certificate chain and its key, in PEM.
    pub struct IngressCertificate {
        "host" host: String,
        "certificate" certificate: String,
        "key" key: String,
        /// The ACME directory that issued it. Empty if an operator stored it.
        "directory" directory: String,
        /// The modify index of the variable that stores the certificate. In [`SyncIngress::obtained`], the version being replaced.
        "version" version: u64,
    }
}
