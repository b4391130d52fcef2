//! Resolves overlaps, where two allocations have the same index: an old allocation and its replacement, which either started first or is a
//! promoted canary.
//!
//! Only the shared name links the pair. The replacement holds the index, so it is rescheduled and counted like any other allocation. The
//! old allocation stops when the replacement is healthy, and gets the index back if the update or drain is abandoned.

use super::{Inputs, ReconcileResult, Slots};
use crate::descriptions;
use floe_model::{AllocClientStatus, Allocation};
use std::collections::{BTreeMap, BTreeSet};

/// Stops allocation `from` and leaves its index to the existing allocation `to`.
#[derive(Debug)]
pub(crate) struct Handover<'a> {
    pub(crate) from: &'a Allocation,
    pub(crate) to: &'a Allocation,
    pub(crate) reason: &'static str,
}

/// Resolves all overlaps, leaving one allocation per index in `holders`.
pub(super) fn resolve<'a>(inputs: &Inputs<'a>, slots: &mut Slots<'a>, result: &mut ReconcileResult<'a>) {
    let mut by_name: BTreeMap<&str, Vec<&Allocation>> = BTreeMap::new();
    slots.iter().for_each(|alloc| by_name.entry(&alloc.name).or_default().push(alloc));
    for mut allocs in by_name.into_values().filter(|allocs| allocs.len() > 1) {
        allocs.sort_by_key(|a| (a.job.as_ref().map(|job| (job.create_index, job.version)), a.create_index));
        let Some(new) = allocs.pop() else { continue };
        allocs.sort_by_key(|a| (a.is_available(), !a.is_terminal()));
        let Some(old) = allocs.pop() else { continue };
        // Swap the pair if needed: a drain may place an earlier job version, so the replacement can have the lower version.
        let is_downgrade = new.desired_transition.migrate == Some(true) && old.create_index > new.create_index;
        let (old, new) = if is_downgrade { (new, old) } else { (old, new) };
        result.handovers.extend(allocs.into_iter().map(|from| Handover { from, to: new, reason: descriptions::NOT_NEEDED }));
        match decide(inputs, old, new) {
            Some(handover) => result.handovers.push(handover),
            None => _ = result.outgoing.insert(&old.name, old),
        }
    }
    slots.remove(&result.handovers.iter().map(|handover| &handover.from.id).chain(result.outgoing.values().map(|old| &old.id)).collect());
}

/// Decides which of the two allocations stops; `None` while both keep running.
fn decide<'a>(inputs: &Inputs<'a>, old: &'a Allocation, new: &'a Allocation) -> Option<Handover<'a>> {
    let is_migrating = old.desired_transition.migrate == Some(true);
    let is_wanted = inputs.deployment.active().is_some_and(|d| d.id == new.deployment_id) || (is_migrating && new.deployment_id.is_empty());
    let is_ready = new.is_available() && !inputs.view.is_unreachable(&new.node_id);
    if !is_ready && !is_wanted {
        return Some(Handover { from: new, to: old, reason: descriptions::ABANDONED });
    }
    let must_leave = is_migrating && !floe_state::drain::may_wait(inputs.view, old, inputs.now);
    let reason = if is_migrating { descriptions::MIGRATED } else { descriptions::REPLACED };
    (is_ready || must_leave || old.client_status != AllocClientStatus::Running).then_some(Handover { from: old, to: new, reason })
}

/// Stops the old allocations whose index no longer exists because the count was lowered.
pub(super) fn trim<'a>(slots: &Slots<'a>, result: &mut ReconcileResult<'a>) {
    if result.outgoing.is_empty() {
        return;
    }
    let held: BTreeSet<&str> = slots.iter().map(|alloc| alloc.name.as_str()).collect();
    result.surplus.extend(result.outgoing.values().filter(|old| !held.contains(old.name.as_str())));
    result.outgoing.retain(|name, _| held.contains(name));
}
