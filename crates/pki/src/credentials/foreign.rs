//! TLS with the servers of other regions, whose CAs this agent's own trust never includes.

use super::{Credentials, verifier::CertResolver};
use crate::{CertificateDer, Role, Trust, tls};
use rustls::{
    ClientConfig, DistinguishedName, Error, ServerConfig,
    pki_types::UnixTime,
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::sync::Arc;

impl Credentials {
    /// The configuration of the federation port. The handshake proves only that the caller has the key of the certificate it presents,
    /// because a joining region's CA is not known yet. Each handler must verify the chain with [`Trust::verify_role`].
    pub fn federation_server_config(&self) -> Arc<ServerConfig> {
        self.server_config_with(Arc::new(AnyKeyHolder))
    }

    /// The configuration for connecting, with the agent's certificate, to a server of the region that has the CAs in `trust`. With `None`,
    /// the server is not authenticated, so nothing secret may be sent and nothing received may be trusted.
    pub fn federation_client_config(&self, trust: Option<Trust>) -> Arc<ClientConfig> {
        let builder = tls::client_builder(&self.0.clock, move |chain, now| {
            trust.as_ref().map_or(Ok(()), |trust| trust.verify_role(chain, Role::Server, now).map(drop))
        });
        tls::finish_client(builder.with_client_cert_resolver(Arc::new(CertResolver(self.0.clone()))))
    }
}

#[derive(Debug)]
struct AnyKeyHolder;

impl ClientCertVerifier for AnyKeyHolder {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(&self, _: &CertificateDer<'_>, _: &[CertificateDer<'_>], _: UnixTime) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    tls::verify_signatures!();
}
