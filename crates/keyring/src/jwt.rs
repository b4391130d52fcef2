//! Signs and verifies workload identity JWTs: compact JWS with ES256 or RS256. The key decides the algorithm, never the token's header.

use crate::{KeyId, RootKey};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use floe_model::keyring::{SigningAlgorithm, SigningKey};
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256,
        RsaKeyPair, RsaPublicKeyComponents, UnparsedPublicKey,
    },
};
use rsa::pkcs8::EncodePrivateKey;
use serde::{Deserialize, Serialize};

/// Binds the encrypted private key to its purpose.
const CONTEXT: &[u8] = b"floe workload identity signing key";
const COORDINATE_BYTES: usize = 32;
/// The size of an RSA modulus, which all consumers of RS256 accept.
const RSA_BITS: usize = 2_048;
/// 65537, the public exponent of every generated RSA key.
const RSA_EXPONENT: &[u8] = &[1, 0, 1];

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

/// The members of a key's JWK that depend on its type, in base64url.
#[derive(Debug, PartialEq, Eq)]
pub enum PublicKey {
    /// A point on P-256.
    P256 {
        /// The x coordinate.
        x: String,
        /// The y coordinate.
        y: String,
    },
    /// An RSA key.
    Rsa {
        /// The member `n`.
        modulus: String,
        /// The member `e`.
        exponent: String,
    },
}

impl RootKey {
    /// Generates a key pair, and encrypts its private key with this root key. An RSA key can take seconds, so call this on a thread that
    /// may block.
    ///
    /// # Errors
    /// If the kernel's random number generator fails.
    pub fn generate_signing_key(&self, algorithm: SigningAlgorithm) -> Result<SigningKey, SignError> {
        let (public, private) = match algorithm {
            SigningAlgorithm::Es256 => {
                let random = SystemRandom::new();
                let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).map_err(|e| self.error(e))?;
                (self.ecdsa_pair(pkcs8.as_ref())?.public_key().as_ref().to_vec(), self.encrypt(CONTEXT, pkcs8.as_ref()))
            }
            SigningAlgorithm::Rs256 => {
                let key = rsa::PrivateKey::new(&mut getrandom::SysRng, RSA_BITS).map_err(|e| self.error(e))?;
                let pkcs8 = key.to_pkcs8_der().map_err(|e| self.error(e))?;
                let public = RsaPublicKeyComponents::<Vec<u8>>::from(self.rsa_pair(pkcs8.as_bytes())?.public());
                (public.n, self.encrypt(CONTEXT, pkcs8.as_bytes()))
            }
        };
        Ok(SigningKey { algorithm, public, private: private.map_err(|e| self.error(e))? })
    }

    /// Signs claims. The token's `kid` is this root key's ID.
    ///
    /// # Errors
    /// When `key` does not belong to this root key.
    pub fn sign_jwt(&self, key: &SigningKey, claims: &impl Serialize) -> Result<String, SignError> {
        let pkcs8 = self.decrypt(CONTEXT, &key.private).map_err(|e| self.error(e))?;
        let header = Header { alg: key.algorithm.to_string(), kid: self.id().clone(), typ: "JWT".to_owned() };
        let encode = |json: serde_json::Result<Vec<u8>>| json.map(|json| BASE64.encode(json)).map_err(|e| self.error(e));
        let signing_input = format!("{}.{}", encode(serde_json::to_vec(&header))?, encode(serde_json::to_vec(claims))?);
        let (random, message) = (SystemRandom::new(), signing_input.as_bytes());
        let signature = match key.algorithm {
            SigningAlgorithm::Es256 => self.ecdsa_pair(&pkcs8)?.sign(&random, message).map(|signature| signature.as_ref().to_vec()),
            SigningAlgorithm::Rs256 => {
                let pair = self.rsa_pair(&pkcs8)?;
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature).map(|()| signature)
            }
        };
        Ok(format!("{signing_input}.{}", BASE64.encode(signature.map_err(|e| self.error(e))?)))
    }

    fn ecdsa_pair(&self, pkcs8: &[u8]) -> Result<EcdsaKeyPair, SignError> {
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8, &SystemRandom::new()).map_err(|e| self.error(e))
    }

    fn rsa_pair(&self, pkcs8: &[u8]) -> Result<RsaKeyPair, SignError> {
        RsaKeyPair::from_pkcs8(pkcs8).map_err(|e| self.error(e))
    }

    fn error(&self, cause: impl std::fmt::Display) -> SignError {
        SignError { key: self.id().clone(), cause: cause.to_string() }
    }
}

/// Returns the key ID from the token's header, without verifying the signature.
pub fn key_id(token: &str) -> Option<KeyId> {
    let header: Header = serde_json::from_slice(&BASE64.decode(token.split('.').next()?).ok()?).ok()?;
    SigningAlgorithm::NAMES.contains(&header.alg.as_str()).then_some(header.kid)
}

/// Verifies that `key` signed the token, and returns the payload.
pub fn verify(token: &str, key: &SigningKey) -> Option<Vec<u8>> {
    let (signing_input, signature) = token.rsplit_once('.')?;
    let (message, signature) = (signing_input.as_bytes(), BASE64.decode(signature).ok()?);
    let verified = match key.algorithm {
        SigningAlgorithm::Es256 => UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &key.public).verify(message, &signature),
        SigningAlgorithm::Rs256 => {
            let public = RsaPublicKeyComponents { n: key.public.as_slice(), e: RSA_EXPONENT };
            public.verify(&RSA_PKCS1_2048_8192_SHA256, message, &signature)
        }
    };
    verified.ok()?;
    BASE64.decode(signing_input.split_once('.')?.1).ok()
}

/// The public key in the form of a JWK; `None` if the stored key is malformed.
pub fn public_key(key: &SigningKey) -> Option<PublicKey> {
    Some(match key.algorithm {
        SigningAlgorithm::Es256 => {
            let (x, y) = key.public.get(1..)?.split_at_checked(COORDINATE_BYTES)?;
            PublicKey::P256 { x: BASE64.encode(x), y: BASE64.encode(y) }
        }
        SigningAlgorithm::Rs256 => PublicKey::Rsa { modulus: BASE64.encode(&key.public), exponent: BASE64.encode(RSA_EXPONENT) },
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn a_token_verifies_only_unchanged_and_with_its_own_key() {
        SigningAlgorithm::ALL.iter().copied().for_each(check_tokens);
    }

    fn check_tokens(algorithm: SigningAlgorithm) {
        let (root, other) = (RootKey::generate().unwrap(), RootKey::generate().unwrap());
        let key = root.generate_signing_key(algorithm).unwrap();
        let token = root.sign_jwt(&key, &[1]).unwrap();
        assert_eq!((key_id(&token).as_ref(), verify(&token, &key)), (Some(root.id()), Some(b"[1]".to_vec())));
        for algorithm in SigningAlgorithm::ALL {
            assert_eq!(verify(&token, &other.generate_signing_key(*algorithm).unwrap()), None);
        }
        assert!(other.sign_jwt(&key, &[1]).is_err());
        let parts: Vec<&str> = token.split('.').collect();
        let unsigned = BASE64.encode(format!(r#"{{"alg":"none","kid":"{}","typ":"JWT"}}"#, root.id()));
        for forged in [[parts[0], &BASE64.encode("[2]"), parts[2]], [parts[0], parts[1], ""], [&unsigned, parts[1], ""], ["", "", ""]] {
            assert_eq!(verify(&forged.join("."), &key), None);
        }
        assert_eq!(key_id(&unsigned), None);
    }
}
