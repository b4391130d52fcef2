//! The phases of a backup, restore or move.
//!
//! | operation | phases | after a failure or cancel |
//! |---|---|---|
//! | `live` backup | prepare, verify, before, copy or dump, after, cleanup | undo, after, cleanup |
//! | `live` backup of a database in use | becomes a dump or a `stop` backup in verify | the same |
//! | dump for an upgrade | shutdown follows dump | the same |
//! | `stop` backup | prepare, before, copy, stop, final-copy, resume, after, cleanup | the same |
//! | `snapshot` backup | prepare, before, snapshot, after, copy, cleanup | the same; `after` runs once |
//! | restore | prepare, copy, stop, swap, (commit) resume, cleanup | undo, cleanup |
//! | restore of a dump | load and shutdown follow copy; for a volume that is a mount point, they follow stop | the same |
//! | drill | prepare, copy, load, shutdown, cleanup | undo |
//! | move | prepare, copy, stop, final-copy, (commit) resume, cleanup | undo, cleanup |
//!
//! A move whose [`Companion`] is not verified yet waits for it in the phase `commit`, and fails if it fails. The operations of a set
//! pass through their phases in step ([`Facts::awaits_set`]), and its restores meet in `commit`.
//!
//! Each phase is one action that is safe to repeat, so a new leader needs only the row. [`Run`] holds nothing but timers.

use super::{
    facts::{Companion, Facts, Presence, Resumption, worked_on},
    fetch::{FETCH_TIMEOUT, Fetch},
    inspection::{PossibleDump, is_live_copy},
    scratch::ScratchState,
};
use floe_model::{
    AllocId, Nanos, Timestamp, VolumeId,
    backup_policy::{Consistency, Database},
    volume_operation::{DataOperation, OperationKind as Kind, OperationPhase as Phase},
};
use floe_state::{
    Command,
    volume_operations::{Advance, HoldAction},
};

/// How long an operation waits for a node that does not respond.
pub const NODE_TIMEOUT: Nanos = Nanos::from_mins(2);
/// The same, while the operation keeps tasks stopped that could run.
pub const NODE_TIMEOUT_WHILE_HELD: Nanos = Nanos::from_secs(30);
/// The same, for putting back or deleting what a restore replaced.
pub const NODE_TIMEOUT_AFTER_SWAP: Nanos = Nanos::from_mins(10);
/// How long a task may take to start, or to stop beyond its `kill_timeout` and `shutdown_delay`.
pub const TASK_TIMEOUT: Nanos = Nanos::from_mins(2);
/// How long a move that has made its first copy waits for the move of a companion to be requested.
pub const COMPANION_TIMEOUT: Nanos = Nanos::from_secs(30);
/// How long tasks must stay up to count as running again. A database that rejects its files exits soon after its start.
pub const SETTLE_TIME: Nanos = Nanos::from_secs(2);
/// How long a scheduled backup waits for a replica that is down.
pub const REPLICA_TIMEOUT: Nanos = Nanos::from_secs(30);
/// How long a backup that has chosen to stop tasks waits for a batch job among them.
pub const BATCH_TIMEOUT: Nanos = Nanos::from_mins(5);
/// How long a scratch task may wait for capacity.
const PLACEMENT_TIMEOUT: Nanos = Nanos::from_secs(30);
/// How long it may take to start, which includes its pull, or to stop.
const SCRATCH_TIMEOUT: Nanos = Nanos::from_mins(15);
/// How long the final pass of a backup may save nothing, while its tasks are stopped.
pub const BACKUP_STALL_TIMEOUT: Nanos = Nanos::from_secs(30);
/// The same for a move, which also verifies and flushes its copy.
const MOVE_STALL_TIMEOUT: Nanos = Nanos::from_mins(2);
/// The same for a copy or a queue for which a release keeps its app stopped.
pub const RELEASE_STALL_TIMEOUT: Nanos = Nanos::from_mins(10);
/// How often a failing undo or cleanup is tried.
pub const CLEANUP_ATTEMPTS: u32 = 3;
const RESUMING: &str = "waiting for the tasks to run again";
const OTHER_REPLICA: &str = "waiting for another allocation of the group to run again";
const OTHER_VOLUMES: &str = "waiting for the job's other volumes";

