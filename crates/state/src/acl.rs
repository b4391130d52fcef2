//! Policies and tokens: what is done to them, and when it is not.
//!
//! Tokens are found by the hash of their secret. Whoever makes one draws the secret, and gives it to its holder; no entry of the log has it.

use crate::State;
use floe_model::{
    Timestamp,
    acl::{Policy, Rules, Token},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// From this version of commands on there are policies and tokens.
pub const ACL: u32 = 11;
/// From this cluster version on, a token may name a policy that does not exist yet.
pub const POLICIES_MAY_FOLLOW: u32 = 13;
/// How many policies there are at most.
pub const MAX_POLICIES: usize = 4_096;
/// How many tokens there are at most.
pub const MAX_TOKENS: usize = 8_192;

/// See [`crate::Command::Acl`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "the command boxes it")]
pub enum AclChange {
    /// Writes a policy, new or not.
    PutPolicy(Policy),
    /// Forgets a policy. Tokens that name it lose what it allowed.
    DeletePolicy {
        /// Which one.
        name: String,
    },
    /// Writes a new token.
    CreateToken(Token),
    /// Writes the first token, which may do everything. Refused when there is one that may.
    Bootstrap(Token),
    /// Changes what a token is called, and what it may do. Its secret and its end stay.
    UpdateToken(Token),
    /// Forgets a token.
    DeleteToken {
        /// What people call it by.
        accessor: String,
    },
}

impl AclChange {
    /// The name of the kind of change, for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            AclChange::PutPolicy(_) => "put-policy",
            AclChange::DeletePolicy { .. } => "delete-policy",
            AclChange::CreateToken(_) => "create-token",
            AclChange::Bootstrap(_) => "bootstrap-acl",
            AclChange::UpdateToken(_) => "update-token",
            AclChange::DeleteToken { .. } => "delete-token",
        }
    }
}

/// Why nothing was done to a policy or a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AclRefusal {
    /// No such policy.
    #[error("ACL policy {0:?} not found")]
    PolicyNotFound(String),
    /// No such token.
    #[error("ACL token not found")]
    TokenNotFound,
    /// A token that would allow less than was meant.
    #[error("there is no policy {0:?}: create it first (floe acl policy apply)")]
    NoSuchPolicy(String),
    /// Somebody was first.
    #[error(
        "ACL bootstrap already done: a management token exists. Root on a server can create more (floe acl token create -type management)"
    )]
    Bootstrapped,
    /// More than servers hold.
    #[error("there are {MAX_POLICIES} policies already: delete some first")]
    TooManyPolicies,
    /// More than servers hold.
    #[error("there are {MAX_TOKENS} tokens already: delete some first")]
    TooManyTokens,
}

impl State {
    /// All policies in order of their names.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<Policy>> {
        self.acl_policies.values()
    }

    /// The policy of this name.
    pub fn policy(&self, name: &str) -> Option<&Arc<Policy>> {
        self.acl_policies.get(name)
    }

    /// All tokens, also those whose time is over and that are not forgotten yet.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.acl_tokens.values()
    }

    /// The token whose secret has this hash.
    pub fn token_by_hash(&self, hash: &str) -> Option<&Arc<Token>> {
        self.acl_tokens.get(hash)
    }

    /// The token that people call so.
    pub fn token(&self, accessor: &str) -> Option<&Arc<Token>> {
        self.acl_tokens.values().find(|token| token.accessor == accessor)
    }

    /// What the policies of these names say, as far as they exist.
    pub fn rules<'s>(&'s self, names: &'s [String]) -> impl Iterator<Item = &'s Rules> {
        names.iter().filter_map(|name| self.policy(name)).map(|policy| &policy.rules)
    }

    /// Whether a token is there that may do everything.
    pub(crate) fn has_management(&self, now: Timestamp) -> bool {
        self.acl_tokens.values().any(|token| token.kind == floe_model::acl::TokenKind::Management && !token.is_expired(now))
    }
}
