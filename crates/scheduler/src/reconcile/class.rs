//! Classifies a group's allocations for the reconciler.

use super::{
    Inputs, is_current,
    reschedule::{Reschedule, decide},
};
use crate::descriptions;
use floe_model::{
    AllocClientStatus, Allocation, JobType, Nanos, NodeStatus, Timestamp,
    alloc::BatchOutcome,
    disconnect::{Policy, Replace},
};

/// The reconciler's classification of an allocation. The table in the parent module describes each class.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AllocClass {
    Gone,
    Done,
    Live,
    Migrating,
    Lost(&'static str),
    /// The node is down, and will have stopped the allocation by this time.
    LostLater(Timestamp),
    Disconnected,
    AwaitingReconnect,
    RescheduleNow(Nanos),
    RescheduleLater(Timestamp),
    FailedKept,
}

pub(super) fn classify(inputs: &Inputs<'_>, alloc: &Allocation) -> AllocClass {
    let is_batch = inputs.job.job_type == JobType::Batch;
    let current = is_current(alloc, inputs.job);
    // A finished batch allocation is not run again unless the job has changed.
    if alloc.is_terminal() && (!alloc.next_allocation.is_empty() || (is_batch && !current)) {
        return AllocClass::Gone;
    }
    // Keep the pending reschedule of an old version's allocation only while the group cannot be updated. Otherwise the new version replaces
    // the allocation without waiting.
    let awaits_reschedule =
        !alloc.followup_eval_id.is_empty() && (current || !inputs.may_update() && !is_reschedule_abandoned(inputs, alloc));
    match alloc.client_status {
        _ if alloc.desired_status == floe_model::AllocDesiredStatus::Evict => AllocClass::Gone,
        AllocClientStatus::Complete if is_batch && alloc.batch_outcome() != Some(BatchOutcome::Interrupted) => AllocClass::Done,
        AllocClientStatus::Complete | AllocClientStatus::Lost => AllocClass::Gone,
        AllocClientStatus::Failed if alloc.is_server_terminal() && !awaits_reschedule => AllocClass::Gone,
        AllocClientStatus::Failed => classify_failed(inputs, alloc),
        _ if alloc.is_server_terminal() => AllocClass::Gone,
        _ => classify_running(inputs, alloc),
    }
}

/// Whether the group's update is held back, and the allocation's follow-up evaluation is gone or ended before the job was last modified,
/// for example because the job was stopped.
fn is_reschedule_abandoned(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    let followup = || inputs.view.eval(&alloc.followup_eval_id);
    inputs.is_update_held && followup().is_none_or(|eval| eval.is_terminal() && eval.modify_index < inputs.job.job_modify_index)
}

fn classify_running(inputs: &Inputs<'_>, alloc: &Allocation) -> AllocClass {
    match lost_reason(inputs.view, alloc) {
        Some(reason) => match stopped_on_client_at(inputs.view, alloc).filter(|at| *at > inputs.now) {
            Some(at) => AllocClass::LostLater(at),
            None => AllocClass::Lost(reason),
        },
        None if alloc.client_status == AllocClientStatus::Unknown && !alloc.next_allocation.is_empty() => AllocClass::Gone,
        None if inputs.view.is_unreachable(&alloc.node_id) => match Policy::of(alloc).replace {
            Replace::Immediately => AllocClass::Disconnected,
            Replace::WhenLost | Replace::Never => AllocClass::AwaitingReconnect,
        },
        None if alloc.desired_transition.migrate == Some(true) => AllocClass::Migrating,
        None => AllocClass::Live,
    }
}

/// Why the allocation is lost. `None` if its node is reachable, or if its status is `unknown` and no operator has stopped it.
pub(crate) fn lost_reason(view: &floe_state::State, alloc: &Allocation) -> Option<&'static str> {
    match view.node(&alloc.node_id).map(|n| n.status) {
        None => Some(descriptions::NODE_GONE),
        Some(_) if alloc.client_status == AllocClientStatus::Unknown && alloc.desired_transition.migrate != Some(true) => None,
        Some(NodeStatus::Down | NodeStatus::Disconnected) => Some(descriptions::NODE_DOWN),
        Some(NodeStatus::Ready | NodeStatus::Initializing) => None,
    }
}

/// The time by which a disconnected node will have stopped the allocation itself; `None` without `stop_on_client_after`. The node's timer
/// starts when its heartbeat lease expires, which is before the servers mark it down.
fn stopped_on_client_at(view: &floe_state::State, alloc: &Allocation) -> Option<Timestamp> {
    let group = alloc.job.as_deref()?.group(&alloc.task_group)?;
    let timeout = group.stop_on_client_after()?;
    let node = view.node(&alloc.node_id)?;
    // Add one second, because the timestamp is stored in whole seconds, rounded down.
    let down_at = Timestamp(node.status_updated_at.saturating_add(1).saturating_mul(1_000_000_000));
    Some(down_at.plus(timeout).plus(group.max_stop_duration()))
}

fn classify_failed(inputs: &Inputs<'_>, alloc: &Allocation) -> AllocClass {
    // A newer version replaces the old version's failed allocations as part of the update.
    if !is_current(alloc, inputs.job) && inputs.may_update() {
        return AllocClass::FailedKept;
    }
    // Failed allocations of a failed deployment are kept for inspection.
    if inputs.deployment.failed().is_some_and(|d| d.id == alloc.deployment_id) {
        return AllocClass::FailedKept;
    }
    let is_due = !alloc.followup_eval_id.is_empty() && alloc.followup_eval_id == inputs.eval.id;
    match decide(alloc, inputs.group.reschedule_policy.as_ref(), inputs.now, is_due) {
        Reschedule::Never => AllocClass::FailedKept,
        Reschedule::Now(delay) => AllocClass::RescheduleNow(delay),
        Reschedule::At(at) => {
            let pending = inputs.view.eval(&alloc.followup_eval_id).is_some_and(|e| !e.is_terminal());
            if pending { AllocClass::FailedKept } else { AllocClass::RescheduleLater(at) }
        }
    }
}

/// Order of removal when a group shrinks: the lowest value goes first.
pub(super) fn keep_priority(alloc: &Allocation) -> u8 {
    match alloc.client_status {
        AllocClientStatus::Failed => 0,
        _ if alloc.desired_transition.migrate == Some(true) => 1,
        _ if alloc.is_unhealthy() => 2,
        AllocClientStatus::Pending | AllocClientStatus::Unknown => 3,
        _ => 4,
    }
}
