//! Fails deployments that miss their progress deadline, or whose tasks cannot use a secret.

use floe_model::{
    Deployment, JobKey, Timestamp,
    deployment::{DeploymentState, DeploymentStatus},
};
use floe_state::{Command, State};

/// Nomad's status description for a missed progress deadline.
pub const NO_PROGRESS: &str = "Failed due to progress deadline";
/// Nomad's status description for an unhealthy allocation in a group without a progress deadline.
pub const UNHEALTHY: &str = "Failed due to unhealthy allocations";

/// Commands that fail the deployments past their deadline. Idempotent, because terminal deployments are skipped.
pub fn expired(view: &State, now: Timestamp) -> Vec<Command> {
    view.deployments()
        .filter(|d| d.status == DeploymentStatus::Running)
        .filter_map(|d| {
            let overdue = d.task_groups.values().filter(|g| g.progress_deadline.0 > 0).any(|g| {
                must_progress(view, g) && !g.require_progress_by.is_never() && g.require_progress_by <= now && !was_pulling(view, d, g, now)
            });
            // Without a deadline, the first unhealthy allocation fails the deployment.
            let unhealthy = d.task_groups.values().any(|g| g.progress_deadline.0 == 0 && g.unhealthy_allocs > 0);
            let description = if overdue { NO_PROGRESS } else { UNHEALTHY };
            let description = secret_failure(view, d).or_else(|| (overdue || unhealthy).then(|| description.to_owned()))?;
            Some(Command::UpdateDeployment { id: d.id.clone(), status: DeploymentStatus::Failed, description })
        })
        .collect()
}

/// Whether an image was still being pulled less than a deadline ago. After a failure that does not count, or replacements could go on forever.
fn was_pulling(view: &State, deployment: &Deployment, group: &DeploymentState, now: Timestamp) -> bool {
    let key = JobKey { namespace: deployment.namespace.clone(), id: deployment.job_id.clone() };
    let mut pulls = view.allocs_of_job(&key).filter(|alloc| alloc.deployment_id == deployment.id).filter_map(|alloc| alloc.pulls_until());
    group.unhealthy_allocs == 0 && pulls.any(|until| now < until.plus(group.progress_deadline))
}

/// The status description if a task cannot use a secret. Every replacement would fail alike, so the deadline is not awaited.
fn secret_failure(view: &State, deployment: &Deployment) -> Option<String> {
    if deployment.task_groups.values().all(|group| group.unhealthy_allocs == 0) {
        return None;
    }
    let key = JobKey { namespace: deployment.namespace.clone(), id: deployment.job_id.clone() };
    let mut unhealthy = view.allocs_of_job(&key).filter(|alloc| alloc.deployment_id == deployment.id && alloc.is_unhealthy());
    unhealthy.find_map(|alloc| alloc.task_states.unpack().values().find_map(|task| Some(format!("{UNHEALTHY}: {}", task.secret_error()?))))
}

/// Whether the progress deadline still applies to the group. It does not while healthy canaries wait for promotion, which they may do
/// indefinitely.
fn must_progress(view: &State, group: &DeploymentState) -> bool {
    if group.needs_promotion() { !view.is_promotable(group) } else { group.healthy_allocs < group.desired_total }
}
