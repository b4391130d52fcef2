//! The key pair that an agent's ID is derived from.
//!
//! Only Ed25519 is supported: a public key has exactly one encoding and thus one ID (a P-256 key has several), and signing needs no random
//! number that could leak the key. ring does the signing, and keeps a copy of the private key that it never zeroes. The bytes held here are
//! zeroed on drop.

use crate::{AgentId, Name, parse, random, request};
use rustls::{
    SignatureScheme,
    pki_types::PrivatePkcs8KeyDer,
    sign::{Signer, SigningKey},
};
use std::{fmt, sync::Arc};
use zeroize::Zeroizing;

/// The PKCS#8 bytes that precede the 32-byte seed (RFC 8410, section 7): version 0, Ed25519, an octet string in an octet string.
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// A key parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The bytes are not an Ed25519 key in PKCS#8.
    #[error(
        "this is not an Ed25519 key in PKCS#8: restore the agent's identity file, or run `floe operator reset -data-dir DIR` to join the cluster again"
    )]
    Malformed,
}

/// An Ed25519 key pair. Clones share the same key.
#[derive(Clone)]
pub struct Keypair {
    pkcs8: Arc<Zeroizing<Vec<u8>>>,
    signing: Arc<dyn SigningKey>,
    spki: Arc<[u8]>,
}

impl Keypair {
    /// Generates a key pair from kernel randomness.
    pub fn generate() -> Self {
        Self::from_seed(&random::bytes())
    }

    fn from_seed(seed: &[u8; 32]) -> Self {
        let mut pkcs8 = Zeroizing::new(Vec::with_capacity(PKCS8_PREFIX.len() + seed.len()));
        pkcs8.extend_from_slice(&PKCS8_PREFIX);
        pkcs8.extend_from_slice(seed);
        Self::from_pkcs8(&pkcs8).expect("invariant: the prefix and a 32-byte seed form an Ed25519 key")
    }

    /// Parses a PKCS#8 key of version 1 (as floe and OpenSSL write it) or 2.
    ///
    /// # Errors
    /// If the bytes are not PKCS#8, or the key is not Ed25519.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, KeyError> {
        let key = PrivatePkcs8KeyDer::from(der);
        let signing = rustls::crypto::ring::sign::any_eddsa_type(&key).map_err(|_| KeyError::Malformed)?;
        let spki: Arc<[u8]> = signing.public_key().ok_or(KeyError::Malformed)?.as_ref().into();
        Ok(Self { pkcs8: Arc::new(Zeroizing::new(der.to_vec())), signing, spki })
    }

    /// The private key, as PKCS#8 DER. The caller must keep any copy secret.
    pub fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    /// The agent ID derived from this key.
    pub fn id(&self) -> AgentId {
        AgentId::from_public_key(&self.spki)
    }

    /// Builds a certificate signing request (PKCS#10, DER) for `name`, signed with this key to prove possession to the CA.
    pub fn request(&self, name: &Name) -> Vec<u8> {
        request::build(self, name)
    }

    /// The public key as SubjectPublicKeyInfo in DER.
    pub(crate) fn spki(&self) -> &[u8] {
        &self.spki
    }

    /// The signing key for rustls.
    pub(crate) fn tls_key(&self) -> Arc<dyn SigningKey> {
        self.signing.clone()
    }

    fn signer(&self) -> Box<dyn Signer> {
        self.signing.choose_scheme(&[SignatureScheme::ED25519]).expect("invariant: an Ed25519 key signs as Ed25519")
    }
}

impl fmt::Debug for Keypair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keypair").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// Adapts a key pair to rcgen's signing traits.
pub(crate) struct CertificateSigner(pub(crate) Keypair);

impl rcgen::PublicKeyData for CertificateSigner {
    fn der_bytes(&self) -> &[u8] {
        parse::ed25519_key(self.0.spki()).expect("invariant: the public key of a Keypair is Ed25519")
    }
    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

impl rcgen::SigningKey for CertificateSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.0.signer().sign(message).map_err(|_| rcgen::Error::RingUnspecified)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The expected ID for a seed of 32 bytes with the value 7. Computed independently: the first 16 bytes of the SHA-256 of the output of
    /// `openssl pkey -pubout -outform DER`, with the UUID version 8 and variant bits set.
    const GOLDEN_ID: &str = "324be2de-a8bc-8446-9b02-33e51fa48902";

    #[test]
    fn id_derivation_is_stable() {
        let key = Keypair::from_seed(&[7; 32]);
        assert_eq!(key.id().to_string(), GOLDEN_ID);
        assert_eq!(key.id(), GOLDEN_ID.parse().unwrap());
        assert_ne!(Keypair::from_seed(&[8; 32]).id(), key.id());
    }

    #[test]
    fn pkcs8_round_trips() {
        let key = Keypair::generate();
        let parsed = Keypair::from_pkcs8(key.pkcs8()).unwrap();
        assert_eq!(parsed.id(), key.id());
        assert_eq!(parsed.pkcs8(), key.pkcs8());
        assert_ne!(Keypair::generate().id(), key.id());
    }

    #[test]
    fn invalid_keys_are_rejected() {
        let key = Keypair::generate();
        let truncated = key.pkcs8().split_last().unwrap().1;
        let missing_first_byte = key.pkcs8().split_first().unwrap().1;
        for invalid in [&[], truncated, missing_first_byte, b"-----BEGIN PRIVATE KEY-----"] {
            assert_eq!(Keypair::from_pkcs8(invalid).unwrap_err(), KeyError::Malformed);
        }
        let p256 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        assert_eq!(Keypair::from_pkcs8(p256.serialized_der()).unwrap_err(), KeyError::Malformed);
    }

    #[test]
    fn debug_omits_private_key() {
        let key = Keypair::from_seed(&[0xab; 32]);
        let text = format!("{key:?}");
        assert_eq!(text, format!("Keypair {{ id: {:?}, .. }}", key.id()));
    }
}
