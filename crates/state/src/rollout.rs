//! Operator commands on deployments, job versions and evaluations.

use crate::State;
use crate::versions;
use floe_model::{
    AllocClientStatus, AllocId, Allocation, DeploymentId, EvalId, Evaluation, Job, JobKey,
    deployment::{DeploymentState, DeploymentStatus},
};
use serde::{Deserialize, Serialize};

/// The maximum number of tagged versions per job.
pub const MAX_VERSION_TAGS: usize = 1_000;

/// See [`crate::Command::Rollout`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutChange {
    /// Acts on an active deployment.
    Deployment(DeploymentId, DeploymentAction),
    /// Changes a version of a job; `None` is the current one.
    Version(JobKey, Option<u64>, VersionAction),
    /// Removes the tag with this name.
    Untag(JobKey, String),
    /// Replaces a job's failed allocations now, regardless of its reschedule policy.
    ForceReschedule(JobKey),
    /// Deletes the listed evaluations that have no allocations.
    DeleteEvals(Vec<EvalId>),
    /// As [`crate::Command::DeregisterJob`], with a priority for the evaluation.
    DeregisterJob {
        /// The job.
        key: JobKey,
        /// Whether to delete it.
        purge: bool,
        /// Whether to skip shutdown delays.
        no_shutdown_delay: bool,
        /// The evaluation's priority.
        eval_priority: i64,
    },
    /// As [`crate::Command::StopAlloc`], and records that a reschedule was requested.
    RescheduleAlloc {
        /// The allocation.
        id: AllocId,
        /// Whether to skip shutdown delays.
        no_shutdown_delay: bool,
    },
}

/// What an operator does to a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentAction {
    /// Promotes the canaries of these groups, or of all if the list is empty.
    Promote(Vec<String>),
    /// Pauses (`true`) or resumes (`false`) the deployment.
    Pause(bool),
    /// Marks the deployment as failed.
    Fail,
    /// Sets the health of allocations. An unhealthy one fails the deployment.
    SetHealth(Vec<(AllocId, bool)>),
    /// Advances a multiregion deployment.
    Region(crate::multiregion::RegionStep),
    /// Completes a deployment that waits only for its requests. The text is added to its description.
    PassRequests(String),
    /// Fails a deployment for this reason, and reverts the job.
    FailRequests(String),
}

/// What an operator does to a job version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionAction {
    /// Sets whether the version is stable, so that `auto_revert` may roll back to it.
    SetStable(bool),
    /// Tags the version.
    Tag {
        /// Unique within the job.
        name: String,
        /// Free text.
        description: String,
    },
}

/// Why a [`RolloutChange`] or a job's dependencies were refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RolloutRefusal {
    /// The deployment has this terminal status.
    #[error("the deployment is already {0} and cannot be changed")]
    Finished(String),
    /// Nothing awaits promotion.
    #[error("the deployment has no canaries to promote")]
    NoCanaries,
    /// The named group does not await promotion.
    #[error("the deployment has no canaries to promote in group {0:?}")]
    NoCanariesIn(String),
    /// Not all canaries are healthy. Holds the group name, and the healthy and desired canary counts.
    #[error("group {0:?} has {1} of {2} healthy canaries; all must be healthy before promotion")]
    UnhealthyCanaries(String, i64, i64),
    /// The allocation is unknown, terminal or in another deployment.
    #[error("allocation {0:?} is not an active allocation of this deployment")]
    ForeignAlloc(AllocId),
    /// The job version does not exist or is no longer retained.
    #[error("job version {0} not found; floe job history lists the versions")]
    NoVersion(u64),
    /// No version has the tag.
    #[error("tag {0:?} not found")]
    NoTag(String),
    /// Another version has the tag.
    #[error("tag {0:?} already exists on version {1}; unset it first")]
    TagInUse(String, u64),
    /// The job is at [`MAX_VERSION_TAGS`].
    #[error("the job already has {MAX_VERSION_TAGS} tagged versions; unset one first")]
    TooManyTags,
    /// The job would create this dependency cycle.
    #[error("depends_on forms a cycle: {0}; remove one of these dependencies")]
    Cycle(String),
    /// Another service has the host name. Holds the host name, and the ID and namespace of the job that owns it.
    #[error("host name {0:?} belongs to another service, in job {1:?} of namespace {2:?}; remove it there first, or stop that job")]
    HostnameTaken(String, floe_model::JobId, floe_model::Namespace),
    /// Any other conflict over a host name or one of its paths.
    #[error("{0}")]
    Route(String),
    /// The action does not fit the state of a multiregion rollout.
    #[error("{0}")]
    Multiregion(String),
}

