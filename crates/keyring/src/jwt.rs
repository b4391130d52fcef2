//! Signs and verifies workload identity JWTs: compact JWS with ES256, the only supported algorithm.

use crate::{KeyId, RootKey};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use floe_model::keyring::SigningKey;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey},
};
use serde::{Deserialize, Serialize};

/// The JOSE name of the algorithm.
pub const ALGORITHM: &str = "ES256";
/// Binds the encrypted private key to its purpose.
const CONTEXT: &[u8] = b"floe workload identity signing key";
const COORDINATE_BYTES: usize = 32;

/// A signing key could not be generated or used.
#[derive(Debug, thiserror::Error)]
#[error("the signing key of root key {key}: {cause}")]
pub struct SignError {
    key: KeyId,
    cause: String,
}

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    kid: KeyId,
    typ: String,
}

impl RootKey {
    /// Generates a key pair, and encrypts its private key with this root key.
    ///
    /// # Errors
    /// If the kernel's random number generator fails.
    pub fn generate_signing_key(&self) -> Result<SigningKey, SignError> {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).map_err(|e| self.error(e))?;
        let public = self.key_pair(pkcs8.as_ref())?.public_key().as_ref().to_vec();
        Ok(SigningKey { public, private: self.encrypt(CONTEXT, pkcs8.as_ref()).map_err(|e| self.error(e))? })
    }

    /// Signs claims. The token's `kid` is this root key's ID.
    ///
    /// # Errors
    /// When `key` does not belong to this root key.
    pub fn sign_jwt(&self, key: &SigningKey, claims: &impl Serialize) -> Result<String, SignError> {
        let pair = self.key_pair(&self.decrypt(CONTEXT, &key.private).map_err(|e| self.error(e))?)?;
        let header = Header { alg: ALGORITHM.to_owned(), kid: self.id().clone(), typ: "JWT".to_owned() };
        let encode = |json: serde_json::Result<Vec<u8>>| json.map(|json| BASE64.encode(json)).map_err(|e| self.error(e));
        let signing_input = format!("{}.{}", encode(serde_json::to_vec(&header))?, encode(serde_json::to_vec(claims))?);
        let signature = pair.sign(&SystemRandom::new(), signing_input.as_bytes()).map_err(|e| self.error(e))?;
        Ok(format!("{signing_input}.{}", BASE64.encode(signature)))
    }

    fn key_pair(&self, pkcs8: &[u8]) -> Result<EcdsaKeyPair, SignError> {
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8, &SystemRandom::new()).map_err(|e| self.error(e))
    }

    fn error(&self, cause: impl std::fmt::Display) -> SignError {
        SignError { key: self.id().clone(), cause: cause.to_string() }
    }
}

/// Returns the key ID from the token's header, without verifying the signature.
pub fn key_id(token: &str) -> Option<KeyId> {
    let header: Header = serde_json::from_slice(&BASE64.decode(token.split('.').next()?).ok()?).ok()?;
    (header.alg == ALGORITHM).then_some(header.kid)
}

/// Verifies that `key` signed the token, and returns the payload.
pub fn verify(token: &str, key: &SigningKey) -> Option<Vec<u8>> {
    let (signing_input, signature) = token.rsplit_once('.')?;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &key.public).verify(signing_input.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
    BASE64.decode(signing_input.split_once('.')?.1).ok()
}

/// The `x` and `y` members of the key's JWK.
pub fn coordinates(key: &SigningKey) -> Option<(String, String)> {
    let (x, y) = key.public.get(1..)?.split_at_checked(COORDINATE_BYTES)?;
    Some((BASE64.encode(x), BASE64.encode(y)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn a_token_verifies_only_unchanged_and_with_its_own_key() {
        let (root, other) = (RootKey::generate().unwrap(), RootKey::generate().unwrap());
        let key = root.generate_signing_key().unwrap();
        let token = root.sign_jwt(&key, &[1]).unwrap();
        assert_eq!((key_id(&token).as_ref(), verify(&token, &key)), (Some(root.id()), Some(b"[1]".to_vec())));
        assert_eq!(verify(&token, &other.generate_signing_key().unwrap()), None);
        assert!(other.sign_jwt(&key, &[1]).is_err());
        let parts: Vec<&str> = token.split('.').collect();
        let unsigned = BASE64.encode(format!(r#"{{"alg":"none","kid":"{}","typ":"JWT"}}"#, root.id()));
        for forged in [[parts[0], &BASE64.encode("[2]"), parts[2]], [parts[0], parts[1], ""], [&unsigned, parts[1], ""], ["", "", ""]] {
            assert_eq!(verify(&forged.join("."), &key), None);
        }
        assert_eq!(key_id(&unsigned), None);
    }
}
