//! The reconciler: compares the actual and desired allocations of a service or batch group. It does not choose nodes.
//!
//! An allocation's index is the number in its name, as in `web.front[2]`.
//!
//! | class | condition | action |
//! |---|---|---|
//! | gone | terminal, and already replaced or in no need of a replacement | its index is free |
//! | done | a batch allocation of the current version completed or reached `max_run_duration` | keeps its index; nothing is placed |
//! | live | running or pending on a reachable node | kept, updated in place or replaced |
//! | migrating | an operator or a drain moves it | stopped and placed again |
//! | lost | its node is down or gone | stopped as lost and placed again |
//! | lost later | as above, but the node stops it by itself (`stop_on_client_after`) | treated as lost once that time has passed |
//! | disconnected | `unknown`, and may be replaced meanwhile | placed again without being stopped; then counts as gone |
//! | awaiting reconnect | `unknown`, and may not be replaced | keeps its index |
//! | failed | the client reported it as failed | rescheduled now, later or never, by the group's policy |

mod canary;
mod class;
mod fallback;
mod names;
mod overlap;
pub(crate) mod reschedule;
mod roles;
pub(crate) mod rollout;
mod updates;

pub(crate) use canary::Canary;
pub(crate) use class::lost_reason;
use class::{AllocClass, classify};
use floe_model::{AllocId, Allocation, Evaluation, Job, JobType, Nanos, TaskGroup, Timestamp};
use floe_state::State;
use names::NameIndex;
use rollout::CurrentDeployment;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The reconciler's inputs.
pub(crate) struct Inputs<'a> {
    pub(crate) view: &'a State,
    pub(crate) job: &'a Job,
    pub(crate) group: &'a TaskGroup,
    pub(crate) eval: &'a Evaluation,
    pub(crate) now: Timestamp,
    pub(crate) deployment: CurrentDeployment<'a>,
    /// The group's `depends_on` is unmet, or a multiregion rollout has not reached this region.
    pub(crate) waits_for_dependency: bool,
    /// The group stays on its previous job version, because it waits for a dependency or for its canaries to be promoted.
    pub(crate) is_update_held: bool,
}

impl Inputs<'_> {
    fn may_update(&self) -> bool {
        self.deployment.may_proceed() && !self.is_update_held
    }
}

/// Whether the job may use canaries and start-first replacement, where two allocations share an index.
pub(crate) fn supports_rollouts(job: &Job) -> bool {
    job.job_type == JobType::Service
}

