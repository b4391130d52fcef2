//! Peer verification errors, with messages that name the likely cause and the remedy.

use crate::{AgentId, ClusterId, Fingerprint, MAX_CHAIN_LEN, Name, Role};
use floe_model::Timestamp;
use std::error::Error;

/// Why a peer's certificate chain was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// A certificate is required, but none was presented.
    #[error("the peer presented no certificate: is it an agent that has joined a cluster?")]
    NoCertificate,
    /// The chain is too long.
    #[error("the peer presented {0} certificates, and at most {MAX_CHAIN_LEN} are allowed: it is not a floe agent")]
    ChainTooLong(usize),
    /// The certificate is not in floe's format.
    #[error("the peer's certificate cannot be used: {0}; is it an agent of a floe cluster?")]
    Malformed(&'static str),
    /// The certificate belongs to another cluster.
    #[error(
        "the peer belongs to cluster {theirs}, and this agent to {ours}: correct the address, or let one of them leave its cluster and join the other"
    )]
    WrongCluster {
        /// The cluster that the certificate names.
        theirs: ClusterId,
        /// The local cluster.
        ours: ClusterId,
    },
    /// The certificate claims our cluster, but no trusted CA signed it.
    #[error(
        "no CA that this agent trusts signed the certificate of {name}: an agent that missed a CA rotation must rejoin (`floe operator reset -data-dir DIR`)"
    )]
    UnknownCa {
        /// The claimed agent name.
        name: Name,
    },
    /// The certificate has expired.
    #[error(
        "the certificate of {name} ended at {not_after}, and this machine's clock says {now}: if this clock is right, let {name} join again (`floe operator reset -data-dir DIR`); if not, set it"
    )]
    Expired {
        /// The agent name.
        name: Name,
        /// End of the validity period.
        not_after: Timestamp,
        /// The local time.
        now: Timestamp,
    },
    /// The certificate is not yet valid.
    #[error(
        "the certificate of {name} is not valid before {not_before}, and this machine's clock reads {now}: set the clock here or on the \
         issuing server"
    )]
    NotYetValid {
        /// The agent name.
        name: Name,
        /// Start of the validity period.
        not_before: Timestamp,
        /// The local time.
        now: Timestamp,
    },
    /// The CA has expired or is not yet valid.
    #[error(
        "the cluster CA is valid from {not_before} to {not_after}, but this machine's clock reads {now}: correct the clock if it is wrong, \
         otherwise rotate the CA"
    )]
    CaNotValidNow {
        /// Start of the CA's validity period.
        not_before: Timestamp,
        /// End of the CA's validity period.
        not_after: Timestamp,
        /// The local time.
        now: Timestamp,
    },
    /// The ID in the certificate does not match its key.
    #[error(
        "the certificate of {name} is written for {claimed}, but its key has the id {key}: it was not made by floe; let {name} join again (`floe operator reset -data-dir DIR`)"
    )]
    IdMismatch {
        /// The agent name.
        name: Name,
        /// The ID in the certificate.
        claimed: AgentId,
        /// The ID computed from its key.
        key: AgentId,
    },
    /// The CA signed the certificate, but it is not valid for connections.
    #[error("the certificate of {name} is not one to connect with ({reason}): let {name} join again (`floe operator reset -data-dir DIR`)")]
    Unusable {
        /// The agent name.
        name: Name,
        /// The cause.
        reason: String,
    },
    /// The peer has the wrong role.
    #[error("{name} is a {actual} of the cluster, and a {expected} is needed here: correct the address")]
    WrongRole {
        /// The agent name.
        name: Name,
        /// The peer's role.
        actual: Role,
        /// The required role.
        expected: Role,
    },
    /// A different agent responded than the one that was dialed.
    #[error("agent {actual} ({name}) responds at the address of agent {expected}: the address now belongs to another machine, correct it")]
    WrongAgent {
        /// The name of the agent that responded.
        name: Name,
        /// The ID of the agent that responded.
        actual: AgentId,
        /// The ID of the agent that was dialed.
        expected: AgentId,
    },
    /// The server's CA is not the one that the join token pins.
    #[error(
        "the server's CA has the fingerprint {presented}, but the join token is for {pinned}: correct the address, or create a token there \
         (a CA rotation invalidates join tokens)"
    )]
    WrongCa {
        /// The fingerprint in the token.
        pinned: Fingerprint,
        /// The fingerprint of the last certificate in the server's chain.
        presented: Fingerprint,
    },
}

impl PeerError {
    /// Finds the verification error in the source chain of a handshake error from rustls, tokio-rustls or hyper. Returns `None` if the
    /// handshake failed for another reason, or if the peer rejected it (only a TLS alert arrives here).
    pub fn find_in<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a PeerError> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(found) = error.downcast_ref() {
                return Some(found);
            }
            next = match (error.downcast_ref::<std::io::Error>(), error.downcast_ref()) {
                (Some(io), _) => io.get_ref().map(|inner| inner as _),
                (_, Some(rustls::Error::InvalidCertificate(rustls::CertificateError::Other(inner)))) => Some(&*inner.0),
                _ => error.source(),
            };
        }
        None
    }
}

impl From<PeerError> for rustls::Error {
    fn from(error: PeerError) -> Self {
        rustls::CertificateError::Other(rustls::OtherError(std::sync::Arc::new(error))).into()
    }
}
