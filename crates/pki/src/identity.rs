//! The identity fields of an agent certificate: ID, cluster, role and name. All are validated on construction, so they are safe to print
//! and compare.

use crate::{MAX_NAME_BYTES, random};
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};
use uuid::Uuid;

/// An ID, role or name parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The ID is not a canonical UUID.
    #[error("{0:?} is not an id: 32 lower-case hexadecimal digits in five groups, as in 324be2de-a8bc-8446-9b02-33e51fa48902")]
    Id(String),
    /// The role is unknown.
    #[error("{0:?} is not a role: use \"server\" or \"client\"")]
    Role(String),
    /// The name is empty.
    #[error("the agent's name is empty: give it one")]
    EmptyName,
    /// The name is too long.
    #[error("the agent's name has {0} bytes, and at most {MAX_NAME_BYTES} are allowed: shorten it")]
    NameTooLong(usize),
    /// The name contains an invalid character.
    #[error("the agent's name has the character {0:?}: use letters and digits of ASCII, '-', '_' and '.'")]
    NameCharacter(char),
}

/// An agent's ID: the first 16 bytes of the SHA-256 of its public key (SubjectPublicKeyInfo, DER), formatted as a version 8 UUID.
///
/// 122 bits come from the hash, so finding a second key for a given ID is infeasible. Finding any two keys with the same ID takes 2^61
/// attempts and gains nothing, because an ID is only accepted together with a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AgentId(Uuid);

impl AgentId {
    /// The ID of the key with this SubjectPublicKeyInfo.
    pub(crate) fn from_public_key(spki: &[u8]) -> Self {
        let digest: [u8; 32] = Sha256::digest(spki).into();
        let (first, _) = digest.split_first_chunk().expect("invariant: a SHA-256 digest has at least 16 bytes");
        Self(uuid::Builder::from_custom_bytes(*first).into_uuid())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// A cluster's ID: a random UUID, generated with its first CA and kept across CA rotations.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterId(Uuid);

impl ClusterId {
    /// Generates a unique ID.
    pub fn generate() -> Self {
        Self(uuid::Builder::from_random_bytes(*random::bytes()).into_uuid())
    }
}

/// Parses a UUID, accepting only the lowercase hyphenated form.
fn parse_id(text: &str) -> Result<Uuid, IdentityError> {
    let id = Uuid::try_parse(text).ok().filter(|id| id.hyphenated().to_string() == text);
    id.ok_or_else(|| IdentityError::Id(text.chars().take(64).collect()))
}

macro_rules! impl_id_text {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { self.0.hyphenated().fmt(f) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{}({self})", stringify!($name)) }
        }
        impl FromStr for $name {
            type Err = IdentityError;
            fn from_str(text: &str) -> Result<Self, IdentityError> { parse_id(text).map(Self) }
        }
    )*};
}
impl_id_text!(AgentId, ClusterId);

/// An agent's role in the cluster. An agent that is both server and client has a server certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// Holds the cluster state, and may act for the cluster.
    Server,
    /// Runs allocations, and may act only for its own node.
    Client,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Server => "server",
            Role::Client => "client",
        })
    }
}

impl FromStr for Role {
    type Err = IdentityError;
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        match text {
            "server" => Ok(Role::Server),
            "client" => Ok(Role::Client),
            _ => Err(IdentityError::Role(text.chars().take(64).collect())),
        }
    }
}

/// An agent's human-readable name: 1 to 255 ASCII letters, digits, `-`, `_` and `.`. It is not an identity: two agents may share a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(String);

impl Name {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = IdentityError;
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        if text.is_empty() {
            return Err(IdentityError::EmptyName);
        }
        if text.len() > MAX_NAME_BYTES {
            return Err(IdentityError::NameTooLong(text.len()));
        }
        match text.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))) {
            Some(invalid) => Err(IdentityError::NameCharacter(invalid)),
            None => Ok(Self(text.to_owned())),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn ids_parse_only_in_canonical_form() {
        let cluster = ClusterId::generate();
        assert_eq!(cluster.to_string().parse(), Ok(cluster));
        let text = cluster.to_string();
        for invalid in
            [text.to_uppercase(), text.replace('-', ""), format!("{{{text}}}"), format!("{text} "), String::new(), "x".repeat(5000)]
        {
            let error = invalid.parse::<ClusterId>().unwrap_err();
            assert!(error.to_string().len() < 300, "{error}");
        }
    }

    #[test]
    fn cluster_ids_are_unique() {
        assert_ne!(ClusterId::generate(), ClusterId::generate());
    }

    #[test]
    fn name_length_and_characters_are_validated() {
        for good in ["a", "server-1.example_x", &"n".repeat(MAX_NAME_BYTES)] {
            assert_eq!(good.parse::<Name>().unwrap().as_str(), good);
        }
        assert_eq!("".parse::<Name>(), Err(IdentityError::EmptyName));
        assert_eq!("n".repeat(256).parse::<Name>(), Err(IdentityError::NameTooLong(256)));
        for invalid in ['/', ' ', '\n', '\0', 'ä', '=', ','] {
            assert_eq!(format!("a{invalid}").parse::<Name>(), Err(IdentityError::NameCharacter(invalid)));
        }
    }

    #[test]
    fn roles_round_trip_as_text() {
        for role in [Role::Server, Role::Client] {
            assert_eq!(role.to_string().parse(), Ok(role));
        }
        assert!("Server".parse::<Role>().is_err());
    }
}
