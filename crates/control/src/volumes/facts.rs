//! What an operation's next step depends on, extracted from the state.

use floe_model::{
    AllocId, Allocation, Nanos, NodeId,
    alloc::TaskPhase,
    volume_operation::{DataOperation, OperationKind, OperationPhase, VolumeRef},
};
use floe_state::{State, host_volumes::PendingAlloc};
use std::{collections::BTreeMap, sync::Arc};

/// How many operations of one kind copy data on a node at a time.
pub const MAX_COPIES_PER_NODE: usize = 2;
/// How many operations of one kind copy data in the cluster at a time.
pub const MAX_COPIES: usize = 16;

/// Whether a node can be expected to respond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    /// It sends heartbeats.
    #[default]
    Ready,
    /// It is down or disconnected.
    Down,
    /// It was removed from the cluster.
    Gone,
}

/// The move of a companion: another volume that an allocation needs on the same node as the moving one. The allocation could run nowhere if
/// only one of them moved. A later variant takes precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Companion {
    /// It waits for its commit, or there is no companion.
    #[default]
    Verified,
    /// It stops the tasks, or copies the last changes.
    Finishing,
    /// It copies while the tasks run.
    Copying,
    /// The named volume has no move to the same node yet.
    NotStarted(String),
    /// The move of the named volume has failed, or was cancelled.
    Failed(String),
}

/// The circumstances of one operation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// Whether the operation must wait for others before it starts.
    pub is_queued: bool,
    /// The node of the operation's `volume`.
    pub source: Presence,
    /// The node that runs the steps: the target's, if there is a target.
    pub worker: Presence,
    /// The names of the allocations that mount the operation's `volume` and have not ended.
    pub users: Vec<String>,
    /// The longest time that one of them may take to stop.
    pub stop_duration: Nanos,
    /// The allocation whose task is running and can take the policy's commands.
    pub command_alloc: Option<AllocId>,
    /// Whether another volume of the job is still being copied to the same node. The job should stop only once for both.
    pub awaits_sibling: bool,
    /// The least advanced of a move's companions.
    pub companion: Companion,
}

impl Facts {
    /// Reads the facts of `operation`.
    pub fn of(state: &State, operation: &DataOperation) -> Self {
        let key = operation.volume.key();
        let users: Vec<&Arc<Allocation>> = state.running_users(&key).collect();
        let stop_duration = |alloc: &&Arc<Allocation>| Some(alloc.job.as_ref()?.group(&alloc.task_group)?.max_stop_duration());
        let task = operation.policy.as_ref().map_or("", |policy| &policy.task);
        let takes_commands = |alloc: &&&Arc<Allocation>| {
            (&alloc.namespace, &alloc.job_id, &alloc.task_group) == (&operation.volume.namespace, &operation.job_id, &operation.task_group)
                && !alloc.is_server_terminal()
                && alloc.task_states.get(task).is_some_and(|task| task.state == TaskPhase::Running)
        };
        let is_sibling = |other: &Arc<DataOperation>| {
            (other.kind, &other.volume.namespace, &other.job_id) == (operation.kind, &operation.volume.namespace, &operation.job_id)
                && (&other.volume.node_id, &worked_on(other).node_id) == (&operation.volume.node_id, &worked_on(operation).node_id)
                && matches!(other.phase, OperationPhase::Prepare | OperationPhase::Copy)
        };
        let running = || state.running_data_operations();
        Self {
            is_queued: operation.phase == OperationPhase::Prepare && is_queued(operation, running().map(|other| &**other)),
            source: presence(state, &operation.volume.node_id),
            worker: presence(state, &worked_on(operation).node_id),
            users: users.iter().map(|alloc| format!("{} ({})", alloc.name, alloc.id.short())).collect(),
            stop_duration: users.iter().filter_map(stop_duration).max().unwrap_or_default(),
            command_alloc: users.iter().filter(takes_commands).max_by_key(|a| a.id == operation.alloc_id).map(|alloc| alloc.id.clone()),
            awaits_sibling: operation.kind == OperationKind::Move && !operation.job_id.is_empty() && running().any(is_sibling),
            companion: companions(state, operation).iter().map(|other| progress_of(state, operation, other)).max().unwrap_or_default(),
        }
    }
}

