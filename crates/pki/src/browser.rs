//! HTTPS for browsers, which support neither Ed25519 keys nor Ed25519 signatures.
//!
//! Each cluster CA has a companion, the browser CA. Its P-256 key is derived from the cluster CA's key, so all servers have the same one,
//! nothing is stored, and both rotate together. No agent trusts it.

use crate::{CaError, CertificateDer, tls};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256};
use ring::{
    hmac,
    signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair},
};
use rustls::{
    SignatureScheme,
    pki_types::PrivatePkcs8KeyDer,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::sync::Arc;

/// Separates the derived key from other uses of the CA key. Changing it invalidates the CA that browsers have imported.
const DERIVATION_LABEL: &[u8] = b"floe browser CA, P-256, 1";

/// The CA that signs the certificates for browsers.
pub(crate) struct BrowserCa {
    params: CertificateParams,
    key: KeyPair,
}

impl BrowserCa {
    /// Derives the CA from the cluster CA's private key. `params` has the serial number and the validity period.
    pub(crate) fn derive(cluster_key: &[u8], name: String, mut params: CertificateParams) -> Result<Self, CaError> {
        let scalar = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, cluster_key), DERIVATION_LABEL);
        #[allow(deprecated, reason = "ring computes the public key of a given P-256 scalar only through its random source")]
        let source = ring::test::rand::FixedSliceRandom { bytes: scalar.as_ref() };
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &source);
        let pkcs8 = pkcs8.map_err(|_| CaError::Build(rcgen::Error::RingUnspecified))?;
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.as_ref().into(), &PKCS_ECDSA_P256_SHA256).map_err(CaError::Build)?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(Self { params, key })
    }

    pub(crate) fn certificate(&self) -> Result<CertificateDer<'static>, CaError> {
        Ok(self.params.self_signed(&self.key).map_err(CaError::Build)?.der().clone())
    }

    /// Issues a server certificate for a new key.
    pub(crate) fn issue(&self, params: &CertificateParams) -> Result<Arc<CertifiedKey>, CaError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CaError::Build)?;
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).map_err(CaError::Build)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let certified = CertifiedKey::from_der(vec![certificate.der().clone()], key, &tls::provider());
        Ok(Arc::new(certified.expect("invariant: the certificate was made for this key")))
    }
}

/// Serves the cluster CA's certificate to every client that can verify it, and the browser CA's to the rest.
#[derive(Debug)]
pub(crate) struct HttpsCertificates {
    pub(crate) cluster: Arc<CertifiedKey>,
    pub(crate) browser: Arc<CertifiedKey>,
}

impl ResolvesServerCert for HttpsCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(if hello.signature_schemes().contains(&SignatureScheme::ED25519) { self.cluster.clone() } else { self.browser.clone() })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn key_depends_only_on_the_cluster_key() {
        let public_key =
            |key: &[u8]| BrowserCa::derive(key, String::new(), CertificateParams::default()).unwrap().key.public_key_raw().to_vec();
        assert_eq!(public_key(b"one"), public_key(b"one"));
        assert_ne!(public_key(b"one"), public_key(b"two"));
    }
}
