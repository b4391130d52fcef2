//! [`SymmetricKek`]: 32 random bytes from a file or a systemd credential. Its ID is derived from the key and not from its location, so a
//! key that moves from a file to a credential still unwraps what it wrapped.

use crate::{
    cipher::{self, KEY_BYTES, Key, SALT_BYTES},
    payload::{self, PayloadError},
    root::RootKey,
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD},
};
use floe_model::keyring::KeyId;
use zeroize::Zeroizing;

const WRAP_DOMAIN: &[u8] = b"floe root key wrap 1\0";
const ID_DOMAIN: &[u8] = b"floe key-encryption key id 1\0";
/// Format version: the first byte of a wrapped key.
const FORMAT_VERSION: u8 = 1;
/// Prefix of the IDs of symmetric keys.
pub(crate) const ID_PREFIX: &str = "key:";
/// Maximum size of a key file.
pub(crate) const MAX_FILE_BYTES: usize = 256;

/// Why a key file is invalid. No message quotes the file's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// Wrong length or invalid characters.
    #[error("is not a key: it must be 32 random bytes, raw, in hex or in base64; generate one with floe server keyring-key")]
    NotAKey,
    /// All bytes are the same, as read from /dev/zero.
    #[error("is not random: all of its bytes are the same; make a key with floe server keyring-key")]
    NotRandom,
}

/// Why a wrapped key could not be unwrapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnwrapError {
    #[error("the wrapped key has an unknown format: was it written by a newer version?")]
    Malformed,
    #[error("the wrapped key was modified, or belongs to another root key")]
    AuthFailed,
    #[error(transparent)]
    Payload(#[from] PayloadError),
}

/// A key-encryption key that the agent holds itself.
pub(crate) struct SymmetricKek {
    id: String,
    key: Key,
}

impl SymmetricKek {
    /// Parses the content of a key file.
    pub(crate) fn parse(file: &[u8]) -> Result<Self, KeyFileError> {
        let key = decode(file).ok_or(KeyFileError::NotAKey)?;
        if key.windows(2).all(|pair| pair.first() == pair.last()) {
            return Err(KeyFileError::NotRandom);
        }
        let id = cipher::derive::<8>(key.as_slice(), b"", &[ID_DOMAIN]);
        Ok(Self { id: format!("{ID_PREFIX}{:016x}", u64::from_be_bytes(*id)), key })
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Wraps the payload of root key `id`.
    pub(crate) fn wrap(&self, id: &KeyId, payload: &[u8]) -> Result<Vec<u8>, getrandom::Error> {
        let salt = cipher::random::<SALT_BYTES>()?;
        let ciphertext = cipher::seal(&self.key, &salt, &[WRAP_DOMAIN, id.as_str().as_bytes()], payload);
        Ok([&[FORMAT_VERSION], salt.as_slice(), &ciphertext].concat())
    }

    /// Unwraps root key `id`.
    pub(crate) fn unwrap(&self, id: &KeyId, wrapped: &[u8]) -> Result<RootKey, UnwrapError> {
        let (version, rest) = wrapped.split_first().ok_or(UnwrapError::Malformed)?;
        let (salt, ciphertext) =
            rest.split_first_chunk::<SALT_BYTES>().filter(|_| *version == FORMAT_VERSION).ok_or(UnwrapError::Malformed)?;
        let plaintext = cipher::open(&self.key, salt, &[WRAP_DOMAIN, id.as_str().as_bytes()], ciphertext).ok_or(UnwrapError::AuthFailed)?;
        Ok(payload::decode(id, &plaintext)?)
    }
}

/// Generates a key, encoded as the line of a key file.
///
/// # Errors
/// If the kernel's random number generator fails.
pub fn generate_key_file() -> Result<Zeroizing<String>, getrandom::Error> {
    Ok(Zeroizing::new(STANDARD.encode(cipher::random::<KEY_BYTES>()?.as_slice())))
}

/// Detects the encoding by length: 32 bytes are a raw key, 64 characters are hex, 44 or 43 are base64. Anything else is invalid.
fn decode(file: &[u8]) -> Option<Key> {
    if let Ok(key) = file.try_into() {
        return Some(Zeroizing::new(key));
    }
    let text = file.trim_ascii();
    let bytes = Zeroizing::new(match text.len() {
        64 => hex::decode(text).ok()?,
        44 => STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text)).ok()?,
        43 => STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()?,
        _ => return None,
    });
    bytes.as_slice().try_into().ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The bytes 0 to 31.
    fn sequential_key() -> Vec<u8> {
        (0..32).collect()
    }

    #[test]
    fn key_id_is_independent_of_encoding() {
        let id = SymmetricKek::parse(&sequential_key()).unwrap().id;
        assert_eq!(id, "key:e683cb0b67ab4d0b", "IDs must be stable, or every cluster would rewrap its keys");
        let hex: String = sequential_key().iter().map(|b| format!("{b:02x}")).collect();
        let base64 = STANDARD.encode(sequential_key());
        for text in [hex.clone(), hex.to_uppercase(), format!(" {hex}\n"), base64.clone(), format!("{base64}\n"), base64.replace('=', "")] {
            assert_eq!(SymmetricKek::parse(text.as_bytes()).unwrap().id, id, "{text}");
        }
        assert_ne!(SymmetricKek::parse(generate_key_file().unwrap().as_bytes()).unwrap().id, id);
    }

    #[test]
    fn invalid_key_files_are_rejected() {
        let with_newline = [sequential_key().as_slice(), b"\n"].concat();
        let short = STANDARD.encode([7; 31]);
        let invalid: [&[u8]; 7] = [b"", &[1; 31], &with_newline, short.as_bytes(), &[b'g'; 64], &[b'!'; 44], &[b'A'; 86]];
        for file in invalid {
            assert_eq!(SymmetricKek::parse(file).err(), Some(KeyFileError::NotAKey), "{file:?}");
        }
        for uniform in [&[0; 32][..], &[b'0'; 64], &[b'A'; 43]] {
            assert_eq!(SymmetricKek::parse(uniform).err(), Some(KeyFileError::NotRandom));
        }
    }
}