/// The companions that are not on the target's node yet. Those of an unreachable node can only be restored, so they do not count.
fn companions(state: &State, operation: &DataOperation) -> Vec<VolumeRef> {
    if operation.kind != OperationKind::Move || operation.is_committed {
        return Vec::new();
    }
    let (key, mut found) = (operation.volume.key(), Vec::new());
    for user in state.known_volume(&key).into_iter().flat_map(|known| known.users) {
        let Some((job, group)) = state.job(&user.job).and_then(|job| Some((job, job.group(&user.group)?))) else { continue };
        let locations = state.data_locations(PendingAlloc { job, group, name: &user.alloc_name });
        let required: Vec<_> = locations.iter().filter(|at| at.is_required).map(|at| state.claimed_volume(at.claim)).collect();
        if required.iter().any(|volume| volume.key() == key) {
            found.extend(required.into_iter().filter(|volume| volume.key() != key));
        }
    }
    found.retain(|other| other.node_id != worked_on(operation).node_id && presence(state, &other.node_id) == Presence::Ready);
    found
}

fn progress_of(state: &State, operation: &DataOperation, companion: &VolumeRef) -> Companion {
    let (key, node) = (companion.key(), &worked_on(operation).node_id);
    let is_its_move = |other: &&Arc<DataOperation>| {
        let overlaps = other.is_running() || other.modify_index > operation.create_index;
        overlaps && other.kind == OperationKind::Move && other.volume.key() == key && worked_on(other).node_id == *node
    };
    match state.data_operations().filter(is_its_move).max_by_key(|other| other.create_index) {
        None => Companion::NotStarted(companion.to_string()),
        Some(other) if other.is_cancel_requested || !other.error.is_empty() => Companion::Failed(companion.to_string()),
        Some(other) => match other.phase {
            OperationPhase::Prepare | OperationPhase::Copy => Companion::Copying,
            OperationPhase::Stop | OperationPhase::FinalCopy => Companion::Finishing,
            _ => Companion::Verified,
        },
    }
}

/// The volume on which an operation's steps run.
pub fn worked_on(operation: &DataOperation) -> &VolumeRef {
    operation.target.as_ref().unwrap_or(&operation.volume)
}

/// Whether a node can be expected to respond.
pub fn presence(state: &State, node: &NodeId) -> Presence {
    state.node(node).map_or(Presence::Gone, |node| if node.status.is_unreachable() { Presence::Down } else { Presence::Ready })
}

/// Hands out the slots, first to operations that have begun and then to the oldest. Each kind has its own, so that a restore does not wait
/// for the night's backups.
pub(super) fn is_queued<'a>(operation: &DataOperation, running: impl Iterator<Item = &'a DataOperation>) -> bool {
    // A move in `Stop` may be waiting for a queued sibling, so it gives up its slot.
    let competes =
        |other: &&DataOperation| other.kind == operation.kind && (other.kind, other.phase) != (OperationKind::Move, OperationPhase::Stop);
    let mut others: Vec<&DataOperation> = running.filter(competes).collect();
    others.sort_by_key(|other| (other.phase == OperationPhase::Prepare, other.create_index));
    let (mut per_node, mut total) = (BTreeMap::<&NodeId, usize>::new(), 0);
    for other in others {
        let used = per_node.entry(&worked_on(other).node_id).or_default();
        let has_slot = other.phase != OperationPhase::Prepare || (*used < MAX_COPIES_PER_NODE && total < MAX_COPIES);
        if other.id == operation.id {
            return !has_slot;
        }
        *used += usize::from(has_slot);
        total += usize::from(has_slot);
    }
    false
}
