//! Verifies servers against a CA file that may list the server's own certificate, such as one from `openssl req -x509`.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use std::sync::Arc;

/// Standard verification, except that a server certificate listed in the CA file needs no trusted issuer. Its name and validity period are
/// still checked.
#[derive(Debug)]
pub struct CaFileVerifier {
    standard: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl CaFileVerifier {
    /// Trusts the certificates of a CA file.
    ///
    /// # Errors
    /// If there is none, or one is invalid.
    pub fn new(listed: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        if listed.is_empty() {
            return Err("holds no certificate: give the CA that signed the server's certificate, in PEM".to_owned());
        }
        let mut roots = RootCertStore::empty();
        for certificate in &listed {
            roots.add(certificate.clone()).map_err(|e| e.to_string())?;
        }
        let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), crate::provider()).build().map_err(|e| e.to_string())?;
        Ok(Self { standard, listed })
    }

    /// Verifies the DER chain of a finished handshake with `host`, for a library that accepts no verifier. That library must have checked
    /// the handshake's signature.
    ///
    /// # Errors
    /// If the server is not trusted.
    pub fn verify_chain(&self, chain: Vec<Vec<u8>>, host: &str) -> Result<(), String> {
        let chain: Vec<_> = chain.into_iter().map(CertificateDer::from).collect();
        let (certificate, intermediates) = chain.split_first().ok_or("the server sent no certificate")?;
        let name = ServerName::try_from(host).map_err(|e| e.to_string())?;
        self.verify_server_cert(certificate, intermediates, &name, &[], UnixTime::now()).map(drop).map_err(|error| match error {
            Error::InvalidCertificate(error) if is_chain_error(&error) => {
                "invalid peer certificate: it is neither in the CA file nor signed by a trusted CA".to_owned()
            }
            error => error.to_string(),
        })
    }
}

/// Whether the error concerns only the issuer chain. webpki reports these errors only after checking the validity period. rustls has no
/// variant for `CaUsedAsEndEntity`, so it is matched by its debug text.
fn is_chain_error(error: &CertificateError) -> bool {
    match error {
        CertificateError::UnknownIssuer => true,
        CertificateError::Other(other) => format!("{:?}", other.0) == "CaUsedAsEndEntity",
        _ => false,
    }
}

impl ServerCertVerifier for CaFileVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.standard.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(Error::InvalidCertificate(error))
                if is_chain_error(&error) && self.listed.iter().any(|listed| **listed == **certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name).map(|()| ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rustls::pki_types::pem::PemObject;
    use std::time::Duration;

    #[test]
    fn a_self_signed_certificate_must_be_listed_valid_and_for_the_host() {
        // Two certificates for registry.example from `openssl req -x509`, valid from 2026 to 2036.
        let mut certificates = CertificateDer::pem_slice_iter(include_bytes!("../tests/self-signed.pem")).map(Result::unwrap);
        let (listed, other) = (certificates.next().unwrap(), certificates.next().unwrap());
        let verifier = CaFileVerifier::new(vec![listed.clone()]).unwrap();
        let accepts = |certificate: &CertificateDer<'_>, host: &'static str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(certificate, &[], &host.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(accepts(&listed, "registry.example", 2030));
        assert!(!accepts(&other, "registry.example", 2030));
        assert!(!accepts(&listed, "other.example", 2030));
        assert!(!accepts(&listed, "registry.example", 2020));
        assert!(!accepts(&listed, "registry.example", 2040));
    }
}
