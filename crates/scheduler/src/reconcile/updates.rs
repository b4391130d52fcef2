//! Decides how allocations of older job versions are updated.

use super::{Inputs, Needs, Slots, is_current, rollout};
use floe_model::{
    Allocation,
    change::{needs_replacement, spec_changed},
};
use std::collections::BTreeMap;

/// Sorts the index holders into unchanged, updated in place and replaced, limiting replacements to the update budget.
pub(super) fn plan<'a>(inputs: &Inputs<'a>, slots: Slots<'a>, stays: &mut dyn FnMut(&Allocation) -> Option<String>, needs: &mut Needs<'a>) {
    let room = room(inputs, &slots, needs);
    let mut replace = Vec::new();
    let mut known = BTreeMap::new();
    for alloc in &slots.live {
        if is_current(alloc, inputs.job) && is_uncounted(inputs, alloc) {
            needs.in_place.push(alloc);
        } else if is_current(alloc, inputs.job) {
            needs.ignored += 1;
        } else if inputs.waits_for_dependency {
            needs.held_back += 1;
        } else if let Some(why) = change(inputs, alloc, &mut known).or_else(|| stays(alloc)) {
            replace.push((*alloc, why));
        } else if is_retried(inputs, alloc) {
            replace.push((*alloc, "it did not become healthy".to_owned()));
        } else {
            needs.in_place.push(alloc);
        }
    }
    for alloc in &slots.failed_kept {
        if is_current(alloc, inputs.job) || !inputs.may_update() {
            needs.ignored += 1;
        } else {
            replace.push((*alloc, "it failed under an older version".to_owned()));
        }
    }
    // Broken allocations go first, so that a second bad version takes down no further instance.
    replace.sort_by_key(|(a, _)| (!a.is_terminal() && !a.is_unhealthy(), a.index(), a.id.clone()));
    needs.held_back += replace.len().saturating_sub(room) as u64;
    replace.truncate(room);
    needs.replace = replace;
    needs.ignored += (slots.done.len() + slots.awaited.len() + slots.failed_later.len() + slots.lost_later.len()) as u64;
    needs.lost_later = slots.lost_later;
    needs.moving = slots.moving;
    needs.failed_now = slots.failed_now;
    needs.failed_later = slots.failed_later;
}

/// Whether the job was submitted again, unchanged, after this allocation failed to become healthy. An update in place would leave it as it is.
fn is_retried(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    alloc.is_unhealthy() && !alloc.is_healthy_now() && alloc.job.as_ref().is_some_and(|old| !spec_changed(old, inputs.job))
}

/// Whether the allocation belongs to an earlier deployment of its version, such as one that a restore cancelled. The active one needs it to finish.
fn is_uncounted(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    let active = inputs.standing.active().filter(|deployment| deployment.task_groups.contains_key(&alloc.task_group));
    !alloc.deployment_id.is_empty() && active.is_some_and(|deployment| deployment.id != alloc.deployment_id)
}

/// How many allocations may be replaced. Missing allocations are placed first and count against the limit.
fn room(inputs: &Inputs<'_>, slots: &Slots<'_>, needs: &Needs<'_>) -> usize {
    match rollout::max_parallel(inputs.job, inputs.group) {
        _ if inputs.is_held => 0,
        None => usize::MAX,
        Some(max) => {
            let placed = needs.place.len() + slots.failed_now.len() + slots.moving.len();
            rollout::room(&inputs.standing, max, slots.iter()).saturating_sub(placed)
        }
    }
}

/// Why the allocation cannot be updated to the current version in place. Computed once per version.
pub(super) fn change(inputs: &Inputs<'_>, alloc: &Allocation, known: &mut BTreeMap<(u64, u64), Option<String>>) -> Option<String> {
    let Some(old) = alloc.job.as_deref() else { return Some("its version of the job is not known".to_owned()) };
    if old.create_index != inputs.job.create_index {
        return Some("it is of an earlier job with the same id".to_owned());
    }
    known.entry((old.create_index, old.version)).or_insert_with(|| needs_replacement(old, inputs.job, &inputs.group.name)).clone()
}
