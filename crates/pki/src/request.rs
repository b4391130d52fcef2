//! Certificate signing requests (PKCS#10): a public key, a name, and a signature that proves possession of the private key.
//!
//! The CA decides the cluster, role and ID, so a request with any attribute is rejected.

use crate::{AgentId, Keypair, MAX_REQUEST_BYTES, Name, key::CertificateSigner, parse};
use x509_parser::prelude::*;

/// Why a request was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request exceeds the size limit.
    #[error("the certificate request has {0} bytes, and at most {MAX_REQUEST_BYTES} are allowed: use one that floe made")]
    TooLarge(usize),
    /// The request is not in floe's format.
    #[error("the certificate request cannot be used: {0}; use one that this version of floe made")]
    Malformed(&'static str),
    /// The signature does not match the request's key.
    #[error("the certificate request is not signed by its own key: it was damaged or forged; let the agent ask again")]
    Signature,
}

/// A certificate signing request with a verified signature. It can only be constructed by verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    name: Name,
    id: AgentId,
    key: Vec<u8>,
}

impl Request {
    /// Parses and verifies a DER request.
    ///
    /// # Errors
    /// If it is too large, malformed, not for an Ed25519 key, lacks a valid name, has attributes, or is not signed by its own key.
    pub fn verify(der: &[u8]) -> Result<Self, RequestError> {
        if der.len() > MAX_REQUEST_BYTES {
            return Err(RequestError::TooLarge(der.len()));
        }
        let malformed = RequestError::Malformed;
        let Ok((rest, request)) = X509CertificationRequest::from_der(der) else { return Err(malformed("it is not PKCS#10")) };
        if !rest.is_empty() {
            return Err(malformed("it has trailing data"));
        }
        let info = &request.certification_request_info;
        let spki = info.subject_pki.raw;
        let key = parse::ed25519_key(spki).ok_or(malformed("its key is not Ed25519"))?;
        if !parse::is_ed25519(&request.signature_algorithm) {
            return Err(malformed("its signature is not Ed25519"));
        }
        if !info.attributes().is_empty() {
            return Err(malformed("it asks for more than a name"));
        }
        let signature = &request.signature_value;
        if signature.unused_bits != 0 || webpki::ring::ED25519.verify_signature(key, info.raw, &signature.data).is_err() {
            return Err(RequestError::Signature);
        }
        let name = parse::common_name(&info.subject).map_err(malformed)?;
        Ok(Self { name, id: AgentId::from_public_key(spki), key: key.to_vec() })
    }

    /// The requested name. The caller must authorize it.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The requester's ID. On renewal, the caller compares it with the ID of the connection's peer.
    pub fn id(&self) -> AgentId {
        self.id
    }
}

impl rcgen::PublicKeyData for Request {
    fn der_bytes(&self) -> &[u8] {
        &self.key
    }
    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

/// Builds a DER request for `name`, signed with `key`.
pub(crate) fn build(key: &Keypair, name: &Name) -> Vec<u8> {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(rcgen::DnType::CommonName, name.as_str());
    let request = params.serialize_request(&CertificateSigner(key.clone()));
    request.expect("invariant: a valid name and an Ed25519 key always serialize to a request").der().to_vec()
}
