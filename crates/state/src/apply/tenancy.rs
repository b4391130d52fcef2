//! Writes namespaces, node pools and the scheduler's settings.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    replication::{Kind, Object},
    tenancy::{MAX_ENTRIES, TenancyChange, TenancyRefusal},
};
use floe_model::{
    Namespace,
    ids::{ALL_NODE_POOL, DEFAULT_NAMESPACE, DEFAULT_NODE_POOL},
    scheduler_config::SchedulerConfig,
    tenancy::{NamespaceSpec, NodePool},
};

impl Writer<'_> {
    pub(super) fn tenancy(&mut self, change: &TenancyChange) -> Result<Outcome, Refusal> {
        let (kind, name, object) = match change {
            TenancyChange::PutNamespace(row) => (Kind::Namespace, row.name.as_str(), Some(Object::Namespace(row.clone().into()))),
            TenancyChange::DeleteNamespace(name) => (Kind::Namespace, name.as_str(), None),
            TenancyChange::PutNodePool(row) => (Kind::NodePool, row.name.as_str(), Some(Object::NodePool(row.clone().into()))),
            TenancyChange::DeleteNodePool(name) => (Kind::NodePool, name.as_str(), None),
            TenancyChange::SetScheduler { .. } => return self.change_tenancy(change),
        };
        if object.is_some_and(|object| self.is_replicated_as(&object)) {
            return Ok(Outcome::Done);
        }
        self.check_own(kind, name)?;
        let outcome = self.change_tenancy(change)?;
        self.release_orphan(kind, name);
        self.resolve_conflicts();
        Ok(outcome)
    }

    fn change_tenancy(&mut self, change: &TenancyChange) -> Result<Outcome, Refusal> {
        let modify_index = self.index;
        match change {
            TenancyChange::PutNamespace(namespace) => {
                let old = self.state.namespaces.get(&namespace.name).map(|old| old.create_index);
                check_count("namespaces", old, self.state.namespaces.len())?;
                self.put(NamespaceSpec { create_index: old.unwrap_or(modify_index), modify_index, ..namespace.clone() });
            }
            TenancyChange::PutNodePool(pool) => {
                check_not_built_in(&pool.name)?;
                let old = self.state.node_pools.get(&pool.name).map(|old| old.create_index);
                check_count("node pools", old, self.state.node_pools.len())?;
                self.put(NodePool { create_index: old.unwrap_or(modify_index), modify_index, ..pool.clone() });
            }
            TenancyChange::DeleteNamespace(name) => self.delete_namespace(name)?,
            TenancyChange::DeleteNodePool(name) => self.delete_node_pool(name)?,
            TenancyChange::SetScheduler { config, cas } => {
                let old = self.state.scheduler_config();
                if cas.is_some_and(|index| index != old.modify_index) {
                    return Err(TenancyRefusal::Conflict.into());
                }
                let create_index = if old.create_index == 0 { modify_index } else { old.create_index };
                self.put(SchedulerConfig { create_index, modify_index, ..config.clone() });
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) fn delete_namespace(&mut self, name: &Namespace) -> Result<(), TenancyRefusal> {
        let object = format!("namespace {name:?}");
        if *name == DEFAULT_NAMESPACE {
            return Err(TenancyRefusal::BuiltIn(object, "deleted".to_owned()));
        }
        if !self.state.namespaces.contains_key(name) {
            return Err(TenancyRefusal::NotFound(object));
        }
        if let Some(user) = self.state.namespace_user(name) {
            return Err(TenancyRefusal::InUse(object, user));
        }
        let state = &*self.state;
        // Purge the namespace's dead jobs, because scaling or evaluating one could start it again.
        let dead: Vec<_> = state.jobs().filter(|job| job.namespace == *name).map(|job| job.key()).collect();
        for key in &dead {
            self.remove_job(key);
        }
        if self.supports_data_claims() {
            self.remove_claims(|claim| claim.namespace == *name);
        }
        let uploads: Vec<_> = self.state.uploads_in(name).map(|upload| upload.key()).collect();
        uploads.iter().for_each(|key| drop(self.remove::<floe_model::upload::Upload>(key)));
        let releases: Vec<_> = self.state.releases().filter(|release| release.namespace == *name).map(|release| release.key()).collect();
        releases.iter().for_each(|key| drop(self.remove::<floe_model::release::Release>(key)));
        self.remove_apps_of(name);
        self.remove_volume_history(name);
        self.remove::<NamespaceSpec>(name);
        Ok(())
    }

    pub(super) fn delete_node_pool(&mut self, name: &str) -> Result<(), TenancyRefusal> {
        check_not_built_in(name)?;
        let object = format!("node pool {name:?}");
        if let Some(user) = self.state.node_pool_user(name) {
            return Err(TenancyRefusal::InUse(object, user));
        }
        if !self.state.node_pools.contains_key(name) {
            return Err(TenancyRefusal::NotFound(object));
        }
        self.remove::<NodePool>(&name.to_owned());
        Ok(())
    }
}

fn check_count(kind: &str, existing: Option<u64>, count: usize) -> Result<(), TenancyRefusal> {
    if existing.is_none() && count >= MAX_ENTRIES { Err(TenancyRefusal::TooMany(kind.to_owned())) } else { Ok(()) }
}

fn check_not_built_in(pool: &str) -> Result<(), TenancyRefusal> {
    match pool {
        ALL_NODE_POOL | DEFAULT_NODE_POOL => Err(TenancyRefusal::BuiltIn(format!("node pool {pool:?}"), "changed".to_owned())),
        _ => Ok(()),
    }
}
