//! Writes rows, maintains the table indexes and records changes for watchers.

use super::{Change, Effects};
use crate::versions;
use crate::{
    declare::{KeyOf, Storage, Writable},
    ids::IdSource,
    state::{ServiceKey, State, TRACKED_JOB_VERSIONS},
};
use floe_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, EvalStatus, EvalTrigger, Evaluation, Job, JobKey, Node, NodeId,
    ServiceRegistration, Timestamp, Variable, VariableKey,
    host_volume::{HostVolume, VolumeClaim},
    scaling::JobScalingEvents,
};
use std::{collections::BTreeSet, sync::Arc};

pub(super) struct Writer<'a> {
    pub(super) state: &'a mut State,
    pub(super) index: u64,
    pub(super) now: Timestamp,
    pub(super) ids: IdSource,
    pub(super) effects: Effects,
    /// The evaluations that [`Writer::is_first_eval`] has allowed in this entry.
    pub(super) evaluated: BTreeSet<(JobKey, EvalTrigger)>,
}

impl Writer<'_> {
    pub(super) fn record_change(&mut self, change: Change) {
        if let Some(index) = change.table().and_then(|table| self.state.table_index.0.get_mut(table as usize)) {
            *index = self.index;
        }
        self.effects.changes.push(change);
    }

    /// Inserts or replaces a row, sets its indexes and notifies its watchers.
    pub(super) fn put<R: Writable>(&mut self, mut row: R) {
        let (key, change, table) = (R::KEY(&row), R::CHANGE(&row), R::table(self.state));
        row.stamp(table.find(&key).map(|old| &**old), self.index);
        table.set(key, Arc::new(row));
        self.record_change(change);
    }

    /// Removes and returns a row, and notifies its watchers.
    pub(super) fn remove<R: Writable>(&mut self, key: &KeyOf<R>) -> Option<Arc<R>> {
        let old = R::table(self.state).unset(key)?;
        self.record_change(R::CHANGE(&old));
        Some(old)
    }

    /// Writes a job as its current version, and keeps the newest [`TRACKED_JOB_VERSIONS`] and all tagged ones.
    pub(super) fn put_job(&mut self, mut job: Job) -> Arc<Job> {
        job.modify_index = self.index;
        let (key, job) = (job.key(), Arc::new(job));
        self.state.set_job(job.clone());
        self.state.job_versions.insert((key.clone(), job.version), job.clone());
        let versions = self.state.job_versions(&key);
        // Also keep the latest stable version for `auto_revert`, however many versions failed after it.
        let stable = versions.iter().find(|j| j.stable && self.supports_rollouts()).map(|j| j.version);
        let untagged = versions.into_iter().filter(|j| j.version_tag.is_none());
        for old in untagged.skip(TRACKED_JOB_VERSIONS).filter(|j| Some(j.version) != stable) {
            self.state.job_versions.remove(&(key.clone(), old.version));
            self.state.submissions.remove(&(key.clone(), old.version));
        }
        self.record_change(Change::Job(key));
        job
    }

    /// Purges a job, which releases its volume claims.
    pub(super) fn remove_job(&mut self, key: &JobKey) {
        if self.state.job(key).is_some() {
            self.release_claims(|claim| claim.job_key() == *key);
        }
        self.collect_job(key);
    }

    /// Removes a job, and keeps its volume claims.
    pub(super) fn collect_job(&mut self, key: &JobKey) {
        let is_child = self.state.job(key).is_some_and(|job| !job.parent_id.is_empty());
        if !self.state.unset_job(key) {
            return;
        }
        let versions: Vec<u64> = self.state.job_versions(key).iter().map(|j| j.version).collect();
        for version in versions {
            self.state.job_versions.remove(&(key.clone(), version));
            self.state.submissions.remove(&(key.clone(), version));
        }
        self.record_change(Change::Job(key.clone()));
        self.remove::<JobScalingEvents>(key);
        self.remove::<crate::children::PeriodicLaunch>(key);
        self.retain_claims(key, is_child);
    }

    pub(super) fn put_node(&mut self, mut node: Node) {
        node.modify_index = self.index;
        let id = node.id.clone();
        self.state.set_node(Arc::new(node));
        self.record_change(Change::Node(id));
    }

    pub(super) fn remove_node(&mut self, id: &NodeId) {
        if self.state.unset_node(id) {
            self.record_change(Change::Node(id.clone()));
        }
    }

    /// Writes an allocation, and updates its services, volume claims and deployment counts.
    pub(super) fn put_alloc(&mut self, mut alloc: Allocation) {
        alloc.modify_index = self.index;
        alloc.modify_time = self.now.0;
        alloc.pack();
        let id = alloc.id.clone();
        let alloc = Arc::new(alloc);
        let old = self.state.set_alloc(alloc.clone());
        self.record_change(Change::Alloc(id));
        self.sync_services(&alloc);
        self.sync_predecessor_services(&alloc);
        self.update_terminal_claims(old.as_deref(), &alloc);
        self.update_deployment_health(old.as_deref(), &alloc);
    }

    pub(super) fn remove_alloc(&mut self, id: &AllocId) {
        if self.state.unset_alloc(id) {
            self.record_change(Change::Alloc(id.clone()));
            self.remove_services(id);
        }
    }

    pub(super) fn put_eval(&mut self, mut eval: Evaluation) -> EvalId {
        if eval.create_index == 0 {
            eval.create_index = self.index;
            eval.create_time = self.now.0;
        }
        eval.modify_index = self.index;
        eval.modify_time = self.now.0;
        let id = eval.id.clone();
        self.state.set_eval(Arc::new(eval));
        self.record_change(Change::Eval(id.clone()));
        id
    }

    pub(super) fn remove_eval(&mut self, id: &EvalId) {
        if self.state.unset_eval(id) {
            self.record_change(Change::Eval(id.clone()));
        }
    }

    pub(super) fn put_deployment(&mut self, mut deployment: Deployment) {
        if deployment.create_index == 0 {
            deployment.create_index = self.index;
            deployment.create_time = self.now.0;
        }
        deployment.modify_index = self.index;
        deployment.modify_time = self.now.0;
        let id = deployment.id.clone();
        self.state.set_deployment(Arc::new(deployment));
        self.record_change(Change::Deployment(id));
    }

    pub(super) fn remove_deployment(&mut self, id: &DeploymentId) {
        if self.state.unset_deployment(id) {
            self.record_change(Change::Deployment(id.clone()));
        }
    }

    pub(super) fn put_service(&mut self, mut service: ServiceRegistration) {
        service.modify_index = self.index;
        if service.create_index == 0 {
            service.create_index = self.index;
        }
        let change = Change::Service { namespace: service.namespace.clone(), name: service.service_name.clone() };
        self.state.set_service(Arc::new(service));
        self.record_change(change);
    }

    pub(super) fn remove_service(&mut self, key: &ServiceKey) {
        let Some(service) = self.state.unset_service(key) else { return };
        let change = Change::Service { namespace: service.namespace.clone(), name: service.service_name.clone() };
        self.record_change(change);
    }

    pub(super) fn put_variable(&mut self, variable: Variable) {
        let key = variable.key.clone();
        self.state.set_variable(Arc::new(variable));
        self.record_change(Change::Variable(key));
    }

    pub(super) fn remove_variable(&mut self, key: &VariableKey) {
        if self.state.unset_variable(key) {
            self.record_change(Change::Variable(key.clone()));
        }
    }

    pub(super) fn put_host_volume(&mut self, mut volume: HostVolume) {
        if volume.create_index == 0 {
            (volume.create_index, volume.create_time) = (self.index, self.now.0);
        }
        volume.modify_time = self.now.0;
        self.put(volume);
    }

    pub(super) fn put_claim(&mut self, mut claim: VolumeClaim) {
        if claim.create_index == 0 {
            claim.create_index = self.index;
        }
        self.put(claim);
    }

    /// Whether this entry has not asked for such an evaluation before. The scheduler sees the whole entry, so one covers all its changes.
    pub(super) fn is_first_eval(&mut self, job: JobKey, trigger: EvalTrigger) -> bool {
        self.state.cluster_version() < versions::COALESCED_EVALS || self.evaluated.insert((job, trigger))
    }

    /// Creates and stores an evaluation for `job`.
    pub(super) fn new_eval(&mut self, job: &Job, trigger: EvalTrigger, edit: impl FnOnce(&mut Evaluation)) -> EvalId {
        let mut eval = Evaluation {
            id: self.ids.next_uuid().into(),
            namespace: job.namespace.clone(),
            job_id: job.id.clone(),
            job_type: job.job_type,
            priority: job.priority(),
            job_modify_index: job.modify_index,
            triggered_by: trigger,
            status: EvalStatus::Pending,
            ..Evaluation::default()
        };
        edit(&mut eval);
        self.put_eval(eval)
    }
}

pub(super) fn service_key(service: &ServiceRegistration) -> ServiceKey {
    (service.namespace.clone(), service.service_name.clone(), service.id.clone())
}