/// What the driver does next.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Keeps maintenance away from the repository and, for a backup, makes sure that it exists.
    OpenRepository,
    /// Creates the dynamic volume that is the target.
    CreateTarget,
    /// Deletes it, if it exists.
    DeleteTarget,
    /// Registers the scratch job.
    StartScratch,
    /// Stops it.
    StopScratch,
    /// Starts or stops fetch jobs.
    Fetch(Vec<Command>),
    /// Cancels the operation.
    Cancel,
    /// Starts or polls a step on the node of [`worked_on`].
    Call(Step),
    /// Proposes this change.
    Advance(Box<Advance>),
    /// Waits briefly, for the reason given.
    Wait(String),
}

/// A step on a node.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "floe-api's `VolumeStep` describes them")]
pub enum Step {
    Inspect(Vec<PossibleDump>),
    Before(AllocId),
    After(AllocId),
    Snapshot,
    Backup { is_preliminary: bool },
    Dump(AllocId),
    RemoteDump { tools: AllocId, database: AllocId },
    Load(AllocId),
    Restore,
    Swap,
    CopyLive,
    CopyFinal,
    Undo,
    Finish,
}

/// The result of an action.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// It has not ended.
    Running,
    /// It succeeded.
    Done(Results),
    /// It failed, or the state machine refused the change.
    Failed(String),
    /// The node did not respond.
    Unreachable(String),
}

/// What an action found. Fields that do not apply to it are empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Results {
    /// The size of the data.
    pub bytes: u64,
    /// The bytes added to the repository, or sent.
    pub bytes_added: u64,
    /// The snapshot that a backup wrote.
    pub snapshot: String,
    /// The volume that was created.
    pub volume: VolumeId,
    /// Something that the user should know.
    pub warning: String,
    /// Whether a restore needs its staging directory in the volume.
    pub is_staged_inside: bool,
    /// Whether the volume has a database in use.
    pub has_database: bool,
    /// The preset that can dump it.
    pub preset: Option<Database>,
    /// The time that the recovery of an archive has reached.
    pub reached: Option<Timestamp>,
}

/// One leader's timers for one operation.
#[derive(Debug, Default)]
pub struct Run {
    /// The current phase with the time of the hold, which is taken within a phase, and when this leader first saw both.
    phase: Option<((Phase, Timestamp), Nanos)>,
    silent_since: Option<Nanos>,
    /// The start time of the awaited tasks, and when this leader first saw them up.
    up: Option<(Timestamp, Nanos)>,
    failures: u32,
    /// The bytes that the node has last reported for the current phase, and since when.
    progress: ((u64, u64), Nanos),
    /// Whether the node has been told to give up its mount of a CSI volume.
    has_released: bool,
}

impl Run {
    /// Records the bytes that a running step has done, and has found to do.
    pub fn record_progress(&mut self, bytes: (u64, u64), now: Nanos) {
        if self.progress.0 != bytes {
            self.progress = (bytes, now);
        }
    }

