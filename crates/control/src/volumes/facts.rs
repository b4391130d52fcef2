//! What an operation's next step depends on, extracted from the state.

use super::{
    fetch::{self, Fetch},
    inspection::Inspection,
    scratch::{self, ScratchState},
};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, Nanos, NodeId, TaskGroup, Timestamp,
    alloc::TaskPhase,
    backup_policy::Consistency,
    ids::alloc_index,
    volume_operation::{DataOperation, OperationKind, OperationPhase, VolumeKey, VolumeRef},
};
use floe_state::{State, host_volumes::PendingAlloc, known_volumes::VolumeUser, volume_holds::mounted_volumes};
use std::{collections::BTreeMap, sync::Arc};

/// How many operations of one kind copy data on a node at a time.
pub const MAX_COPIES_PER_NODE: usize = 2;
/// How many operations of one kind copy data in the cluster at a time.
pub const MAX_COPIES: usize = 16;
/// How many backups and restores use an SFTP server at a time. A Hetzner Storage Box allows 10 connections, and the servers need some.
pub const MAX_SFTP_CONNECTIONS: usize = 8;
/// How long an allocation may take to run again, if its group sets no `healthy_deadline`.
const RESUME_TIMEOUT: Nanos = Nanos::from_mins(5);
/// How long a stopped allocation may be without a replacement.
const PLACEMENT_TIMEOUT: Nanos = Nanos::from_secs(30);

/// How far an allocation that an operation stopped is from running again. A later variant takes precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resumption {
    /// It, or its replacement, has been up since this time on its node's clock.
    Up(Timestamp),
    /// It is not up.
    Down {
        /// How long that may last.
        timeout: Nanos,
        /// Names the allocation and its state.
        reason: String,
    },
    /// Another operation keeps it stopped.
    Held,
}

/// Why an allocation that was down before a restore has not been started on the restored data. That does not fail the restore.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Obstacle {
    /// How long the restore waits for it to pass.
    pub timeout: Nanos,
    /// Names the allocation and the cause.
    pub warning: String,
}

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
    /// What a live backup may do about a database.
    pub inspection: Inspection,
    /// Its scratch task.
    pub scratch: ScratchState,
    /// For a move, whether the target has the images of the tasks.
    pub fetch: Fetch,
    /// Whether a release keeps an app stopped until it ends.
    pub prolongs_stop: bool,
    /// Whether it is a drill whose capacity a job may need.
    pub is_in_the_way: bool,
    /// Whether an allocation on another node waits for its CSI volume.
    pub blocks_csi_volume: bool,
    /// Whether it is a dump of data that a migration is changing.
    pub meets_migration: bool,
    /// Whether the operation must wait for others before it starts.
    pub is_queued: bool,
    /// Whether it must wait for a migration before it starts.
    pub awaits_migration: bool,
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
    /// Whether the work of the current phase must wait for other operations of the set.
    pub awaits_set: bool,
    /// Whether the stop must wait until another allocation of the group runs again.
    pub awaits_turn: bool,
    /// The least advanced of the group's other allocations that must be up before a scheduled backup stops one more.
    pub replicas: Option<Resumption>,
    /// Whether this is a restore that also waits for the allocations that were down before it.
    pub starts_users: bool,
    /// What keeps one of those down, other than the restored data.
    pub obstacle: Option<Obstacle>,
    /// The least advanced of the awaited allocations; `None` if their jobs need none of them any more.
    pub resumption: Option<Resumption>,
}

