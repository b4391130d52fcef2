//! Per-service TLS options: the client certificate to present, and the server name to verify.

use crate::secret_file::{self, Readers};
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    sign::CertifiedKey,
};
use std::{path::PathBuf, sync::Arc};

/// Maximum size of a private key file, which may also contain the certificate chain.
const MAX_KEY_BYTES: usize = 256 << 10;

/// Optional TLS settings for one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) server_name: Option<ServerName<'static>>,
}

impl TlsOptions {
    /// Validates the options `cert_file`, `key_file` and `tls_server_name` of the service at `address`, without reading any file. An empty
    /// string means unset.
    ///
    /// # Errors
    /// A message that names the invalid option.
    pub fn new(address: &str, [cert_file, key_file, server_name]: [&str; 3]) -> Result<Self, String> {
        let identity = match (cert_file, key_file) {
            ("", "") => None,
            (cert, key) if cert.starts_with('/') && key.starts_with('/') => Some(Identity { certificate: cert.into(), key: key.into() }),
            _ => return Err("set both cert_file and key_file to absolute paths, or neither".to_owned()),
        };
        let name = (!server_name.is_empty()).then(|| ServerName::try_from(server_name.to_owned())).transpose();
        let server_name = name.map_err(|_| format!("tls_server_name {server_name:?} is not a DNS name or an IP address"))?;
        let options = Self { identity: identity.map(Arc::new), server_name };
        if options != Self::default() && !address.starts_with("https://") {
            return Err("cert_file, key_file and tls_server_name need an address that starts with https://".to_owned());
        }
        Ok(options)
    }
}

/// A client certificate. Its files are read at every handshake, so renewing it needs no restart.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    certificate: PathBuf,
    key: PathBuf,
}

impl Identity {
    pub(crate) fn load(&self) -> Result<CertifiedKey, String> {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        let chain: Vec<CertificateDer<'static>> =
            crate::read_certificates(&self.certificate).map_err(|reason| format!("cert_file {certificate}: {reason}"))?;
        if chain.is_empty() {
            return Err(format!("cert_file {certificate} holds no PEM certificate"));
        }
        let pem = secret_file::read(&self.key, Readers::Group, MAX_KEY_BYTES).map_err(|reason| format!("key_file {key}: {reason}"))?;
        let private_key =
            PrivateKeyDer::from_pem_slice(&pem).map_err(|_| format!("key_file {key} holds no unencrypted PEM private key"))?;
        CertifiedKey::from_der(chain, private_key, &crate::provider())
            .map_err(|reason| format!("cert_file {certificate} and key_file {key}: {reason}"))
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        // Present no certificate if loading fails, as when the two files do not match during a renewal. The server then rejects this
        // handshake, and the caller retries.
        self.load().ok().map(Arc::new)
    }

    fn has_certs(&self) -> bool {
        true
    }
}