    /// Decides the next action, given the response to the previous one. `now` is monotonic.
    pub fn step(&mut self, op: &DataOperation, facts: &Facts, response: Option<Response>, now: Nanos) -> Action {
        let (since, response) = match self.phase {
            Some((phase, since)) if phase == (op.phase, op.hold_time) => (since, response),
            _ => {
                (self.phase, self.failures) = (Some(((op.phase, op.hold_time), now)), 0);
                self.progress = ((0, 0), now);
                (now, None)
            }
        };
        // The error may be that of another operation of the set.
        if is_aborted(op) && !matches!(op.phase, Phase::Undo | Phase::Resume | Phase::After | Phase::Cleanup) {
            return abort(op, None);
        }
        if let Some(error) = lost_node(op, facts).or_else(|| lost_companion(op, facts, Nanos(now.0 - since.0))) {
            return fail(op, error);
        }
        if gives_way(op, facts) {
            return fail(op, format!("it gave way to an allocation that needs {} on another node", op.volume));
        }
        // The operation's mount would keep a replacement from getting the volume on another node. `Cleanup` reports a failure.
        if op.phase == Phase::Resume && worked_on(op).is_csi() && !self.has_released {
            self.has_released = !matches!(response, None | Some(Response::Running));
            if !self.has_released {
                return Action::Call(Step::Finish);
            }
        }
        if let Some(reason) = other_operation(op, facts).filter(|_| response.is_none()) {
            // The phase's timeouts start after the wait.
            self.phase = None;
            return Action::Wait(reason.to_owned());
        }
        if op.phase == Phase::Resume {
            return self.resume(op, facts, Nanos(now.0 - since.0), now);
        }
        if self.settled_for(facts.replicas.as_ref(), now).is_none()
            && let Some(replica) = &facts.replicas
        {
            let reason = if let Resumption::Down { reason, .. } = replica { reason } else { "one has not stayed up yet" };
            return match Nanos(now.0 - since.0) < REPLICA_TIMEOUT {
                true => Action::Wait(format!("{OTHER_REPLICA}: {reason}")),
                false => fail(op, format!("no further allocation of the group is stopped, because {reason}")),
            };
        }
        if matches!(response, Some(Response::Running | Response::Done(_))) {
            self.silent_since = None;
        }
        let stall = stall_timeout(op, facts).filter(|timeout| now.0 - self.progress.1.0 >= timeout.0);
        match response {
            Some(Response::Running) if let Some(timeout) = stall => {
                fail(op, format!("it made no progress for {timeout}, while tasks were stopped"))
            }
            None | Some(Response::Running) => work(op, facts, Nanos(now.0 - since.0)),
            Some(Response::Done(results)) => finish(op, facts, results),
            Some(Response::Failed(error)) => {
                self.failures += 1;
                let retries = is_retried(op, self.failures, Nanos(now.0 - since.0));
                if retries { Action::Wait(format!("retrying: {error}")) } else { fail(op, error) }
            }
            Some(Response::Unreachable(error)) => {
                let (node, timeout) = (&worked_on(op).node_name, node_timeout(op));
                if now.0 - self.silent_since.get_or_insert(now).0 < timeout.0 {
                    return Action::Wait(format!("waiting for node {node}: {error}"));
                }
                fail(op, format!("node {node} did not respond for {timeout}: {error}"))
            }
        }
    }

    /// How long the tasks have been seen up, once that is [`SETTLE_TIME`].
    fn settled_for(&mut self, tasks: Option<&Resumption>, now: Nanos) -> Option<Nanos> {
        let seen = self.up.take();
        let Some(Resumption::Up(started)) = tasks else { return None };
        let since = seen.filter(|(earlier, _)| earlier == started).map_or(now, |(_, since)| since);
        self.up = Some((*started, since));
        Some(Nanos(now.0 - since.0)).filter(|up_for| *up_for >= SETTLE_TIME)
    }

    /// Waits until the allocations that were stopped, or that lacked the restored data, stay up.
    fn resume(&mut self, op: &DataOperation, facts: &Facts, elapsed: Nanos, now: Nanos) -> Action {
        let up_for = self.settled_for(facts.resumption.as_ref(), now);
        match (&facts.resumption, &facts.obstacle) {
            (Some(Resumption::Down { timeout, reason }), _) if elapsed >= *timeout => fail(op, reason.clone()),
            (Some(_), _) if up_for.is_none() => Action::Wait(RESUMING.to_owned()),
            (_, Some(obstacle)) if elapsed < obstacle.timeout => Action::Wait(RESUMING.to_owned()),
            (_, obstacle) => propose(Advance {
                // The downtime of a job that was down before is unknown.
                up_for: up_for.filter(|_| !op.stopped.is_empty()),
                warning: obstacle.as_ref().map(|obstacle| obstacle.warning.clone()),
                ..change(op, next_phase(op))
            }),
        }
    }
}

