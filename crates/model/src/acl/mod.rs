//! Access control: what policies say, who has them, and what a token's holder may do.
//!
//! A policy is text that people write and [`Rules`] that follow from it. A token names policies; all of their rules together are its [`Rights`].
//! Nothing here knows a secret: a token is found by the hash of its own.

mod auth;
pub(crate) mod pattern;
mod rights;
mod rules;
mod workload;

pub use auth::{AclRole, AuthMethod, AuthMethodConfig, BindingRule, PolicyLink, REDACTED_SECRET, TextDuration};
pub use rights::{Area, Rights};
pub use rules::PoolCapability;
pub use rules::{
    AreaRule, Capability, Level, MountCapability, NamespaceRule, PathRule, Rules, RulesError, VariableCapability, VariableRules, VolumeRule,
};
pub use workload::{JobAcl, Workload};

use crate::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};

/// The policy of everybody who shows no token.
pub const ANONYMOUS: &str = "anonymous";
/// The most bytes of the text of a policy: 64 KiB.
pub const MAX_RULES_BYTES: usize = 64 << 10;
/// The most bytes of a description, and of a token's name.
pub const MAX_WORDS_BYTES: usize = 256;
/// The most policies of one token.
pub const MAX_POLICIES_OF_TOKEN: usize = 64;
/// The shortest life of a token that ends by itself.
pub const MIN_TOKEN_TTL: Nanos = Nanos::from_mins(1);
/// The longest one.
pub const MAX_TOKEN_TTL: Nanos = Nanos::from_hours(24 * 366);
/// The longest name of a policy, in bytes.
const MAX_NAME_BYTES: usize = 128;

words! {
    /// What a token is for.
    pub enum TokenKind { Client = "client", Management = "management" }
}

/// A policy as the servers keep it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// What tokens call it.
    pub name: String,
    /// For people.
    pub description: String,
    /// As it was written.
    pub text: String,
    /// What that says.
    pub rules: Rules,
    /// The tasks whose workload identities have this policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_acl: Option<JobAcl>,
    /// When it was made.
    pub create_index: u64,
    /// When it changed last.
    pub modify_index: u64,
}

/// A token as the servers keep it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    /// What people call it by: it opens nothing.
    pub accessor: String,
    /// The SHA-256 of its secret, as hexadecimal digits. The secret itself is with its holder alone.
    pub hash: String,
    /// For people.
    pub name: String,
    /// Management tokens may do everything.
    pub kind: TokenKind,
    /// What it may do, if it is no management token.
    pub policies: Vec<String>,
    /// The IDs of its roles, whose policies it also has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// Whether it is for all regions. There is one so far.
    pub global: bool,
    /// When it was made.
    pub created: Timestamp,
    /// When it ends by itself.
    pub expires: Option<Timestamp>,
    /// When it was made.
    pub create_index: u64,
    /// When it changed last.
    pub modify_index: u64,
}

impl Token {
    /// Whether its time is over.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }
}

/// Checks the name of a policy.
///
/// # Errors
/// With what names consist of.
pub fn check_policy_name(name: &str) -> Result<(), String> {
    let is_fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.chars().all(is_fine) {
        return Err(format!("invalid name {name:?}: a policy's name has 1 to {MAX_NAME_BYTES} letters, digits, - and _"));
    }
    Ok(())
}

/// Checks what people write about a policy or a token.
///
/// # Errors
/// When it is too long.
pub fn check_words(what: &str, text: &str) -> Result<(), String> {
    let bytes = text.len();
    if bytes > MAX_WORDS_BYTES { Err(format!("the {what} has {bytes} bytes, and at most {MAX_WORDS_BYTES} are allowed")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_descriptions_are_bounded() {
        let name = "a-B_9".repeat(30);
        assert!(check_policy_name(name.get(..128).unwrap_or_default()).is_ok());
        for wrong in ["", "a b", "a/b", "ä", name.get(..129).unwrap_or_default()] {
            assert!(check_policy_name(wrong).is_err(), "{wrong:?}");
        }
        assert!(check_words("description", &"x".repeat(256)).is_ok() && check_words("description", &"x".repeat(257)).is_err());
    }

    #[test]
    fn a_token_ends_at_its_time() {
        let token = Token { expires: Some(Timestamp(5)), ..Token::default() };
        assert_eq!([4, 5, 6].map(|now| token.is_expired(Timestamp(now))), [false, true, true]);
        assert!(!Token::default().is_expired(Timestamp(i64::MAX)));
    }
}
