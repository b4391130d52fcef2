//! TLS for health checks, which use no proxy and may accept any certificate.

use crate::TrustError;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{io, sync::Arc};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The TLS connector of one health check.
#[derive(Clone)]
pub struct ProbeTls(TlsConnector);

impl ProbeTls {
    /// Creates a connector that offers `protocol` through ALPN. Unless `skip_verify` is set, this blocks to read the system trust store.
    ///
    /// # Errors
    /// If the system trust store contains no CAs.
    pub fn new(protocol: &str, skip_verify: bool) -> Result<Self, TrustError> {
        let mut tls = if skip_verify {
            let verifier = Arc::new(AcceptAnyCertificate(crate::provider().signature_verification_algorithms));
            let builder = ClientConfig::builder_with_provider(crate::provider()).with_safe_default_protocol_versions()?;
            builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()
        } else {
            crate::client_config(None)?
        };
        tls.alpn_protocols = vec![protocol.into()];
        Ok(Self(Arc::new(tls).into()))
    }

    /// Performs the TLS handshake on `stream`. `name` is the server's DNS name or IP address.
    ///
    /// # Errors
    /// If the name is invalid, or the handshake fails.
    pub async fn connect(&self, name: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(name.to_owned()).map_err(|_| io::Error::other(format!("{name:?} is not a TLS server name")))?;
        self.0.connect(name, stream).await
    }
}

/// Accepts any server certificate. Also skips the handshake signature check, which proves nothing when any key is accepted and would reject
/// old or unusual keys.
#[derive(Debug)]
struct AcceptAnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        [self.0.supported_schemes(), vec![SignatureScheme::ECDSA_NISTP521_SHA512, SignatureScheme::ED448]].concat()
    }
}
