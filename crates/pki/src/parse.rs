//! DER parsing shared by certificates and certificate requests.

use crate::Name;
use x509_parser::{oid_registry::OID_SIG_ED25519, prelude::*};

/// Describes why DER input is malformed.
pub(crate) type ParseError = &'static str;

/// Extracts the 32-byte Ed25519 key from `spki`, which must be in the canonical encoding: a 12-byte header (RFC 8410, section 4) and the
/// key.
pub(crate) fn ed25519_key(spki: &[u8]) -> Option<&[u8]> {
    const HEADER: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
    spki.strip_prefix(&HEADER).filter(|key| key.len() == 32)
}

/// True when `algorithm` is Ed25519, which takes no parameters.
pub(crate) fn is_ed25519(algorithm: &AlgorithmIdentifier<'_>) -> bool {
    algorithm.algorithm == OID_SIG_ED25519 && algorithm.parameters.is_none()
}

/// Extracts the common name, which must be the subject's only attribute.
pub(crate) fn common_name(subject: &X509Name<'_>) -> Result<Name, ParseError> {
    let mut attributes = subject.iter_attributes();
    let (Some(first), None) = (attributes.next(), attributes.next()) else { return Err("its subject is not one common name") };
    if *first.attr_type() != x509_parser::oid_registry::OID_X509_COMMON_NAME {
        return Err("its subject is not one common name");
    }
    let text = first.as_str().map_err(|_| "its name is not UTF-8")?;
    text.parse().map_err(|_| "its name is empty, too long, or has characters that names may not have")
}
