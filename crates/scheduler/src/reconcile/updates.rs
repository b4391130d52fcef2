//! Decides how allocations of older job versions are updated.

use super::{IndexHolders, Inputs, ReconcileResult, is_current, rollout};
use floe_model::{
    Allocation,
    change::{needs_replacement, spec_changed},
};
use std::collections::BTreeMap;

/// Sorts the allocations into unchanged, updated in place and replaced, limiting replacements to the update budget.
pub(super) fn plan<'a>(
    inputs: &Inputs<'a>,
    holders: IndexHolders<'a>,
    blocker: &mut dyn FnMut(&Allocation) -> Option<String>,
    result: &mut ReconcileResult<'a>,
) {
    let budget = update_budget(inputs, &holders, result);
    let mut destructive = Vec::new();
    let mut cache = BTreeMap::new();
    for alloc in &holders.live {
        if is_current(alloc, inputs.job) && is_in_earlier_deployment(inputs, alloc) {
            result.in_place.push(alloc);
        } else if is_current(alloc, inputs.job) {
            result.ignored += 1;
        } else if inputs.waits_for_dependency {
            result.held_back += 1;
            result.deferred_destructive += u64::from(destructive_reason(inputs, alloc, &mut cache).is_some());
        } else if let Some(reason) = destructive_reason(inputs, alloc, &mut cache).or_else(|| blocker(alloc)) {
            destructive.push((*alloc, reason));
        } else if is_unhealthy_and_resubmitted(inputs, alloc) {
            destructive.push((*alloc, "it did not become healthy".to_owned()));
        } else {
            result.in_place.push(alloc);
        }
    }
    for alloc in &holders.failed_kept {
        if is_current(alloc, inputs.job) || !inputs.may_update() {
            result.ignored += 1;
        } else {
            destructive.push((*alloc, "it failed under an older version".to_owned()));
        }
    }
    // Replace failed and unhealthy allocations first, so that a second bad version takes down no healthy instance.
    destructive.sort_by_key(|(a, _)| (!a.is_terminal() && !a.is_unhealthy(), a.index(), a.id.clone()));
    let outdated = destructive.len();
    let budget = super::roles::limit(inputs, &mut destructive, budget).min(destructive.len());
    let deferred = (outdated - budget) as u64;
    result.held_back += deferred;
    result.deferred_destructive += deferred;
    destructive.truncate(budget);
    result.destructive = destructive;
    result.ignored +=
        (holders.done.len() + holders.awaiting_reconnect.len() + holders.reschedule_later.len() + holders.lost_later.len()) as u64;
    result.lost_later = holders.lost_later;
    result.migrating = holders.migrating;
    result.reschedule_now = holders.reschedule_now;
    result.reschedule_later = holders.reschedule_later;
}

/// Whether the job was resubmitted unchanged after this allocation failed to become healthy. The allocation must then be replaced, because
/// an in-place update would not restart it.
fn is_unhealthy_and_resubmitted(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    alloc.is_unhealthy() && !alloc.is_healthy_now() && alloc.job.as_ref().is_some_and(|old| !spec_changed(old, inputs.job))
}

/// Whether the allocation belongs to an earlier deployment of the same version, such as one cancelled by a snapshot restore. It must be
/// moved to the active deployment, which cannot finish without it.
fn is_in_earlier_deployment(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    let active = inputs.deployment.active().filter(|deployment| deployment.task_groups.contains_key(&alloc.task_group));
    !alloc.deployment_id.is_empty() && active.is_some_and(|deployment| deployment.id != alloc.deployment_id)
}

/// How many allocations may be replaced. Missing allocations are placed first and count against the limit.
fn update_budget(inputs: &Inputs<'_>, holders: &IndexHolders<'_>, result: &ReconcileResult<'_>) -> usize {
    match rollout::max_parallel(inputs.job, inputs.group) {
        _ if inputs.is_update_held => 0,
        None => usize::MAX,
        Some(max) => {
            let placed = result.place.len() + holders.reschedule_now.len() + holders.migrating.len();
            rollout::update_budget(&inputs.deployment, max, holders.iter()).saturating_sub(placed)
        }
    }
}

/// Why the allocation cannot be updated to the current version in place. Computed once per version.
pub(super) fn destructive_reason(
    inputs: &Inputs<'_>,
    alloc: &Allocation,
    cache: &mut BTreeMap<(u64, u64), Option<String>>,
) -> Option<String> {
    let Some(old) = alloc.job.as_deref() else { return Some("its version of the job is not known".to_owned()) };
    if old.create_index != inputs.job.create_index {
        return Some("it is of an earlier job with the same id".to_owned());
    }
    cache.entry((old.create_index, old.version)).or_insert_with(|| needs_replacement(old, inputs.job, &inputs.group.name)).clone()
}
