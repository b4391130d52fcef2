//! The secret shared by a cluster's initial servers, and the messages they exchange before a CA exists.
//!
//! No certificate can be trusted yet, so messages are encrypted with keys derived from the secret. A request is bound to its sender's ID. A
//! response is bound to both IDs and to that specific request. A replayed response, or one meant for another server, therefore fails to
//! decrypt, and a server recognizes its own reflected request by the ID. A replayed request is answered again under the same binding, so
//! responding must be cheap and free of side effects.
//!
//! Each message has its own single-use ChaCha20-Poly1305 key: HKDF-SHA256 of the secret, with 32 random bytes as salt and the message's
//! bindings as info. The secret is long and random because a recorded message allows unlimited offline guessing.

use crate::{AgentId, Fingerprint, JoinToken, random};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{aead, hkdf};
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};
use zeroize::Zeroizing;

const PREFIX: &str = "floe-bootstrap-1-";
const SECRET_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;
/// Number of characters after the prefix.
const BODY_CHARS: usize = (SECRET_BYTES + CHECKSUM_BYTES) * 4 / 3;
const CHECKSUM_DOMAIN: &[u8] = b"floe bootstrap secret checksum 1\0";
const REQUEST_DOMAIN: &[u8] = b"floe bootstrap question 1\0";
const RESPONSE_DOMAIN: &[u8] = b"floe bootstrap answer 1\0";
const TOKEN_DOMAIN: &[u8] = b"floe bootstrap token 1\0";

/// Size of the random salt that makes each message key unique.
pub const SALT_BYTES: usize = 32;
/// Maximum size of an encrypted message.
pub const MAX_CIPHERTEXT_BYTES: usize = 4096;

/// A bootstrap secret parse error. No message quotes the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The prefix is wrong.
    #[error("this is not a bootstrap secret: one begins with {PREFIX}; make one with floe server bootstrap-secret")]
    NotASecret,
    /// The text is truncated or altered.
    #[error("this bootstrap secret was copied incorrectly: copy it again in full (expected {BODY_CHARS} characters after {PREFIX})")]
    Damaged,
}

/// Why a message could not be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The message was not encrypted with our secret for this purpose.
    #[error("it was not authenticated with this server's bootstrap secret: do all initial servers have the same one?")]
    WrongSecret,
    /// The message exceeds the size limit.
    #[error("it is larger than {MAX_CIPHERTEXT_BYTES} bytes: is the peer running a newer version?")]
    TooLarge,
}

/// The secret shared by a cluster's initial servers: 256 random bits.
#[derive(Clone, PartialEq, Eq)]
pub struct BootstrapSecret(Zeroizing<[u8; SECRET_BYTES]>);

/// An encrypted message that only holders of the secret can read or create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender.
    pub from: AgentId,
    /// Random for each message.
    pub salt: [u8; SALT_BYTES],
    /// The encrypted body.
    pub ciphertext: Vec<u8>,
}

impl BootstrapSecret {
    /// Generates a secret.
    pub fn generate() -> Self {
        Self(random::bytes())
    }

    pub(crate) fn from_bytes(bytes: Zeroizing<[u8; SECRET_BYTES]>) -> Self {
        Self(bytes)
    }

    pub(crate) fn bytes(&self) -> &[u8; SECRET_BYTES] {
        &self.0
    }

