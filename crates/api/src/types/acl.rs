//! ACL policies and tokens.

use floe_model::{
    Nanos, Timestamp,
    acl::{JobAcl, Policy, Token, TokenKind},
    wire,
};

wire! {
    /// A policy.
    pub struct AclPolicy {
        "Name" name: String,
        "Description" description: String,
        /// In HCL or JSON.
        "Rules" rules: String,
        /// The workloads that the policy is attached to: `Namespace`, and optionally `JobID`, `Group` and `Task`.
        #[serde(skip_serializing_if = "Option::is_none")]
        "JobACL" job_acl: Option<floe_model::Value>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// A policy in a list.
    pub struct AclPolicyListStub {
        "Name" name: String,
        "Description" description: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        "JobACL" job_acl: Option<JobAcl>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// A token.
    pub struct AclToken {
        "AccessorID" accessor_id: String,
        /// Returned only once, when the token is created. The servers store only its hash.
        "SecretID" secret_id: String,
        "Name" name: String,
        "Type" kind: TokenKind,
        "Policies" policies: Vec<String>,
        /// Each is an [`AclRoleLink`](super::AclRoleLink).
        "Roles" roles: Vec<floe_model::Value>,
        "Global" global: bool,
        "CreateTime" create_time: Timestamp,
        "ExpirationTime" expiration_time: Option<Timestamp>,
        #[serde(skip_serializing_if = "is_none")]
        "ExpirationTTL" expiration_ttl: Nanos,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// Requests the initial management token.
    pub struct AclBootstrapRequest {
        /// A UUID to use as the secret, instead of a random one.
        "BootstrapSecret" bootstrap_secret: String,
    }
}

fn is_none(ttl: &Nanos) -> bool {
    ttl.0 == 0
}

impl From<&Policy> for AclPolicy {
    fn from(p: &Policy) -> Self {
        let Policy { name, description, text, job_acl, create_index, modify_index, .. } = p.clone();
        let job_acl = job_acl.and_then(|acl| serde_json::to_value(acl).ok());
        AclPolicy { name, description, rules: text, job_acl, create_index, modify_index }
    }
}

impl From<&Policy> for AclPolicyListStub {
    fn from(p: &Policy) -> Self {
        let Policy { name, description, job_acl, create_index, modify_index, .. } = p.clone();
        AclPolicyListStub { name, description, job_acl, create_index, modify_index }
    }
}

impl From<&Token> for AclToken {
    fn from(t: &Token) -> Self {
        let Token { accessor, hash: _, name, kind, policies, roles, global, created, expires, create_index, modify_index } = t.clone();
        AclToken {
            accessor_id: accessor,
            name,
            kind,
            policies,
            roles: roles.iter().map(|id| serde_json::json!({"ID": id})).collect(),
            global,
            create_time: created,
            expiration_time: expires,
            expiration_ttl: expires.map(|end| end.since(created)).unwrap_or_default(),
            create_index,
            modify_index,
            ..AclToken::default()
        }
    }
}
