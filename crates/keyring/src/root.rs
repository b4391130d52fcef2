//! [`RootKey`]: 32 random bytes with an ID, which encrypt the cluster's secrets. Treats the plaintext as opaque.

use crate::{
    DecryptError, EncryptError,
    cipher::{self, Key, SALT_BYTES},
};
use floe_model::keyring::{KeyId, Sealed};
use std::fmt;
use zeroize::Zeroizing;

/// Domain separator for messages encrypted with a root key.
const DOMAIN: &[u8] = b"floe root key seal 1\0";

/// Maximum plaintext size per call: 16 MiB. Raft log entries are much smaller.
pub const MAX_PLAINTEXT_BYTES: usize = 16 << 20;

/// A root key. Zeroed on drop; its bytes are never printed or exposed.
pub struct RootKey {
    id: KeyId,
    key: Key,
}

impl RootKey {
    /// Generates a key with a new ID.
    ///
    /// # Errors
    /// If the kernel's random number generator fails.
    pub fn generate() -> Result<Self, EncryptError> {
        let id = uuid::Builder::from_random_bytes(*cipher::random()?).into_uuid();
        Ok(Self { id: KeyId::new(id.hyphenated().to_string()), key: cipher::random()? })
    }

    /// The key's public ID.
    pub fn id(&self) -> &KeyId {
        &self.id
    }

    /// Encrypts `plaintext`, bound to `context`: decryption needs the same context. The context is not stored, so both sides must know it,
    /// for example the secret's path.
    ///
    /// # Errors
    /// If `plaintext` is larger than [`MAX_PLAINTEXT_BYTES`], or the kernel's random number generator fails.
    pub fn encrypt(&self, context: &[u8], plaintext: &[u8]) -> Result<Sealed, EncryptError> {
        if plaintext.len() > MAX_PLAINTEXT_BYTES {
            return Err(EncryptError::TooLarge);
        }
        let salt = cipher::random::<SALT_BYTES>()?;
        let bytes = cipher::seal(&self.key, &salt, &self.kdf_info(context), plaintext);
        Ok(Sealed { key: self.id.clone(), nonce: salt.to_vec(), bytes })
    }

    /// Decrypts data that this key encrypted with the same context.
    ///
    /// # Errors
    /// If the data was encrypted with another key or context, or was modified.
    pub fn decrypt(&self, context: &[u8], encrypted: &Sealed) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        if encrypted.key != self.id {
            return Err(DecryptError::WrongKey { encrypted_with: encrypted.key.clone(), key: self.id.clone() });
        }
        cipher::open(&self.key, &encrypted.nonce, &self.kdf_info(context), &encrypted.bytes)
            .ok_or_else(|| DecryptError::AuthFailed(self.id.clone()))
    }

    pub(crate) fn from_parts(id: KeyId, key: Key) -> Self {
        Self { id, key }
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// The HKDF info that a message is bound to. The ID is terminated by a zero byte, which no ID contains, so the boundary between ID and
    /// context is unambiguous.
    fn kdf_info<'a>(&'a self, context: &'a [u8]) -> [&'a [u8]; 4] {
        [DOMAIN, self.id.as_str().as_bytes(), b"\0", context]
    }
}

impl fmt::Debug for RootKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RootKey").field("id", &self.id).finish_non_exhaustive()
    }
}
