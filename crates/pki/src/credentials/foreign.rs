//! TLS with the servers of other regions, whose CAs this agent's own trust never includes.

use super::{Credentials, verifier::CertResolver};
use crate::{
    CertificateDer, Role, Trust,
    tls::{self, ALPN_H2},
};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::sync::Arc;

impl Credentials {
    /// The configuration of the federation port. The handshake proves only that the caller has the key of the certificate it presents,
    /// because a joining region's CA is not known yet. Each handler must verify the chain with [`Trust::verify_role`].
    pub fn federation_server_config(&self) -> Arc<ServerConfig> {
        let mut config = ServerConfig::builder_with_details(tls::provider(), Arc::new(self.0.clock.clone()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("invariant: ring has cipher suites of TLS 1.3")
            .with_client_cert_verifier(Arc::new(AnyKeyHolder))
            .with_cert_resolver(Arc::new(CertResolver(self.0.clone())));
        config.alpn_protocols = vec![ALPN_H2.to_vec()];
        config.send_tls13_tickets = 0;
        Arc::new(config)
    }

    /// The configuration for connecting, with the agent's certificate, to a server of the region that has the CAs in `trust`. With `None`,
    /// the server is not authenticated, so nothing secret may be sent and nothing received may be trusted.
    pub fn federation_client_config(&self, trust: Option<Trust>) -> Arc<ClientConfig> {
        let builder = tls::client_builder(Arc::new(RegionServer(trust)), &self.0.clock);
        tls::finish_client(builder.with_client_cert_resolver(Arc::new(CertResolver(self.0.clone()))))
    }
}

/// The methods that both verifier traits have.
macro_rules! verify_signatures {
    () => {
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
    };
}

#[derive(Debug)]
struct RegionServer(Option<Trust>);

impl ServerCertVerifier for RegionServer {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.0 {
            trust.verify_role(&tls::chain(leaf, intermediates), Role::Server, tls::timestamp(now))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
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

    verify_signatures!();
}
