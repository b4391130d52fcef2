//! HTTPS with parties outside the cluster: trust roots and connections for calls to external services (S3, Vault), and the server
//! certificate presented to users. Callers own deadlines, response size limits and retries.
//!
//! | module | holds |
//! |---|---|
//! | [`service`] | a token-authenticated service client with buffered responses |
//! | [`direct`] | one HTTP or gRPC request over an open stream |
//! | [`probe`] | TLS for health checks |
//! | [`secret_file`] | reading secret files, such as token files |
#![forbid(unsafe_code)]

mod client;
mod connect;
pub mod direct;
mod identity;
pub mod probe;
mod proxy;
pub mod secret_file;
pub mod service;
mod verify;

pub use client::Client;
pub use identity::TlsOptions;
pub use proxy::Proxies;
pub use verify::CaFileVerifier;

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::{error::Error, net::IpAddr, path::Path, sync::Arc, time::Duration};

/// Maximum size of a CA bundle. The system bundle is about 220 KiB.
const MAX_CA_BYTES: u64 = 4 << 20;

/// Failure to load CA certificates or set up TLS.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The configured CA file is unusable.
    #[error("ca_cert {path}: {reason}")]
    CaFile {
        /// Path of the CA file.
        path: String,
        /// The cause.
        reason: String,
    },
    /// The system trust store is unusable.
    #[error("the system's certificates: {0}; install them (ca-certificates), or set ca_cert to the server's CA")]
    System(String),
    /// The client certificate cannot be loaded.
    #[error("{0}")]
    Identity(String),
    /// TLS cannot be set up.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
}

/// Connection settings.
#[derive(Clone, Copy, Debug)]
pub struct Settings<'a> {
    /// PEM file with the only CAs to trust. `None` uses the system trust store.
    pub ca_cert: Option<&'a Path>,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Whether idle connections are pooled. Not worthwhile when calls are rare.
    pub keep_alive: bool,
}

/// Builds a client. `http://` is not rejected here: only the caller knows whether its data may be sent in plaintext.
///
/// # Errors
/// [`TrustError`] if no CA would be trusted.
pub fn client(settings: Settings<'_>) -> Result<Client, TrustError> {
    Client::new(settings, &TlsOptions::default())
}

/// Like [`client`], but trusts only the CAs in `pem`. If `pem` is empty, uses the CAs from `settings`.
///
/// # Errors
/// If `pem` contains no usable certificate.
pub fn client_with_ca_pem(pem: &str, settings: Settings<'_>) -> Result<Client, TrustError> {
    if pem.is_empty() {
        return client(settings);
    }
    let tls = client_config_from_pem(pem.as_bytes()).map_err(|reason| TrustError::CaFile { path: "(inline)".to_owned(), reason })?;
    Client::with_tls_config(tls, settings, &TlsOptions::default())
}

/// Builds a TLS client configuration that trusts the CAs in a PEM file, or the system trust store.
///
/// # Errors
/// As [`client`].
pub fn client_config(ca_cert: Option<&Path>) -> Result<ClientConfig, TrustError> {
    let tls = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let Some(path) = ca_cert else { return Ok(tls.with_root_certificates(system_roots()?).with_no_client_auth()) };
    let verifier = read_certificates(path).and_then(verify::CaFileVerifier::new);
    let verifier = verifier.map_err(|reason| TrustError::CaFile { path: path.display().to_string(), reason })?;
    Ok(tls.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// As [`client_config`], with the content of a CA file.
///
/// # Errors
/// If `pem` has no usable certificate.
pub fn client_config_from_pem(pem: &[u8]) -> Result<ClientConfig, String> {
    let certificates = CertificateDer::pem_slice_iter(secret_file::without_bom(pem)).collect::<Result<_, _>>();
    let verifier = verify::CaFileVerifier::new(certificates.map_err(|e| e.to_string())?)?;
    let tls = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(|e| e.to_string())?;
    Ok(tls.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// Builds a TLS server configuration from a PEM certificate chain (including intermediates) and a PEM private key.
///
/// # Errors
/// If either file cannot be read, or the key does not match the certificate.
pub fn server_config(certificate: &Path, key: &Path) -> Result<ServerConfig, String> {
    let fail = |path: &Path, reason: String| format!("{}: {reason}", path.display());
    let chain = read_certificates(certificate).map_err(|reason| fail(certificate, reason))?;
    if chain.is_empty() {
        return Err(fail(certificate, "contains no certificate in PEM".to_owned()));
    }
    let pem = zeroize::Zeroizing::new(std::fs::read(key).map_err(|e| fail(key, e.to_string()))?);
    let private_key = PrivateKeyDer::from_pem_slice(secret_file::without_bom(&pem)).map_err(|e| fail(key, e.to_string()))?;
    let tls = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(|e| e.to_string())?;
    let mut tls = tls.with_no_client_auth().with_single_cert(chain, private_key).map_err(|e| fail(certificate, e.to_string()))?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(tls)
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but the other provider needs a large C build")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Reads the certificates in a PEM file.
///
/// # Errors
/// If the file cannot be read, is too large, or is not PEM.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let metadata = path.metadata().map_err(|e| e.to_string())?;
    if !metadata.is_file() || metadata.len() > MAX_CA_BYTES {
        return Err("is no PEM file of certificates".to_owned());
    }
    let pem = std::fs::read(path).map_err(|e| e.to_string())?;
    CertificateDer::pem_slice_iter(secret_file::without_bom(&pem)).collect::<Result<_, _>>().map_err(|e| e.to_string())
}

/// Whether a URL's host is `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Loads the system trust store, skipping certificates that cannot be read.
fn system_roots() -> Result<RootCertStore, TrustError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err(TrustError::System(found.errors.first().map_or_else(|| "none found".to_owned(), ToString::to_string)));
    }
    Ok(roots)
}

/// Formats an error with its source chain, because the outermost message is rarely informative.
pub fn error_chain(error: &dyn Error) -> String {
    let mut text = floe_errors::chain(error);
    if text.contains("invalid peer certificate") {
        text.push_str(
            " (its CA must be in ca_cert, or in the system trust store if that is unset, and its certificate must match the host name)",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn client_error(ca_cert: &Path) -> String {
        client(Settings { ca_cert: Some(ca_cert), connect_timeout: Duration::from_secs(1), keep_alive: true })
            .err()
            .map_or_else(String::new, |e| e.to_string())
    }

    #[test]
    fn ca_file_without_certificates_is_rejected() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("ca.pem");
        assert!(client_error(&file).starts_with(&format!("ca_cert {}: No such file", file.display())));
        assert!(client_error(dir.path()).contains("no PEM file"));
        fs::write(&file, "")?;
        assert!(client_error(&file).contains("holds no certificate"));
        fs::write(&file, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")?;
        assert!(client_error(&file).contains("certificate"));
        fs::File::create(&file)?.set_len(MAX_CA_BYTES + 1)?;
        assert!(client_error(&file).contains("no PEM file"));
        fs::File::create(&file)?.set_len(MAX_CA_BYTES)?;
        assert!(client_error(&file).contains("holds no certificate"));
        Ok(())
    }
}
