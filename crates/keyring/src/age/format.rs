//! The subset of the age file format, version 1 (C2SP, age-encryption.org/v1), that floe needs, for messages that fit in one chunk.
//!
//! Each file has one X25519 recipient. The file key is encrypted with the shared secret of an ephemeral key and the recipient's key, the
//! header is authenticated with the file key, and the payload is one ChaCha20-Poly1305 chunk under a derived key. Files with more
//! recipients, other recipient types or more chunks are rejected: floe never writes them.

use super::keys::{Identity, Recipient};
use crate::cipher;
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD as BASE64};
use ring::{aead, hmac};
use zeroize::Zeroizing;

const VERSION: &str = "age-encryption.org/v1\n";
const STANZA: &str = "-> X25519 ";
const MAC: &str = "---";
const X25519_INFO: &[u8] = b"age-encryption.org/v1/X25519";
const FILE_KEY_BYTES: usize = 16;
const PAYLOAD_NONCE_BYTES: usize = 16;
/// Nonce for a single-chunk payload: an 11-byte counter of zero, followed by the last-chunk flag.
const SINGLE_CHUNK_NONCE: [u8; aead::NONCE_LEN] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
/// Maximum plaintext size, far below the 64 KiB chunk size.
const MAX_PLAINTEXT_BYTES: usize = 4096;

/// An encryption or decryption failure.
#[derive(Debug, thiserror::Error)]
pub(super) enum AgeError {
    #[error("generate random numbers")]
    Random(#[from] getrandom::Error),
    #[error("the recipient is a weak key that provides no secrecy")]
    WeakKey,
    #[error("more than {MAX_PLAINTEXT_BYTES} bytes")]
    TooLarge,
    #[error("the wrapped key is not an age file for one X25519 recipient")]
    Malformed,
    #[error("the wrapped key is for another recipient, or was modified")]
    AuthFailed,
}

/// Encrypts `plaintext` for `recipient`.
pub(super) fn encrypt(recipient: &Recipient, plaintext: &[u8]) -> Result<Vec<u8>, AgeError> {
    if plaintext.len() > MAX_PLAINTEXT_BYTES {
        return Err(AgeError::TooLarge);
    }
    let ephemeral = cipher::random::<32>()?;
    let file_key = cipher::random::<FILE_KEY_BYTES>()?;
    let nonce = cipher::random::<PAYLOAD_NONCE_BYTES>()?;
    let share = crate::x25519_public_key(&ephemeral);
    let wrap_key = wrap_key(&ephemeral, &recipient.0, &share, &recipient.0)?;
    let body = cipher::seal_once(&wrap_key, [0; aead::NONCE_LEN], file_key.as_slice());
    let mut file = format!("{VERSION}{STANZA}{}\n{}\n{MAC}", BASE64.encode(share), BASE64.encode(body));
    let mac = hmac::sign(&mac_key(&file_key), file.as_bytes());
    file.push_str(&format!(" {}\n", BASE64.encode(mac)));
    let ciphertext = cipher::seal_once(&payload_key(&file_key, nonce.as_slice()), SINGLE_CHUNK_NONCE, plaintext);
    Ok([file.as_bytes(), nonce.as_slice(), &ciphertext].concat())
}

/// Decrypts a file that [`encrypt`] or age itself wrote with the identity as its only recipient.
pub(super) fn decrypt(identity: &Identity, file: &[u8]) -> Result<Zeroizing<Vec<u8>>, AgeError> {
    let parts = parse(file).ok_or(AgeError::Malformed)?;
    let wrap_key = wrap_key(&identity.secret, &parts.share, &parts.share, &identity.recipient().0)?;
    let file_key = cipher::open_once(&wrap_key, [0; aead::NONCE_LEN], &parts.body).ok_or(AgeError::AuthFailed)?;
    let file_key: Zeroizing<[u8; FILE_KEY_BYTES]> = Zeroizing::new(file_key.as_slice().try_into().map_err(|_| AgeError::AuthFailed)?);
    hmac::verify(&mac_key(&file_key), parts.authenticated, &parts.mac).map_err(|_| AgeError::AuthFailed)?;
    cipher::open_once(&payload_key(&file_key, parts.nonce), SINGLE_CHUNK_NONCE, parts.ciphertext).ok_or(AgeError::AuthFailed)
}

/// A parsed age file.
struct Parts<'a> {
    /// The ephemeral public key.
    share: [u8; 32],
    /// The encrypted file key.
    body: [u8; FILE_KEY_BYTES + cipher::TAG_BYTES],
    /// The header bytes that the MAC covers.
    authenticated: &'a [u8],
    mac: [u8; 32],
    nonce: &'a [u8],
    ciphertext: &'a [u8],
}

fn parse(file: &[u8]) -> Option<Parts<'_>> {
    let rest = file.strip_prefix(VERSION.as_bytes())?.strip_prefix(STANZA.as_bytes())?;
    let (share, rest) = split_line(rest)?;
    let (body, rest) = split_line(rest)?;
    let rest = rest.strip_prefix(MAC.as_bytes())?;
    let authenticated = file.get(..file.len() - rest.len())?;
    let (mac, payload) = split_line(rest.strip_prefix(b" ")?)?;
    let (nonce, ciphertext) = payload.split_at_checked(PAYLOAD_NONCE_BYTES)?;
    Some(Parts { share: base64(share)?, body: base64(body)?, authenticated, mac: base64(mac)?, nonce, ciphertext })
        .filter(|parts| parts.ciphertext.len() <= MAX_PLAINTEXT_BYTES + cipher::TAG_BYTES)
}

/// Splits at the next line feed.
fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((bytes.get(..end)?, bytes.get(end + 1..)?))
}

fn base64<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    BASE64.decode(text).ok()?.try_into().ok()
}

/// Derives the key that encrypts the file key from the shared secret of `secret` and `public`, bound to the ephemeral share and the
/// recipient.
fn wrap_key(secret: &[u8; 32], public: &[u8; 32], share: &[u8; 32], recipient: &[u8; 32]) -> Result<cipher::Key, AgeError> {
    let shared_secret = Zeroizing::new(x25519_dalek::x25519(*secret, *public));
    // A low-order public key yields an all-zero shared secret with every private key.
    if shared_secret.iter().all(|byte| *byte == 0) {
        return Err(AgeError::WeakKey);
    }
    Ok(cipher::derive(shared_secret.as_slice(), &[share.as_slice(), recipient].concat(), &[X25519_INFO]))
}

fn mac_key(file_key: &[u8; FILE_KEY_BYTES]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, cipher::derive::<32>(file_key, b"", &[b"header"]).as_slice())
}

fn payload_key(file_key: &[u8; FILE_KEY_BYTES], nonce: &[u8]) -> cipher::Key {
    cipher::derive(file_key, nonce, &[b"payload"])
}
