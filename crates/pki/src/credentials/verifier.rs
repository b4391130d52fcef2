//! The rustls callbacks that select the agent's certificate and verify the peer's. Both use the current credentials.

use super::Shared;
use crate::{AgentId, CertificateDer, PeerError, Role, tls};
use floe_model::Timestamp;
use rustls::{
    DistinguishedName, Error, SignatureScheme,
    client::ResolvesClientCert,
    pki_types::UnixTime,
    server::{
        ClientHello, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};
use std::sync::Arc;

/// Presents the current certificate.
#[derive(Debug)]
pub(super) struct CertResolver(pub(super) Arc<Shared>);

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current().certified.clone())
    }
}

impl ResolvesClientCert for CertResolver {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current().certified.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Verifies peers against the currently trusted CAs.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) shared: Arc<Shared>,
    pub(super) expected: ExpectedPeer,
}

/// The peer that an outgoing connection must reach.
#[derive(Clone, Copy, Debug)]
pub(super) enum ExpectedPeer {
    /// Any server.
    Server,
    /// This agent, whatever its role.
    Agent(AgentId),
}

impl Verifier {
    pub(super) fn check(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> Result<(), PeerError> {
        let peer = self.shared.verify(chain, now)?;
        match self.expected {
            ExpectedPeer::Server => peer.require_role(Role::Server).map(drop),
            ExpectedPeer::Agent(id) if peer.id == id => Ok(()),
            ExpectedPeer::Agent(id) => Err(PeerError::WrongAgent { name: peer.name, actual: peer.id, expected: id }),
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Empty: an agent has one certificate, and needs no CA hints to choose it.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.shared.verify(&tls::chain(leaf, intermediates), tls::timestamp(now))?;
        Ok(ClientCertVerified::assertion())
    }

    tls::verify_signatures!();
}
