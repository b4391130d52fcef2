//! Deployments of system jobs.
//!
//! They differ from service job deployments in two ways. The desired total tracks the number of nodes, which can change during an update.
//! And the first unhealthy allocation fails the deployment, because it cannot be rescheduled to another node. Registering the job again
//! retries a failed deployment.

use crate::{
    Request,
    draft::Draft,
    reconcile::rollout::{self, CurrentDeployment},
};
use floe_model::{AllocClientStatus, Allocation, Deployment, EvalTrigger, Job, JobType, TaskGroup, deployment::DeploymentStatus};
use floe_state::{State, ids::IdSource, plan::DeploymentUpdate};
use std::collections::{BTreeMap, BTreeSet};

const UNHEALTHY: &str = "Failed due to unhealthy allocations";

/// The deployment of a system job during one evaluation.
pub(super) struct Rollout<'a> {
    view: &'a State,
    job: &'a Job,
    current: CurrentDeployment<'a>,
    /// The job was registered again after its deployment failed, so all its allocations join a new one.
    pub(super) is_retry: bool,
    /// The number of outdated allocations that this evaluation could not replace, by group.
    remaining: BTreeMap<String, usize>,
    /// The desired canary count of each group that awaits promotion.
    pub(super) canaries: BTreeMap<String, usize>,
}

impl<'a> Rollout<'a> {
    /// `None` for a sysbatch job.
    pub(super) fn of(request: &Request<'a>, job: &'a Job) -> Option<Self> {
        let Request { view, eval, .. } = *request;
        if job.job_type != JobType::System {
            return None;
        }
        let mut rollout = Rollout {
            view,
            job,
            current: CurrentDeployment::of(view, job),
            is_retry: false,
            remaining: BTreeMap::new(),
            canaries: BTreeMap::new(),
        };
        let is_broken = |alloc: &Allocation| alloc.is_unhealthy() || alloc.client_status == AllocClientStatus::Failed;
        match rollout.current {
            CurrentDeployment::Active(deployment) if rollout.members(deployment).into_iter().any(is_broken) => {
                rollout.current = CurrentDeployment::Failed(deployment);
            }
            CurrentDeployment::Failed(deployment)
                if eval.triggered_by == EvalTrigger::JobRegister && eval.create_index > deployment.modify_index =>
            {
                (rollout.current, rollout.is_retry) = (CurrentDeployment::None, true);
            }
            _ => {}
        }
        Some(rollout)
    }

    /// The running or paused deployment.
    pub(super) fn active(&self) -> Option<&'a Deployment> {
        self.current.active()
    }

    /// The allocations of a deployment that the servers have not stopped.
    fn members(&self, deployment: &Deployment) -> Vec<&'a Allocation> {
        let key = self.job.key();
        self.view.allocs_of_job(&key).filter(|a| a.deployment_id == deployment.id && !a.is_server_terminal()).map(|a| &**a).collect()
    }

    /// How many of a group's allocations may be replaced now.
    pub(super) fn batch_size<'b>(&self, group: &TaskGroup, allocs: impl Iterator<Item = &'b Allocation>) -> usize {
        max_parallel(group)
            .map_or(usize::MAX, |max| rollout::update_budget(&self.current, max, allocs.filter(|a| counts_for_deployment(a))))
    }

    /// Records an outdated allocation that the deployment still has to replace.
    pub(super) fn defer(&mut self, group: &TaskGroup) {
        *self.remaining.entry(group.name.clone()).or_default() += 1;
    }

    /// Creates, resizes or fails the deployment, and adds the plan's placements to it.
    pub(super) fn finish(self, draft: &mut Draft, eval_priority: i64, ids: &mut IdSource) {
        draft.deployment_updates = rollout::cancel_outdated(self.view, &self.job.key(), Some(self.job));
        let mut deployment = match self.current {
            CurrentDeployment::Active(deployment) | CurrentDeployment::Paused(deployment) => deployment.clone(),
            CurrentDeployment::None if self.needs_deployment(draft) => {
                rollout::new_deployment(ids.next_uuid().into(), self.job, eval_priority)
            }
            CurrentDeployment::Failed(deployment) if deployment.is_active() => {
                let (id, description) = (deployment.id.clone(), UNHEALTHY.to_owned());
                draft.deployment_updates.push(DeploymentUpdate { id, status: DeploymentStatus::Failed, description });
                return;
            }
            CurrentDeployment::None | CurrentDeployment::Failed(_) => return,
        };
        let changed: BTreeSet<_> = draft.stops.iter().map(|s| &s.id).chain(draft.placements.iter().map(|p| &p.id)).collect();
        let mut members = self.members(&deployment);
        members.retain(|alloc| counts_for_deployment(alloc) && !changed.contains(&alloc.id));
        for group in self.job.task_groups.iter().filter(|group| max_parallel(group).is_some()) {
            let mut total = members.iter().filter(|a| a.task_group == group.name).count() + self.remaining.get(&group.name).unwrap_or(&0);
            let canaries = self.canaries.get(&group.name).copied();
            for placement in draft.placements.iter_mut().filter(|p| p.task_group == group.name) {
                (placement.deployment_id, placement.deployment_status) = (deployment.id.clone(), None);
                if canaries.is_some() && placement.create_index == 0 {
                    placement.deployment_status.get_or_insert_default().canary = true;
                }
                total += 1;
            }
            let state = deployment.task_groups.entry(group.name.clone()).or_insert_with(|| rollout::initial_group_state(group, 0));
            state.desired_canaries = canaries.and_then(|n| i64::try_from(n).ok()).unwrap_or(state.desired_canaries);
            state.desired_total = i64::try_from(total).unwrap_or(i64::MAX);
        }
        if deployment.status == DeploymentStatus::Running {
            deployment.running_description().clone_into(&mut deployment.status_description);
        }
        draft.deployment_id = deployment.id.clone();
        draft.deployment = Some(deployment).filter(|deployment| self.current.active() != Some(deployment));
    }

    /// A version's first placement and each update need a deployment; a node that joins an up-to-date job does not.
    fn needs_deployment(&self, draft: &Draft) -> bool {
        let is_current = |alloc: &Allocation| crate::reconcile::is_current(alloc, self.job);
        let is_first = self.is_retry || !self.view.allocs_of_job(&self.job.key()).any(|alloc| is_current(alloc));
        let is_outdated = |id| self.view.alloc(id).is_some_and(|old| !old.is_terminal() && !is_current(old));
        let mut placements = draft.placements.iter().filter(|p| self.job.group(&p.task_group).and_then(max_parallel).is_some());
        placements.any(|p| is_first || !self.remaining.is_empty() || is_outdated(&p.id) || is_outdated(&p.previous_allocation))
    }
}

/// Whether an allocation is healthy or can still become healthy. Excludes allocations on disconnected nodes, which must not block the
/// deployment.
pub(super) fn counts_for_deployment(alloc: &Allocation) -> bool {
    !alloc.is_terminal() && alloc.client_status != AllocClientStatus::Unknown
}

/// The group's `max_parallel`; `None` if the group is updated all at once, without a deployment.
pub(super) fn max_parallel(group: &TaskGroup) -> Option<usize> {
    usize::try_from(group.update.as_ref()?.max_parallel?).ok().filter(|max| *max > 0)
}

/// Whether an allocation may be out of service: its deployment never found it healthy, or it does not run.
pub(super) fn may_be_unavailable(alloc: &Allocation) -> bool {
    alloc.client_status != AllocClientStatus::Running || (!alloc.deployment_id.is_empty() && !alloc.is_healthy())
}
