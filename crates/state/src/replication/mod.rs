//! Copies of the authoritative region's policies, roles, auth methods, binding rules, namespaces, node pools and global tokens.
//!
//! Each copy is a [`Replica`]. Unless it conflicts with one of this region's own objects, it is also written to its ordinary table, where
//! only replication may change it. Replicated tokens and roles get their permissions from the replicas and never from the ordinary tables,
//! so an own policy with the same name cannot widen them.

mod objects;
mod plan;

pub use objects::{Key, Kind, Object};
pub use plan::{Batch, MAX_BATCH_BYTES, MAX_BATCH_CHANGES, MAX_REPLICAS, Manifest, SHARED_TABLES, SharedObjects, Step};

use crate::{Digest, State};
use floe_model::{
    acl::{AclRole, Level, NamespaceRule, Permissions, Policy, Rules, Token, app_policy},
    tenancy::NamespaceSpec,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The region that the replicas come from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationSource {
    /// The region's name.
    pub region: String,
    /// The replicas reflect that region's writes up to this index.
    pub index: u64,
}

/// The own objects that were replicas when replication last ended. If it resumes, they become replicas again instead of being adopted, so
/// that deleting them in the authoritative region still deletes them here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerReplicas {
    /// Their kinds and IDs.
    pub keys: BTreeSet<Key>,
}

/// An object of the authoritative region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replica {
    /// The object as that region stores it.
    pub object: Object,
    /// Its digest as that region computed it. Another release may compute a different one.
    pub digest: Digest,
    /// How it relates to the ordinary table.
    pub status: ReplicaStatus,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// How a [`Replica`] relates to the row of the ordinary table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStatus {
    /// Replication created the row, and may change or delete it.
    Installed,
    /// The row was an identical own object. Replication changes it, but makes it an own object again instead of deleting it.
    Adopted,
    /// An own object is in the way, so the replica has no row.
    Conflict,
    /// The authoritative region deleted the namespace or node pool. The row stays while it is in use.
    Orphaned,
}

/// See [`crate::Command::Replication`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReplicationChange {
    /// Applies changes that a linked region sent.
    Apply {
        /// The authoritative region.
        region: String,
        /// The changes.
        batch: Batch,
    },
    /// Deletes the orphaned namespaces and node pools that are no longer in use.
    Collect,
    /// Ends replication. Removes the replicated tokens, auth methods and binding rules. The other replicas become own objects.
    Stop,
}

impl State {
    /// The region that this one has replicated from, if any.
    pub fn replication_source(&self) -> Option<&Arc<ReplicationSource>> {
        self.replication_source.as_ref()
    }

    /// All replicas, in order of kind and ID.
    pub fn replicas(&self) -> impl Iterator<Item = &Arc<Replica>> {
        self.replicas.values()
    }

    /// The replica with this ID.
    pub fn replica(&self, kind: Kind, id: &str) -> Option<&Arc<Replica>> {
        self.replication_source.as_ref().and_then(|_| self.replicas.get(&(kind, id.to_owned())))
    }

    fn replicas_of(&self, kind: Kind) -> impl Iterator<Item = &Arc<Replica>> {
        self.replicas.range((kind, String::new())..).take_while(move |(key, _)| key.0 == kind).map(|(_, replica)| replica)
    }

    pub(crate) fn replica_status(&self, kind: Kind, id: &str) -> Option<ReplicaStatus> {
        self.replica(kind, id).map(|replica| replica.status)
    }

    /// The region that controls the object with this ID; `None` if this region does.
    pub fn replicated_from(&self, kind: Kind, id: &str) -> Option<&str> {
        let is_replicated = matches!(self.replica_status(kind, id), Some(ReplicaStatus::Installed | ReplicaStatus::Adopted));
        self.replication_source.as_ref().filter(|_| is_replicated).map(|source| source.region.as_str())
    }

    /// Whether an object with this ID is stored here and is not controlled by another region.
    pub fn is_own(&self, kind: Kind, id: &str) -> bool {
        self.replicated_from(kind, id).is_none() && self.stored_object(kind, id).is_some()
    }

