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
    let is_delimited = ends_on_own_line(chain, " CERTIFICATE-----") && ends_on_own_line(key, " PRIVATE KEY-----");
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>().map_err(|_| "the certificate is not PEM")?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "the key is not an unencrypted PEM key")?;
    let leaf = chain.first().ok_or("the certificate is not PEM")?.clone();
    let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).map_err(|_| "the certificate is not X.509")?;
    // rustls accepts both of these, but Caddy does not.
    if !is_delimited {
        return Err("a PEM -----END line lacks its line break, as when files are joined without one".to_owned());
    }
    if parsed.raw_serial().first().is_some_and(|byte| *byte >= 0x80) {
        return Err("the certificate has a negative serial number".to_owned());
    }
    CertifiedKey::from_der(chain, key, &tls::provider()).map_err(|error| format!("the key does not fit the certificate: {error}"))?;
    // For a wildcard host, replace `*` with a label that no real host name can have, so that only a wildcard certificate matches.
    let name = ServerName::try_from(host.replace('*', "_any")).map_err(|error| error.to_string())?;
    let name_check = ParsedCertificate::try_from(&leaf).and_then(|certificate| rustls::client::verify_server_name(&certificate, &name));
    name_check.map_err(|_| "the certificate is for other names")?;
    Ok(validity(&parsed))
}

/// Whether the first PEM end marker that ends with `suffix` is alone on its line.
fn ends_on_own_line(pem: &str, suffix: &str) -> bool {
    let rest = pem.lines().find_map(|line| Some(line.strip_prefix("-----END")?.split_once(suffix)?.1));
    rest.is_some_and(|rest| rest.bytes().all(|byte| matches!(byte, b' ' | b'\t')))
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

    #[test]
    fn pem_that_caddy_cannot_read_is_refused() {
        let [chain, key] = self_signed("a.test");
        for good in [chain.trim().to_owned(), chain.replace('\n', "\r\n"), format!("{key}{chain}{chain}")] {
            assert_eq!(inspect("a.test", &good, &format!("{chain}{key}")).err(), None);
        }
        let joined = |first: &str| format!("{}{chain}", first.trim());
        for (chain, key) in [(&joined(&chain), &key), (&chain, &joined(&key)), (&chain.replace('\n', "\r"), &key)] {
            assert!(inspect("a.test", chain, key).unwrap_err().contains("line break"));
        }
    }

    #[test]
    fn a_negative_serial_number_is_refused() {
        let [chain, key] = self_signed("a.test");
        let mut der = CertificateDer::from_pem_slice(chain.as_bytes()).unwrap().to_vec();
        let serial = x509_parser::parse_x509_certificate(&der).unwrap().1.raw_serial().to_vec();
        let start = der.windows(serial.len()).position(|bytes| bytes == serial).unwrap();
        *der.get_mut(start).unwrap() = 0x80;
        let chain = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(der));
        assert!(inspect("a.test", &chain, &key).unwrap_err().contains("negative serial"));
    }
}
