//! Federation tokens, which an operator copies from one region to another. The issuing region enforces single use and expiry, and stores
//! only [`RegionToken::hash`].
//!
//! Text form: `floe-region-1-` and base64url of the 32-byte CA fingerprint, a 20-byte secret, the region's name and addresses on separate
//! lines, and a 4-byte checksum that distinguishes a miscopied token from an unknown one.

use crate::{Fingerprint, TokenHash, random, token::SECRET_BYTES};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};
use zeroize::Zeroizing;

const PREFIX: &str = "floe-region-1-";
const CHECKSUM_BYTES: usize = 4;
const HASH_DOMAIN: &[u8] = b"floe region token 1\0";
const CHECKSUM_DOMAIN: &[u8] = b"floe region token checksum 1\0";
/// The maximum length of a token's text.
pub const MAX_REGION_TOKEN_BYTES: usize = 16 << 10;

/// A federation token parse error. No message quotes the input, which is secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionTokenError {
    /// The prefix is wrong.
    #[error("this is not a federation token: it must start with {PREFIX}; create one in the other region (floe region token)")]
    NotAToken,
    /// The text is truncated or altered.
    #[error("this federation token was copied incorrectly: copy it again in full")]
    Damaged,
}

/// A federation token: where the issuing region is, how to recognize it, and the secret that admits one other region.
#[derive(Clone, PartialEq, Eq)]
pub struct RegionToken {
    /// The issuing region.
    pub region: String,
    /// The fingerprint of its CA.
    pub fingerprint: Fingerprint,
    /// The federation addresses of its servers.
    pub addresses: Vec<String>,
    secret: Zeroizing<[u8; SECRET_BYTES]>,
}

impl RegionToken {
    /// Generates a token, as yet without addresses.
    pub fn generate(region: &str, fingerprint: Fingerprint) -> Self {
        Self { region: region.to_owned(), fingerprint, addresses: Vec::new(), secret: random::bytes() }
    }

    /// The hash by which servers look the token up. It depends only on the secret.
    pub fn hash(&self) -> TokenHash {
        TokenHash(Sha256::new().chain_update(HASH_DOMAIN).chain_update(self.secret.as_slice()).finalize().into())
    }

    /// The token's text form, zeroed on drop.
    pub fn text(&self) -> Zeroizing<String> {
        let lines = std::iter::once(&self.region).chain(&self.addresses).map(String::as_str).collect::<Vec<_>>().join("\n");
        let mut bytes = Zeroizing::new([self.fingerprint.0.as_slice(), self.secret.as_slice(), lines.as_bytes()].concat());
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        let body = Zeroizing::new(URL_SAFE_NO_PAD.encode(bytes.as_slice()));
        Zeroizing::new(format!("{PREFIX}{}", *body))
    }

    fn decode(body: &str) -> Option<Self> {
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(body).ok()?);
        let (payload, _) = bytes.split_last_chunk().filter(|(payload, sum)| **sum == checksum(payload))?;
        let (fingerprint, rest) = payload.split_first_chunk()?;
        let (secret, lines) = rest.split_first_chunk()?;
        let mut lines = std::str::from_utf8(lines).ok()?.lines().map(str::to_owned);
        let region = lines.next()?;
        Some(Self { region, fingerprint: Fingerprint(*fingerprint), addresses: lines.collect(), secret: Zeroizing::new(*secret) })
    }
}

impl FromStr for RegionToken {
    type Err = RegionTokenError;

    /// Ignores surrounding white space.
    fn from_str(text: &str) -> Result<Self, RegionTokenError> {
        let body = text.trim().strip_prefix(PREFIX).ok_or(RegionTokenError::NotAToken)?;
        (text.len() <= MAX_REGION_TOKEN_BYTES).then_some(body).and_then(Self::decode).ok_or(RegionTokenError::Damaged)
    }
}

fn checksum(payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest: [u8; 32] = Sha256::new().chain_update(CHECKSUM_DOMAIN).chain_update(payload).finalize().into();
    *digest.first_chunk().expect("invariant: a SHA-256 digest has at least 4 bytes")
}

impl fmt::Debug for RegionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegionToken").field("region", &self.region).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn token_round_trips_and_every_truncation_or_change_is_detected() {
        let mut token = RegionToken { secret: Zeroizing::new([7; SECRET_BYTES]), ..RegionToken::generate("fsn", Fingerprint([1; 32])) };
        let hash = token.hash();
        token.addresses = vec!["10.0.0.1:4648".to_owned(), "[fd00::1]:4648".to_owned()];
        let text = token.text();
        assert_eq!(format!(" {}\n", *text).parse(), Ok(token.clone()));
        assert_eq!(token.hash(), hash);
        for at in PREFIX.len()..text.len() {
            let (head, tail) = text.split_at(at);
            assert_eq!(head.parse::<RegionToken>(), Err(RegionTokenError::Damaged));
            let changed = format!("{head}{}{}", if tail.starts_with('A') { 'B' } else { 'A' }, tail.get(1..).unwrap());
            assert_eq!(changed.parse::<RegionToken>(), Err(RegionTokenError::Damaged));
        }
        assert_eq!(crate::JoinToken::generate(token.fingerprint).text().parse::<RegionToken>(), Err(RegionTokenError::NotAToken));
        token.addresses = vec!["a".repeat(MAX_REGION_TOKEN_BYTES)];
        assert_eq!(token.text().parse::<RegionToken>(), Err(RegionTokenError::Damaged));
    }
}
