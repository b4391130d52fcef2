//! The crate's only cipher, which derives a separate key for every message.
//!
//! HKDF-SHA256 of the long-term key, with 32 random bytes as salt and the message's context as info, yields a single-use ChaCha20-Poly1305
//! key. A long-term key can therefore encrypt any number of messages: unlike with a random 12-byte nonce, the chance of a repeated salt is
//! negligible.

use ring::{aead, hkdf};
use zeroize::Zeroizing;

/// Size of a long-term key.
pub(crate) const KEY_BYTES: usize = 32;
/// Size of the random salt that makes each message key unique.
pub(crate) const SALT_BYTES: usize = 32;
/// Size of the authentication tag. A ciphertext is this much longer than its plaintext.
pub(crate) const TAG_BYTES: usize = 16;

/// Each key encrypts one message, so the nonce can be fixed.
const NONCE: [u8; aead::NONCE_LEN] = [0; aead::NONCE_LEN];

/// A long-term key.
pub(crate) type Key = Zeroizing<[u8; KEY_BYTES]>;

/// Returns `N` random bytes from the kernel, zeroed on drop.
pub(crate) fn random<const N: usize>() -> Result<Zeroizing<[u8; N]>, getrandom::Error> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(bytes.as_mut_slice()).map(|()| bytes)
}

/// Encrypts `plaintext` under `key` and `salt`, bound to `context`. The salt must be freshly generated for every message.
pub(crate) fn seal(key: &Key, salt: &[u8; SALT_BYTES], context: &[&[u8]], plaintext: &[u8]) -> Vec<u8> {
    seal_once(&derive(key.as_slice(), salt, context), NONCE, plaintext)
}

/// Decrypts the output of [`seal`] for the same arguments. Returns `None` for any other input.
pub(crate) fn open(key: &Key, salt: &[u8], context: &[&[u8]], ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let salt: &[u8; SALT_BYTES] = salt.try_into().ok()?;
    open_once(&derive(key.as_slice(), salt, context), NONCE, ciphertext)
}

/// Encrypts `plaintext` with ChaCha20-Poly1305. The key and nonce pair must never be reused.
pub(crate) fn seal_once(key: &Key, nonce: [u8; aead::NONCE_LEN], plaintext: &[u8]) -> Vec<u8> {
    // Reserve space for the tag up front: a growing buffer leaves a copy of the plaintext behind.
    let mut bytes = Vec::with_capacity(plaintext.len() + TAG_BYTES);
    bytes.extend_from_slice(plaintext);
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    let result = cipher(key).seal_in_place_append_tag(nonce, aead::Aad::empty(), &mut bytes);
    result.expect("invariant: the plaintext is below the cipher's limit of 256 GiB");
    bytes
}

/// Decrypts the output of [`seal_once`].
pub(crate) fn open_once(key: &Key, nonce: [u8; aead::NONCE_LEN], ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(ciphertext.to_vec());
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    let length = cipher(key).open_in_place(nonce, aead::Aad::empty(), &mut bytes).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}

fn cipher(key: &Key) -> aead::LessSafeKey {
    let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, key.as_slice());
    aead::LessSafeKey::new(key.expect("invariant: a ChaCha20 key has 32 bytes"))
}

/// Derives `N` bytes from `key` with HKDF-SHA256. They reveal nothing about the key.
pub(crate) fn derive<const N: usize>(key: &[u8], salt: &[u8], context: &[&[u8]]) -> Zeroizing<[u8; N]> {
    let mut output = Zeroizing::new([0; N]);
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(key);
    let expanded = extracted.expand(context, Length(N)).and_then(|okm| okm.fill(output.as_mut_slice()));
    expanded.expect("invariant: at most 32 bytes are derived, and HKDF-SHA256 allows 8160");
    output
}

/// The HKDF output length.
struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}
