//! Settings shared by all TLS configurations: algorithms, protocol, clock, and handshake signature verification.

use crate::{CertificateDer, PeerError, browser::HttpsCertificates};
use floe_model::{Nanos, Timestamp};
use rustls::{
    ClientConfig, Error, ServerConfig, SignatureScheme,
    client::{Resumption, WantsClientCert, danger::ServerCertVerified, danger::ServerCertVerifier},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{ServerName, UnixTime},
    time_provider::TimeProvider,
};
use std::{fmt, sync::Arc};

/// The only application protocol between agents: HTTP/2.
pub const ALPN_H2: &[u8] = b"h2";

/// The signature algorithms allowed in certificates and handshakes.
pub(crate) const ED25519_ONLY: WebPkiSupportedAlgorithms =
    WebPkiSupportedAlgorithms { all: &[webpki::ring::ED25519], mapping: &[(SignatureScheme::ED25519, &[webpki::ring::ED25519])] };

/// A placeholder for the server name that rustls requires. It is neither sent nor checked: addresses are not identities.
pub fn server_name() -> ServerName<'static> {
    ServerName::try_from("floe").expect("invariant: \"floe\" is a DNS name")
}

/// The ring provider, regardless of the process default.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but the other provider needs a large C build")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Starts a client configuration that verifies the server's chain with `check`. The caller chooses the client certificate.
pub(crate) fn client_builder(
    clock: &Clock,
    check: impl Fn(&[CertificateDer<'_>], Timestamp) -> Result<(), PeerError> + Send + Sync + 'static,
) -> rustls::ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_details(provider(), Arc::new(clock.clone()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("invariant: ring has cipher suites of TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier(check)))
}

/// Completes a client configuration. rustls disables early data by default.
pub(crate) fn finish_client(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Arc::new(config)
}

/// The server configuration for API clients: HTTP/1.1 and HTTP/2 over rustls's default protocol versions.
pub(crate) fn https_config(certificates: HttpsCertificates) -> Arc<ServerConfig> {
    let versions = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = versions.expect("invariant: ring has cipher suites of TLS 1.3").with_no_client_auth();
    let mut config = config.with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![ALPN_H2.to_vec(), b"http/1.1".to_vec()];
    Arc::new(config)
}

/// A source of the current time. Clones read the same clock.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl Clock {
    /// Creates a clock that calls `read`, which must not block.
    pub fn new(read: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// The current time.
    pub fn now(&self) -> Timestamp {
        (self.0)()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Clock")
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Nanos(self.now().0).to_std()))
    }
}

/// Converts the time that rustls passes to a verifier into a timestamp with one-second precision.
pub(crate) fn timestamp(at: UnixTime) -> Timestamp {
    Timestamp(Nanos::from_secs(i64::try_from(at.as_secs()).unwrap_or(i64::MAX)).0)
}

/// Joins the leaf and the intermediates into one chain.
pub(crate) fn chain<'a>(leaf: &'a CertificateDer<'_>, intermediates: &'a [CertificateDer<'_>]) -> Vec<CertificateDer<'a>> {
    std::iter::once(leaf).chain(intermediates).take(crate::MAX_CHAIN_LEN + 1).map(|der| CertificateDer::from(der.as_ref())).collect()
}

/// The methods that both verifier traits have. They verify that the peer holds the private key of its certificate.
macro_rules! verify_signatures {
    () => {
        // No configuration with these verifiers offers TLS 1.2.
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
            Err(Error::General("floe supports TLS 1.3 only".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
            rustls::crypto::verify_tls13_signature(message, leaf, signature, &$crate::tls::ED25519_ONLY)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::tls::ED25519_ONLY.supported_schemes()
        }
    };
}
pub(crate) use verify_signatures;

struct ServerVerifier<F>(F);

impl<F> fmt::Debug for ServerVerifier<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerVerifier")
    }
}

impl<F: Fn(&[CertificateDer<'_>], Timestamp) -> Result<(), PeerError> + Send + Sync> ServerCertVerifier for ServerVerifier<F> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.0)(&chain(leaf, intermediates), timestamp(now))?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}
