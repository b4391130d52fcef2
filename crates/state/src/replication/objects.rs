//! The kinds of objects that replicate between regions, behind one type.

use crate::State;
use floe_model::{
    Timestamp,
    acl::{AclRole, AuthMethod, BindingRule, Policy, Token},
    tenancy::{NamespaceSpec, NodePool},
};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// A kind of replicated object. Objects refer only to kinds that sort before their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant is described by its name")]
pub enum Kind {
    NodePool,
    Namespace,
    Policy,
    Role,
    AuthMethod,
    BindingRule,
    Token,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::NodePool => "node pool",
            Kind::Namespace => "namespace",
            Kind::Policy => "policy",
            Kind::Role => "role",
            Kind::AuthMethod => "auth method",
            Kind::BindingRule => "binding rule",
            Kind::Token => "token",
        })
    }
}

/// An object's kind and the key in its table: a token's hash, the ID of a role or binding rule, and otherwise the name.
pub type Key = (Kind, String);

/// An object that can replicate. None of them holds a secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant is described by its name")]
pub enum Object {
    NodePool(#[serde(with = "shared")] Arc<NodePool>),
    Namespace(#[serde(with = "shared")] Arc<NamespaceSpec>),
    Policy(#[serde(with = "shared")] Arc<Policy>),
    Role(#[serde(with = "shared")] Arc<AclRole>),
    AuthMethod(#[serde(with = "shared")] Arc<AuthMethod>),
    BindingRule(#[serde(with = "shared")] Arc<BindingRule>),
    Token(#[serde(with = "shared")] Arc<Token>),
}

/// Encodes an `Arc` as its value.
mod shared {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(super) fn serialize<T: Serialize, S: Serializer>(row: &Arc<T>, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(row, serializer)
    }

    pub(super) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<T>, D::Error> {
        T::deserialize(deserializer).map(Arc::new)
    }
}

impl Object {
    /// The object's kind.
    pub fn kind(&self) -> Kind {
        match self {
            Object::NodePool(_) => Kind::NodePool,
            Object::Namespace(_) => Kind::Namespace,
            Object::Policy(_) => Kind::Policy,
            Object::Role(_) => Kind::Role,
            Object::AuthMethod(_) => Kind::AuthMethod,
            Object::BindingRule(_) => Kind::BindingRule,
            Object::Token(_) => Kind::Token,
        }
    }

    /// What users call the object: a token's accessor, a binding rule's ID, and otherwise the name.
    pub fn name(&self) -> &str {
        match self {
            Object::NodePool(pool) => &pool.name,
            Object::Namespace(namespace) => namespace.name.as_str(),
            Object::Policy(policy) => &policy.name,
            Object::Role(role) => &role.name,
            Object::AuthMethod(method) => &method.name,
            Object::BindingRule(rule) => &rule.id,
            Object::Token(token) => &token.accessor,
        }
    }

    /// The object's key.
    pub fn key(&self) -> Key {
        let id = match self {
            Object::Role(role) => &role.id,
            Object::Token(token) => &token.hash,
            other => other.name(),
        };
        (self.kind(), id.to_owned())
    }

    /// Whether two objects are equal, apart from when they were written.
    pub(crate) fn has_same_content(&self, other: &Object) -> bool {
        self.content() == other.content()
    }

    fn content(&self) -> Object {
        let (create_index, modify_index, never) = (0, 0, Timestamp::default());
        match self {
            Object::NodePool(row) => Object::NodePool(NodePool { create_index, modify_index, ..(**row).clone() }.into()),
            Object::Namespace(row) => Object::Namespace(NamespaceSpec { create_index, modify_index, ..(**row).clone() }.into()),
            Object::Policy(row) => Object::Policy(Policy { create_index, modify_index, ..(**row).clone() }.into()),
            Object::Role(row) => Object::Role(AclRole { create_index, modify_index, ..(**row).clone() }.into()),
            Object::AuthMethod(row) => Object::AuthMethod(
                AuthMethod { create_index, modify_index, create_time: never, modify_time: never, ..(**row).clone() }.into(),
            ),
            Object::BindingRule(row) => Object::BindingRule(
                BindingRule { create_index, modify_index, create_time: never, modify_time: never, ..(**row).clone() }.into(),
            ),
            Object::Token(row) => Object::Token(Token { create_index, modify_index, created: never, ..(**row).clone() }.into()),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind(), self.name())
    }
}

impl State {
    /// The row of an ordinary table. Built-in namespaces and implicit node pools have none.
    pub(crate) fn stored_object(&self, kind: Kind, id: &str) -> Option<Object> {
        match kind {
            Kind::NodePool => self.node_pools.get(id).cloned().map(Object::NodePool),
            Kind::Namespace => self.namespaces.get(id).cloned().map(Object::Namespace),
            Kind::Policy => self.policy(id).cloned().map(Object::Policy),
            Kind::Role => self.role(id).cloned().map(Object::Role),
            Kind::AuthMethod => self.auth_method(id).cloned().map(Object::AuthMethod),
            Kind::BindingRule => self.binding_rule(id).cloned().map(Object::BindingRule),
            Kind::Token => self.token_by_hash(id).cloned().map(Object::Token),
        }
    }

    /// The rows of all tables that replicate, without local tokens.
    pub(super) fn global_objects(&self) -> impl Iterator<Item = Object> {
        (self.node_pools.values().cloned().map(Object::NodePool))
            .chain(self.namespaces.values().cloned().map(Object::Namespace))
            .chain(self.policies().cloned().map(Object::Policy))
            .chain(self.roles().cloned().map(Object::Role))
            .chain(self.auth_methods().cloned().map(Object::AuthMethod))
            .chain(self.binding_rules().cloned().map(Object::BindingRule))
            .chain(self.tokens().filter(|token| token.global).cloned().map(Object::Token))
    }
}