/// The changes that a group needs.
#[derive(Debug, Default)]
pub(crate) struct ReconcileResult<'a> {
    /// To stop unconditionally.
    pub(crate) surplus: Vec<&'a Allocation>,
    /// To stop as lost, with the reason.
    pub(crate) lost: Vec<(&'a Allocation, &'static str)>,
    /// To re-evaluate at the given time; until then their nodes may still run them.
    pub(crate) lost_later: Vec<(&'a Allocation, Timestamp)>,
    /// To stop and place again.
    pub(crate) migrating: Vec<&'a Allocation>,
    /// To update in place.
    pub(crate) in_place: Vec<&'a Allocation>,
    /// To stop if and only if a replacement is placed, with the reason.
    pub(crate) destructive: Vec<(&'a Allocation, String)>,
    /// Failed allocations to reschedule now, with the delay to record.
    pub(crate) reschedule_now: Vec<(&'a Allocation, Nanos)>,
    /// Failed allocations to reschedule at the given time.
    pub(crate) reschedule_later: Vec<(&'a Allocation, Timestamp)>,
    /// New allocations: the index and the predecessor, if any.
    pub(crate) place: Vec<(u32, Option<&'a Allocation>)>,
    /// To stop because another allocation with the same name takes over the index.
    pub(crate) index_transfers: Vec<overlap::IndexTransfer<'a>>,
    /// Old allocations that keep running until their replacements are healthy, by name.
    pub(crate) outgoing: BTreeMap<&'a str, &'a Allocation>,
    /// How many canaries must be promoted before the update continues.
    pub(crate) desired_canaries: usize,
    /// The canaries to place.
    pub(crate) canaries: Vec<Canary<'a>>,
    /// The earlier job version for non-canary placements while the update is held back or has failed.
    pub(crate) fallback: Option<&'a Arc<Job>>,
    /// Number of unchanged allocations.
    pub(crate) ignored: u64,
    /// Number of updates and placements that wait because the deployment cannot proceed.
    pub(crate) held_back: u64,
    /// The part of `held_back` that replaces an allocation.
    pub(crate) deferred_destructive: u64,
    /// Whether any allocation, including terminal ones, has the current version.
    pub(crate) has_current_version: bool,
}

/// Allocations that hold an index of the group.
#[derive(Debug, Default)]
struct IndexHolders<'a> {
    live: Vec<&'a Allocation>,
    done: Vec<&'a Allocation>,
    awaiting_reconnect: Vec<&'a Allocation>,
    migrating: Vec<&'a Allocation>,
    lost_later: Vec<(&'a Allocation, Timestamp)>,
    reschedule_now: Vec<(&'a Allocation, Nanos)>,
    reschedule_later: Vec<(&'a Allocation, Timestamp)>,
    /// Failed allocations that are not rescheduled, or that a pending evaluation will reschedule.
    failed_kept: Vec<&'a Allocation>,
}

impl<'a> IndexHolders<'a> {
    fn len(&self) -> usize {
        let failed = self.reschedule_now.len() + self.reschedule_later.len() + self.failed_kept.len();
        self.live.len() + self.done.len() + self.awaiting_reconnect.len() + self.migrating.len() + self.lost_later.len() + failed
    }

    fn iter(&self) -> impl Iterator<Item = &'a Allocation> {
        let failed = self.reschedule_now.iter().map(|(a, _)| *a).chain(self.reschedule_later.iter().map(|(a, _)| *a));
        let failed = failed.chain(self.lost_later.iter().map(|(a, _)| *a));
        self.live
            .iter()
            .chain(&self.done)
            .chain(&self.awaiting_reconnect)
            .chain(&self.migrating)
            .chain(&self.failed_kept)
            .copied()
            .chain(failed)
    }

    fn remove(&mut self, removed: &BTreeSet<&AllocId>) {
        self.live.retain(|a| !removed.contains(&a.id));
        self.awaiting_reconnect.retain(|a| !removed.contains(&a.id));
        self.migrating.retain(|a| !removed.contains(&a.id));
        self.lost_later.retain(|(a, _)| !removed.contains(&a.id));
        self.failed_kept.retain(|a| !removed.contains(&a.id));
        self.reschedule_now.retain(|(a, _)| !removed.contains(&a.id));
        self.reschedule_later.retain(|(a, _)| !removed.contains(&a.id));
    }
}

/// Compares the group's allocations with its desired state. `blocker` returns why an allocation cannot stay on its node under the current
/// job version.
pub(crate) fn reconcile<'a>(
    inputs: &Inputs<'a>,
    allocs: &[&'a Arc<Allocation>],
    blocker: &mut dyn FnMut(&Allocation) -> Option<String>,
) -> ReconcileResult<'a> {
    let mut result =
        ReconcileResult { has_current_version: allocs.iter().any(|a| is_current(a, inputs.job)), ..ReconcileResult::default() };
    let (canaries, allocs): (Vec<&Arc<Allocation>>, Vec<_>) = allocs.iter().copied().partition(|alloc| alloc.is_canary());
    let supports_rollouts = supports_rollouts(inputs.job);
    result.desired_canaries = if supports_rollouts { canary::desired_count(inputs, &allocs, blocker) } else { 0 };
    let inputs = &Inputs { is_update_held: inputs.is_update_held || result.desired_canaries > 0, ..*inputs };
    result.fallback = fallback::version(inputs, &allocs).filter(|_| supports_rollouts);
    let count = fallback::desired_count(inputs, result.fallback);
    let mut displaced: BTreeMap<u32, &Allocation> = BTreeMap::new();
    let mut holders = IndexHolders::default();
    let mut to_replace: Vec<&Allocation> = Vec::new();
    let superseded = superseded(&allocs);
    for alloc in allocs.iter().copied() {
        if superseded.contains(&alloc.id) {
            continue;
        }
        match classify(inputs, alloc) {
            AllocClass::Gone => record_displaced(&mut displaced, alloc, inputs.job),
            AllocClass::Done => holders.done.push(alloc),
            AllocClass::Live => holders.live.push(alloc),
            AllocClass::Migrating => holders.migrating.push(alloc),
            AllocClass::Lost(reason) => result.lost.push((alloc, reason)),
            AllocClass::LostLater(at) => holders.lost_later.push((alloc, at)),
            AllocClass::Disconnected => to_replace.push(alloc),
            AllocClass::AwaitingReconnect => holders.awaiting_reconnect.push(alloc),
            AllocClass::RescheduleNow(delay) => holders.reschedule_now.push((alloc, delay)),
            AllocClass::RescheduleLater(at) => holders.reschedule_later.push((alloc, at)),
            AllocClass::FailedKept => holders.failed_kept.push(alloc),
        }
    }
    if supports_rollouts {
        overlap::resolve(inputs, &mut holders, &mut result);
    }
    remove_surplus(inputs, count, &mut holders, &mut result);
    overlap::stop_surplus_outgoing(&holders, &mut result);
    result.lost.sort_by_key(|(a, _)| (a.index(), a.id.clone()));
    to_replace.extend(result.lost.iter().map(|(a, _)| *a).filter(|a| a.next_allocation.is_empty()));
    to_replace.sort_by_key(|a| (a.index(), a.id.clone()));
    place_missing(inputs, count, &holders, (&to_replace, displaced), &mut result);
    canary::plan(inputs, &canaries, &mut holders, &mut result);
    updates::plan(inputs, holders, blocker, &mut result);
    if inputs.is_update_held && result.fallback.is_none() && (inputs.waits_for_dependency || !inputs.deployment.may_proceed()) {
        // Place nothing: the current version may not run yet, and there is no earlier version to fall back to.
        result.place.clear();
        result.reschedule_now.clear();
        result.surplus.append(&mut result.migrating);
    }
    if inputs.job.is_migration() {
        // A migration that was lost or interrupted may have done part of its work. Only its reschedule policy or a new version repeats it.
        result.place.retain(|(index, _)| !allocs.iter().any(|a| is_current(a, inputs.job) && a.index() == Some(*index)));
        result.surplus.append(&mut result.migrating);
    }
    result
}

/// Whether the allocation runs the job's current version, and not that of a purged job with the same ID.
pub(crate) fn is_current(alloc: &Allocation, job: &Job) -> bool {
    alloc.job.as_ref().is_some_and(|j| j.version == job.version && j.create_index == job.create_index)
}

/// Failed allocations that await rescheduling although a later allocation took their index, because the job was scaled in between.
fn superseded<'a>(allocs: &[&'a Arc<Allocation>]) -> BTreeSet<&'a AllocId> {
    let waiting: Vec<_> = allocs.iter().filter(|a| a.is_server_terminal() && !a.followup_eval_id.is_empty()).collect();
    if waiting.is_empty() {
        return BTreeSet::new();
    }
    let mut newest: BTreeMap<Option<u32>, u64> = BTreeMap::new();
    // Skip a replacement that was stopped when the original allocation reconnected. It is newer than the original, but no longer holds the
    // index.
    let ids: BTreeSet<&AllocId> = waiting.iter().map(|a| &a.id).collect();
    for alloc in allocs.iter().filter(|a| !ids.contains(&a.next_allocation)) {
        let index = newest.entry(alloc.index()).or_default();
        *index = (*index).max(alloc.create_index);
    }
    let is_older = |a: &&&&Arc<Allocation>| newest.get(&a.index()).is_some_and(|n| *n > a.create_index);
    waiting.iter().filter(is_older).map(|a| &a.id).collect()
}

/// Whether the allocation was lost, preempted, migrated away or stopped by a hold, so that it needs a successor although it did not fail.
fn is_displaced(alloc: &Allocation) -> bool {
    alloc.client_status == floe_model::AllocClientStatus::Lost
        || !alloc.preempted_by_allocation.is_empty()
        || alloc.is_stopped_by_hold()
        || (alloc.is_server_terminal() && alloc.desired_description == crate::descriptions::MIGRATED)
}

/// Records a displaced allocation that has no replacement yet, so that its eventual replacement inherits its history.
fn record_displaced<'a>(displaced: &mut BTreeMap<u32, &'a Allocation>, alloc: &'a Allocation, job: &Job) {
    let is_same_job = alloc.job.as_ref().is_some_and(|j| j.create_index == job.create_index);
    if let Some(index) = alloc.index().filter(|_| is_displaced(alloc) && is_same_job && alloc.next_allocation.is_empty()) {
        let newest = displaced.entry(index).or_insert(alloc);
        if alloc.create_index > newest.create_index {
            *newest = alloc;
        }
    }
}