impl Facts {
    /// Reads the facts of `operation`. The repository takes `connections` backups and restores at a time.
    pub fn of(state: &State, operation: &DataOperation, connections: usize) -> Self {
        let key = operation.volume.key();
        let users: Vec<&Arc<Allocation>> = state.running_users(&key).collect();
        let stop_duration = |alloc: &&Arc<Allocation>| Some(alloc.job.as_ref()?.group(&alloc.task_group)?.max_stop_duration());
        let task = operation.policy.as_ref().map_or("", |policy| &policy.task);
        let takes_commands = |alloc: &&&Arc<Allocation>| {
            // Only a CSI volume has users on other nodes.
            alloc.node_id == operation.volume.node_id
                && (&alloc.namespace, &alloc.job_id, &alloc.task_group)
                    == (&operation.volume.namespace, &operation.job_id, &operation.task_group)
                && !alloc.is_server_terminal()
                && alloc.task_states.get(task).is_some_and(|task| task.state == TaskPhase::Running)
        };
        let is_sibling = |other: &Arc<DataOperation>| {
            (other.kind, &other.volume.namespace, &other.job_id) == (operation.kind, &operation.volume.namespace, &operation.job_id)
                && (&other.volume.node_id, &worked_on(other).node_id) == (&operation.volume.node_id, &worked_on(operation).node_id)
                && matches!(other.phase, OperationPhase::Prepare | OperationPhase::Copy)
        };
        let awaited = operation.stopped.iter().filter(|_| operation.phase == OperationPhase::Resume);
        let running = || state.running_data_operations();
        let starts_users = operation.kind == OperationKind::Restore;
        let restored = (starts_users && operation.phase == OperationPhase::Resume).then(|| state.known_volume(&worked_on(operation).key()));
        let starts: Vec<_> =
            restored.iter().flatten().flat_map(|known| &known.users).filter_map(|u| start_of(state, operation, u)).collect();
        Self {
            starts_users,
            inspection: Inspection::of(state, operation),
            scratch: ScratchState::of(state, operation),
            fetch: fetch::of_move(state, operation),
            prolongs_stop: crate::releases::waits_stopped_for(state, operation),
            is_in_the_way: scratch::is_in_the_way(state, operation),
            blocks_csi_volume: state.awaits_csi_volume(operation),
            meets_migration: !operation.dump.is_empty() && crate::apps::migrations::is_migrating(state, &operation.volume),
            obstacle: starts.iter().filter_map(|start| start.as_ref().err()).max().cloned(),
            replicas: users.iter().filter_map(|user| replicas(state, operation, user)).max(),
            is_queued: operation.phase == OperationPhase::Prepare && is_queued(operation, running().map(|other| &**other), connections),
            awaits_migration: awaits_migration(state, operation),
            awaits_set: awaits_set(operation, &state.rest_of_set(operation).map(|other| &**other).collect::<Vec<_>>()),
            awaits_turn: operation.phase == OperationPhase::Stop && operation.hold_time.is_never() && state.awaits_turn(operation),
            resumption: awaited.filter_map(|id| resumption(state, operation, state.alloc(id)?)).chain(starts.into_iter().flatten()).max(),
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

/// Keeps a set in step: no operation works on a phase before all have reached it. The first begins before the others and ends after them.
pub(super) fn awaits_set(operation: &DataOperation, rest: &[&DataOperation]) -> bool {
    use OperationPhase::{
        After, Before, Cleanup, Commit, Copy, Done, Dump, FinalCopy, Load, Prepare, Resume, Shutdown, Snapshot, Stop, Swap, Verify,
    };
    let order: &[OperationPhase] = match operation.consistency {
        Consistency::Snapshot => &[Prepare, Before, Snapshot, After, Copy, Cleanup, Done],
        _ => &[Prepare, Verify, Before, Dump, Copy, Load, Shutdown, Stop, FinalCopy, Swap, Commit, Resume, After, Cleanup, Done],
    };
    let position = |op: &DataOperation| order.iter().position(|phase| *phase == op.phase);
    let mut level = rest.iter().filter(|other| other.phase == operation.phase);
    rest.iter().any(|other| position(other) < position(operation))
        || match operation.phase {
            Prepare | Commit => level.any(|other| !other.is_follower()),
            Copy | FinalCopy => level.filter(|other| other.id < operation.id).count() >= MAX_COPIES_PER_NODE,
            // One at a time, so that each knows what the others have chosen.
            Verify => level.any(|other| other.id < operation.id),
            Cleanup => !operation.is_follower() && level.next().is_some(),
            _ => false,
        }
}

/// The state of an allocation that `operation` stopped, or of its replacement; `None` if its job no longer needs it.
fn resumption(state: &State, operation: &DataOperation, stopped: &Allocation) -> Option<Resumption> {
    let (key, node) = (stopped.job_key(), &worked_on(operation).node_id);
    let job = state.job(&key).filter(|job| !job.stop)?;
    let group = job.group(&stopped.task_group).filter(|group| stopped.index().is_none_or(|index| index < group.count()))?;
    let is_candidate = |alloc: &&Arc<Allocation>| {
        let is_current = !alloc.is_terminal() || (!alloc.is_server_terminal() && alloc.create_index >= stopped.create_index);
        is_current && alloc.name == stopped.name && (!job.job_type.is_system() || alloc.node_id == *node)
    };
    let current = state.allocs_of_job(&key).filter(is_candidate).max_by_key(|alloc| (alloc.up_since(), alloc.create_index));
    if let Some(since) = current.and_then(|alloc| alloc.up_since()) {
        return Some(Resumption::Up(since));
    }
    let hold = state.blocking_hold(PendingAlloc { job, group, name: &stopped.name }, node);
    if hold.is_some_and(|hold| state.data_operation(&hold.operation_id).is_some_and(|other| other.is_running())) {
        return Some(Resumption::Held);
    }
    let (timeout, what) = match current.map(|alloc| alloc.client_status) {
        None => (PLACEMENT_TIMEOUT, "has not been placed"),
        Some(AllocClientStatus::Complete) if job.job_type.is_batch() => return None,
        Some(AllocClientStatus::Failed) => (Nanos::ZERO, "has failed"),
        Some(_) => (resume_timeout(group), "is not running or not healthy"),
    };
    let name = if job.namespace == operation.volume.namespace { &stopped.name } else { "an allocation of another namespace" };
    Some(Resumption::Down { timeout, reason: format!("{name} {what}") })
}

fn resume_timeout(group: &TaskGroup) -> Nanos {
    group.update.as_ref().and_then(|update| update.healthy_deadline).filter(|deadline| *deadline > Nanos::ZERO).unwrap_or(RESUME_TIMEOUT)
}

/// The state of a restored volume's user; `None` if the restore stopped it, or it is not meant to keep running.
fn start_of(state: &State, operation: &DataOperation, user: &VolumeUser) -> Option<Result<Resumption, Obstacle>> {
    let (target, name) = (worked_on(operation), user.alloc_name.as_str());
    let job = state.job(&user.job).filter(|job| !job.stop && !job.job_type.is_batch() && job.namespace == target.namespace)?;
    let group = job.group(&user.group).filter(|group| alloc_index(name).is_none_or(|index| index < group.count()))?;
    let (pending, node) = (PendingAlloc { job, group, name }, &target.node_id);
    let mounted = mounted_volumes(pending, node);
    let allocs: Vec<_> = state.allocs_of_job(&user.job).filter(|alloc| alloc.name == name).collect();
    if !mounted.contains(&target.key()) || allocs.iter().any(|alloc| operation.stopped.contains(&alloc.id)) {
        return None;
    }
    // A failure from before the restore says nothing about the restored data.
    let has_failed = |alloc: &Allocation| alloc.client_status == AllocClientStatus::Failed && alloc.modify_time >= operation.phase_time.0;
    let current = allocs.into_iter().filter(|alloc| (alloc.node_id == *node || target.is_csi()) && !alloc.is_server_terminal());
    let current = current.filter(|alloc| !alloc.is_terminal() || has_failed(alloc)).max_by_key(|alloc| alloc.create_index);
    if let Some(since) = current.and_then(|alloc| alloc.up_since()) {
        return Some(Ok(Resumption::Up(since)));
    }
    let obstacle = |timeout, cause: &str| Err(Obstacle { timeout, warning: format!("{name} is not running yet: {cause}") });
    let is_restored = |key: &VolumeKey| *key == target.key() || state.rest_of_set(operation).any(|other| worked_on(other).key() == *key);
    let lacks_data = |key: &VolumeKey| {
        (key.node != *node && key.csi().is_none())
            || state.volume_hold(key).is_some()
            || state.volume_mark(key).is_some_and(|row| row.is_missing())
    };
    let locations = state.data_locations(pending);
    let claimed = locations.iter().filter(|at| at.is_required).map(|at| state.claimed_volume(at.claim).key());
    if let Some(other) = claimed.chain(mounted).find(|key| !is_restored(key) && lacks_data(key)) {
        return Some(obstacle(Nanos::ZERO, &format!("it also needs the data of volume {:?}", other.name)));
    }
    Some(match current {
        Some(alloc) if has_failed(alloc) => Ok(Resumption::Down { timeout: Nanos::ZERO, reason: format!("{name} has failed") }),
        Some(_) => Ok(Resumption::Down { timeout: resume_timeout(group), reason: format!("{name} is not running or not healthy") }),
        None if target.is_csi() || state.node(node).is_some_and(|node| node.is_schedulable()) => {
            obstacle(PLACEMENT_TIMEOUT, "it has not been placed; see `floe job status`")
        }
        None => obstacle(Nanos::ZERO, &format!("node {} takes no new allocations", target.node_name)),
    })
}

/// What must be up before a scheduled backup stops `user`: each replica that an operation left down, and one of those that have data.
fn replicas(state: &State, operation: &DataOperation, user: &Allocation) -> Option<Resumption> {
    let is_about_to_stop = operation.phase == OperationPhase::Stop
        && operation.hold_time.is_never()
        && state.rest_of_set(operation).all(|other| other.hold_time.is_never());
    if operation.scheduled_for.is_never() || !is_about_to_stop || user.up_since().is_none() {
        return None;
    }
    let key = user.job_key();
    let count = state.job(&key).filter(|job| job.namespace == operation.volume.namespace)?.group(&user.task_group)?.count();
    let unresumed = state.data_operations().filter(|other| other.resume_time.is_none());
    let left_down = unresumed
        .flat_map(|other| other.stopped.iter().filter_map(move |id| Some((other, state.alloc(id)?))))
        .filter(|(_, alloc)| alloc.id != user.id && alloc.task_group == user.task_group && alloc.job_key() == key)
        .filter_map(|(other, alloc)| resumption(state, other, alloc));
    let claims = state.claims_of_job(&key).filter(|claim| !claim.released && claim.task_group == user.task_group);
    let others = claims.map(|claim| &claim.alloc_name).filter(|name| **name != user.name && alloc_index(name).is_some_and(|i| i < count));
    let others = others.map(|name| {
        let since =
            state.allocs_of_job(&key).filter(|alloc| alloc.name == *name && !alloc.is_terminal()).find_map(|alloc| alloc.up_since());
        since.map_or_else(|| Resumption::Down { timeout: Nanos::ZERO, reason: format!("{name} is down") }, Resumption::Up)
    });
    left_down.chain(others.min()).max()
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

/// A backup that stops nothing may be one that the migration itself has asked for.
fn awaits_migration(state: &State, operation: &DataOperation) -> bool {
    operation.phase == OperationPhase::Prepare
        && operation.kind == OperationKind::Backup
        && (operation.stops_users() || !operation.scheduled_for.is_never())
        && crate::apps::migrations::is_migrating(state, &operation.volume)
}

/// Hands out the slots, first to operations that have begun and then to the oldest. Each kind has its own, so that a restore does not wait
/// for the night's backups, and restores get the repository's `connections` first. The first operation of a set takes the slots for all.
pub(super) fn is_queued<'a>(operation: &DataOperation, running: impl Iterator<Item = &'a DataOperation>, connections: usize) -> bool {
    // An operation in `Stop` may be waiting for a queued sibling's move, and one in `Resume` has copied everything.
    let competes = |other: &&DataOperation| {
        !other.is_follower()
            && other.phase != OperationPhase::Resume
            && (other.kind, other.phase) != (OperationKind::Move, OperationPhase::Stop)
    };
    let mut others: Vec<&DataOperation> = running.filter(competes).collect();
    others.sort_by_key(|other| (other.phase == OperationPhase::Prepare, other.kind != OperationKind::Restore, other.create_index));
    let (mut per_node, mut per_kind, mut connected) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new(), 0);
    for other in others {
        let copies = if other.set.is_some() { MAX_COPIES_PER_NODE } else { 1 };
        let needed = if other.kind == OperationKind::Move { 0 } else { copies };
        let (used, total) = (per_node.entry((other.kind, &worked_on(other).node_id)).or_default(), per_kind.entry(other.kind).or_default());
        *used += copies;
        let fits = *used <= MAX_COPIES_PER_NODE && *total + copies <= MAX_COPIES && needed <= connections.saturating_sub(connected);
        let has_slot = other.phase != OperationPhase::Prepare || fits;
        if other.id == operation.id {
            return !has_slot;
        }
        if has_slot {
            *total += copies;
            connected += needed;
        }
    }
    false
}
