//! Tracks deployment health and completion.

use super::writer::Writer;
use crate::command::{Outcome, Refusal};
use crate::versions;
use floe_model::{
    Allocation, Deployment, DeploymentId, EvalTrigger, JobKey, JobType,
    deployment::{AWAITS_REQUESTS, DeploymentStatus},
    multiregion::BLOCKED,
    phrase::Phrase,
};

pub(super) const SUCCESSFUL: &str = "Deployment completed successfully";

impl Writer<'_> {
    /// Updates a deployment's health counts after one of its allocations changed. A new health result triggers an evaluation for the next
    /// batch. The deployment succeeds once every group has its desired number of healthy allocations.
    pub(super) fn update_deployment_health(&mut self, old: Option<&Allocation>, new: &Allocation) {
        // The allocation's previous deployment needs no update: it has finished or was superseded by a job update.
        let old = old.filter(|o| o.deployment_id == new.deployment_id);
        let skips_unknown = self.state.cluster_version() >= versions::DISCONNECTS;
        let count =
            |a: &Allocation| if skips_unknown && a.client_status == floe_model::AllocClientStatus::Unknown { 0 } else { healthy_count(a) };
        let healthy = count(new) - old.map_or(0, count);
        let health_changed = reported_health(new) != old.and_then(reported_health);
        if new.deployment_id.is_empty() || (healthy == 0 && !health_changed) {
            return;
        }
        let Some(deployment) = self.state.deployment(&new.deployment_id).filter(|d| d.is_active() && !d.awaits_regions()) else { return };
        let mut deployment = (**deployment).clone();
        let Some(group) = deployment.task_groups.get_mut(&new.task_group) else { return };
        group.healthy_allocs += healthy;
        group.unhealthy_allocs += i64::from(new.is_unhealthy()) - i64::from(old.is_some_and(Allocation::is_unhealthy));
        if healthy > 0 {
            let since = new.deployment_status.as_ref().map_or(self.now, |s| s.timestamp);
            group.require_progress_by = group.require_progress_by.max(since.plus(group.progress_deadline));
        }
        let (id, key) = (deployment.id.clone(), deployment.job_key());
        let has_nothing_to_place = self.state.cluster_version() >= versions::COALESCED_EVALS && is_first_and_placed(&deployment, new);
        if self.put_deployment_progress(deployment) || !health_changed {
            return;
        }
        if !has_nothing_to_place && self.is_first_eval(key.clone(), EvalTrigger::DeploymentWatcher) {
            self.eval_deployment(&key, id);
        }
    }

    /// Creates a plan's deployment. If it already exists, only the desired counts are updated, because its health counts may be newer than
    /// the plan.
    pub(super) fn put_planned_deployment(&mut self, planned: &Deployment) {
        let Some(current) = self.state.deployment(&planned.id).filter(|_| self.state.cluster_version() >= versions::SYSTEM_DEPLOYMENTS)
        else {
            return self.put_deployment(Deployment { create_index: 0, ..planned.clone() });
        };
        if !current.is_active() {
            // The deployment finished without the nodes that this plan adds. Create an evaluation for them, since no health report will
            // trigger one.
            return self.eval_deployment(&planned.job_key(), planned.id.clone());
        }
        let mut deployment = (**current).clone();
        if deployment.is_multiregion && deployment.status == DeploymentStatus::Initializing {
            deployment.task_groups.clone_from(&planned.task_groups);
            deployment.status = DeploymentStatus::Running;
            deployment.status_description.clone_from(&planned.status_description);
        }
        for (name, group) in &mut deployment.task_groups {
            group.desired_total = planned.task_groups.get(name).map_or(group.desired_total, |planned| planned.desired_total);
            group.desired_canaries = planned.task_groups.get(name).map_or(group.desired_canaries, |planned| planned.desired_canaries);
        }
        self.put_deployment_progress(deployment);
    }

    pub(super) fn eval_deployment(&mut self, key: &JobKey, id: DeploymentId) {
        if let Some(job) = self.state.job(key).cloned() {
            self.new_eval(&job, EvalTrigger::DeploymentWatcher, |e| e.deployment_id = id);
        }
    }

    /// Writes an active deployment with updated counts, and marks it successful if it is complete, or blocked if it must wait for other
    /// regions. Returns whether it is complete.
    pub(super) fn put_deployment_progress(&mut self, deployment: Deployment) -> bool {
        self.put_judged_deployment(deployment, None)
    }

    /// As [`Self::put_deployment_progress`]. With `max_error_rate`, a deployment completes only with a `verdict` on its requests.
    pub(super) fn put_judged_deployment(&mut self, mut deployment: Deployment, verdict: Option<&str>) -> bool {
        self.auto_promote(&mut deployment);
        let (id, key, version) = (deployment.id.clone(), deployment.job_key(), deployment.job_version);
        // A drained allocation and its replacement both count as healthy until the former stops, so the deployment is not complete while
        // both are available.
        let complete =
            deployment.is_complete() && !self.has_duplicate_names(&key, |alloc| alloc.deployment_id == id && alloc.is_available());
        if complete && verdict.is_none() && self.state.job_with_error_limit(&deployment).is_some() {
            if deployment.status == DeploymentStatus::Running {
                AWAITS_REQUESTS.clone_into(&mut deployment.status_description);
            }
            self.put_deployment(deployment);
            return false;
        }
        let blocks = deployment.is_multiregion;
        if complete {
            let (status, description) =
                if blocks { (DeploymentStatus::Blocked, BLOCKED) } else { (DeploymentStatus::Successful, SUCCESSFUL) };
            deployment.status = status;
            description.clone_into(&mut deployment.status_description);
            deployment
                .status_description
                .extend(verdict.filter(|_| !blocks).into_iter().flat_map(|verdict| [Phrase::Remark.as_str(), verdict]));
        }
        self.put_deployment(deployment);
        if complete {
            if !blocks {
                self.mark_stable(&key, version);
            }
            if self.has_duplicate_names(&key, |_| true) {
                self.eval_deployment(&key, id);
            }
        }
        complete
    }

    pub(super) fn mark_stable(&mut self, key: &JobKey, version: u64) {
        if let Some(job) = self.state.job(key).filter(|j| j.version == version && !j.stable) {
            let mut job = (**job).clone();
            job.stable = true;
            self.put_job(job);
        }
    }

    pub(super) fn update_deployment(&mut self, id: &DeploymentId, status: DeploymentStatus, description: &str) -> Result<Outcome, Refusal> {
        let old = self.state.deployment(id).filter(|d| d.is_active()).ok_or_else(|| Refusal::DeploymentNotFound(id.clone()))?;
        let (key, deployment) = (old.job_key(), (**old).clone());
        self.set_deployment_status(deployment, status, description);
        let job = self.state.job(&key).cloned();
        let evals = job.map(|job| self.new_eval(&job, EvalTrigger::DeploymentWatcher, |e| e.deployment_id = id.clone()));
        Ok(Outcome::Evals(evals.into_iter().collect()))
    }

    pub(super) fn cancel_deployments(&mut self, key: &JobKey, reason: &str) {
        let active: Vec<Deployment> = self.state.deployments_of_job(key).filter(|d| d.is_active()).map(|d| (**d).clone()).collect();
        for mut deployment in active {
            deployment.status = DeploymentStatus::Cancelled;
            reason.clone_into(&mut deployment.status_description);
            self.put_deployment(deployment);
        }
    }
}

/// Whether `alloc` became healthy in the deployment of a service's first version, which has placed all its allocations and replaced none.
/// No further batch and no predecessor waits for it.
fn is_first_and_placed(deployment: &Deployment, alloc: &Allocation) -> bool {
    alloc.is_healthy()
        && alloc.job.as_ref().is_some_and(|job| job.version == 0 && job.job_type == JobType::Service)
        && deployment.task_groups.values().all(|group| group.placed_allocs == group.desired_total && group.unhealthy_allocs == 0)
        && alloc.previous_allocation.is_empty()
        && alloc.create_index == alloc.alloc_modify_index
}

fn reported_health(alloc: &Allocation) -> Option<bool> {
    alloc.deployment_status.as_ref().and_then(|s| s.healthy)
}

/// 1 if the allocation is healthy and not terminal, else 0, so that it is not counted in addition to its replacement.
fn healthy_count(alloc: &Allocation) -> i64 {
    i64::from(alloc.is_healthy() && !alloc.is_terminal())
}
