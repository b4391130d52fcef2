//! Join tokens, which an operator copies from a cluster to a new machine. The servers enforce single use and expiry, and store only
//! [`JoinToken::hash`].
//!
//! Text form: `floe-join-1-` and 75 characters of base64url (RFC 4648, section 5, without padding). They encode the 32-byte CA fingerprint,
//! a 20-byte secret, and a 4-byte checksum that distinguishes a miscopied token from an unknown one.
//!
//! Servers look a token up by its hash, so no constant-time comparison is needed: timing the lookup reveals only information about a hash,
//! from which the secret cannot be recovered. 160 random bits need no slow hash.

use crate::{Fingerprint, random};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

const PREFIX: &str = "floe-join-";
const VERSION: &str = "1";
pub(crate) const SECRET_BYTES: usize = 20;
const PAYLOAD_BYTES: usize = 32 + SECRET_BYTES;
const CHECKSUM_BYTES: usize = 4;
/// Number of characters after the prefix and version.
const BODY_CHARS: usize = (PAYLOAD_BYTES + CHECKSUM_BYTES) * 4 / 3 + 1;
/// Domain separator for token hashes.
const HASH_DOMAIN: &[u8] = b"floe join token 1\0";
const CHECKSUM_DOMAIN: &[u8] = b"floe join token checksum 1\0";

/// A join token parse error. No message quotes the input, which is secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The prefix is wrong.
    #[error("this is not a join token: it must start with {PREFIX}{VERSION}-; create one on a server of the cluster")]
    NotAToken,
    /// The version is unknown.
    #[error("this join token is of version {0:?}, and this floe knows version {VERSION}: install the version of floe that the servers run")]
    UnknownVersion(String),
    /// The length is wrong.
    #[error("this join token has {0} characters after its prefix, expected {BODY_CHARS}: copy it again in full")]
    Length(usize),
    /// The token contains an invalid character.
    #[error("this join token has an invalid character at position {0}: copy it again")]
    Character(usize),
    /// The checksum does not match.
    #[error("this join token was copied wrongly, its checksum does not match: copy it again")]
    Checksum,
}

/// A join token: the CA fingerprint that identifies the cluster, and the secret that admits an agent.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    fingerprint: Fingerprint,
    secret: [u8; SECRET_BYTES],
}

/// The stored form of a join token: the domain-separated SHA-256 of its secret. It cannot be used to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TokenHash(pub [u8; 32]);

impl JoinToken {
    /// Generates a token for the cluster whose CA has this fingerprint.
    pub fn generate(fingerprint: Fingerprint) -> Self {
        Self::from_parts(fingerprint, &random::bytes())
    }

    pub(crate) fn from_parts(fingerprint: Fingerprint, secret: &[u8; SECRET_BYTES]) -> Self {
        Self { fingerprint, secret: *secret }
    }

    /// The CA fingerprint of the cluster to join.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The hash by which servers look the token up.
    pub fn hash(&self) -> TokenHash {
        TokenHash(Sha256::new().chain_update(HASH_DOMAIN).chain_update(self.secret).finalize().into())
    }

    /// The token's text form, zeroed on drop.
    pub fn text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(PAYLOAD_BYTES + CHECKSUM_BYTES));
        bytes.extend_from_slice(&self.fingerprint.0);
        bytes.extend_from_slice(&self.secret);
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        let body = Zeroizing::new(URL_SAFE_NO_PAD.encode(bytes.as_slice()));
        Zeroizing::new(format!("{PREFIX}{VERSION}-{}", *body))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    /// Ignores surrounding white space.
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let rest = text.trim().strip_prefix(PREFIX).ok_or(TokenError::NotAToken)?;
        let (version, body) = rest.split_once('-').ok_or(TokenError::NotAToken)?;
        if version != VERSION {
            return Err(TokenError::UnknownVersion(version.chars().take(8).collect()));
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if let Some(at) = body.chars().position(|c| !is_allowed(c)) {
            return Err(TokenError::Character(PREFIX.len() + VERSION.len() + 2 + at));
        }
        if body.len() != BODY_CHARS {
            return Err(TokenError::Length(body.len()));
        }
        // The last character has two unused bits. Decoding fails if they are set, which they never are in our tokens.
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(body).map_err(|_| TokenError::Checksum)?);
        let (payload, sum) = bytes.split_at_checked(PAYLOAD_BYTES).ok_or(TokenError::Length(body.len()))?;
        if sum != checksum(payload) {
            return Err(TokenError::Checksum);
        }
        let parts = payload.split_first_chunk().and_then(|(fingerprint, secret)| Some((*fingerprint, secret.try_into().ok()?)));
        let (fingerprint, secret) = parts.ok_or(TokenError::Length(body.len()))?;
        Ok(Self { fingerprint: Fingerprint(fingerprint), secret })
    }
}

fn checksum(payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest: [u8; 32] = Sha256::new().chain_update(CHECKSUM_DOMAIN).chain_update(payload).finalize().into();
    *digest.first_chunk().expect("invariant: a SHA-256 digest has at least 4 bytes")
}

impl Drop for JoinToken {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl ZeroizeOnDrop for JoinToken {}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("fingerprint", &self.fingerprint).finish_non_exhaustive()
    }
}

impl fmt::Display for TokenHash {
    /// 64 hexadecimal digits, lower case.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}
