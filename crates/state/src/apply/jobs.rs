//! Registers, deregisters and evaluates jobs, and derives job status from allocations and evaluations.

use super::writer::Writer;
use crate::command::{Outcome, Refusal, RegisterJob};
use crate::versions;
use floe_model::{EvalId, EvalTrigger, Job, JobKey, JobStatus, JobType, change};
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn register_job(&mut self, request: &RegisterJob) -> Result<Outcome, Refusal> {
        self.register_version(request, false)
    }

    /// With `is_forced`, an unchanged job gets a new version too.
    pub(super) fn register_version(&mut self, request: &RegisterJob, is_forced: bool) -> Result<Outcome, Refusal> {
        let mut job = (*request.job).clone();
        let key = job.key();
        let current = self.state.job(&key).cloned();
        if self.state.cluster_version() >= versions::TENANCY {
            self.state.require_namespace(&key.namespace)?;
        }
        self.refuse_dependency_cycle(&job)?;
        self.refuse_claimed_hostname(&job)?;
        if let Some(expected) = request.enforce_index {
            let found = current.as_ref().map_or(0, |j| j.job_modify_index);
            if expected != found {
                return Err(Refusal::IndexConflict { wanted: expected, found });
            }
        }
        if let Some(current) = &current {
            self.preserve_counts(&mut job, current);
        }
        let joins_rollout = |old: &Job| job.rollout_id().is_some_and(|id| old.rollout_id() != Some(id));
        let unchanged =
            |old: &&Arc<Job>| !change::spec_changed(old, &job) && old.stop == job.stop && !self.awaits_retry(old) && !joins_rollout(old);
        let job = match current.as_ref().filter(|_| !is_forced).filter(unchanged) {
            // Registering an unchanged job only re-evaluates it. Its modify index stays, so that earlier reads remain current.
            Some(old) => old.clone(),
            None => {
                self.set_server_fields(&mut job, current.as_deref());
                let job = self.put_job(job);
                self.begin_region_rollout(&job, request.eval_priority);
                job
            }
        };
        if let Some(submission) = &request.submission {
            self.state.submissions.insert((key.clone(), job.version), Arc::new(submission.clone()));
        }
        // The new evaluation covers everything that a blocked one was waiting for.
        self.cancel_blocked(&key, "superseded by a newer version of the job", |_| true);
        // Periodic and parameterized jobs need no evaluation, except when a regular job becomes one: its allocations must then be stopped.
        let stops_allocs = self.state.cluster_version() >= versions::CHILD_JOBS && current.as_ref().is_some_and(|old| !old.is_template());
        let eval_id = if job.is_template() && !stops_allocs {
            EvalId::default()
        } else {
            self.new_eval(&job, EvalTrigger::JobRegister, |e| e.priority = request.eval_priority.unwrap_or(e.priority))
        };
        self.refresh_job_status(&key);
        Ok(Outcome::Job { eval_id, job_modify_index: job.job_modify_index })
    }

    /// Whether this is a service job whose deployment failed. Resubmitting it unchanged then creates a new version, with its own canaries,
    /// deadline and dependencies. Only a resubmission retries the deployment: an evaluation must not resume a failed update.
    fn awaits_retry(&self, job: &Job) -> bool {
        // As with `docker compose up`, it also starts a Compose service that its restart policy has left stopped.
        let is_left_stopped = || {
            job.task_groups.iter().any(floe_model::container::compose::is_compose)
                && self.state.current_allocs(job).any(|alloc| {
                    alloc.client_status == floe_model::AllocClientStatus::Failed
                        && alloc.next_allocation.is_empty()
                        && !alloc.is_server_terminal()
                })
        };
        self.state.cluster_version() >= versions::DEPLOYMENT_RETRIES
            && job.job_type == JobType::Service
            && (self.state.has_failed_deployment(job) || is_left_stopped())
    }

    /// Sets the server-managed fields of a new or changed job.
    fn set_server_fields(&self, job: &mut Job, current: Option<&Job>) {
        job.job_modify_index = self.index;
        job.submit_time = self.now.0;
        job.status = JobStatus::Pending;
        job.status_description.clear();
        job.stable = false;
        // The copies of a rollout have the same version in all regions, by which clients match their deployments.
        let shared_version = job.rollout_id().map_or(0, |_| job.version);
        match current {
            None => {
                job.create_index = self.index;
                job.version = shared_version;
            }
            Some(old) => {
                job.create_index = old.create_index;
                job.status = old.status;
                job.version = shared_version.max(old.version + 1);
                self.stay_in_app(job, old);
                job.secret_indexes.clone_from(&old.secret_indexes);
            }
        }
    }

    pub(super) fn deregister_job(&mut self, key: &JobKey, purge: bool, no_shutdown_delay: bool) -> Result<Outcome, Refusal> {
        let current = self.state.job(key).cloned().ok_or_else(|| Refusal::JobNotFound(key.clone()))?;
        let mut job = (*current).clone();
        if !job.stop {
            job.stop = true;
            job.version += 1;
            job.version_tag.take_if(|_| self.supports_rollouts());
            job.stable = false;
        }
        job.job_modify_index = self.index;
        let job = self.put_job(job);
        if no_shutdown_delay {
            let live: Vec<_> = self.state.allocs_of_job(key).filter(|a| !a.client_status.is_terminal()).cloned().collect();
            live.iter().for_each(|alloc| self.skip_shutdown_delay((**alloc).clone()));
        }
        let eval_id = if job.is_template() { EvalId::default() } else { self.new_eval(&job, EvalTrigger::JobDeregister, |_| {}) };
        self.cancel_blocked(key, "the job was stopped", |_| true);
        self.cancel_deployments(key, "Cancelled because job is stopped");
        if purge && job.is_template() && self.state.purges_runs_of(&job) {
            // Nothing would list them, or report that one hangs.
            let runs = self.state.children_of(&job).filter(|run| !run.stop && run.status != JobStatus::Dead);
            for run in runs.map(|run| run.key()).collect::<Vec<_>>() {
                self.deregister_job(&run, false, no_shutdown_delay)?;
            }
        }
        if purge {
            self.remove_job(key);
        } else {
            self.refresh_job_status(key);
        }
        Ok(Outcome::Job { eval_id, job_modify_index: self.index })
    }

    pub(super) fn evaluate_job(&mut self, key: &JobKey) -> Result<Outcome, Refusal> {
        let job = self.state.job(key).cloned().ok_or_else(|| Refusal::JobNotFound(key.clone()))?;
        let eval_id = self.new_eval(&job, EvalTrigger::JobRegister, |_| {});
        self.refresh_job_status(key);
        Ok(Outcome::Job { eval_id, job_modify_index: job.job_modify_index })
    }

    /// Recomputes a job's status from its allocations and evaluations.
    pub(super) fn refresh_job_status(&mut self, key: &JobKey) {
        let Some(job) = self.state.job(key) else { return };
        let status = self.job_status(job);
        if status != job.status {
            let mut job = (**job).clone();
            job.status = status;
            self.put_job(job);
        }
    }

    /// Running while any allocation runs or a periodic or parameterized job is enabled; dead when the job is stopped or its batch work has
    /// finished; otherwise pending.
    fn job_status(&self, job: &Job) -> JobStatus {
        let key = job.key();
        if job.is_template() {
            return if job.stop { JobStatus::Dead } else { JobStatus::Running };
        }
        let derived = self.state.derived.job(&key);
        if derived.is_some_and(|d| d.running > 0) {
            return JobStatus::Running;
        }
        if self.awaits_retry(job) {
            return JobStatus::Pending;
        }
        // Retained allocations show that a batch job has run, but say nothing about a service.
        let has_allocs = self.state.stored_allocs_of_job(&key).any(|alloc| !alloc.is_retained() || job.job_type.is_batch());
        if derived.is_some_and(|d| !d.open_evals.is_empty()) {
            return if has_allocs && !job.stop && !job.job_type.is_batch() { JobStatus::Running } else { JobStatus::Pending };
        }
        match (job.stop, has_allocs, job.job_type.is_batch()) {
            (true, ..) | (false, true, true) => JobStatus::Dead,
            (false, true, false) => JobStatus::Running,
            // A child job with nothing to place counts as dead, so that it does not block the next launch.
            (false, false, _) if !job.parent_id.is_empty() => JobStatus::Dead,
            (false, false, _) => JobStatus::Pending,
        }
    }
}
