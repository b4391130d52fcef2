//! The earlier job version that a group keeps running while the current one is held back or has failed.

use super::{Inputs, is_displaced};
use floe_model::{Allocation, Job, Timestamp, rollout::UpdateOrder};
use std::sync::Arc;

/// The version that the allocation runs, unless that is the current one or belongs to a purged job with the same ID.
pub(super) fn earlier_version<'a>(alloc: &'a Allocation, job: &Job) -> Option<&'a Arc<Job>> {
    alloc.job.as_ref().filter(|old| old.create_index == job.create_index && old.version != job.version)
}

/// The fallback version, used to replace failed, lost and drained allocations of earlier versions. `None` unless the update is held back or
/// has failed.
pub(super) fn version<'a>(inputs: &Inputs<'a>, allocs: &[&'a Arc<Allocation>]) -> Option<&'a Arc<Job>> {
    if !inputs.is_update_held && inputs.deployment.failed().is_none() {
        return None;
    }
    let awaits_replacement = |a: &Allocation| !a.followup_eval_id.is_empty() || is_displaced(a);
    let is_stable = |job: &Job| inputs.view.job_version(&job.key(), job.version).is_some_and(|stored| stored.stable);
    let unreplaced = allocs.iter().copied().filter(|a| a.next_allocation.is_empty() && (!a.is_server_terminal() || awaits_replacement(a)));
    let versions = unreplaced.filter_map(|alloc| Some((alloc, earlier_version(alloc, inputs.job)?)));
    let (_, job) = versions.max_by_key(|(alloc, job)| (!alloc.is_unhealthy(), !alloc.is_terminal(), is_stable(job), job.version))?;
    Some(job)
}

/// Whether the fallback version may be placed at an index that has no predecessor. After a failed update this is unsafe for a group that
/// must run as a single instance, because the failed version may have changed that index's data.
pub(super) fn may_fill_vacant_index(inputs: &Inputs<'_>) -> bool {
    inputs.is_update_held || inputs.group.singleton_reason().is_none() || inputs.group.update_order() == UpdateOrder::StartFirst
}

/// How many allocations the group should have. While an update is held back, a count that it lowers does not apply yet, unless the group
/// was explicitly scaled since.
pub(super) fn desired_count(inputs: &Inputs<'_>, fallback: Option<&Arc<Job>>) -> u32 {
    let Inputs { view, job, group, .. } = *inputs;
    let Some(old) = fallback.filter(|_| inputs.is_update_held) else { return group.count() };
    let key = job.key();
    let superseded_at = Timestamp(view.job_version(&key, old.version + 1).map_or(job.submit_time, |next| next.submit_time));
    if view.scaling_events(&key).and_then(|events| events.last_scaled.get(&group.name)).is_some_and(|at| *at > superseded_at) {
        return group.count();
    }
    // Read the count from the stored version: scaling updates it, but not the job copies in allocations.
    let old = view.job_version(&key, old.version).unwrap_or(old);
    old.group(&group.name).map_or(0, floe_model::TaskGroup::count).max(group.count())
}
