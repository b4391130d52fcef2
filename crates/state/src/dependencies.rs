//! Evaluates the `depends_on` blocks of task groups.

use crate::State;
use crate::versions;
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Allocation, Evaluation, Job, JobKey, JobStatus, TaskGroup,
    alloc::BatchOutcome,
    dependency::{Condition, Dependency, DependencyStatus},
    deployment::DeploymentStatus,
};
use std::collections::BTreeSet;

fn runs_version(alloc: &Allocation, job: &Job) -> bool {
    alloc.job.as_ref().is_some_and(|own| (own.create_index, own.version) == (job.create_index, job.version))
}

impl State {
    /// The job that a dependency of `job` names.
    pub fn dependency_target<'a>(&'a self, job: &'a Job, dependency: &Dependency) -> Option<&'a Job> {
        if dependency.job.is_empty() { Some(job) } else { self.sibling_job(job, &dependency.job) }
    }

    /// The job with this ID in the namespace of `job`.
    pub fn sibling_job(&self, job: &Job, id: &str) -> Option<&Job> {
        self.job(&JobKey { namespace: job.namespace.clone(), id: id.into() }).map(|found| &**found)
    }

    /// The first dependency that keeps a group from starting its job's current version.
    pub fn blocking_dependency<'a>(&self, job: &Job, group: &'a TaskGroup) -> Option<&'a Dependency> {
        if group.depends_on.is_empty() || !self.awaits_first_alloc(job, group) {
            return None;
        }
        group.depends_on.iter().find(|dependency| self.unmet_reason(job, dependency).is_some())
    }

    /// The state of every dependency of a job.
    pub fn dependencies(&self, job: &Job) -> Vec<DependencyStatus> {
        let mut all = Vec::new();
        for group in job.task_groups.iter().filter(|group| !group.depends_on.is_empty()) {
            let awaits_first_alloc = self.awaits_first_alloc(job, group);
            for dependency in &group.depends_on {
                let reason = self.unmet_reason(job, dependency);
                let condition = self.dependency_target(job, dependency).map(|target| dependency.condition_for(target));
                all.push(DependencyStatus {
                    task_group: group.name.clone(),
                    depends_on: Dependency { condition: condition.or(dependency.condition), ..dependency.clone() },
                    met: reason.is_none(),
                    blocking: reason.is_some() && awaits_first_alloc,
                    description: reason.unwrap_or_default(),
                });
            }
        }
        all
    }

    /// Whether a blocked evaluation has a group that was queued behind its dependencies and is no longer blocked by them.
    pub fn has_unblocked_group(&self, eval: &Evaluation) -> bool {
        let unplaced = |name: &str| eval.failed_tg_allocs.get(name).map_or(0, |metric| metric.coalesced_failures + 1);
        eval.queued_allocations.iter().filter(|(name, queued)| **queued > unplaced(name)).any(|(name, _)| {
            let Some(job) = self.job(&eval.job_key()) else { return false };
            job.group(name).is_some_and(|group| !group.depends_on.is_empty() && self.blocking_dependency(job, group).is_none())
        })
    }

    /// The jobs that a non-dead job depends on. Garbage collection keeps them, so that their completion stays on record.
    pub fn required_jobs(&self) -> BTreeSet<JobKey> {
        let mut required = BTreeSet::new();
        for job in self.jobs().filter(|job| job.status != JobStatus::Dead) {
            let dependencies = job.task_groups.iter().flat_map(|group| &group.depends_on);
            required.extend(dependencies.filter_map(|d| self.sibling_job(job, &d.job)).filter(|target| !target.stop).map(Job::key));
        }
        required
    }

    /// Whether all work of a batch job's current version has succeeded.
    pub fn has_completed(&self, job: &Job) -> bool {
        !job.stop && job.task_groups.iter().all(|group| self.group_unmet_reason(job, group, Condition::Complete, false).is_none())
    }

    /// The allocations of a job's current version.
    pub fn current_allocs<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Allocation> {
        self.allocs_of_job(&job.key()).map(|alloc| &**alloc).filter(|alloc| runs_version(alloc, job))
    }

    /// The registered batch jobs whose completion `job` waits for.
    pub fn migrations_of<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Job> {
        let ids: BTreeSet<&str> = job.job_dependencies().map(|dependency| dependency.job.as_str()).collect();
        ids.into_iter().filter_map(|id| self.sibling_job(job, id)).filter(|other| other.is_migration() || job.awaits_completion_of(other))
    }

    fn awaits_first_alloc(&self, job: &Job, group: &TaskGroup) -> bool {
        !job.stop && group.count() > 0 && !self.allocs_of_job(&job.key()).any(|a| a.task_group == group.name && runs_version(a, job))
    }

    fn unmet_reason(&self, job: &Job, dependency: &Dependency) -> Option<String> {
        if job.release.iter().flat_map(|release| &release.awaited).any(|id| *id == *dependency.job) {
            return None;
        }
        let Some(target) = self.dependency_target(job, dependency) else { return Some("the job is not registered".to_owned()) };
        if target.stop {
            return Some("the job is stopped".to_owned());
        }
        // If the target is another job whose update failed, accept any version: its previous version is still serving.
        let failed =
            self.latest_deployment(&target.key()).is_some_and(|d| d.job_version == target.version && d.status == DeploymentStatus::Failed);
        let any_version = failed && !dependency.job.is_empty();
        let mut groups = target.task_groups.iter().filter(|g| g.count() > 0 && (dependency.group.is_empty() || g.name == dependency.group));
        dependency
            .unsatisfiable_reason(target)
            .or_else(|| groups.find_map(|g| self.group_unmet_reason(target, g, dependency.condition_for(target), any_version)))
    }

    fn group_unmet_reason(&self, job: &Job, group: &TaskGroup, condition: Condition, any_version: bool) -> Option<String> {
        if condition != Condition::Complete && self.has_working_majority(job, group) {
            return None;
        }
        let (mut total, mut reached, mut failed, mut timed_out) = (0, 0, 0, 0);
        let uses_current_outcomes = self.cluster_version() >= versions::CURRENT_OUTCOMES;
        for alloc in self.allocs_of_job(&job.key()).filter(|a| a.task_group == group.name && a.next_allocation.is_empty()) {
            let is_counted = (any_version || runs_version(alloc, job)) && !alloc.is_canary();
            let outcome =
                if uses_current_outcomes { alloc.batch_outcome() } else { alloc.ran_successfully().then_some(BatchOutcome::Succeeded) };
            // The allocation succeeded before the stop reached it. It still counts, since the scheduler does not run it again.
            let succeeded_before_stop =
                uses_current_outcomes && alloc.desired_status == AllocDesiredStatus::Stop && outcome == Some(BatchOutcome::Succeeded);
            if (alloc.is_server_terminal() && !succeeded_before_stop) || (alloc.is_terminal() && !is_counted) {
                continue;
            }
            let is_running = alloc.client_status == AllocClientStatus::Running;
            let has_reached = match condition {
                Condition::Started => is_running || (job.job_type.is_batch() && outcome.is_some_and(|o| o != BatchOutcome::Interrupted)),
                Condition::Healthy if uses_current_outcomes => alloc.is_healthy_now(),
                // System allocations report no health outside a deployment.
                Condition::Healthy => is_running && (alloc.is_healthy() || (job.job_type.is_system() && alloc.deployment_id.is_empty())),
                Condition::Complete => outcome == Some(BatchOutcome::Succeeded),
            };
            total += 1;
            reached += u32::from(is_counted && has_reached);
            failed += u32::from(alloc.client_status == AllocClientStatus::Failed);
            timed_out += u32::from(outcome == Some(BatchOutcome::TimedOut));
        }
        let wanted = if job.job_type.is_system() { group.count().max(total) } else { group.count() };
        let note = |count: u32, label: &str| if count > 0 { format!(", {count} {label}") } else { String::new() };
        let failures = note(failed, "failed") + &note(timed_out, "exceeded max_run_duration");
        (reached < wanted).then(|| format!("group {:?}: {reached} of {wanted} {condition}{failures}", group.name))
    }
}
