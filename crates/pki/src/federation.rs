//! The secret that two declared regions share, and the proofs with which they join.
//!
//! A proof is an HMAC over the direction and both regions' names and CAs. TLS shows which CA each end belongs to, so a proof that reached a
//! machine in between names that machine's CA, and is useless to it. That machine can guess the secret offline, so it must be long.

use ring::hmac;
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};
use zeroize::Zeroizing;

/// The minimum length of a peer secret.
pub const MIN_PEER_SECRET_BYTES: usize = 32;
const DOMAIN: &[u8] = b"floe federation proof 1\0";

/// The secret is too short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a peer secret needs at least {MIN_PEER_SECRET_BYTES} characters: generate one with `head -c 32 /dev/urandom | base64`")]
pub struct ShortSecret;

/// The secret that two regions share: any long random text.
#[derive(Clone, PartialEq, Eq)]
pub struct PeerSecret(Zeroizing<String>);

/// A region's name and CA certificates (DER).
pub type Party<'a> = (&'a str, &'a [Vec<u8>]);

/// What a proof is bound to.
#[derive(Clone, Copy, Debug)]
pub struct Statement<'a> {
    /// The region that gives the proof.
    pub from: Party<'a>,
    /// The region that it is meant for.
    pub to: Party<'a>,
}

impl Statement<'_> {
    fn digest(&self) -> [u8; 32] {
        let mut digest = Sha256::new().chain_update(DOMAIN);
        for (name, cas) in [self.from, self.to] {
            digest.update((cas.len() as u64).to_be_bytes());
            for field in std::iter::once(name.as_bytes()).chain(cas.iter().map(Vec::as_slice)) {
                digest.update((field.len() as u64).to_be_bytes());
                digest.update(field);
            }
        }
        digest.finalize().into()
    }
}

impl PeerSecret {
    /// Proves that `statement.from` has the secret.
    pub fn prove(&self, statement: Statement<'_>) -> Vec<u8> {
        hmac::sign(&self.key(), &statement.digest()).as_ref().to_vec()
    }

    /// Checks a proof in constant time.
    pub fn accepts(&self, statement: Statement<'_>, proof: &[u8]) -> bool {
        hmac::verify(&self.key(), &statement.digest(), proof).is_ok()
    }

    /// Whether this is the text of `secret`. Another region must never get that: host secrets are derived from it.
    pub fn is_bootstrap_secret(&self, secret: &crate::BootstrapSecret) -> bool {
        self.0 == secret.text()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes())
    }
}

impl FromStr for PeerSecret {
    type Err = ShortSecret;

    /// Ignores surrounding white space.
    fn from_str(text: &str) -> Result<Self, ShortSecret> {
        let text = text.trim();
        if text.len() < MIN_PEER_SECRET_BYTES { Err(ShortSecret) } else { Ok(Self(Zeroizing::new(text.to_owned()))) }
    }
}

impl fmt::Debug for PeerSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerSecret")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn proof_is_bound_to_the_secret_the_direction_and_both_regions() {
        let secret: PeerSecret = "a".repeat(MIN_PEER_SECRET_BYTES).parse().unwrap();
        let (one, two, three) = ([vec![1]], [vec![2]], [vec![3]]);
        let (fsn, hel): (Party<'_>, Party<'_>) = (("fsn", &one), ("hel", &two));
        let statement = Statement { from: fsn, to: hel };
        let proof = secret.prove(statement);
        assert!(secret.accepts(statement, &proof));
        for (from, to) in [(hel, fsn), (("fsn", &three), hel), (fsn, ("hel", &three)), (("ash", &one), hel), (fsn, ("ash", &two))] {
            assert!(!secret.accepts(Statement { from, to }, &proof), "{from:?} to {to:?}");
        }
        assert!(!"b".repeat(MIN_PEER_SECRET_BYTES).parse::<PeerSecret>().unwrap().accepts(statement, &proof));
        assert_eq!(format!("{}\n", "a".repeat(MIN_PEER_SECRET_BYTES - 1)).parse::<PeerSecret>(), Err(ShortSecret));
    }
}
