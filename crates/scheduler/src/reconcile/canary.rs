//! Canaries of a service job. They hold no index until they are promoted, and the rest of the group stays on its previous version.

use super::{
    IndexHolders, Inputs, ReconcileResult,
    class::{AllocClass, classify},
    fallback::earlier_version,
    is_current,
    rollout::CurrentDeployment,
    updates,
};
use floe_model::{Allocation, Nanos};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A canary to place.
#[derive(Debug)]
pub(crate) enum Canary<'a> {
    /// A new canary with its index, and the allocation that it replaces after promotion.
    New(u32, Option<&'a Allocation>),
    /// Reschedules a failed canary, with the delay to record.
    Reschedule(&'a Allocation, Nanos),
}

/// How many canaries the group needs before its update continues. A first version and an in-place update need none.
pub(super) fn desired_count(
    inputs: &Inputs<'_>,
    allocs: &[&Arc<Allocation>],
    blocker: &mut dyn FnMut(&Allocation) -> Option<String>,
) -> usize {
    let count = inputs.group.canaries();
    if count == 0 || inputs.group.count() == 0 {
        return 0;
    }
    let is_needed = match inputs.deployment {
        CurrentDeployment::Active(d) | CurrentDeployment::Paused(d) | CurrentDeployment::Failed(d) => {
            d.task_groups.get(&inputs.group.name).is_some_and(|g| g.needs_promotion())
        }
        CurrentDeployment::None => {
            let mut cache = BTreeMap::new();
            // Ignore old allocations that already have an available replacement: a deployment succeeds just before its last old allocations
            // stop.
            let updated: BTreeSet<_> = allocs.iter().filter(|a| a.is_available() && is_current(a, inputs.job)).map(|a| &a.name).collect();
            // Also ignore a replacement that never became healthy: it is abandoned in favour of the older allocation with the same name.
            let serving: BTreeMap<_, _> = allocs.iter().filter(|a| a.is_available()).map(|a| (&a.name, a.create_index)).collect();
            let is_abandoned = |a: &Allocation| !a.is_available() && serving.get(&a.name).is_some_and(|index| *index < a.create_index);
            let live = allocs.iter().filter(|a| !a.is_terminal() && !is_abandoned(a));
            let mut outdated = live.filter(|a| earlier_version(a, inputs.job).is_some() && !updated.contains(&a.name));
            // If enough allocations are already updated, the outdated ones are only surplus from a higher count, and need no canaries.
            updated.len() < inputs.group.count() as usize
                && outdated.any(|alloc| updates::destructive_reason(inputs, alloc, &mut cache).or_else(|| blocker(alloc)).is_some())
        }
    };
    if is_needed { count } else { 0 }
}

/// Stops the canaries of outdated and failed deployments, and determines which canaries to place.
pub(super) fn plan<'a>(
    inputs: &Inputs<'a>,
    canaries: &[&'a Arc<Allocation>],
    holders: &mut IndexHolders<'a>,
    result: &mut ReconcileResult<'a>,
) {
    let deployment = inputs.deployment.active().filter(|_| result.desired_canaries > 0);
    let mut taken = BTreeSet::new();
    for &alloc in canaries {
        let is_wanted = deployment.is_some_and(|d| d.id == alloc.deployment_id);
        match classify(inputs, alloc) {
            AllocClass::Gone | AllocClass::Done => continue,
            AllocClass::Lost(reason) => {
                result.lost.push((alloc, reason));
                continue;
            }
            class if !is_wanted || matches!(class, AllocClass::Migrating | AllocClass::Disconnected) => {
                result.surplus.extend((!alloc.is_server_terminal()).then_some(&**alloc));
                continue;
            }
            AllocClass::RescheduleNow(delay) => result.canaries.push(Canary::Reschedule(alloc, delay)),
            AllocClass::RescheduleLater(at) => holders.reschedule_later.push((alloc, at)),
            AllocClass::LostLater(at) => holders.lost_later.push((alloc, at)),
            _ => result.ignored += 1,
        }
        taken.extend(alloc.index());
    }
    let missing = result.desired_canaries.saturating_sub(taken.len());
    if missing == 0 || !inputs.deployment.may_proceed() || inputs.waits_for_dependency {
        return;
    }
    let outdated: BTreeMap<_, _> =
        holders.live.iter().filter(|a| !is_current(a, inputs.job)).filter_map(|a| Some((a.index()?, *a))).collect();
    // Use the indexes of allocations that can be updated in place last, because a promoted canary replaces the allocation with the same
    // name.
    let mut cache = BTreeMap::new();
    let mut order: Vec<_> =
        outdated.iter().map(|(index, a)| (updates::destructive_reason(inputs, a, &mut cache).is_none(), *index)).collect();
    order.sort_unstable();
    let indexes = order.into_iter().map(|(_, index)| index).chain(0..u32::MAX).filter(|index| taken.insert(*index)).take(missing);
    result.canaries.extend(indexes.map(|index| Canary::New(index, outdated.get(&index).copied())));
}