    /// The authoritative region's policy with this name.
    pub(crate) fn upstream_policy(&self, name: &str) -> Option<&Arc<Policy>> {
        if let Object::Policy(policy) = &self.replica(Kind::Policy, name)?.object { Some(policy) } else { None }
    }

    fn upstream_role(&self, id: &str) -> Option<&AclRole> {
        if let Object::Role(role) = &self.replica(Kind::Role, id)?.object { Some(role) } else { None }
    }

    /// The replica of the policy or role that a replicated binding rule refers to by name.
    pub fn replica_named(&self, kind: Kind, name: &str) -> Option<&Arc<Replica>> {
        self.replicas_of(kind).find(|replica| replica.object.name() == name)
    }

    /// A token's policies, including those of its roles. A policy may be listed twice.
    pub fn token_policies<'s>(&'s self, token: &Token) -> Vec<&'s Policy> {
        let is_replicated = self.replicated_from(Kind::Token, &token.hash).is_some();
        let find = |name: &str, is_upstream: bool| if is_upstream { self.upstream_policy(name) } else { self.policy(name) };
        let mut policies: Vec<_> = token.policies.iter().filter_map(|name| find(name, is_replicated)).collect();
        for id in &token.roles {
            let is_installed = self.replica_status(Kind::Role, id) == Some(ReplicaStatus::Installed);
            let own = self.role(id).map(|role| &**role).filter(|_| !is_replicated && !is_installed);
            let links = own.or_else(|| self.upstream_role(id)).into_iter().flat_map(|role| &role.policies);
            policies.extend(links.filter_map(|link| find(&link.name, own.is_none())));
        }
        policies.into_iter().map(|policy| &**policy).collect()
    }

    /// The permissions of a client token.
    pub fn token_permissions(&self, token: &Token) -> Permissions {
        let mut denials = Rules::default();
        if self.replicated_from(Kind::Token, &token.hash).is_some() {
            let deny = NamespaceRule { policy: Some(Level::Deny), ..NamespaceRule::default() };
            let closed = self.replicas_of(Kind::Namespace).filter(|replica| self.evades_restrictions(replica));
            denials.namespaces.extend(closed.map(|replica| (replica.object.name().to_owned(), deny.clone())));
        }
        let policies = self.token_policies(token);
        let permissions = Permissions::from_rules(policies.iter().map(|policy| &policy.rules).chain([&denials]));
        let apps = policies.iter().filter_map(|policy| app_policy::app_of(&policy.name));
        let lookalikes: BTreeSet<_> = apps.flat_map(|app| self.stage_lookalikes(app)).collect();
        if lookalikes.is_empty() {
            return permissions;
        }
        let narrowed: Vec<_> = policies.into_iter().map(app_policy::outside_stages).collect();
        permissions.except(lookalikes, Permissions::from_rules(narrowed.iter().chain([&denials])))
    }

    /// Whether an own namespace is in the way of this replica and lacks its restrictions on drivers, network modes or node pools.
    /// Replicated client tokens have no capabilities in such a namespace.
    pub fn evades_restrictions(&self, replica: &Replica) -> bool {
        let (Object::Namespace(upstream), ReplicaStatus::Conflict) = (&replica.object, replica.status) else { return false };
        let differs = |own: &NamespaceSpec| {
            upstream.capabilities.is_some() && upstream.capabilities != own.capabilities
                || upstream.node_pools.is_some() && upstream.node_pools != own.node_pools
        };
        self.namespaces.get(&upstream.name).is_some_and(|own| differs(own))
    }

    /// What keeps an orphaned namespace or node pool from being deleted.
    pub fn orphan_user(&self, replica: &Replica) -> Option<String> {
        match &replica.object {
            Object::Namespace(namespace) => self.namespace_user(&namespace.name),
            Object::NodePool(pool) => self.node_pool_user(&pool.name),
            _ => None,
        }
    }

    /// Whether [`ReplicationChange::Collect`] would delete anything.
    pub fn has_unused_orphans(&self) -> bool {
        self.replicas().any(|replica| replica.status == ReplicaStatus::Orphaned && self.orphan_user(replica).is_none())
    }
}
