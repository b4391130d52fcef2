//! Host secrets, which let a host declared in the cluster configuration join without a join token.
//!
//! A host secret consists of a random serial number and a key derived from the bootstrap secret, that number, and the host's name and role.
//! Servers derive the key again, so they store nothing per host, and a host learns nothing about the bootstrap secret or about other hosts.
//!
//! Text form: `floe-host-1-` followed by the serial number, the key and a checksum in base64url.

use crate::{BootstrapSecret, Fingerprint, JoinToken, Role, random};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use std::str::FromStr;
use zeroize::Zeroizing;

const PREFIX: &str = "floe-host-1-";
const KEY_DOMAIN: &[u8] = b"floe host key 1\0";
const TOKEN_DOMAIN: &[u8] = b"floe host token 1\0";
const CHECKSUM_DOMAIN: &[u8] = b"floe host secret checksum 1\0";

/// Distinguishes the secrets that were issued for one host. It is not secret.
pub type Serial = [u8; 32];

/// A host secret parse error. No message quotes the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostSecretError {
    /// The prefix is wrong.
    #[error("this is not a host secret: one starts with {PREFIX}; create it with floe cluster secrets")]
    NotASecret,
    /// The text is truncated or altered.
    #[error("this host secret was copied incorrectly: copy it again in full")]
    Damaged,
}

/// The secret of one host in one role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostSecret {
    serial: Serial,
    key: BootstrapSecret,
}

impl HostSecret {
    /// Issues a new secret for a host.
    pub fn issue(cluster: &BootstrapSecret, name: &str, role: Role) -> Self {
        Self::derive(cluster, name, role, *random::bytes())
    }

    /// Derives the host's secret for the serial number `serial`.
    pub fn derive(cluster: &BootstrapSecret, name: &str, role: Role, serial: Serial) -> Self {
        let mut key = Zeroizing::new([0; 32]);
        cluster.derive(&serial, &[KEY_DOMAIN, role.to_string().as_bytes(), b"\0", name.as_bytes()], key.as_mut_slice());
        Self { serial, key: BootstrapSecret::from_bytes(key) }
    }

    /// Whether servers with the bootstrap secret `cluster` accept this secret for the given host name and role.
    pub fn is_valid_for(&self, cluster: &BootstrapSecret, name: &str, role: Role) -> bool {
        *self == Self::derive(cluster, name, role, self.serial)
    }

    /// The serial number.
    pub fn serial(&self) -> Serial {
        self.serial
    }

    /// The key that encrypts the exchange between the host and a server.
    pub fn key(&self) -> &BootstrapSecret {
        &self.key
    }

    /// The join token that this secret is exchanged for. The token's hash does not depend on the CA, so a CA rotation does not make a used
    /// secret valid again.
    pub fn join_token(&self, ca: Fingerprint) -> JoinToken {
        let mut secret = Zeroizing::new([0; crate::token::SECRET_BYTES]);
        self.key.derive(&self.serial, &[TOKEN_DOMAIN], secret.as_mut_slice());
        JoinToken::from_parts(ca, &secret)
    }

    /// The secret's text form, as stored in its file. Zeroed on drop.
    pub fn text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new([self.serial.as_slice(), self.key.bytes().as_slice(), &[0; 4]].concat());
        if let Some((payload, sum)) = bytes.split_last_chunk_mut() {
            *sum = checksum(payload);
        }
        let body = Zeroizing::new(URL_SAFE_NO_PAD.encode(bytes.as_slice()));
        Zeroizing::new(format!("{PREFIX}{}", *body))
    }
}

fn checksum(payload: &[u8]) -> [u8; 4] {
    let digest: [u8; 32] = Sha256::new().chain_update(CHECKSUM_DOMAIN).chain_update(payload).finalize().into();
    *digest.first_chunk().expect("invariant: a SHA-256 digest has at least 4 bytes")
}

impl FromStr for HostSecret {
    type Err = HostSecretError;

    /// Ignores surrounding white space.
    fn from_str(text: &str) -> Result<Self, HostSecretError> {
        let body = text.trim().strip_prefix(PREFIX).ok_or(HostSecretError::NotASecret)?;
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(body).map_err(|_| HostSecretError::Damaged)?);
        let (payload, _) =
            bytes.split_last_chunk::<4>().filter(|(payload, sum)| **sum == checksum(payload)).ok_or(HostSecretError::Damaged)?;
        let (serial, key) = payload.split_first_chunk::<32>().ok_or(HostSecretError::Damaged)?;
        let key = Zeroizing::new(<[u8; 32]>::try_from(key).map_err(|_| HostSecretError::Damaged)?);
        Ok(Self { serial: *serial, key: BootstrapSecret::from_bytes(key) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_valid_for_one_cluster_name_and_role() {
        let cluster = BootstrapSecret::generate();
        let secret = HostSecret::issue(&cluster, "web", Role::Client);
        assert!(secret.is_valid_for(&cluster, "web", Role::Client));
        assert!(!secret.is_valid_for(&cluster, "web", Role::Server));
        assert!(!secret.is_valid_for(&cluster, "db", Role::Client));
        assert!(!secret.is_valid_for(&BootstrapSecret::generate(), "web", Role::Client));
    }

    #[test]
    fn token_hash_depends_on_secret_but_not_ca() {
        let cluster = BootstrapSecret::generate();
        let [first, second] = [(); 2].map(|()| HostSecret::issue(&cluster, "web", Role::Client));
        let [old, new] = [b"old", b"new"].map(|ca| Fingerprint::of(ca));
        assert_eq!(first.join_token(old).hash(), first.join_token(new).hash());
        assert_ne!(first.join_token(old).hash(), second.join_token(old).hash());
    }

    #[test]
    fn text_round_trips_unless_damaged() {
        let cluster = BootstrapSecret::generate();
        let secret = HostSecret::issue(&cluster, "web", Role::Server);
        let text = secret.text();
        assert_eq!(format!("{}\n", *text).parse(), Ok(secret));
        assert_eq!(cluster.text().parse::<HostSecret>(), Err(HostSecretError::NotASecret));
        for length in PREFIX.len()..text.len() {
            assert_eq!(text.split_at(length).0.parse::<HostSecret>(), Err(HostSecretError::Damaged), "{length}");
        }
    }
}
