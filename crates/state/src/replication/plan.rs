//! Compares the authoritative region's objects with another region's replicas, and returns the difference in bounded batches.

use super::{Key, Kind, Object, ReplicaStatus};
use crate::{Digest, State, Table, acl, auth, tenancy};
use floe_model::ids::{ALL_NODE_POOL, DEFAULT_NODE_POOL};
use floe_model::msgpack::pack;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of steps in a batch.
pub const MAX_BATCH_CHANGES: usize = 512;
/// A batch ends with the object that takes its encoded size past this.
pub const MAX_BATCH_BYTES: usize = 512 << 10;
/// The maximum number of replicas: twice what one region can store, because new objects arrive before deleted ones leave.
pub const MAX_REPLICAS: usize = 2 * (acl::MAX_POLICIES + acl::MAX_TOKENS + 3 * auth::MAX_AUTH_OBJECTS + 2 * tenancy::MAX_ENTRIES);
/// The tables whose rows replicate.
pub const SHARED_TABLES: [Table; 7] =
    [Table::NodePools, Table::Namespaces, Table::AclPolicies, Table::AclRoles, Table::AuthMethods, Table::BindingRules, Table::AclTokens];

/// The keys and digests of a region's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest(Vec<(Key, Digest)>);

impl Manifest {
    /// Equals [`SharedObjects::digest`] if the replicas are current.
    pub fn digest(&self) -> Digest {
        self.0.iter().fold(Digest::default(), |sum, (_, digest)| sum.plus(*digest))
    }
}

/// One change to the replicas.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// Creates or replaces a replica.
    Put(Object, Digest),
    /// Deletes a replica.
    Remove(Kind, String),
}

/// The changes of one Raft entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The changes, in order.
    pub steps: Vec<Step>,
    /// The authoritative region's index, if no further changes remain.
    pub complete_at: Option<u64>,
}

impl Batch {
    /// Validates a batch from another region.
    ///
    /// # Errors
    /// If it is too long, or has an object that no region can share.
    pub fn check(&self) -> Result<(), String> {
        if self.steps.len() > MAX_BATCH_CHANGES {
            return Err(format!("it has {} changes, and at most {MAX_BATCH_CHANGES} are allowed", self.steps.len()));
        }
        for step in &self.steps {
            let Step::Put(object, _) = step else { continue };
            let is_shareable = match object {
                Object::Token(token) => token.global,
                Object::NodePool(pool) => ![ALL_NODE_POOL, DEFAULT_NODE_POOL].contains(&pool.name.as_str()),
                _ => true,
            };
            if [object.name(), &object.key().1].into_iter().any(|name| floe_model::acl::check_policy_name(name).is_err()) {
                return Err(format!("it has a {} with an invalid name or ID", object.kind()));
            }
            if !is_shareable {
                return Err(format!("{object} is local to its region"));
            }
        }
        Ok(())
    }
}

/// The objects that an authoritative region shares.
#[derive(Clone, Debug)]
pub struct SharedObjects {
    objects: BTreeMap<Key, (Object, Digest)>,
    index: u64,
}

impl SharedObjects {
    /// Changes whenever one of the objects does.
    pub fn digest(&self) -> Digest {
        self.objects.values().fold(Digest::default(), |sum, (_, digest)| sum.plus(*digest))
    }

    /// The next changes for a region that has `known`.
    ///
    /// Revoked tokens come first and alone, so that no other object can delay them. The other removals come last, so that a token never
    /// lacks a policy that denies something.
    pub fn next_batch(&self, known: &Manifest) -> Batch {
        let known: BTreeMap<&Key, Digest> = known.0.iter().map(|(key, digest)| (key, *digest)).collect();
        let (revoked, removed): (Vec<&Key>, Vec<&Key>) =
            known.keys().rev().copied().filter(|key| !self.objects.contains_key(*key)).partition(|key| key.0 == Kind::Token);
        let changed = self.objects.iter().filter(|(key, (_, digest))| known.get(key) != Some(digest));
        let puts: Vec<_> = changed.map(|(_, (object, digest))| Step::Put(object.clone(), *digest)).collect();
        let total = revoked.len() + puts.len() + removed.len();
        let remove = |key: &Key| Step::Remove(key.0, key.1.clone());
        let mut steps: Vec<_> = if revoked.is_empty() {
            puts.into_iter().chain(removed.into_iter().map(remove)).collect()
        } else {
            revoked.into_iter().map(remove).collect()
        };
        let mut encoded = Vec::new();
        let fits = |step: &&Step| {
            let has_space = encoded.len() < MAX_BATCH_BYTES;
            pack(*step, &mut encoded);
            has_space
        };
        let count = steps.iter().take(MAX_BATCH_CHANGES).take_while(fits).count();
        steps.truncate(count);
        Batch { steps, complete_at: (count == total).then_some(self.index) }
    }
}

impl State {
    /// The objects that this region shares if it is the authoritative one. Replicas of another region's objects are left out.
    pub fn shared_objects(&self) -> SharedObjects {
        let keyed = self.global_objects().map(|object| (object.key(), object));
        let own = keyed.filter(|((kind, id), _)| self.replicated_from(*kind, id).is_none());
        let objects = own.map(|(key, object)| {
            let digest = Digest::of(&object);
            (key, (object, digest))
        });
        SharedObjects { objects: objects.collect(), index: self.index() }
    }

    /// Lists the replicas that the authoritative region still had at the last synchronization.
    pub fn replica_manifest(&self) -> Manifest {
        let current = self.replicas.iter().filter(|(_, replica)| replica.status != ReplicaStatus::Orphaned);
        Manifest(current.map(|(key, replica)| (key.clone(), replica.digest)).collect())
    }
}
