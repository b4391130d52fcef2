//! Applies deployment operations: promotion, pausing, manually set health and rollback. Automatic promotion and rollback happen in the log
//! entry that causes them, so a leader change can neither lose nor repeat one.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{Outcome, Refusal, RegisterJob},
    multiregion::RegionStep,
    rollout::{DeploymentAction, RolloutChange, RolloutRefusal},
};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, Deployment, DeploymentId, EvalId, EvalTrigger, Evaluation, Job, JobKey, JobType, Timestamp,
    app::{Mount, mounts},
    change, dependency,
    deployment::{DeploymentState, DeploymentStatus, FAILED_BY_REQUESTS},
    multiregion::FAILED_BY_PEER,
    phrase::Phrase,
};
use std::collections::BTreeSet;

const FAILED_BY_OPERATOR: &str = "Deployment marked as failed";

fn restart_deadline(group: &mut DeploymentState, now: Timestamp) {
    if !group.require_progress_by.is_never() {
        group.require_progress_by = now.plus(group.progress_deadline);
    }
}

impl Writer<'_> {
    pub(super) fn supports_rollouts(&self) -> bool {
        self.state.cluster_version() >= versions::ROLLOUTS
    }

    pub(super) fn rollout(&mut self, change: &RolloutChange) -> Result<Outcome, Refusal> {
        match change {
            RolloutChange::Deployment(id, action) => self.act_on_deployment(id, action),
            RolloutChange::Version(key, version, action) => self.change_version(key, *version, action),
            RolloutChange::Untag(key, name) => self.untag_version(key, name),
            RolloutChange::ForceReschedule(key) => self.force_reschedule(key),
            RolloutChange::DeregisterJob { key, purge, no_shutdown_delay, eval_priority } => {
                let outcome = self.deregister_job(key, *purge, *no_shutdown_delay)?;
                if let Outcome::Job { eval_id, .. } = &outcome
                    && let Some(eval) = self.state.eval(eval_id).cloned()
                {
                    self.put_eval(Evaluation { priority: *eval_priority, ..(*eval).clone() });
                }
                Ok(outcome)
            }
            RolloutChange::RescheduleAlloc { id, no_shutdown_delay } => {
                let outcome = self.stop_alloc(id, *no_shutdown_delay)?;
                if let Some(mut alloc) = self.state.alloc(id).map(|alloc| (**alloc).clone()) {
                    alloc.desired_transition.reschedule = Some(true);
                    self.put_alloc(alloc);
                }
                Ok(outcome)
            }
            RolloutChange::DeleteEvals(ids) => Ok(Outcome::Evals(ids.iter().filter(|id| self.delete_eval(id)).cloned().collect())),
        }
    }

    fn act_on_deployment(&mut self, id: &DeploymentId, action: &DeploymentAction) -> Result<Outcome, Refusal> {
        let mut deployment = self.deployment_copy(id)?;
        if !deployment.is_active() {
            return Err(RolloutRefusal::Finished(deployment.status.to_string()).into());
        }
        let (key, mut reverted_to) = (deployment.job_key(), None);
        let is_idle = deployment.is_multiregion && !matches!(deployment.status, DeploymentStatus::Running | DeploymentStatus::Paused);
        match action {
            DeploymentAction::Pause(_) | DeploymentAction::SetHealth(_) if is_idle => {
                let reason = format!("the deployment is {}: this action needs one that is running or paused", deployment.status);
                return Err(RolloutRefusal::Multiregion(reason).into());
            }
            DeploymentAction::Region(step) => {
                reverted_to = self.apply_region_step(deployment, step)?;
                if matches!(step, RegionStep::Wait(_)) {
                    return Ok(Outcome::Deployment { eval_id: EvalId::default(), reverted_to });
                }
            }
            DeploymentAction::Promote(groups) => {
                self.promote(&mut deployment, groups)?;
                self.put_deployment_progress(deployment);
            }
            DeploymentAction::Pause(true) => _ = self.set_deployment_status(deployment, DeploymentStatus::Paused, "Deployment is paused"),
            DeploymentAction::Pause(false) => {
                deployment.status = DeploymentStatus::Running;
                deployment.task_groups.values_mut().for_each(|group| restart_deadline(group, self.now));
                self.put_deployment_progress(deployment);
            }
            DeploymentAction::Fail => reverted_to = self.set_deployment_status(deployment, DeploymentStatus::Failed, FAILED_BY_OPERATOR),
            DeploymentAction::PassRequests(_) | DeploymentAction::FailRequests(_) if deployment.status != DeploymentStatus::Running => {}
            DeploymentAction::PassRequests(remark) => _ = self.put_judged_deployment(deployment, Some(remark)),
            DeploymentAction::FailRequests(reason) => {
                reverted_to = self.set_deployment_status(deployment, DeploymentStatus::Failed, &format!("{FAILED_BY_REQUESTS}: {reason}"));
            }
            DeploymentAction::SetHealth(updates) => reverted_to = self.set_health(id, updates)?,
        }
        let job = self.state.job(&key).cloned();
        let eval_id = job.map(|job| self.new_eval(&job, EvalTrigger::DeploymentWatcher, |eval| eval.deployment_id = id.clone()));
        Ok(Outcome::Deployment { eval_id: eval_id.unwrap_or_default(), reverted_to })
    }

    fn deployment_copy(&self, id: &DeploymentId) -> Result<Deployment, Refusal> {
        self.state.deployment(id).map(|found| (**found).clone()).ok_or_else(|| Refusal::DeploymentNotFound(id.clone()))
    }

    /// The groups to promote when the request names none. A group that is still waiting for a dependency is left for a later promotion.
    fn groups_to_promote(&self, deployment: &Deployment) -> Vec<String> {
        let job = self.state.job(&deployment.job_key());
        let is_blocked = |name: &str| job.and_then(|job| self.state.blocking_dependency(job, job.group(name)?)).is_some();
        deployment
            .task_groups
            .iter()
            .filter(|(name, group)| group.needs_promotion() && !is_blocked(name))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Promotes the canaries of the requested groups, or of all groups if the list is empty. Changes nothing on failure. The caller writes
    /// the deployment.
    fn promote(&mut self, deployment: &mut Deployment, requested: &[String]) -> Result<(), RolloutRefusal> {
        let names = if requested.is_empty() { self.groups_to_promote(deployment) } else { requested.to_vec() };
        if names.is_empty() {
            return Err(RolloutRefusal::NoCanaries);
        }
        for name in &names {
            let group = deployment.task_groups.get(name).filter(|group| group.needs_promotion());
            let group = group.ok_or_else(|| RolloutRefusal::NoCanariesIn(name.clone()))?;
            if !self.state.is_promotable(group) {
                return Err(RolloutRefusal::UnhealthyCanaries(name.clone(), self.state.healthy_canaries(group), group.desired_canaries));
            }
        }
        for (_, group) in deployment.task_groups.iter_mut().filter(|(name, _)| names.contains(name)) {
            group.promoted = true;
            restart_deadline(group, self.now);
            for id in &group.placed_canaries {
                let Some(canary) = self.state.alloc(id).filter(|alloc| !alloc.is_terminal()) else { continue };
                let mut alloc = Allocation { alloc_modify_index: self.index, ..(**canary).clone() };
                alloc.deployment_status.get_or_insert_default().canary = false;
                self.put_alloc(alloc);
            }
        }
        Ok(())
    }

    /// Promotes a running deployment if `auto_promote` allows it and its canaries are healthy.
    pub(super) fn auto_promote(&mut self, deployment: &mut Deployment) {
        if !self.supports_rollouts() || deployment.status != DeploymentStatus::Running {
            return;
        }
        let is_ready = !deployment.needs_manual_promotion() && deployment.task_groups.values().any(|group| self.state.is_promotable(group));
        if is_ready && self.promote(deployment, &[]).is_ok() {
            self.eval_deployment(&deployment.job_key(), deployment.id.clone());
        }
        deployment.running_description().clone_into(&mut deployment.status_description);
    }

    /// Starts the progress deadline of each group whose update the evaluation could not place. A group that has no earlier version running
    /// gets no deadline: it has nothing to roll back to, and must still start when capacity becomes available.
    pub(super) fn start_unplaced_deadlines(&mut self, eval: &Evaluation) {
        if self.state.cluster_version() < versions::DEPLOYMENT_RETRIES || eval.failed_tg_allocs.is_empty() {
            return;
        }
        let Some(current) = self.state.deployment(&eval.deployment_id).filter(|deployment| deployment.is_active()) else { return };
        let key = current.job_key();
        let Some(job) = self.state.job(&key).filter(|job| job.version == current.job_version) else { return };
        let mut deployment = (**current).clone();
        for group in job.task_groups.iter().filter(|group| eval.failed_tg_allocs.contains_key(&group.name)) {
            let Some(state) = deployment.task_groups.get_mut(&group.name) else { continue };
            if state.require_progress_by.is_never()
                && state.progress_deadline.0 > 0
                && self.state.blocking_dependency(job, group).is_none()
                && self.state.allocs_of_job(&key).any(|a| a.task_group == group.name && !a.is_terminal() && a.job_version() != job.version)
            {
                state.require_progress_by = self.now.plus(state.progress_deadline);
            }
        }
        if deployment != **current {
            self.put_deployment(deployment);
        }
    }

    /// Whether a service job has two non-terminal allocations with the same name, such as an allocation and its replacement. Only
    /// allocations that match `predicate` are considered.
    pub(super) fn has_duplicate_names(&self, key: &JobKey, predicate: impl Fn(&Allocation) -> bool) -> bool {
        let mut names = BTreeSet::new();
        self.supports_rollouts()
            && self.state.job(key).is_some_and(|job| job.job_type == JobType::Service)
            && self.state.allocs_of_job(key).any(|alloc| !alloc.is_terminal() && predicate(alloc) && !names.insert(&alloc.name))
    }

    fn set_health(&mut self, id: &DeploymentId, updates: &[(AllocId, bool)]) -> Result<Option<u64>, Refusal> {
        let mut changed = Vec::new();
        for (alloc_id, healthy) in updates {
            let found = self.state.alloc(alloc_id).filter(|alloc| alloc.deployment_id == *id && !(*healthy && alloc.is_terminal()));
            found.ok_or_else(|| RolloutRefusal::ForeignAlloc(alloc_id.clone()))?;
            changed.push((*healthy, alloc_id));
        }
        // Fail the deployment before marking allocations healthy, which could otherwise complete it.
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = changed.into_iter().partition(|(healthy, _)| *healthy);
        let mut reverted_to = None;
        if !unhealthy.is_empty() {
            unhealthy.into_iter().for_each(|(_, alloc)| self.put_health(alloc, false));
            let deployment = self.deployment_copy(id)?;
            reverted_to = self.set_deployment_status(deployment, DeploymentStatus::Failed, "Failed due to unhealthy allocations");
        }
        healthy.into_iter().for_each(|(_, alloc)| self.put_health(alloc, true));
        Ok(reverted_to)
    }

    fn put_health(&mut self, id: &AllocId, healthy: bool) {
        let Some(mut alloc) = self.state.alloc(id).map(|alloc| (**alloc).clone()) else { return };
        let status = alloc.deployment_status.get_or_insert_default();
        (status.healthy, status.timestamp, status.modify_index) = (Some(healthy), self.now, self.index);
        self.put_alloc(alloc);
    }

    /// Writes a new status, and rolls the job back if a group with `auto_revert` failed. Returns the job version that was rolled back to,
    /// if any.
    pub(super) fn set_deployment_status(&mut self, mut deployment: Deployment, status: DeploymentStatus, description: &str) -> Option<u64> {
        let has_failed =
            |g: &DeploymentState| description == FAILED_BY_OPERATOR || g.healthy_allocs < g.desired_total || g.needs_promotion();
        let fails_whole_region =
            deployment.is_multiregion && (description == FAILED_BY_OPERATOR || description.starts_with(FAILED_BY_PEER));
        let reverts = status == DeploymentStatus::Failed
            && (deployment.task_groups.values().any(|g| g.auto_revert && has_failed(g))
                || description.starts_with(FAILED_BY_REQUESTS)
                || (fails_whole_region && self.job_has_auto_revert(&deployment)));
        let version = (deployment.job_create_index, deployment.job_version);
        let job = self
            .state
            .job(&deployment.job_key())
            .filter(|job| reverts && self.supports_rollouts() && (job.create_index, job.version) == version);
        let rollback = job.cloned().map(|job| self.roll_back(&job));
        deployment.status = status;
        deployment.status_description = match &rollback {
            None => description.to_owned(),
            Some(Ok(version)) => format!("{description}{} job version {version}", Phrase::Reverted),
            Some(Err(reason)) => format!("{description} - not rolling back: {reason}"),
        };
        self.put_deployment(deployment);
        rollback?.ok()
    }

    fn roll_back(&mut self, current: &Job) -> Result<u64, String> {
        let key = current.key();
        let stable = self.state.job_versions(&key).into_iter().find(|job| job.stable && !job.stop && job.version < current.version);
        let stable = stable.ok_or("the job has no stable version")?;
        if self.state.cluster_version() >= versions::APPS_SINCE && current.app().is_some() {
            let earlier = mounts(&stable);
            let present = mounts(current);
            let is_replaced = |new: &&Mount| {
                !earlier.iter().any(|old| old.has_volume_of(new))
                    && earlier.iter().any(|old| !present.iter().any(|own| own.has_volume_of(old)))
                    && self.state.claims_of_job(&key).any(|claim| new.matches(claim))
            };
            let app = current.app().filter(|_| self.state.cluster_version() >= floe_model::DATA_SAFETY_SINCE);
            let app = app.map(|name| self.state.app_or_new(&key.namespace, name));
            let is_dropped = |new: &&Mount| {
                app.as_ref().is_some_and(|app| app.has_earlier_data(new)) && !earlier.iter().any(|old| old.has_volume_of(new))
            };
            if let Some(new) = present.iter().find(|new| is_replaced(new) || is_dropped(new)) {
                return Err(format!("stable version {} would leave the data of volume {:?} behind", stable.version, new.volume));
            }
        }
        let mut job = Job { version_tag: None, ..(*stable).clone() };
        job.leave_rollout();
        self.preserve_counts(&mut job, current);
        if !change::spec_changed(&job, current) {
            return Err(format!("stable version {} is identical", stable.version));
        }
        let submission = self.state.submission(&key, stable.version).map(|source| (**source).clone());
        let request = RegisterJob { job: Box::new(job), submission, enforce_index: None, eval_priority: None };
        self.register_job(&request).map(|_| stable.version).map_err(|refusal| refusal.to_string())
    }

    /// Refuses a job that would create a dependency cycle. Checked during apply, because two concurrent submissions could each add half of
    /// a cycle.
    pub(super) fn refuse_dependency_cycle(&self, job: &Job) -> Result<(), RolloutRefusal> {
        let cycle = dependency::find_cycle(job, |id| self.state.sibling_job(job, id).filter(|other| !other.stop));
        cycle.map_or(Ok(()), |cycle| Err(RolloutRefusal::Cycle(cycle)))
    }

    fn force_reschedule(&mut self, key: &JobKey) -> Result<Outcome, Refusal> {
        let outcome = self.evaluate_job(key)?;
        let failed = self.state.allocs_of_job(key).filter(|a| a.client_status == AllocClientStatus::Failed && a.next_allocation.is_empty());
        for mut alloc in failed.map(|alloc| (**alloc).clone()).collect::<Vec<_>>() {
            alloc.desired_transition.force_reschedule = Some(true);
            self.put_alloc(alloc);
        }
        Ok(outcome)
    }

    fn delete_eval(&mut self, id: &EvalId) -> bool {
        let Some(key) = self.state.eval(id).filter(|eval| self.state.is_eval_deletable(eval)).map(|eval| eval.job_key()) else {
            return false;
        };
        self.remove_eval(id);
        self.refresh_job_status(&key);
        true
    }
}
