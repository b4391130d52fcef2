//! ACL policies and tokens: commands, refusals and queries.
//!
//! Tokens are keyed by the hash of their secret. The proposer generates the secret and returns it to the holder; it never appears in the
//! Raft log.

mod tokens;

pub(crate) use tokens::Tokens;

use crate::State;
use floe_model::{
    Timestamp,
    acl::{Policy, Rules, Token},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of policies.
pub const MAX_POLICIES: usize = 4_096;
/// The maximum number of tokens.
pub const MAX_TOKENS: usize = 8_192;

/// See [`crate::Command::Acl`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "the command boxes it")]
pub enum AclChange {
    /// Creates or replaces a policy.
    PutPolicy(Policy),
    /// Deletes a policy. Tokens that name it lose its permissions.
    DeletePolicy {
        /// The policy name.
        name: String,
    },
    /// Creates a token.
    CreateToken(Token),
    /// Creates the initial management token. Refused if an unexpired management token exists.
    Bootstrap(Token),
    /// Updates a token's name and permissions. Its secret and expiry are unchanged.
    UpdateToken(Token),
    /// Deletes a token.
    DeleteToken {
        /// The accessor ID.
        accessor: String,
    },
}

impl AclChange {
    /// The command name for logs and metrics.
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

/// Why an [`AclChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AclRefusal {
    /// No such policy.
    #[error("ACL policy {0:?} not found")]
    PolicyNotFound(String),
    /// No such token.
    #[error("ACL token not found")]
    TokenNotFound,
    /// The token names a policy that does not exist, so it would grant less than intended.
    #[error("there is no policy {0:?}: create it first (floe acl policy apply)")]
    NoSuchPolicy(String),
    /// A management token already exists.
    #[error(
        "ACL bootstrap already done: a management token exists. Root on a server can create more (floe acl token create -type management)"
    )]
    Bootstrapped,
    /// The table is at [`MAX_POLICIES`].
    #[error("there are {MAX_POLICIES} policies already: delete some first")]
    TooManyPolicies,
    /// The table is at [`MAX_TOKENS`].
    #[error("there are {MAX_TOKENS} tokens already: delete some first")]
    TooManyTokens,
    /// The object, which may also be a namespace or a node pool, belongs to the authoritative region.
    #[error("{object} is replicated from region {region:?}: change it there, or use a global token")]
    Replicated {
        /// Its kind and name.
        object: String,
        /// The authoritative region.
        region: String,
    },
    /// Replicated changes came from a region that is not linked, or is not the source of the existing replicas.
    #[error("this region no longer replicates from region {0:?}")]
    NotReplicating(String),
    /// The table is at [`crate::replication::MAX_REPLICAS`].
    #[error("the authoritative region sent more than {} objects", crate::replication::MAX_REPLICAS)]
    TooManyReplicas,
}

impl State {
    /// All policies, in order of name.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<Policy>> {
        self.acl_policies.values()
    }

    /// The policy with this name.
    pub fn policy(&self, name: &str) -> Option<&Arc<Policy>> {
        self.acl_policies.get(name)
    }

    /// All tokens, including expired ones that have not been removed yet.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.acl_tokens.values()
    }

    /// The token whose secret has this hash.
    pub fn token_by_hash(&self, hash: &str) -> Option<&Arc<Token>> {
        self.acl_tokens.get(hash)
    }

    /// The token with this accessor ID.
    pub fn token(&self, accessor: &str) -> Option<&Arc<Token>> {
        self.acl_tokens.with_accessor(accessor)
    }

    /// The rules of the named policies. Missing policies are skipped.
    pub fn rules<'s>(&'s self, names: &'s [String]) -> impl Iterator<Item = &'s Rules> {
        names.iter().filter_map(|name| self.policy(name)).map(|policy| &policy.rules)
    }

    /// Whether an unexpired management token exists.
    pub(crate) fn has_management_token(&self, now: Timestamp) -> bool {
        self.acl_tokens.values().any(|token| token.kind == floe_model::acl::TokenKind::Management && !token.is_expired(now))
    }
}

#[cfg(test)]
mod tests {}
