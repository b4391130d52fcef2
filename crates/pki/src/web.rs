//! Validates the certificates that the ingress proxy serves, so that one bad certificate cannot make the proxy reject its whole
//! configuration.

use crate::{Validity, certificate::validity, tls};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};

/// Checks a PEM certificate chain and its private key for `host`, and returns the leaf certificate's validity period.
///
/// # Errors
/// If the chain or the key cannot be parsed, they do not match, or the certificate does not cover `host`.
pub fn inspect(host: &str, chain: &str, key: &str) -> Result<Validity, String> {
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>().map_err(|_| "the certificate is not PEM")?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "the key is not an unencrypted PEM key")?;
    let leaf = chain.first().ok_or("the certificate is not PEM")?.clone();
    let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).map_err(|_| "the certificate is not X.509")?;
    CertifiedKey::from_der(chain, key, &tls::provider()).map_err(|error| format!("the key does not fit the certificate: {error}"))?;
    // For a wildcard host, replace `*` with a label that no real host name can have, so that only a wildcard certificate matches.
    let name = ServerName::try_from(host.replace('*', "_any")).map_err(|error| error.to_string())?;
    let name_check = ParsedCertificate::try_from(&leaf).and_then(|certificate| rustls::client::verify_server_name(&certificate, &name));
    name_check.map_err(|_| "the certificate is for other names")?;
    Ok(validity(&parsed))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use base64::{Engine, prelude::BASE64_STANDARD};

    fn self_signed(name: &str) -> [String; 2] {
        let generated = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let pem = |label, der: &[u8]| format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der));
        [pem("CERTIFICATE", generated.cert.der()), pem("PRIVATE KEY", &generated.signing_key.serialize_der())]
    }

    #[test]
    fn only_a_matching_pair_for_the_host_is_accepted() {
        let ([chain, key], [_, other_key]) = (self_signed("*.a.test"), self_signed("b.test"));
        assert!(inspect("x.a.test", &chain, &key).is_ok_and(|validity| validity.not_before < validity.not_after));
        let [exact_chain, exact_key] = self_signed("x.a.test");
        assert!(inspect("*.a.test", &chain, &key).is_ok());
        for (host, chain, key, expected) in [
            ("*.a.test", &exact_chain, &exact_key, "other names"),
            ("b.test", &chain, &key, "other names"),
            ("x.a.test", &chain, &other_key, "does not fit"),
            ("x.a.test", &key, &key, "not PEM"),
            ("x.a.test", &chain, &chain, "PEM key"),
        ] {
            assert!(inspect(host, chain, key).unwrap_err().contains(expected), "{expected}");
        }
    }
}
