//! Garbage collection. Objects that are not terminal when the entry is applied are kept, even if the command lists them.

use super::writer::Writer;
use crate::versions;
use crate::{
    Change,
    command::{Outcome, Refusal},
};
use floe_model::{AllocId, Allocation, DeploymentId, EvalId, Job, JobKey, JobStatus};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl Writer<'_> {
    pub(super) fn collect(
        &mut self,
        evals: &[EvalId],
        allocs: &[AllocId],
        jobs: &[JobKey],
        deployments: &[DeploymentId],
    ) -> Result<Outcome, Refusal> {
        let mut removed: BTreeMap<JobKey, Vec<Arc<Allocation>>> = BTreeMap::new();
        for id in allocs {
            if let Some(alloc) = self.state.alloc(id).filter(|a| a.client_status.is_terminal()).cloned() {
                self.remove_alloc(id);
                removed.entry(alloc.job_key()).or_default().push(alloc);
            }
        }
        for id in evals {
            if self.state.eval(id).is_some_and(|e| e.is_terminal()) {
                self.remove_eval(id);
            }
        }
        for id in deployments {
            if self.state.deployment(id).is_some_and(|d| !d.is_active()) {
                self.remove_deployment(id);
            }
        }
        for key in jobs {
            let idle = self.state.derived.job(key).is_none_or(|d| d.allocs.is_empty() && d.open_evals.is_empty());
            if idle && self.state.job(key).is_some_and(|j| j.status == JobStatus::Dead) {
                self.collect_job(key);
            }
        }
        if self.state.cluster_version() >= versions::RETAINED_ALLOCS {
            for (key, removed) in &removed {
                self.record_successors(key, removed);
                self.release_expired_child(key);
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) fn retain_allocs(&mut self, ids: &[AllocId]) -> Outcome {
        let mut jobs = BTreeSet::new();
        for id in ids {
            let Some(alloc) = self.state.alloc(id).filter(|a| a.client_status.is_terminal() && !a.is_retained()) else { continue };
            // The new `alloc_modify_index` sends the allocation to its node, which then keeps only the logs.
            let mut alloc = Allocation { alloc_modify_index: self.index, ..(**alloc).clone() };
            alloc.desired_transition.retain = true;
            jobs.insert(alloc.job_key());
            self.put_retained(alloc);
        }
        jobs.iter().for_each(|key| self.release_expired_child(key));
        Outcome::Done
    }

    /// Writes a retained allocation. Its `modify_time` stays, because the retention period runs from it.
    fn put_retained(&mut self, mut alloc: Allocation) {
        alloc.modify_index = self.index;
        self.record_change(Change::Alloc(alloc.id.clone()));
        self.state.set_alloc(Arc::new(alloc));
    }

    /// Links each retained allocation to a later one of the same instance that has just been `removed`. Otherwise the old failure would look
    /// like the instance's latest result.
    fn record_successors(&mut self, job: &JobKey, removed: &[Arc<Allocation>]) {
        let unreplaced = self.state.stored_allocs_of_job(job).filter(|a| a.is_retained() && a.next_allocation.is_empty());
        for old in unreplaced.cloned().collect::<Vec<_>>() {
            let is_per_node = old.job.as_ref().is_some_and(|job| job.job_type.is_system());
            let same_instance = removed.iter().filter(|a| a.name == old.name && (!is_per_node || a.node_id == old.node_id));
            if let Some(later) = same_instance.filter(|a| a.create_index > old.create_index).min_by_key(|a| a.create_index) {
                self.put_retained(Allocation { next_allocation: later.id.clone(), ..(*old).clone() });
            }
        }
    }

    /// Frees the volume claims and the idempotency token of a finished child job that stays only for display, as collecting it would.
    fn release_expired_child(&mut self, key: &JobKey) {
        let is_finished_child = |job: &&Arc<Job>| job.status == JobStatus::Dead && !job.parent_id.is_empty();
        let expired = self.state.job(key).filter(is_finished_child).filter(|_| self.state.allocs_of_job(key).next().is_none());
        let Some(child) = expired.cloned() else { return };
        self.retain_claims(key, true);
        if !child.dispatch_idempotency_token.is_empty() {
            self.put_job(Job { dispatch_idempotency_token: String::new(), ..(*child).clone() });
        }
    }
}