    /// The secret's text form, zeroed on drop.
    pub fn text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(self.0.to_vec());
        bytes.extend_from_slice(&checksum(self.0.as_slice()));
        let body = Zeroizing::new(URL_SAFE_NO_PAD.encode(bytes.as_slice()));
        Zeroizing::new(format!("{PREFIX}{}", *body))
    }

    /// Encrypts a request sent by `from`.
    pub fn encrypt_request(&self, from: AgentId, request: &[u8]) -> Envelope {
        self.encrypt(from, request, |salt| self.key(salt, &[REQUEST_DOMAIN, from.bytes()]))
    }

    /// Decrypts a request.
    ///
    /// # Errors
    /// If it is not a request that a holder of the secret encrypted under that sender ID.
    pub fn decrypt_request(&self, request: &Envelope) -> Result<Vec<u8>, DecryptError> {
        decrypt(request, self.key(&request.salt, &[REQUEST_DOMAIN, request.from.bytes()]))
    }

    /// Encrypts the response to `request`. `from` is the responder.
    pub fn encrypt_response(&self, from: AgentId, request: &Envelope, response: &[u8]) -> Envelope {
        self.encrypt(from, response, |salt| self.key(salt, &response_context(&from, request)))
    }

    /// Decrypts a response to `request`.
    ///
    /// # Errors
    /// If it does not respond to this exact request, or was not encrypted by a holder of the secret.
    pub fn decrypt_response(&self, request: &Envelope, response: &Envelope) -> Result<Vec<u8>, DecryptError> {
        decrypt(response, self.key(&response.salt, &response_context(&response.from, request)))
    }

    /// The join token of the initial server `id`, for the cluster whose CA has this fingerprint. It is deterministic, so a repeated request
    /// reveals nothing new.
    pub fn join_token(&self, fingerprint: Fingerprint, id: AgentId) -> JoinToken {
        let mut secret = Zeroizing::new([0; crate::token::SECRET_BYTES]);
        self.derive(&fingerprint.0, &[TOKEN_DOMAIN, id.bytes()], secret.as_mut_slice());
        JoinToken::from_parts(fingerprint, &secret)
    }

    fn encrypt(&self, from: AgentId, body: &[u8], key: impl FnOnce(&[u8; SALT_BYTES]) -> aead::LessSafeKey) -> Envelope {
        let salt = *random::bytes();
        let mut ciphertext = body.to_vec();
        let result = key(&salt).seal_in_place_append_tag(nonce(), aead::Aad::empty(), &mut ciphertext);
        result.expect("invariant: a message is shorter than the cipher's limit of 256 GiB");
        Envelope { from, salt, ciphertext }
    }

    fn key(&self, salt: &[u8; SALT_BYTES], context: &[&[u8]]) -> aead::LessSafeKey {
        let mut key = Zeroizing::new([0; 32]);
        self.derive(salt, context, key.as_mut_slice());
        let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, key.as_slice());
        aead::LessSafeKey::new(key.expect("invariant: a ChaCha20 key has 32 bytes"))
    }

    pub(crate) fn derive(&self, salt: &[u8; 32], context: &[&[u8]], output: &mut [u8]) {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.0.as_slice());
        let expanded = extracted.expand(context, Length(output.len())).and_then(|key| key.fill(output));
        expanded.expect("invariant: at most 32 bytes are derived, and HKDF-SHA256 allows 8160");
    }
}

/// The HKDF output length.
struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

/// The HKDF info that a response is bound to.
fn response_context<'a>(from: &'a AgentId, request: &'a Envelope) -> [&'a [u8]; 4] {
    [RESPONSE_DOMAIN, from.bytes(), request.from.bytes(), &request.salt]
}

fn decrypt(message: &Envelope, key: aead::LessSafeKey) -> Result<Vec<u8>, DecryptError> {
    if message.ciphertext.len() > MAX_CIPHERTEXT_BYTES {
        return Err(DecryptError::TooLarge);
    }
    let mut ciphertext = message.ciphertext.clone();
    let plaintext = key.open_in_place(nonce(), aead::Aad::empty(), &mut ciphertext).map_err(|_| DecryptError::WrongSecret)?;
    Ok(plaintext.to_vec())
}

fn checksum(secret: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest: [u8; 32] = Sha256::new().chain_update(CHECKSUM_DOMAIN).chain_update(secret).finalize().into();
    *digest.first_chunk().expect("invariant: a SHA-256 digest has at least 4 bytes")
}

/// Each key encrypts one message, so the nonce can be fixed.
fn nonce() -> aead::Nonce {
    aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN])
}

impl FromStr for BootstrapSecret {
    type Err = SecretError;

    /// Ignores surrounding white space.
    fn from_str(text: &str) -> Result<Self, SecretError> {
        let body = text.trim().strip_prefix(PREFIX).ok_or(SecretError::NotASecret)?;
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(body).map_err(|_| SecretError::Damaged)?);
        let (secret, sum) = bytes.split_first_chunk::<SECRET_BYTES>().ok_or(SecretError::Damaged)?;
        if sum != checksum(secret) {
            return Err(SecretError::Damaged);
        }
        Ok(Self(Zeroizing::new(*secret)))
    }
}

impl fmt::Debug for BootstrapSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapSecret").finish_non_exhaustive()
    }
}