/// Removes allocations beyond `count`: those not running first, then older versions, then the highest indexes.
fn remove_surplus<'a>(inputs: &Inputs<'a>, count: u32, holders: &mut IndexHolders<'a>, result: &mut ReconcileResult<'a>) {
    let surplus = holders.len().saturating_sub(count as usize);
    if surplus == 0 {
        return;
    }
    let is_done = |a: &Allocation| inputs.job.job_type == JobType::Batch && a.ran_successfully();
    let mut order: Vec<&Allocation> = holders.iter().filter(|a| !is_done(a)).collect();
    order.sort_by_key(|a| (class::keep_priority(a), is_current(a, inputs.job), std::cmp::Reverse(a.index()), a.id.clone()));
    order = roles::surplus(inputs, &order, count).unwrap_or(order);
    order.truncate(surplus);
    holders.remove(&order.iter().map(|a| &a.id).collect());
    // Skip allocations that await rescheduling, which are already stopped.
    result.surplus = order.into_iter().filter(|a| !a.is_server_terminal()).collect();
}

/// Assigns indexes to missing allocations: first to replacements for lost and disconnected ones (`to_replace`), then to new ones.
fn place_missing<'a>(
    inputs: &Inputs<'a>,
    count: u32,
    holders: &IndexHolders<'a>,
    (to_replace, mut displaced): (&[&'a Allocation], BTreeMap<u32, &'a Allocation>),
    result: &mut ReconcileResult<'a>,
) {
    let mut missing = (count as usize).saturating_sub(holders.len());
    let mut names = NameIndex::new(holders.iter().filter_map(Allocation::index));
    let may_grow = (inputs.deployment.may_proceed() || (result.fallback.is_some() && fallback::may_fill_vacant_index(inputs)))
        && !inputs.waits_for_dependency;
    for alloc in to_replace.iter().take(missing) {
        result.place.push((names.take(alloc.index(), count), Some(alloc)));
    }
    missing -= result.place.len();
    for _ in 0..missing {
        let index = names.next();
        // While the group waits for a dependency, ignore an allocation displaced before the job was last modified, for example stopped. Its
        // replacement must not start ahead of the dependency.
        let predecessor = displaced.remove(&index).filter(|a| !inputs.waits_for_dependency || a.modify_index > inputs.job.job_modify_index);
        if may_grow || predecessor.is_some() {
            result.place.push((index, predecessor));
        } else {
            result.held_back += 1;
        }
    }
}
