//! How ingress nodes share certificates.

use floe_model::{NodeId, wire};

/// An ingress node stores the certificates that it obtained, and gets those that changed.
pub const INGRESS: &str = "/rpc/v1/node/ingress";

wire! {
    /// See [`INGRESS`].
    pub struct SyncIngress {
        "node_id" node_id: NodeId,
        /// Each host name that the node serves, with the [`IngressCertificate::version`] that it has, or zero.
        "known" known: Vec<(String, u64)>,
        "obtained" obtained: Vec<IngressCertificate>,
    }

    /// The response to [`SyncIngress`].
    pub struct IngressState {
        /// The one node that orders certificates. Empty while no proxy runs.
        "issuer" issuer: NodeId,
        /// Its HTTP port, as `IP:PORT`, to which the others forward ACME challenges.
        "issuer_address" issuer_address: String,
        /// Those that differ from what the node has. One that was deleted has version zero.
        "changed" changed: Vec<IngressCertificate>,
        /// Why a certificate could not be stored or read.
        "problem" problem: String,
    }

    /// A certificate chain and its key, in PEM.
    pub struct IngressCertificate {
        "host" host: String,
        "certificate" certificate: String,
        "key" key: String,
        /// The ACME directory that issued it. Empty if an operator stored it.
        "directory" directory: String,
        /// The index of its variable. In [`SyncIngress::obtained`], that of the one that it replaces.
        "version" version: u64,
    }
}
