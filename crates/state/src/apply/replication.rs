//! Applies replicated objects, and protects them from this region's own writes.

use super::{Change, writer::Writer};
use crate::{
    Digest, State,
    acl::AclRefusal,
    command::{Outcome, Refusal},
    replication::{Batch, FormerReplicas, Kind, MAX_REPLICAS, Object, Replica, ReplicaStatus, ReplicationChange, ReplicationSource, Step},
};
use floe_model::{
    acl::{AclRole, AuthMethod, BindingRule, Policy, PolicyLink, Token},
    ids::DEFAULT_NAMESPACE,
    tenancy::{NamespaceSpec, NodePool},
};
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn replicate(&mut self, change: &ReplicationChange) -> Result<Outcome, Refusal> {
        match change {
            ReplicationChange::Apply { region, batch } => self.apply_batch(region, batch)?,
            ReplicationChange::Collect => {
                for replica in self.replicas_with(ReplicaStatus::Orphaned) {
                    self.remove_replica(&replica);
                }
            }
            ReplicationChange::Stop => self.stop_replication(),
        }
        Ok(Outcome::Done)
    }

    fn apply_batch(&mut self, region: &str, batch: &Batch) -> Result<(), AclRefusal> {
        let source = self.state.replication_source().cloned();
        // The region may have left while the batch was on its way.
        if self.state.region_link(region).is_none() || source.as_ref().is_some_and(|source| source.region != region) {
            return Err(AclRefusal::NotReplicating(region.to_owned()));
        }
        let is_new = |step: &&Step| matches!(step, Step::Put(object, _) if !self.state.replicas.contains_key(&object.key()));
        if self.state.replicas.len() + batch.steps.iter().filter(is_new).count() > MAX_REPLICAS {
            return Err(AclRefusal::TooManyReplicas);
        }
        let index = batch.complete_at.or(source.map(|source| source.index)).unwrap_or(0);
        self.state.replication_source = Some(Arc::new(ReplicationSource { region: region.to_owned(), index }));
        self.record_change(Change::Replicas);
        for step in &batch.steps {
            match step {
                Step::Put(object, digest) => self.put_replica(object, *digest),
                Step::Remove(kind, id) => self.state.replica(*kind, id).cloned().into_iter().for_each(|old| self.remove_replica(&old)),
            }
        }
        self.resolve_conflicts();
        Ok(())
    }

    fn replicas_with(&self, status: ReplicaStatus) -> Vec<Arc<Replica>> {
        self.state.replicas().filter(|replica| replica.status == status).cloned().collect()
    }

    /// The status that a replica of `object` gets.
    fn status_for(&self, object: &Object) -> ReplicaStatus {
        let (state, (kind, id)) = (&*self.state, object.key());
        let old = state.replica_status(kind, &id);
        let own = state.stored_object(kind, &id).filter(|_| matches!(old, None | Some(ReplicaStatus::Conflict)));
        let is_blocked = match object {
            Object::Role(role) => state.roles().any(|own| own.name == role.name && own.id != id && state.is_own(kind, &own.id)),
            Object::Token(token) => state.token(&token.accessor).is_some_and(|own| own.hash != id && state.is_own(kind, &own.hash)),
            // The rule would grant its permissions to the users of another identity provider.
            Object::BindingRule(rule) => state.replicated_from(Kind::AuthMethod, &rule.auth_method).is_none(),
            _ => false,
        };
        let was_replica = state.former_replicas.as_ref().is_some_and(|former| former.keys.contains(&object.key()));
        if is_blocked || own.as_ref().is_some_and(|own| !own.has_same_content(object)) {
            ReplicaStatus::Conflict
        } else if old == Some(ReplicaStatus::Adopted) || own.is_some() && kind != Kind::Token && !was_replica {
            // A token is never adopted, because revoking it must delete it everywhere.
            ReplicaStatus::Adopted
        } else {
            ReplicaStatus::Installed
        }
    }

    fn put_replica(&mut self, object: &Object, digest: Digest) {
        let (status, (kind, id)) = (self.status_for(object), object.key());
        if status != ReplicaStatus::Conflict {
            self.install(object);
        } else if self.state.replica_status(kind, &id) == Some(ReplicaStatus::Installed) {
            self.uninstall(object);
        }
        self.put(Replica { object: object.clone(), digest, status, modify_index: self.index });
    }

    fn remove_replica(&mut self, replica: &Replica) {
        let has_row = matches!(replica.status, ReplicaStatus::Installed | ReplicaStatus::Orphaned);
        if !has_row || self.uninstall(&replica.object) {
            self.remove::<Replica>(&replica.object.key());
        } else if replica.status != ReplicaStatus::Orphaned {
            self.put(Replica { status: ReplicaStatus::Orphaned, ..replica.clone() });
        }
    }

    /// Writes an object to its ordinary table.
    fn install(&mut self, object: &Object) {
        let index = self.index;
        match object {
            Object::NodePool(pool) => {
                let create_index = self.state.node_pools.get(&pool.name).map_or(index, |old| old.create_index);
                self.put(NodePool { create_index, ..(**pool).clone() });
            }
            Object::Namespace(namespace) => {
                let create_index = self.state.namespaces.get(&namespace.name).map_or(index, |old| old.create_index);
                self.put(NamespaceSpec { create_index, ..(**namespace).clone() });
            }
            Object::Policy(policy) => self.put((**policy).clone()),
            Object::Role(role) => self.put((**role).clone()),
            Object::AuthMethod(method) => {
                let is_own_default =
                    |own: &Arc<AuthMethod>| own.is_default && own.name != method.name && self.state.is_own(Kind::AuthMethod, &own.name);
                let is_default = method.is_default && !self.state.auth_methods().any(is_own_default);
                self.put(AuthMethod { is_default, ..(**method).clone() });
            }
            Object::BindingRule(rule) => self.put((**rule).clone()),
            Object::Token(token) => {
                let create_index = self.state.token_by_hash(&token.hash).map_or(index, |old| old.create_index);
                self.put(Token { create_index, ..(**token).clone() });
            }
        }
    }

    /// Removes an object from its ordinary table. Returns `false` if it is in use and stays.
    fn uninstall(&mut self, object: &Object) -> bool {
        match object {
            Object::NodePool(pool) => return self.delete_node_pool(&pool.name).is_ok(),
            // Without its row, the default namespace has the built-in settings.
            Object::Namespace(namespace) if namespace.name == DEFAULT_NAMESPACE => drop(self.remove::<NamespaceSpec>(&namespace.name)),
            Object::Namespace(namespace) => return self.delete_namespace(&namespace.name).is_ok(),
            Object::Policy(policy) => drop(self.remove::<Policy>(&policy.name)),
            Object::Role(role) => drop(self.remove::<AclRole>(&role.id)),
            Object::AuthMethod(method) => drop(self.remove::<AuthMethod>(&method.name)),
            Object::BindingRule(rule) => drop(self.remove::<BindingRule>(&rule.id)),
            Object::Token(token) => drop(self.remove::<Token>(&token.hash)),
        }
        true
    }

    /// Installs the replicas that no own object is in the way of any longer.
    pub(super) fn resolve_conflicts(&mut self) {
        for replica in self.replicas_with(ReplicaStatus::Conflict) {
            if self.status_for(&replica.object) != ReplicaStatus::Conflict {
                self.put_replica(&replica.object, replica.digest);
            }
        }
    }

    /// Refuses to change an object that another region controls.
    pub(super) fn check_own(&self, kind: Kind, id: &str) -> Result<(), AclRefusal> {
        match (self.state.replicated_from(kind, id), self.state.replica(kind, id)) {
            (Some(region), Some(replica)) => Err(AclRefusal::Replicated { object: replica.object.to_string(), region: region.to_owned() }),
            _ => Ok(()),
        }
    }

    /// Whether another region controls the object and it already has this content, so that writing it can succeed without a change.
    pub(super) fn is_replicated_as(&self, object: &Object) -> bool {
        let (kind, id) = object.key();
        self.state.replicated_from(kind, &id).is_some() && self.state.replica(kind, &id).is_some_and(|r| r.object.has_same_content(object))
    }

    /// Forgets the replica of an orphan that this region has written or deleted.
    pub(super) fn release_orphan(&mut self, kind: Kind, id: &str) {
        if self.state.replica_status(kind, id) == Some(ReplicaStatus::Orphaned) {
            self.remove::<Replica>(&(kind, id.to_owned()));
        }
    }

    /// Ends replication if `region` is its source. Called when a link is removed.
    pub(super) fn stop_replication_from(&mut self, region: &str) {
        if self.state.replication_source().is_some_and(|source| source.region == region) {
            self.stop_replication();
        }
    }

    fn stop_replication(&mut self) {
        for replica in self.replicas_with(ReplicaStatus::Installed) {
            match &replica.object {
                // Each of these would let the other region keep issuing or using credentials here.
                Object::Token(_) | Object::AuthMethod(_) | Object::BindingRule(_) => self.remove_replica(&replica),
                Object::Role(role) => self.keep_role(role),
                _ => {}
            }
        }
        // An object that has not become a replica again since an earlier stop keeps its mark.
        let earlier = self.state.former_replicas.iter().flat_map(|former| former.keys.iter().cloned());
        let installed = self.replicas_with(ReplicaStatus::Installed).into_iter().map(|replica| replica.object.key());
        let keys = earlier.filter(|(kind, id)| self.state.is_own(*kind, id)).chain(installed).collect();
        self.state.former_replicas = Some(Arc::new(FormerReplicas { keys }));
        self.state.replicas = Default::default();
        self.state.replication_source = None;
        self.record_change(Change::Replicas);
    }

    /// Makes sure that a role keeps its permissions as an own object, when its policy names start to refer to this region's policies.
    fn keep_role(&mut self, role: &AclRole) {
        let mut policies = Vec::new();
        for link in &role.policies {
            let Some(policy) = self.state.upstream_policy(&link.name).cloned() else { continue };
            let mut name = link.name.clone();
            if self.state.is_own(Kind::Policy, &name) {
                name = format!("{name:.100}-replica-{}", self.index);
                self.put(Policy { name: name.clone(), job_acl: None, ..(*policy).clone() });
            }
            policies.push(PolicyLink { name });
        }
        if policies != role.policies {
            self.put(AclRole { policies, ..role.clone() });
        }
    }

    /// After a restore, replaces the backup's replicas with those that the cluster had, so that no revoked token becomes valid again.
    pub(super) fn keep_replicas(&mut self, before: &State) {
        let region = |state: &State| state.replication_source().map(|source| source.region.clone());
        if region(self.state).is_some_and(|restored| Some(restored) != region(before)) {
            self.stop_replication();
        }
        self.state.replication_source.clone_from(&before.replication_source);
        let current: Vec<_> = before.replicas().filter(|replica| replica.status != ReplicaStatus::Orphaned).collect();
        let is_gone = |replica: &&Arc<Replica>| {
            before.replicas.get(&replica.object.key()).is_none_or(|current| current.status == ReplicaStatus::Orphaned)
        };
        for replica in self.state.replicas().filter(is_gone).cloned().collect::<Vec<_>>() {
            self.remove_replica(&replica);
        }
        for replica in current {
            self.put_replica(&replica.object, replica.digest);
        }
        self.resolve_conflicts();
    }
}
