//! Resolves overlaps, where two allocations have the same index: an old allocation and its replacement, which either started first or is a
//! promoted canary.
//!
//! Only the shared name links the pair. The replacement holds the index, so it is rescheduled and counted like any other allocation. The
//! old allocation stops when the replacement is healthy, and gets the index back if the update or drain is abandoned.

use super::{IndexHolders, Inputs, ReconcileResult};
use crate::descriptions;
use floe_model::{AllocClientStatus, Allocation};
use std::collections::{BTreeMap, BTreeSet};

/// Stops allocation `from` and leaves its index to the existing allocation `to`.
#[derive(Debug)]
pub(crate) struct IndexTransfer<'a> {
    pub(crate) from: &'a Allocation,
    pub(crate) to: &'a Allocation,
    pub(crate) reason: &'static str,
}

/// Resolves all overlaps, leaving one allocation per index in `holders`.
pub(super) fn resolve<'a>(inputs: &Inputs<'a>, holders: &mut IndexHolders<'a>, result: &mut ReconcileResult<'a>) {
    let mut by_name: BTreeMap<&str, Vec<&Allocation>> = BTreeMap::new();
    holders.iter().for_each(|alloc| by_name.entry(&alloc.name).or_default().push(alloc));
    for mut allocs in by_name.into_values().filter(|allocs| allocs.len() > 1) {
        allocs.sort_by_key(|a| (a.job.as_ref().map(|job| (job.create_index, job.version)), a.create_index));
        let Some(new) = allocs.pop() else { continue };
        allocs.sort_by_key(|a| (a.is_available(), !a.is_terminal()));
        let Some(old) = allocs.pop() else { continue };
        // Swap the pair if needed: a drain may place an earlier job version, so the replacement can have the lower version.
        let is_downgrade = new.desired_transition.migrate == Some(true) && old.create_index > new.create_index;
        let (old, new) = if is_downgrade { (new, old) } else { (old, new) };
        result.index_transfers.extend(allocs.into_iter().map(|from| IndexTransfer { from, to: new, reason: descriptions::NOT_NEEDED }));
        match decide(inputs, old, new) {
            Some(transfer) => result.index_transfers.push(transfer),
            None => _ = result.outgoing.insert(&old.name, old),
        }
    }
    holders.remove(
        &result.index_transfers.iter().map(|transfer| &transfer.from.id).chain(result.outgoing.values().map(|old| &old.id)).collect(),
    );
}

/// Decides which of the two allocations stops; `None` while both keep running.
fn decide<'a>(inputs: &Inputs<'a>, old: &'a Allocation, new: &'a Allocation) -> Option<IndexTransfer<'a>> {
    let is_migrating = old.desired_transition.migrate == Some(true);
    let is_wanted = inputs.deployment.active().is_some_and(|d| d.id == new.deployment_id) || (is_migrating && new.deployment_id.is_empty());
    let is_ready = new.is_available() && !inputs.view.is_unreachable(&new.node_id);
    if !is_ready && !is_wanted {
        return Some(IndexTransfer { from: new, to: old, reason: descriptions::ABANDONED });
    }
    let must_stop = is_migrating && !floe_state::drain::may_await_replacement(inputs.view, old, inputs.now);
    let reason = if is_migrating { descriptions::MIGRATED } else { descriptions::REPLACED };
    (is_ready || must_stop || old.client_status != AllocClientStatus::Running).then_some(IndexTransfer { from: old, to: new, reason })
}

/// Stops the old allocations whose index no longer exists because the count was lowered.
pub(super) fn stop_surplus_outgoing<'a>(holders: &IndexHolders<'a>, result: &mut ReconcileResult<'a>) {
    if result.outgoing.is_empty() {
        return;
    }
    let held: BTreeSet<&str> = holders.iter().map(|alloc| alloc.name.as_str()).collect();
    result.surplus.extend(result.outgoing.values().filter(|old| !held.contains(old.name.as_str())));
    result.outgoing.retain(|name, _| held.contains(name));
}