impl RolloutChange {}

impl State {
    /// The deployment's job, if the deployment needs a verdict on its requests. A first version has nothing to be compared with, and a
    /// rollback or a new count brings no code that could be reverted.
    pub fn job_with_error_limit(&self, deployment: &floe_model::Deployment) -> Option<&Job> {
        let key = deployment.job_key();
        let job = self.job(&key).filter(|job| job.version == deployment.job_version)?;
        let has_limit = deployment.task_groups.keys().any(|name| job.group(name).is_some_and(|group| group.has_request_limit()));
        // The version that a release restores may no longer be stored.
        let release = job.release.as_ref().and_then(|mark| self.release(&job.namespace, &mark.app, mark.number));
        let is_restored = release.is_some_and(|release| release.restores > 0 && release.is_running());
        let mut stable = (has_limit && !is_restored).then(|| self.job_versions(&key))?;
        stable.retain(|old| old.stable && old.version < job.version);
        let without_counts = |job: &Job| {
            let mut job = job.clone();
            job.task_groups.iter_mut().for_each(|group| group.count = None);
            job
        };
        let spec = without_counts(job);
        (!stable.is_empty() && stable.iter().all(|old| floe_model::change::spec_changed(&without_counts(old), &spec))).then_some(job)
    }

    /// Whether the job's latest deployment is of this version and has failed.
    pub(crate) fn has_failed_deployment(&self, job: &Job) -> bool {
        self.latest_deployment(&job.key()).is_some_and(|deployment| {
            deployment.status == DeploymentStatus::Failed
                && (deployment.job_create_index, deployment.job_version) == (job.create_index, job.version)
        })
    }

    /// How many canaries of a deployment's group are running and healthy.
    pub fn healthy_canaries(&self, group: &DeploymentState) -> i64 {
        group.placed_canaries.iter().filter_map(|id| self.alloc(id)).map(|alloc| i64::from(alloc.is_available())).sum()
    }

    /// Whether a deployment's group needs promotion and has enough healthy canaries for it.
    pub fn is_promotable(&self, group: &DeploymentState) -> bool {
        group.needs_promotion() && group.healthy_allocs >= group.desired_canaries && self.healthy_canaries(group) >= group.desired_canaries
    }

    /// The replacement that was started while `old` kept running, even if it has failed and awaits rescheduling.
    pub(crate) fn overlapping_replacement(&self, old: &Allocation) -> Option<&Allocation> {
        let key = old.job_key();
        let newer = self.allocs_of_job(&key).filter(|a| a.create_index > old.create_index && a.name == old.name && !a.is_canary());
        let candidates =
            newer.filter(|a| a.next_allocation.is_empty() && (!a.is_terminal() || a.client_status == AllocClientStatus::Failed));
        candidates
            .max_by_key(|a| a.create_index)
            .filter(|_| self.cluster_version() >= versions::ROLLOUTS && !old.is_canary())
            .map(|alloc| &**alloc)
    }

    /// Whether the replacement that was started while `old` kept running is healthy, so that `old` can stop.
    pub fn has_healthy_replacement(&self, old: &Allocation) -> bool {
        self.overlapping_replacement(old).is_some_and(Allocation::is_available)
    }

    /// Whether no allocation refers to the evaluation. An allocation needs its evaluation in order to be garbage-collected.
    pub fn is_eval_deletable(&self, eval: &Evaluation) -> bool {
        self.allocs_of_job(&eval.job_key()).all(|alloc| alloc.eval_id != eval.id)
    }
}
