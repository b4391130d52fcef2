//! TLS for the first connection of a joining agent, which knows only the CA fingerprint from its join token.
//!
//! The server presents its own certificate and the CA's. The CA certificate must match the fingerprint and must have signed the server's.
//! The agent has no client certificate yet.
//!
//! Initial servers do not even know a fingerprint. They accept any certificate, and trust only messages encrypted with the bootstrap secret
//! ([`crate::bootstrap`]).

use crate::{CertificateDer, Clock, Fingerprint, PeerError, Role, Trust, tls};
use floe_model::Timestamp;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{ServerName, UnixTime},
};
use std::sync::Arc;

/// The configuration for connecting, without a client certificate, to a server whose CA has this fingerprint. The server's name is not
/// checked.
///
/// After the handshake, [`Fingerprint::pinned_ca`] finds the CA certificate among the connection's peer certificates.
pub fn pinned_client_config(fingerprint: Fingerprint, clock: &Clock) -> Arc<ClientConfig> {
    client_config(Verifier(Some(fingerprint)), clock)
}

/// The configuration for connecting, without a client certificate, to any server that holds the key of the certificate it presents. This
/// does not authenticate the server, so the messages must authenticate themselves.
pub fn unpinned_client_config(clock: &Clock) -> Arc<ClientConfig> {
    client_config(Verifier(None), clock)
}

fn client_config(verifier: Verifier, clock: &Clock) -> Arc<ClientConfig> {
    tls::finish_client(tls::client_builder(Arc::new(verifier), clock).with_no_client_auth())
}

/// Trusts the CA with this fingerprint. With `None`, accepts any certificate.
#[derive(Debug)]
struct Verifier(Option<Fingerprint>);

impl Verifier {
    fn check(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> Result<(), PeerError> {
        let Some(fingerprint) = self.0 else { return Ok(()) };
        let ca = fingerprint.pinned_ca(chain)?.clone().into_owned();
        let trust = Trust::new(vec![ca]).map_err(|_| PeerError::Malformed("its chain does not end in a CA"))?;
        trust.verify_role(chain, Role::Server, now).map(|_| ())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(&tls::chain(leaf, intermediates), tls::timestamp(now))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls::reject_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls::verify_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        tls::schemes()
    }
}
