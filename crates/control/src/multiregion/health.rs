//! The health of a blocked region. Its deployment has stopped counting, so this reads the allocations.

use floe_model::{Allocation, Deployment, Job, TaskGroup, Timestamp, alloc::TaskPhase, multiregion::HELD};
use floe_state::State;

/// A group of a blocked deployment that has too few healthy allocations.
pub(super) struct UnhealthyGroup {
    /// The deployment's description. It must not change while the group stays unhealthy, because its age measures the deadline.
    pub(super) description: String,
    /// Whether the group has been unhealthy for its progress deadline.
    pub(super) is_overdue: bool,
}

/// Finds an unhealthy group, preferring the one that the deployment's description already names.
pub(super) fn unhealthy_group(view: &State, job: &Job, deployment: &Deployment, now: Timestamp) -> Option<UnhealthyGroup> {
    let unhealthy = deployment.task_groups.iter().filter_map(|(name, state)| {
        let group = job.group(name)?;
        let description = format!("{HELD}: group {name:?} is no longer healthy in region {:?}", job.region);
        let is_named = description == deployment.status_description;
        let allocs = view.allocs_of_job(&job.key()).filter(|alloc| alloc.task_group == *name && alloc.job_version() == job.version);
        let healthy = allocs.filter(|alloc| is_steady(alloc, group, is_named, now)).count();
        let deadline = state.progress_deadline;
        let is_overdue = is_named && deadline.0 > 0 && Timestamp(deployment.modify_time).plus(deadline) <= now;
        (healthy < usize::try_from(state.desired_total).unwrap_or(0)).then_some((is_named, UnhealthyGroup { description, is_overdue }))
    });
    unhealthy.min_by_key(|(is_named, _)| !is_named).map(|(_, group)| group)
}

/// Whether the allocation runs, passes its checks, and has done so for `min_healthy_time`.
fn is_steady(alloc: &Allocation, group: &TaskGroup, is_recovering: bool, now: Timestamp) -> bool {
    let long_running = group.tasks.iter().filter(|task| task.lifecycle.as_ref().is_none_or(|lifecycle| lifecycle.sidecar));
    let states = alloc.task_states.unpack();
    let tasks = || long_running.clone().filter_map(|task| states.get(&task.name));
    if alloc.is_terminal() || tasks().any(|task| task.state != TaskPhase::Running) || !passes_checks(alloc) {
        return false;
    }
    let started = tasks().map(|task| task.started_at.max(task.last_restart)).max().unwrap_or(Timestamp::NEVER);
    let is_confirmed = alloc.is_healthy() && alloc.deployment_status.as_ref().is_some_and(|status| started <= status.timestamp);
    let has_lasted = |since: Timestamp| since.plus(group.update.as_ref().and_then(|u| u.min_healthy_time).unwrap_or_default()) <= now;
    // Checks have no timestamps, but a change of their status modifies the allocation.
    let are_checks_steady = alloc.checks.is_empty() || (is_confirmed && !is_recovering) || has_lasted(Timestamp(alloc.modify_time));
    (is_confirmed || has_lasted(started.max(Timestamp(alloc.create_time)))) && are_checks_steady
}

/// [`Allocation::is_healthy_now`] without the deployment health, which a replacement in a blocked region never gets.
fn passes_checks(alloc: &Allocation) -> bool {
    if alloc.is_healthy() {
        return alloc.is_healthy_now();
    }
    let mut assumed = alloc.clone();
    assumed.deployment_status.get_or_insert_default().healthy = Some(true);
    assumed.is_healthy_now()
}
