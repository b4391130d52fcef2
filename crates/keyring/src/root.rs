//! [`RootKey`]: 32 random bytes with an ID, which encrypt the cluster's secrets. Treats the plaintext as opaque.

use crate::{
    OpenError, SealError,
    cipher::{self, Key, SALT_BYTES},
};
use floe_model::keyring::{KeyId, Sealed};
use std::fmt;
use zeroize::Zeroizing;

/// Domain separator for messages encrypted with a root key.
const SEAL: &[u8] = b"floe root key seal 1\0";

/// Maximum plaintext size per call: 16 MiB. Raft log entries are much smaller.
pub const MAX_PLAIN_BYTES: usize = 16 << 20;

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
    pub fn generate() -> Result<Self, SealError> {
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
    /// If `plaintext` is larger than [`MAX_PLAIN_BYTES`], or the kernel's random number generator fails.
    pub fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Sealed, SealError> {
        if plain.len() > MAX_PLAIN_BYTES {
            return Err(SealError::TooLarge);
        }
        let salt = cipher::random::<SALT_BYTES>()?;
        let bytes = cipher::seal(&self.key, &salt, &self.bound(context), plain);
        Ok(Sealed { key: self.id.clone(), nonce: salt.to_vec(), bytes })
    }

    /// Decrypts data that this key encrypted with the same context.
    ///
    /// # Errors
    /// If the data was encrypted with another key or context, or was modified.
    pub fn open(&self, context: &[u8], sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        if sealed.key != self.id {
            return Err(OpenError::OtherKey { sealed: sealed.key.clone(), key: self.id.clone() });
        }
        cipher::open(&self.key, &sealed.nonce, &self.bound(context), &sealed.bytes).ok_or_else(|| OpenError::Refused(self.id.clone()))
    }

    pub(crate) fn from_parts(id: KeyId, key: Key) -> Self {
        Self { id, key }
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// The HKDF info that a message is bound to. The ID is terminated by a zero byte, which no ID contains, so the boundary between ID and
    /// context is unambiguous.
    fn bound<'a>(&'a self, context: &'a [u8]) -> [&'a [u8]; 4] {
        [SEAL, self.id.as_str().as_bytes(), b"\0", context]
    }
}

impl fmt::Debug for RootKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RootKey").field("id", &self.id).finish_non_exhaustive()
    }
}