/// How long the current phase may copy nothing, if tasks are down meanwhile. A repository that stops answering would otherwise keep them
/// down until restic gives up. Opening a large repository reports no progress, so the time of the whole first pass is always allowed.
fn stall_timeout(op: &DataOperation, facts: &Facts) -> Option<Nanos> {
    let first_pass = op.hold_time.since(op.start_time).min(RELEASE_STALL_TIMEOUT);
    match (op.phase, op.kind) {
        (Phase::Copy | Phase::FinalCopy, Kind::Backup) if facts.prolongs_stop => Some(RELEASE_STALL_TIMEOUT),
        (Phase::FinalCopy, Kind::Backup) if !op.stopped.is_empty() => Some(BACKUP_STALL_TIMEOUT.max(first_pass)),
        (Phase::FinalCopy, Kind::Move) if !op.stopped.is_empty() => Some(MOVE_STALL_TIMEOUT.max(first_pass)),
        _ => None,
    }
}

/// What a move does for the target's images. It waits for them only once its first copy is made.
fn fetch(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Option<Action> {
    match &facts.fetch {
        Fetch::Failed(reason) => Some(fail(op, reason.clone())),
        Fetch::Due(commands) => Some(Action::Fetch(commands.clone())),
        Fetch::Running if op.phase == Phase::Stop && elapsed < FETCH_TIMEOUT => Some(Action::Wait("fetching the images".to_owned())),
        Fetch::Running if op.phase == Phase::Stop => Some(fail(op, format!("the images were not fetched within {FETCH_TIMEOUT}"))),
        Fetch::Running | Fetch::Done => None,
    }
}

/// Why the current phase waits for another operation.
fn other_operation(op: &DataOperation, facts: &Facts) -> Option<&'static str> {
    if (facts.awaits_set && !is_aborted(op)) || facts.resumption == Some(Resumption::Held) {
        return Some(OTHER_VOLUMES);
    }
    facts.awaits_turn.then_some(OTHER_REPLICA)
}

/// A long backup of a CSI volume must not keep its job down, as after a drain. A scheduled one is retried.
fn gives_way(op: &DataOperation, facts: &Facts) -> bool {
    facts.blocks_csi_volume && op.kind == Kind::Backup && matches!(op.phase, Phase::Verify | Phase::Copy | Phase::Dump)
}

fn is_aborted(op: &DataOperation) -> bool {
    !op.is_committed && (op.is_cancel_requested || !op.error.is_empty())
}

fn is_holding(op: &DataOperation) -> bool {
    !op.hold_time.is_never() && op.release_time.is_never()
}

/// Whether an in-place restore may have changed the volume. A load inside a CSI volume holds it too, but writes only beside its content.
fn may_have_swapped(op: &DataOperation) -> bool {
    let failed_to_load = op.scratch.is_some() && op.failed_phase == Some(Phase::Load);
    op.is_in_place() && !op.hold_time.is_never() && !failed_to_load
}

/// Whether a failed step is repeated. After a reboot, a node responds before its CSI plugin does, and undoing a restore needs that.
fn is_retried(op: &DataOperation, failures: u32, elapsed: Nanos) -> bool {
    let awaits_plugin =
        op.phase == Phase::Undo && op.is_in_place() && worked_on(op).is_csi() && elapsed < node_timeout(op).min(NODE_TIMEOUT);
    awaits_plugin || (matches!(op.phase, Phase::Undo | Phase::Cleanup) && failures < CLEANUP_ATTEMPTS)
}

fn node_timeout(op: &DataOperation) -> Nanos {
    if op.is_committed || may_have_swapped(op) {
        NODE_TIMEOUT_AFTER_SWAP
    } else if is_holding(op) {
        NODE_TIMEOUT_WHILE_HELD
    } else {
        NODE_TIMEOUT
    }
}

/// The error if a node's absence ends the current phase at once.
fn lost_node(op: &DataOperation, facts: &Facts) -> Option<String> {
    if facts.worker == Presence::Gone {
        return Some(format!("node {} was removed from the cluster", worked_on(op).node_name));
    }
    // The allocations of a node that is down count as ended, although their tasks may still write.
    let needs_stopped_tasks = is_holding(op) && matches!(op.phase, Phase::Stop | Phase::FinalCopy | Phase::Swap | Phase::Commit);
    let uses_source = op.kind != Kind::Restore || op.is_in_place();
    (needs_stopped_tasks && uses_source && facts.source != Presence::Ready)
        .then(|| format!("node {} went down, so its tasks may not have stopped", op.volume.node_name))
}

