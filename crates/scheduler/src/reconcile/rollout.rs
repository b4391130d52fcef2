//! Deployments: the progress of a new version, and how many allocations may be updated now.

use crate::descriptions;
use floe_model::{
    Allocation, Deployment, DeploymentId, Job, JobType, TaskGroup, Timestamp,
    deployment::{DeploymentState, DeploymentStatus},
};
use floe_state::{State, plan::DeploymentUpdate};

/// The deployment of the job's current version.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CurrentDeployment<'a> {
    /// There is no deployment in progress: it succeeded or was cancelled, or a multiregion one is about to start or has completed here.
    None,
    Active(&'a Deployment),
    Paused(&'a Deployment),
    Failed(&'a Deployment),
}

impl<'a> CurrentDeployment<'a> {
    /// Finds the newest deployment of the job's current version.
    pub(crate) fn of(view: &'a State, job: &Job) -> Self {
        let newest = view.deployments_of_job(&job.key()).filter(|d| is_for_version(d, job)).max_by_key(|d| d.create_index);
        match newest {
            None => CurrentDeployment::None,
            Some(d) => match d.status {
                DeploymentStatus::Failed => CurrentDeployment::Failed(d),
                DeploymentStatus::Successful | DeploymentStatus::Cancelled => CurrentDeployment::None,
                DeploymentStatus::Initializing | DeploymentStatus::Blocked if d.is_multiregion => CurrentDeployment::None,
                DeploymentStatus::Paused | DeploymentStatus::Pending | DeploymentStatus::Blocked => CurrentDeployment::Paused(d),
                DeploymentStatus::Running | DeploymentStatus::Initializing | DeploymentStatus::Unblocking => CurrentDeployment::Active(d),
            },
        }
    }

    /// True unless the deployment failed or is paused.
    pub(crate) fn may_proceed(&self) -> bool {
        matches!(self, CurrentDeployment::None | CurrentDeployment::Active(_))
    }

    /// The deployment, if it failed.
    pub(crate) fn failed(&self) -> Option<&'a Deployment> {
        if let CurrentDeployment::Failed(d) = self { Some(d) } else { None }
    }

    /// The running or paused deployment, which new placements belong to.
    pub(crate) fn active(&self) -> Option<&'a Deployment> {
        match self {
            CurrentDeployment::Active(d) | CurrentDeployment::Paused(d) => Some(d),
            CurrentDeployment::None | CurrentDeployment::Failed(_) => None,
        }
    }
}

fn is_for_version(deployment: &Deployment, job: &Job) -> bool {
    deployment.job_version == job.version && deployment.job_create_index == job.create_index
}

/// How many of the group's allocations may be replaced at a time; `None` means all at once, without a deployment.
pub(crate) fn max_parallel(job: &Job, group: &TaskGroup) -> Option<usize> {
    if job.job_type != JobType::Service {
        return None;
    }
    let parallel = group.update.as_ref().and_then(|u| u.max_parallel).unwrap_or(0);
    usize::try_from(parallel).ok().filter(|n| *n > 0)
}

/// How many more allocations may be replaced now. Zero while the deployment has an unhealthy allocation.
pub(crate) fn update_budget<'b>(
    current: &CurrentDeployment<'_>,
    max_parallel: usize,
    running: impl Iterator<Item = &'b Allocation>,
) -> usize {
    let deployment = match current {
        CurrentDeployment::None => return max_parallel,
        CurrentDeployment::Paused(_) | CurrentDeployment::Failed(_) => return 0,
        CurrentDeployment::Active(d) => d,
    };
    let mut in_progress = 0;
    for alloc in running.filter(|a| a.deployment_id == deployment.id && !a.is_healthy()) {
        if alloc.is_unhealthy() {
            return 0;
        }
        in_progress += 1;
    }
    max_parallel.saturating_sub(in_progress)
}

/// Cancels the deployments of other versions, or all deployments if the job is stopped.
pub(crate) fn cancel_outdated(view: &State, key: &floe_model::JobKey, job: Option<&Job>) -> Vec<DeploymentUpdate> {
    let running = job.filter(|j| !j.stop);
    let outdated = view.deployments_of_job(key).filter(|d| d.is_active() && running.is_none_or(|j| !is_for_version(d, j)));
    let reason = if running.is_some() { descriptions::DEPLOYMENT_OUTDATED } else { descriptions::DEPLOYMENT_STOPPED };
    outdated.map(|d| DeploymentUpdate { id: d.id.clone(), status: DeploymentStatus::Cancelled, description: reason.to_owned() }).collect()
}

/// Creates a deployment of the job's current version, without groups.
pub(crate) fn new_deployment(id: DeploymentId, job: &Job, eval_priority: i64) -> Deployment {
    Deployment {
        id,
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        job_version: job.version,
        job_modify_index: job.modify_index,
        job_spec_modify_index: job.job_modify_index,
        job_create_index: job.create_index,
        status: DeploymentStatus::Running,
        status_description: descriptions::DEPLOYMENT_RUNNING.to_owned(),
        eval_priority,
        ..Deployment::default()
    }
}

/// A group's initial deployment state.
pub(crate) fn initial_group_state(group: &TaskGroup, canaries: usize) -> DeploymentState {
    DeploymentState {
        auto_revert: group.auto_reverts(),
        auto_promote: group.update.as_ref().is_some_and(|u| u.auto_promote == Some(true)),
        desired_canaries: i64::try_from(canaries).unwrap_or(i64::MAX),
        progress_deadline: group.update.as_ref().and_then(|u| u.progress_deadline).unwrap_or_default(),
        require_progress_by: Timestamp::NEVER,
        desired_total: i64::from(group.count()),
        ..DeploymentState::default()
    }
}
