//! Creates and advances multiregion deployments.

use super::writer::Writer;
use crate::{multiregion::RegionStep, rollout::RolloutRefusal};
use floe_model::{
    Deployment, Job,
    deployment::DeploymentStatus,
    multiregion::{FAILED_BY_PEER, PENDING},
};

impl Writer<'_> {
    /// Creates the pending deployment of a new job version that is part of a rollout. It is written with the job, so that no evaluation
    /// sees the version without it.
    pub(super) fn begin_region_rollout(&mut self, job: &Job, eval_priority: Option<i64>) {
        if job.rollout_id().is_none() {
            return;
        }
        let deployment = Deployment {
            id: self.ids.next_uuid().into(),
            namespace: job.namespace.clone(),
            job_id: job.id.clone(),
            job_version: job.version,
            job_modify_index: job.modify_index,
            job_spec_modify_index: job.job_modify_index,
            job_create_index: job.create_index,
            is_multiregion: true,
            status: DeploymentStatus::Pending,
            status_description: PENDING.to_owned(),
            eval_priority: eval_priority.unwrap_or(job.priority()),
            ..Deployment::default()
        };
        self.put_deployment(deployment);
    }

    /// Applies a step to an active deployment. Returns the job version that was rolled back to, if any.
    pub(super) fn apply_region_step(&mut self, mut deployment: Deployment, step: &RegionStep) -> Result<Option<u64>, RolloutRefusal> {
        match (step, deployment.status) {
            (RegionStep::Start, DeploymentStatus::Pending) => {
                self.set_deployment_status(deployment, DeploymentStatus::Initializing, "Deployment is starting");
            }
            (RegionStep::Wait(description), DeploymentStatus::Pending | DeploymentStatus::Blocked) => {
                deployment.status_description.clone_from(description);
                self.put_deployment(deployment);
            }
            (RegionStep::Unblock, DeploymentStatus::Blocked) => {
                let (key, version) = (deployment.job_key(), deployment.job_version);
                self.set_deployment_status(deployment, DeploymentStatus::Successful, super::deployments::SUCCESSFUL);
                self.mark_stable(&key, version);
            }
            (RegionStep::Fail(region), _) => {
                return Ok(self.set_deployment_status(deployment, DeploymentStatus::Failed, &format!("{FAILED_BY_PEER} {region:?}")));
            }
            (RegionStep::Unblock, status) => return Err(RolloutRefusal::Multiregion(format!("the deployment is {status}, not blocked"))),
            (RegionStep::Start | RegionStep::Wait(_), status) => {
                return Err(RolloutRefusal::Multiregion(format!("the deployment is {status}, not pending")));
            }
        }
        Ok(None)
    }

    /// Whether any group of the deployment's job has `auto_revert`. A deployment that has not started has no groups to tell.
    pub(super) fn job_has_auto_revert(&self, deployment: &Deployment) -> bool {
        let mut groups = self.state.job(&deployment.job_key()).into_iter().flat_map(|job| &job.task_groups);
        groups.any(|group| group.auto_reverts())
    }
}