/// The error if a move would leave an allocation's volumes on two nodes.
fn lost_companion(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Option<String> {
    let is_overdue = is_holding(op) || (op.phase == Phase::Stop && elapsed >= COMPANION_TIMEOUT);
    match &facts.companion {
        _ if is_aborted(op) => None,
        Companion::Failed(other) => Some(format!("{other} must move with it, but its move did not succeed")),
        Companion::NotStarted(other) if is_overdue => Some(format!("{other} must move with it; move both volumes together")),
        _ => None,
    }
}

fn change(op: &DataOperation, to: Phase) -> Advance {
    Advance { id: op.id.clone(), from: op.phase, to, ..Advance::default() }
}

fn propose(advance: Advance) -> Action {
    Action::Advance(Box::new(advance))
}

/// The work of the current phase, which began `elapsed` ago.
fn work(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Action {
    if let Some(action) = fetch(op, facts, elapsed) {
        return action;
    }
    let lacks_target = op.creates_target && worked_on(op).id.is_empty();
    match (op.phase, op.kind) {
        (Phase::Prepare, _) if facts.awaits_migration => Action::Wait("waiting for a migration".to_owned()),
        (Phase::Prepare, _) if facts.is_queued => Action::Wait(format!("waiting for other {}s", op.kind)),
        (Phase::Prepare, _) if lacks_target => Action::CreateTarget,
        (Phase::Prepare, Kind::Move) => propose(change(op, Phase::Copy)),
        (Phase::Prepare | Phase::Before | Phase::After, _) if op.is_follower() => finish(op, facts, Results::default()),
        (Phase::Prepare, _) => Action::OpenRepository,
        (Phase::Verify, Kind::Backup) => Action::Call(Step::Inspect(facts.inspection.dumps.clone())),
        (Phase::Before | Phase::After, _) => command(op, facts, elapsed),
        (Phase::Snapshot, _) => Action::Call(Step::Snapshot),
        (Phase::Dump, _) => dump(op, facts, elapsed),
        (Phase::Copy, Kind::Backup) => Action::Call(Step::Backup { is_preliminary: op.consistency == Consistency::Stop }),
        (Phase::Copy, Kind::Restore | Kind::Drill) => Action::Call(Step::Restore),
        (Phase::Load, _) => in_scratch(op, facts, elapsed, Step::Load),
        (Phase::Shutdown, _) => end_scratch(op, facts, elapsed).unwrap_or_else(|| finish(op, facts, Results::default())),
        (Phase::Copy, Kind::Move) => Action::Call(Step::CopyLive),
        (Phase::Stop, _) => stop(op, facts, elapsed),
        (Phase::FinalCopy, Kind::Backup) => Action::Call(Step::Backup { is_preliminary: false }),
        (Phase::FinalCopy, _) => Action::Call(Step::CopyFinal),
        (Phase::Swap, _) => Action::Call(Step::Swap),
        (Phase::Commit, _) if facts.companion != Companion::Verified => Action::Wait(OTHER_VOLUMES.to_owned()),
        (Phase::Commit, _) => propose(Advance { action: HoldAction::Commit, ..change(op, next_phase(op)) }),
        (Phase::Undo, _) => end_scratch(op, facts, elapsed).unwrap_or(Action::Call(Step::Undo)),
        (Phase::Cleanup, _) if op.creates_target && !op.is_committed => Action::DeleteTarget,
        (Phase::Cleanup, _) => Action::Call(Step::Finish),
        (phase, _) => abort(op, Some(format!("this server does not know the phase {phase}"))),
    }
}

fn dump(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Action {
    match &facts.command_alloc {
        _ if facts.meets_migration => fail(op, "a migration is changing the database: wait for its end".to_owned()),
        Some(alloc) if op.scratch.is_some() => in_scratch(op, facts, elapsed, |tools| Step::RemoteDump { tools, database: alloc.clone() }),
        Some(alloc) => Action::Call(Step::Dump(alloc.clone())),
        None if !facts.users.is_empty() && elapsed < TASK_TIMEOUT => Action::Wait("waiting for the database's task to run".to_owned()),
        None => fail(op, "a dump needs a running task; to save the files, add -consistency stop".to_owned()),
    }
}

/// Starts the scratch task, and runs a step in it.
fn in_scratch(op: &DataOperation, facts: &Facts, elapsed: Nanos, step: impl FnOnce(AllocId) -> Step) -> Action {
    let wait = |timeout, error| if elapsed < timeout { Action::Wait("starting a scratch task".to_owned()) } else { fail(op, error) };
    match &facts.scratch {
        _ if facts.is_in_the_way && op.warning.is_empty() => {
            propose(Advance { warning: Some("the drill gives way to a job that lacks capacity".to_owned()), ..change(op, op.phase) })
        }
        _ if facts.is_in_the_way => Action::Cancel,
        ScratchState::Absent => Action::StartScratch,
        ScratchState::Unplaced => {
            let advice = "it must not be draining, and needs room for a copy of the task; a stopped job makes room";
            wait(PLACEMENT_TIMEOUT, format!("node {} cannot take the scratch task: {advice}", worked_on(op).node_name))
        }
        ScratchState::Starting => wait(SCRATCH_TIMEOUT, format!("the scratch task did not start within {SCRATCH_TIMEOUT}")),
        ScratchState::Running(alloc) => Action::Call(step(alloc.clone())),
        ScratchState::Ended(reason) => fail(op, format!("the scratch task has ended: {reason}")),
        ScratchState::Stopping | ScratchState::Stopped | ScratchState::Lost => fail(op, "the scratch task was stopped".to_owned()),
    }
}

/// What is left to do until no scratch task uses the staging directory.
fn end_scratch(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Option<Action> {
    match facts.scratch {
        ScratchState::Absent | ScratchState::Stopped => None,
        ScratchState::Stopping if elapsed < SCRATCH_TIMEOUT => Some(Action::Wait("stopping the scratch task".to_owned())),
        ScratchState::Stopping | ScratchState::Lost => {
            (op.phase != Phase::Undo).then(|| fail(op, "the scratch task was not seen to stop".to_owned()))
        }
        _ => Some(Action::StopScratch),
    }
}

/// Runs `before` or `after`, once a task can take it.
fn command(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Action {
    let is_before = op.phase == Phase::Before;
    let policy = op.policy.as_ref().filter(|policy| if is_before { !policy.before.is_empty() } else { !policy.after.is_empty() });
    let Some(policy) = policy else { return finish(op, facts, Results::default()) };
    let was_stopped = !op.hold_time.is_never() && !op.alloc_id.is_empty();
    match facts.command_alloc.clone() {
        Some(alloc) => Action::Call(if is_before { Step::Before(alloc) } else { Step::After(alloc) }),
        // Nothing writes to the volume, so it needs no command to be consistent.
        None if facts.users.is_empty() && !was_stopped => {
            let warning = format!("the {} command was skipped, because no allocation is running", op.phase);
            finish(op, facts, Results { warning, ..Results::default() })
        }
        None if elapsed < TASK_TIMEOUT => Action::Wait(format!("waiting for task {:?} to run", policy.task)),
        None => fail(op, format!("the {} command did not run: task {:?} did not start within {TASK_TIMEOUT}", op.phase, policy.task)),
    }
}

/// Holds the volume and waits for its users to end.
fn stop(op: &DataOperation, facts: &Facts, elapsed: Nanos) -> Action {
    if op.hold_time.is_never() {
        let node = &op.volume.node_name;
        return match facts.source {
            _ if facts.awaits_sibling || facts.companion >= Companion::Copying => Action::Wait(OTHER_VOLUMES.to_owned()),
            _ if let Some(batch) = &facts.inspection.batch => match elapsed < BATCH_TIMEOUT {
                true => Action::Wait(format!("waiting for {batch} to end")),
                false => fail(
                    op,
                    format!("its database can only be saved with its tasks stopped, and {batch} did not end within {BATCH_TIMEOUT}"),
                ),
            },
            Presence::Down | Presence::Gone if op.kind != Kind::Restore || op.is_in_place() => {
                if elapsed < NODE_TIMEOUT {
                    Action::Wait(format!("waiting for node {node}"))
                } else {
                    fail(op, format!("node {node} is down"))
                }
            }
            _ => propose(Advance { action: HoldAction::Hold, ..change(op, Phase::Stop) }),
        };
    }
    if facts.users.is_empty() && op.scratch.is_some() {
        return propose(change(op, Phase::Load));
    }
    if facts.users.is_empty() {
        return propose(change(op, if op.kind == Kind::Restore { Phase::Swap } else { Phase::FinalCopy }));
    }
    let (users, timeout) = (facts.users.join(", "), facts.stop_duration.saturating_add(TASK_TIMEOUT));
    if elapsed < timeout {
        Action::Wait(format!("waiting for {users} to stop"))
    } else {
        fail(op, format!("{users} did not stop within {timeout}"))
    }
}

/// The change that follows the success of the current phase.
fn finish(op: &DataOperation, facts: &Facts, results: Results) -> Action {
    let mut advance = Advance { warning: Some(results.warning).filter(|w| !w.is_empty()), ..change(op, next_phase(op)) };
    match (op.phase, op.kind) {
        (Phase::Prepare, _) if !results.volume.is_empty() => (advance.to, advance.target_id) = (Phase::Prepare, Some(results.volume)),
        (Phase::Prepare, Kind::Backup) => {
            advance.alloc_id.clone_from(&facts.command_alloc);
            if facts.inspection.is_due {
                advance.to = Phase::Verify;
            }
        }
        (Phase::Verify, Kind::Backup) if results.has_database => {
            match facts.inspection.dumps.iter().find(|dump| Some(dump.preset) == results.preset) {
                Some(dump) => (advance.policy, advance.alloc_id) = (Some(Box::new(dump.policy.clone())), Some(dump.alloc.clone())),
                None if facts.inspection.is_shared => {
                    let advice = "give its job a backup block with database, or use a management token and -consistency stop";
                    return fail(op, format!("it has a database in use, and a stop would reach another namespace's tasks: {advice}"));
                }
                None => advance.stops_for_database = true,
            }
        }
        (Phase::Before, Kind::Backup) if is_live_copy(op) && facts.inspection.set_stops => advance.stops_for_database = true,
        (Phase::Copy, Kind::Backup) if op.consistency == Consistency::Stop => advance.transferred_bytes = Some(results.bytes_added),
        (Phase::Copy | Phase::Dump | Phase::FinalCopy, Kind::Backup) => {
            advance.transferred_bytes = Some(op.transferred_bytes.saturating_add(results.bytes_added));
            (advance.snapshot_id, advance.bytes) = (Some(results.snapshot), Some(results.bytes));
        }
        (Phase::Copy | Phase::FinalCopy | Phase::Swap, _) => {
            advance.bytes = Some(results.bytes).filter(|bytes| *bytes > 0);
            advance.transferred_bytes = Some(op.transferred_bytes.saturating_add(results.bytes_added));
        }
        // Only a cluster that knows histories can store the time.
        (Phase::Load, _) if op.archive.as_ref().is_some_and(|point| point.history.is_some()) => advance.reached = results.reached,
        _ => {}
    }
    // Running tasks could reach the staging directory.
    if results.is_staged_inside && op.is_in_place() {
        advance.to = Phase::Stop;
        advance.keeps_nothing = op.replaced.is_some();
    }
    let awaits_companion = (op.phase, op.kind) == (Phase::FinalCopy, Kind::Move) && facts.companion != Companion::Verified;
    if awaits_companion || (op.phase == Phase::Swap && op.set.is_some()) {
        return propose(Advance { to: Phase::Commit, ..advance });
    }
    if op.phase == Phase::Swap && facts.starts_users {
        advance.to = Phase::Resume;
    }
    advance.action = match (op.phase, op.kind) {
        (Phase::FinalCopy, Kind::Move) | (Phase::Swap, _) => HoldAction::Commit,
        (Phase::FinalCopy | Phase::Undo, _) if is_holding(op) => HoldAction::Lift,
        _ => HoldAction::None,
    };
    propose(advance)
}

fn next_phase(op: &DataOperation) -> Phase {
    let uses_snapshot = op.consistency == Consistency::Snapshot;
    match (op.kind, op.phase) {
        (_, Phase::FinalCopy | Phase::Swap | Phase::Commit) if !op.stopped.is_empty() || op.set.is_some() => Phase::Resume,
        (Kind::Backup, Phase::Prepare | Phase::Verify) => Phase::Before,
        (Kind::Backup, Phase::Before) if !op.dump.is_empty() => Phase::Dump,
        (Kind::Backup, Phase::Before) if uses_snapshot => Phase::Snapshot,
        (Kind::Backup, Phase::After) if uses_snapshot && !is_aborted(op) => Phase::Copy,
        (Kind::Backup, Phase::Copy) if uses_snapshot => Phase::Cleanup,
        (Kind::Backup, Phase::Copy) if op.consistency == Consistency::Stop => Phase::Stop,
        (Kind::Backup, Phase::Dump) if op.scratch.is_some() => Phase::Shutdown,
        (Kind::Backup, Phase::Snapshot | Phase::Copy | Phase::Dump | Phase::Shutdown | Phase::FinalCopy | Phase::Resume | Phase::Undo) => {
            Phase::After
        }
        (_, Phase::Prepare | Phase::Before) => Phase::Copy,
        (_, Phase::Copy) if op.scratch.is_some() => Phase::Load,
        (_, Phase::Load) => Phase::Shutdown,
        (Kind::Drill, Phase::Copy | Phase::Shutdown) => Phase::Cleanup,
        (_, Phase::Copy | Phase::Shutdown) if op.takes_over || op.is_in_place() => Phase::Stop,
        (_, Phase::Copy | Phase::Shutdown) => Phase::Swap,
        (_, Phase::Undo) if !op.creates_target => Phase::Done,
        (_, Phase::Cleanup) => Phase::Done,
        _ => Phase::Cleanup,
    }
}

/// The change that follows the failure of the current phase.
fn fail(op: &DataOperation, error: String) -> Action {
    let warn = |to, action, warning| propose(Advance { action, warning: Some(warning), ..change(op, to) });
    match (op.phase, op.kind) {
        // No task runs that could take the `after` command.
        (Phase::Resume, _) => propose(Advance { outage: Some(error), ..change(op, Phase::Cleanup) }),
        // A task that was restarted has no lock left that `after` could release.
        (Phase::After, _) if is_aborted(op) || op.consistency == Consistency::Stop => warn(Phase::Cleanup, HoldAction::None, error),
        (Phase::Undo, Kind::Backup) => {
            let action = if is_holding(op) { HoldAction::Lift } else { HoldAction::None };
            propose(Advance { action, ..change(op, Phase::After) })
        }
        (Phase::Undo, _) if op.creates_target => propose(change(op, Phase::Cleanup)),
        (Phase::Undo | Phase::Cleanup, _) => {
            let is_intact = matches!(op.kind, Kind::Backup | Kind::Drill) || op.is_committed || (op.is_in_place() && !may_have_swapped(op));
            let action = if op.is_in_place() && !op.is_committed && is_holding(op) { HoldAction::Lift } else { HoldAction::None };
            match is_intact {
                true => warn(Phase::Done, action, format!("temporary data may remain beside {}: {error}", worked_on(op))),
                false => warn(Phase::Done, HoldAction::AbandonTarget, format!("{} is incomplete and stays held: {error}", worked_on(op))),
            }
        }
        (Phase::Load, _) => {
            let hint = super::scratch::key(op).map(|job| format!("; see floe logs -namespace {} {}", job.namespace, job.id));
            abort(op, Some(error + &hint.unwrap_or_default()))
        }
        _ => abort(op, Some(error)),
    }
}

/// Starts to undo the operation.
fn abort(op: &DataOperation, error: Option<String>) -> Action {
    let to = match (op.kind, op.phase) {
        (_, Phase::Prepare) if op.creates_target => Phase::Cleanup,
        (_, Phase::Prepare) => Phase::Done,
        (Kind::Backup, Phase::Verify | Phase::After) => Phase::Cleanup,
        (Kind::Backup, Phase::Copy) if op.consistency == Consistency::Snapshot => Phase::Cleanup,
        _ => Phase::Undo,
    };
    // A source that the undo does not touch is released first, so that its tasks do not wait for the target's node.
    let action = if op.takes_over && !op.is_in_place() && is_holding(op) { HoldAction::Lift } else { HoldAction::None };
    propose(Advance { action, error, ..change(op, to) })
}
