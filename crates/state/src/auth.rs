//! ACL roles, auth methods, binding rules and one-time tokens.

use crate::State;
use floe_model::{
    Sealed, Timestamp,
    acl::{AclRole, AuthMethod, BindingRule, Token},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of roles, of auth methods and of binding rules. The limit applies to each kind separately.
pub const MAX_AUTH_OBJECTS: usize = 4_096;

/// A secret that can be exchanged once for the secret of an ACL token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneTimeToken {
    /// The hash of the one-time secret.
    pub hash: String,
    /// The ACL token's accessor.
    pub accessor: String,
    /// The ACL token's secret, encrypted with the one-time secret.
    pub masked_secret: String,
    /// When it expires.
    pub expires: Timestamp,
}

/// See [`Command::Auth`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AuthChange {
    /// Creates a role if its ID is empty, and replaces it otherwise.
    PutRole(AclRole),
    /// Deletes the role with this ID. Tokens lose its policies.
    DeleteRole(String),
    /// Creates or replaces an auth method, with its encrypted client secret. If no secret is given, the stored one is kept, unless the
    /// method no longer has a client secret.
    PutMethod(Box<AuthMethod>, Option<Sealed>),
    /// Deletes the auth method with this name, and its binding rules.
    DeleteMethod(String),
    /// Creates a binding rule if its ID is empty, and replaces it otherwise.
    PutRule(BindingRule),
    /// Deletes the binding rule with this ID.
    DeleteRule(String),
    /// Creates a token whose accessor and secret the caller chose.
    ImportToken(Token),
    /// Stores a one-time token, in place of any earlier one for the same ACL token.
    CreateOneTime(OneTimeToken),
    /// Consumes the one-time token with this hash.
    UseOneTime(String),
}

/// Why an [`AuthChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AuthRefusal {
    /// The object of this kind does not exist.
    #[error("ACL {0} not found")]
    NotFound(String),
    /// The change refers to an object, by kind and name, that does not exist.
    #[error("cannot find {0} {1}: create it first")]
    Missing(String, String),
    /// Another role has the name.
    #[error("a role with the name {0:?} already exists")]
    NameTaken(String),
    /// Another auth method is the default.
    #[error("auth method {0:?} is already the default: change that first")]
    SecondDefault(String),
    /// Another token has the accessor or the secret.
    #[error("a token with this AccessorID or SecretID already exists")]
    TokenExists,
    /// The table for this kind of object is at [`MAX_AUTH_OBJECTS`].
    #[error("there are {MAX_AUTH_OBJECTS} ACL {0}s already: delete some first")]
    TooMany(String),
    /// The one-time token cannot be exchanged.
    #[error("Permission denied: the one-time token is unknown, expired or already used")]
    OneTimeInvalid,
}

impl State {
    /// All roles, in order of ID.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<AclRole>> {
        self.acl_roles.values()
    }

    /// The role with this ID.
    pub fn role(&self, id: &str) -> Option<&Arc<AclRole>> {
        self.acl_roles.get(id)
    }

    /// The role with this name.
    pub fn role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.roles().find(|role| role.name == name)
    }

    /// All auth methods, in order of name.
    pub fn auth_methods(&self) -> impl Iterator<Item = &Arc<AuthMethod>> {
        self.auth_methods.values()
    }

    /// The auth method with this name.
    pub fn auth_method(&self, name: &str) -> Option<&Arc<AuthMethod>> {
        self.auth_methods.get(name)
    }

    /// All binding rules, in order of ID.
    pub fn binding_rules(&self) -> impl Iterator<Item = &Arc<BindingRule>> {
        self.binding_rules.values()
    }

    /// The binding rule with this ID.
    pub fn binding_rule(&self, id: &str) -> Option<&Arc<BindingRule>> {
        self.binding_rules.get(id)
    }

    /// The one-time token whose secret has this hash.
    pub fn one_time_token(&self, hash: &str) -> Option<&Arc<OneTimeToken>> {
        self.one_time_tokens.get(hash)
    }
}
