//! Access control: policies, tokens and the permissions that they grant.
//!
//! A policy consists of its source text and the [`Rules`] parsed from it. A token names policies, whose rules merge into its
//! [`Permissions`]. No type here holds a token's secret: tokens are looked up by its hash.

pub mod app_policy;
mod auth;
pub(crate) mod pattern;
mod permissions;
mod rules;
mod workload;

pub use auth::{AclRole, AuthMethod, AuthMethodConfig, BindingRule, PolicyLink, REDACTED_SECRET, TextDuration};
pub use permissions::{Area, Permissions};
pub use rules::PoolCapability;
pub use rules::{
    AreaRule, Capability, Level, MountCapability, NamespaceRule, PathRule, Rules, RulesError, VariableCapability, VariableRules, VolumeRule,
};
pub use workload::{JobAcl, Workload};

use crate::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};

/// The policy for requests without a token.
pub const ANONYMOUS: &str = "anonymous";
/// Maximum size of a policy's source text: 64 KiB.
pub const MAX_RULES_BYTES: usize = 64 << 10;
/// Maximum length of a description or token name, in bytes.
pub const MAX_TEXT_BYTES: usize = 256;
/// Maximum number of policies per token.
pub const MAX_TOKEN_POLICIES: usize = 64;
/// Minimum TTL of an expiring token.
pub const MIN_TOKEN_TTL: Nanos = Nanos::from_mins(1);
/// Maximum TTL of an expiring token.
pub const MAX_TOKEN_TTL: Nanos = Nanos::from_hours(24 * 366);
/// Maximum length of a policy name, in bytes.
const MAX_NAME_BYTES: usize = 128;

string_enum! {
    /// The token type.
    pub enum TokenKind { Client = "client", Management = "management" }
}

/// A stored ACL policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// The name by which tokens refer to the policy.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// The source text, as submitted.
    pub text: String,
    /// The rules parsed from `text`.
    pub rules: Rules,
    /// The tasks whose workload identities have this policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_acl: Option<JobAcl>,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// A stored ACL token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    /// The public accessor ID. Grants no access.
    pub accessor: String,
    /// Hex-encoded SHA-256 of the secret ID. Only the token's holder has the secret itself.
    pub hash: String,
    /// Human-readable name.
    pub name: String,
    /// Management tokens may do everything.
    pub kind: TokenKind,
    /// The policy names of a client token.
    pub policies: Vec<String>,
    /// The IDs of the token's roles. The token also gets the policies of these roles.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// Whether the token replicates to other regions while this region is the authoritative one.
    pub global: bool,
    /// Creation time.
    pub created: Timestamp,
    /// Expiration time, if any.
    pub expires: Option<Timestamp>,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl Token {
    /// Whether the token has expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }
}

/// Validates a policy name.
///
/// # Errors
/// If the name is empty, too long or contains an invalid character.
pub fn check_policy_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.chars().all(is_allowed) {
        return Err(format!("invalid name {name:?}: a policy's name has 1 to {MAX_NAME_BYTES} letters, digits, - and _"));
    }
    Ok(())
}

/// Checks the length of a free-text field, such as a description or token name.
///
/// # Errors
/// If the text is too long.
pub fn check_text_length(field: &str, text: &str) -> Result<(), String> {
    let bytes = text.len();
    if bytes > MAX_TEXT_BYTES { Err(format!("the {field} has {bytes} bytes, and at most {MAX_TEXT_BYTES} are allowed")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_descriptions_are_bounded() {
        let name = "a-B_9".repeat(30);
        assert!(check_policy_name(name.get(..128).unwrap_or_default()).is_ok());
        for invalid in ["", "a b", "a/b", "ä", name.get(..129).unwrap_or_default()] {
            assert!(check_policy_name(invalid).is_err(), "{invalid:?}");
        }
        assert!(check_text_length("description", &"x".repeat(256)).is_ok() && check_text_length("description", &"x".repeat(257)).is_err());
    }

    #[test]
    fn token_expires_at_its_expiration_time() {
        let token = Token { expires: Some(Timestamp(5)), ..Token::default() };
        assert_eq!([4, 5, 6].map(|now| token.is_expired(Timestamp(now))), [false, true, true]);
        assert!(!Token::default().is_expired(Timestamp(i64::MAX)));
    }
}
