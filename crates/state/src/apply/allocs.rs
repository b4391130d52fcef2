//! Applies client allocation updates and user-requested stops.

use super::writer::Writer;
use crate::command::{AllocUpdate, Outcome, Refusal};
use crate::versions;
use floe_model::{AllocClientStatus, AllocId, Allocation, EvalTrigger, alloc::AllocDeploymentStatus};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl Writer<'_> {
    /// Applies client status updates. Updates for nonexistent or client-terminal allocations, or from the wrong node, are ignored.
    pub(super) fn update_allocs(&mut self, updates: &[AllocUpdate]) -> Result<Outcome, Refusal> {
        let mut jobs_to_evaluate = BTreeSet::new();
        let mut touched = BTreeSet::new();
        let mut reconnected = BTreeMap::new();
        for update in updates {
            let Some(old) = self.state.alloc(&update.id).cloned() else { continue };
            if old.node_id != update.node_id || old.client_status.is_terminal() {
                continue;
            }
            let mut alloc = self.merge_update(&old, update);
            let key = alloc.job_key();
            if old.client_status == AllocClientStatus::Unknown && self.state.cluster_version() >= versions::DISCONNECTS {
                if self.state.is_unreachable(&old.node_id) {
                    // Ignore the update: the client sends it again after its node has re-registered.
                    continue;
                }
                alloc = self.reconcile_reported(alloc);
                reconnected.insert(key.clone(), old.node_id.clone());
            }
            let needs_eval = alloc.client_status == AllocClientStatus::Failed
                || self.ended_after_backup(&old, &alloc)
                || self.is_terminal_service(&alloc)
                || self.is_unsuccessful_batch(&alloc);
            if needs_eval && !alloc.is_server_terminal() {
                jobs_to_evaluate.insert(key.clone());
            }
            self.put_alloc(alloc);
            touched.insert(key);
        }
        let mut evals = Vec::new();
        for key in jobs_to_evaluate {
            let Some(job) = self.state.job(&key).cloned() else { continue };
            if !job.stop {
                evals.push(self.new_eval(&job, EvalTrigger::RetryFailedAlloc, |_| {}));
            }
        }
        evals.extend(reconnected.iter().filter_map(|(key, node)| self.eval_for_node(key, node, EvalTrigger::Reconnect)));
        for key in &touched {
            self.refresh_job_status(key);
        }
        Ok(Outcome::Evals(evals))
    }

    /// Whether a service allocation from a restored backup is now reported as terminal, which means that it was stopped after the backup
    /// was taken. The report may arrive after a later plan has updated the allocation in place.
    fn ended_after_backup(&self, old: &Allocation, new: &Allocation) -> bool {
        let is_service = new.job.as_ref().is_some_and(|j| !j.job_type.is_batch());
        let index = if self.state.cluster_version() >= versions::RESTORED_ALLOC_EVALS { old.create_index } else { old.modify_index };
        is_service && new.client_status.is_terminal() && index < self.state.restored().index
    }

    /// Whether a service allocation is reported as terminal. A service never exits by itself, but recovery from quorum loss can discard the
    /// log entry that stopped it.
    fn is_terminal_service(&self, alloc: &Allocation) -> bool {
        let is_service = alloc.job.as_ref().is_some_and(|job| job.job_type == floe_model::JobType::Service);
        self.supports_rollouts() && is_service && alloc.client_status.is_terminal()
    }

    /// Whether a batch allocation was interrupted or timed out. Both need an evaluation: interrupted work is placed again, and a timeout
    /// ends the groups that depend on the work.
    fn is_unsuccessful_batch(&self, alloc: &Allocation) -> bool {
        self.state.cluster_version() >= versions::CURRENT_OUTCOMES
            && alloc.batch_outcome().is_some_and(|outcome| outcome != floe_model::alloc::BatchOutcome::Succeeded)
    }

    fn merge_update(&self, old: &Arc<Allocation>, update: &AllocUpdate) -> Allocation {
        let mut alloc = (**old).clone();
        alloc.client_status = update.client_status;
        alloc.client_description.clone_from(&update.client_description);
        alloc.task_states.clone_from(&update.task_states);
        if self.state.cluster_version() >= versions::DYNAMIC_SERVICES {
            alloc.service_values.clone_from(&update.service_values);
            alloc.checks = if update.client_status.is_terminal() { BTreeMap::new() } else { update.checks.clone() };
        }
        if update.network_status.is_some() {
            alloc.network_status.clone_from(&update.network_status);
        }
        if let Some(AllocDeploymentStatus { healthy: Some(healthy), timestamp, .. }) = &update.deployment_status
            && !(self.supports_rollouts() && old.has_manual_health())
        {
            let status = alloc.deployment_status.get_or_insert_default();
            status.healthy = Some(*healthy);
            status.timestamp = *timestamp;
            status.modify_index = self.index;
        }
        alloc
    }

    /// Stops an allocation at a user's request by marking it for migration, so that the scheduler stops and replaces it.
    pub(super) fn stop_alloc(&mut self, id: &AllocId, no_shutdown_delay: bool) -> Result<Outcome, Refusal> {
        let old = self.state.alloc(id).cloned().ok_or_else(|| Refusal::AllocNotFound(id.clone()))?;
        let key = old.job_key();
        let job = self.state.job(&key).cloned().or_else(|| old.job.clone()).ok_or(Refusal::JobNotFound(key))?;
        let mut alloc = (*old).clone();
        alloc.desired_transition.migrate = Some(true);
        if no_shutdown_delay {
            self.skip_shutdown_delay(alloc)
        } else {
            self.put_alloc(alloc)
        }
        let eval_id = self.new_eval(&job, EvalTrigger::AllocStop, |_| {});
        Ok(Outcome::Job { eval_id, job_modify_index: job.job_modify_index })
    }

    /// Marks the allocation so that its tasks skip their shutdown delays.
    pub(super) fn skip_shutdown_delay(&mut self, mut alloc: Allocation) {
        alloc.desired_transition.no_shutdown_delay = Some(true);
        // The client must also be notified if the allocation is already stopping.
        if alloc.is_server_terminal() {
            alloc.alloc_modify_index = self.index;
        }
        self.put_alloc(alloc);
    }
}
