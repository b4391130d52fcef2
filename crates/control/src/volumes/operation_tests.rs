//! Transcripts of operations: each line is an action, or a phase with its effect on holds.
#![allow(clippy::unwrap_used)]

use super::{
    facts::{Companion, Facts, MAX_COPIES, MAX_SFTP_CONNECTIONS, Presence, Resumption, awaits_set, is_queued},
    fetch::Fetch,
    inspection::{Inspection, PossibleDump},
    operation::{Action, Response, Results, Run, Step},
    scratch::ScratchState,
};
use floe_model::{
    Nanos, Timestamp,
    backup_policy::{BackupPolicy, Consistency, Database},
    volume_operation::{DataOperation, OperationKind, OperationPhase as Phase, VolumeKind, VolumeRef, VolumeSet},
};
use floe_state::volume_operations::{Advance, HoldAction};

fn volume(node: &str) -> VolumeRef {
    VolumeRef { name: "data".to_owned(), node_id: node.into(), node_name: node.to_owned(), ..VolumeRef::default() }
}

fn backup(consistency: Consistency) -> DataOperation {
    let policy = BackupPolicy { before: vec!["lock".to_owned()], after: vec!["unlock".to_owned()], ..BackupPolicy::default() };
    DataOperation { volume: volume("a"), policy: Some(policy), consistency, ..DataOperation::default() }
}

fn transfer(kind: OperationKind, to: &str) -> DataOperation {
    DataOperation { kind, volume: volume("a"), target: Some(volume(to)), takes_over: to != "a", ..DataOperation::default() }
}

fn new_volume_move() -> DataOperation {
    DataOperation { creates_target: true, ..transfer(OperationKind::Move, "b") }
}

fn apply(op: &mut DataOperation, advance: Advance) {
    assert_eq!(advance.from, op.phase);
    op.failed_phase = op.failed_phase.or(advance.error.as_ref().map(|_| op.phase));
    op.phase = advance.to;
    match advance.action {
        HoldAction::Hold => op.hold_time = Timestamp(1),
        HoldAction::Lift => op.release_time = Timestamp(2),
        HoldAction::Commit => (op.is_committed, op.release_time) = (true, Timestamp(2)),
        HoldAction::None | HoldAction::AbandonTarget => {}
    }
    if advance.stops_for_database {
        op.consistency = Consistency::Stop;
    }
    op.dump += advance.policy.and_then(|policy| policy.dump_kind()).unwrap_or_default();
    op.outage += &advance.outage.unwrap_or_default();
    op.error += &advance.error.unwrap_or_default();
    op.warning += &advance.warning.unwrap_or_default();
    op.snapshot_id += &advance.snapshot_id.unwrap_or_default();
    op.alloc_id = advance.alloc_id.unwrap_or(op.alloc_id.clone());
    if let Some(id) = advance.target_id {
        op.target.as_mut().unwrap().id = id;
    }
}

/// Runs an operation to its end, a second per step. `inject` may change the row and the facts, or replace the next action's success.
fn run(mut op: DataOperation, mut inject: impl FnMut(&mut DataOperation, &mut Facts) -> Option<Response>) -> (String, DataOperation) {
    let (mut run, mut response, mut lines) = (Run::default(), None, Vec::new());
    for second in 0..5_000 {
        let is_stopped = !op.hold_time.is_never() && op.release_time.is_never();
        let running = (!is_stopped).then_some("db");
        let mut facts =
            Facts { users: running.map(str::to_owned).into_iter().collect(), command_alloc: running.map(Into::into), ..Facts::default() };
        let injected = inject(&mut op, &mut facts);
        let (line, results) = match run.step(&op, &facts, response.take(), Nanos::from_secs(second)) {
            action @ (Action::StartScratch | Action::StopScratch | Action::Cancel) => (format!("{action:?}"), Results::default()),
            Action::Advance(advance) => {
                lines.extend((advance.action != HoldAction::None).then(|| format!("[{:?}]", advance.action)));
                apply(&mut op, *advance);
                if op.phase == Phase::Done {
                    lines.dedup();
                    return (lines.join(" "), op);
                }
                continue;
            }
            Action::Wait(_) => continue,
            Action::Fetch(_) => ("fetch".to_owned(), Results::default()),
            Action::CreateTarget => ("create".to_owned(), Results { volume: "new".into(), ..Results::default() }),
            Action::DeleteTarget => ("delete".to_owned(), Results::default()),
            Action::OpenRepository => ("open".to_owned(), Results::default()),
            Action::Call(Step::Backup { is_preliminary }) => {
                let name = if is_preliminary { "preliminary" } else { "backup" };
                (name.to_owned(), Results { snapshot: name.to_owned(), ..Results::default() })
            }
            Action::Call(Step::Inspect(_)) => ("inspect".to_owned(), Results::default()),
            Action::Call(step) => (format!("{step:?}").to_lowercase().replace("(\"db\")", ""), Results::default()),
        };
        lines.push(line);
        response = Some(injected.unwrap_or(Response::Done(results)));
    }
    unreachable!("the operation did not end: {op:?}")
}

fn failing(op: DataOperation, phase: Phase) -> (String, DataOperation) {
    run(op, |op, _| (op.phase == phase).then(|| Response::Failed("disk full".to_owned())))
}

fn silent_from(op: DataOperation, phase: Phase) -> (String, DataOperation) {
    let mut is_silent = false;
    run(op, |op, _| {
        is_silent |= op.phase == phase;
        is_silent.then(|| Response::Unreachable("connection refused".to_owned()))
    })
}

#[test]
fn successful_operations() {
    let separate = DataOperation { takes_over: false, ..transfer(OperationKind::Restore, "b") };
    for (op, expected) in [
        (backup(Consistency::Live), "open before backup after finish"),
        (backup(Consistency::Stop), "open before preliminary [Hold] backup [Lift] after finish"),
        (backup(Consistency::Snapshot), "open before snapshot after backup finish"),
        (transfer(OperationKind::Restore, "a"), "open restore [Hold] swap [Commit] finish"),
        (separate, "open restore swap [Commit] finish"),
        (new_volume_move(), "create copylive [Hold] copyfinal [Commit] finish"),
    ] {
        let (transcript, op) = run(op, |_, _| None);
        assert_eq!((transcript.as_str(), op.error.as_str(), op.warning.as_str()), (expected, "", ""));
        assert_eq!(op.snapshot_id, if op.kind == OperationKind::Backup { "backup" } else { "" });
    }
}

#[test]
fn a_csi_volume_is_released_before_its_job_is_awaited_and_when_its_job_needs_it_elsewhere() {
    let csi = VolumeRef { kind: VolumeKind::Csi, ..volume("a") };
    let restore = DataOperation { volume: csi.clone(), target: Some(csi.clone()), ..transfer(OperationKind::Restore, "a") };
    let mut resume_steps = 0;
    let (transcript, _) = run(restore, |op, facts| {
        facts.starts_users = true;
        resume_steps += u32::from(op.phase == Phase::Resume);
        (op.phase == Phase::Resume).then(|| Response::Failed("the plugin is down".to_owned()))
    });
    assert_eq!((transcript.as_str(), resume_steps), ("open restore [Hold] swap [Commit] finish", 2));
    let (transcript, op) = run(DataOperation { volume: csi, ..backup(Consistency::Live) }, |_, facts| {
        facts.blocks_csi_volume = true;
        None
    });
    assert!(transcript == "open before undo after finish" && op.error.contains("gave way"), "{transcript}");
}

#[test]
fn a_failure_undoes_the_work_and_runs_after_once() {
    for (op, phase, expected) in [
        (backup(Consistency::Live), Phase::Prepare, "open"),
        (backup(Consistency::Live), Phase::Before, "open before undo after finish"),
        (backup(Consistency::Live), Phase::After, "open before backup after finish"),
        (backup(Consistency::Stop), Phase::FinalCopy, "open before preliminary [Hold] backup undo [Lift] after finish"),
        (backup(Consistency::Snapshot), Phase::Snapshot, "open before snapshot undo after finish"),
        (backup(Consistency::Snapshot), Phase::Copy, "open before snapshot after backup finish"),
        (transfer(OperationKind::Restore, "a"), Phase::Swap, "open restore [Hold] swap undo [Lift]"),
        (new_volume_move(), Phase::Prepare, "create delete"),
        (new_volume_move(), Phase::FinalCopy, "create copylive [Hold] copyfinal [Lift] undo delete"),
    ] {
        let (transcript, op) = failing(op, phase);
        assert_eq!((transcript.as_str(), op.error.as_str()), (expected, "disk full"), "{phase}");
    }
}

#[test]
fn a_cancel_in_any_phase_lifts_the_hold_or_comes_too_late() {
    let operations = [backup(Consistency::Stop), backup(Consistency::Snapshot), transfer(OperationKind::Restore, "a"), new_volume_move()];
    for (op, phase) in operations.iter().flat_map(|op| Phase::ALL.iter().map(move |phase| (op, *phase))) {
        let (transcript, op) = run(op.clone(), |op, _| {
            op.is_cancel_requested |= op.phase == phase && !op.is_committed;
            None
        });
        assert!(!(op.is_cancel_requested && op.is_committed), "{transcript}");
        assert_eq!(op.hold_time.is_never(), op.release_time.is_never(), "{transcript}");
        assert!(!transcript.contains("before") || transcript.matches("after").count() == 1, "{transcript}");
        assert!(!(op.is_committed && transcript.contains("undo")), "{transcript}");
    }
}

#[test]
fn a_silent_node_leaves_one_writable_copy() {
    let (transcript, op) = silent_from(transfer(OperationKind::Move, "b"), Phase::FinalCopy);
    assert_eq!(transcript, "copylive [Hold] copyfinal [Lift] undo [AbandonTarget]");
    assert_eq!(op.error, "node b did not respond for 30s: connection refused");
    assert_eq!(silent_from(transfer(OperationKind::Restore, "a"), Phase::Copy).0, "open restore undo");
    assert_eq!(silent_from(transfer(OperationKind::Restore, "a"), Phase::Swap).0, "open restore [Hold] swap undo [AbandonTarget]");
    let (transcript, op) = silent_from(new_volume_move(), Phase::Cleanup);
    assert!(transcript.ends_with("[Commit] finish") && op.error.is_empty() && op.warning.contains("may remain"), "{transcript} {op:?}");
}

/// The load of a dump inside a CSI volume, whose node has rebooted. Its first `failures` attempts to clean up fail.
fn rebooted_during_a_load(mut failures: u32) -> (String, DataOperation) {
    let csi = VolumeRef { kind: VolumeKind::Csi, ..volume("a") };
    let restore = DataOperation { volume: csi.clone(), target: Some(csi), ..transfer(OperationKind::Restore, "a") };
    let loading = DataOperation { scratch: Some(Default::default()), phase: Phase::Load, hold_time: Timestamp(1), ..restore };
    run(loading, |op, facts| {
        facts.scratch = if op.phase == Phase::Load { ScratchState::Ended("killed".to_owned()) } else { ScratchState::Absent };
        failures = failures.saturating_sub(1);
        (failures > 0).then(|| Response::Failed("the plugin is not running".to_owned()))
    })
}

#[test]
fn a_failed_load_gives_a_csi_volume_back_whether_or_not_its_plugin_returns() {
    for (failures, leaves_files) in [(20, false), (u32::MAX, true)] {
        let (transcript, op) = rebooted_during_a_load(failures);
        assert_eq!((transcript.as_str(), op.warning.contains("may remain")), ("undo [Lift]", leaves_files));
    }
}

#[test]
fn a_move_does_not_commit_unless_its_tasks_have_stopped() {
    let (transcript, op) = run(new_volume_move(), |_, facts| {
        facts.users = vec!["db.g[0]".to_owned()];
        None
    });
    assert_eq!((transcript.as_str(), op.error.as_str()), ("create copylive [Hold] [Lift] undo delete", "db.g[0] did not stop within 2m0s"));
    let (transcript, op) = run(new_volume_move(), |op, facts| {
        facts.source = if op.hold_time.is_never() { Presence::Ready } else { Presence::Down };
        None
    });
    assert_eq!(transcript, "create copylive [Hold] [Lift] undo delete");
    assert!(op.error.contains("node a went down"), "{op:?}");
}

#[test]
fn a_move_commits_only_with_its_companions() {
    let undone = "create copylive [Hold] copyfinal [Lift] undo delete";
    for (last, expected, error) in [
        (Companion::Verified, "create copylive [Hold] copyfinal [Commit] finish", ""),
        (Companion::Failed("wal".to_owned()), undone, "wal must move with it, but its move did not succeed"),
    ] {
        let mut waits = 0;
        let (transcript, op) = run(new_volume_move(), |op, facts| {
            waits += u32::from(op.phase == Phase::Commit);
            facts.companion = if waits < 5 { Companion::Finishing } else { last.clone() };
            None
        });
        assert_eq!((transcript.as_str(), op.error.as_str(), waits), (expected, error, 5));
    }
    let (transcript, op) = run(new_volume_move(), |_, facts| {
        facts.companion = Companion::NotStarted("wal".to_owned());
        None
    });
    assert_eq!(
        (transcript.as_str(), op.error.as_str()),
        ("create copylive undo delete", "wal must move with it; move both volumes together")
    );
}

#[test]
fn commands_are_skipped_while_nothing_runs() {
    let (transcript, op) = run(backup(Consistency::Live), |_, facts| {
        *facts = Facts::default();
        None
    });
    assert_eq!(transcript, "open backup finish");
    assert!(op.warning.contains("the before command was skipped"), "{op:?}");
}

#[test]
fn slots_are_limited_per_node_kind_and_cluster() {
    let queued = |nodes: Vec<String>| {
        let numbered = (0..).zip(nodes);
        let mut all: Vec<_> = numbered
            .map(|(n, node)| DataOperation { id: n.to_string(), create_index: n, volume: volume(&node), ..DataOperation::default() })
            .collect();
        all.push(DataOperation { id: "restore".to_owned(), create_index: 99, ..transfer(OperationKind::Restore, "a") });
        all.iter().filter(|op| is_queued(op, all.iter(), usize::MAX)).map(|op| op.id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(queued(["a", "a", "a", "b"].map(str::to_owned).into()), ["2"]);
    assert_eq!(queued((0..=MAX_COPIES).map(|n| n.to_string()).collect()), [MAX_COPIES.to_string()]);
}

/// The backups of `size` volumes of a node.
fn set_on(node: u64, size: u32) -> Vec<DataOperation> {
    let (set, volume) = (Some(VolumeSet { id: format!("{node}.0"), size }), volume(&node.to_string()));
    let first = DataOperation { set, volume, create_index: node, ..backup(Consistency::Stop) };
    (0..size).map(|n| DataOperation { id: format!("{node}.{n}"), ..first.clone() }).collect()
}

#[test]
fn backups_and_restores_share_the_connections_of_an_sftp_server() {
    let mut all: Vec<_> = (0..6).flat_map(|node| set_on(node, 2)).collect();
    let queued = |all: &[DataOperation]| {
        all.iter().filter(|op| is_queued(op, all.iter(), MAX_SFTP_CONNECTIONS)).map(|op| op.id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(queued(&all), ["4.0", "5.0"]);
    for kind in [OperationKind::Restore, OperationKind::Move] {
        all.push(DataOperation { id: kind.to_string(), create_index: 99, ..transfer(kind, "b") });
    }
    assert_eq!(queued(&all), ["3.0", "4.0", "5.0"]);
}

#[test]
fn a_set_moves_in_step_and_copies_two_volumes_at_a_time() {
    for (phases, expected) in [
        ([Phase::Prepare; 3], [false, true, true]),
        ([Phase::Before, Phase::Copy, Phase::Copy], [false, true, true]),
        ([Phase::Copy; 3], [false, false, true]),
        ([Phase::Stop, Phase::Copy, Phase::Copy], [true, false, false]),
        ([Phase::FinalCopy, Phase::FinalCopy, Phase::Stop], [true, true, false]),
        ([Phase::Cleanup, Phase::Cleanup, Phase::Done], [true, false, true]),
    ] {
        let set: Vec<_> = set_on(0, 3).into_iter().zip(phases).map(|(op, phase)| DataOperation { phase, ..op }).collect();
        let waits = set.iter().map(|op| awaits_set(op, &set.iter().filter(|other| other.id != op.id).collect::<Vec<_>>()));
        assert_eq!(waits.collect::<Vec<_>>(), expected, "{phases:?}");
    }
}

#[test]
fn a_task_that_keeps_exiting_has_not_resumed() {
    let mut polls = 0;
    let (transcript, op) = run(DataOperation { stopped: vec!["db".into()], ..transfer(OperationKind::Restore, "a") }, |_, facts| {
        polls += 1;
        let down = Resumption::Down { timeout: Nanos::from_mins(1), reason: "db is down".to_owned() };
        facts.resumption = Some(if polls % 10 == 0 { down } else { Resumption::Up(Timestamp(polls / 2)) });
        None
    });
    assert_eq!((transcript.as_str(), op.outage.as_str()), ("open restore [Hold] swap [Commit] finish", "db is down"));
}

#[test]
fn a_dump_fails_during_a_migration_and_a_drill_gives_way() {
    let next = |op: &DataOperation, facts| Run::default().step(op, &facts, None, Nanos::ZERO);
    let dump = DataOperation { phase: Phase::Dump, ..DataOperation::default() };
    let running = Facts { command_alloc: Some("db".into()), ..Facts::default() };
    assert_eq!(next(&dump, running.clone()), Action::Call(Step::Dump("db".into())));
    assert!(matches!(next(&dump, Facts { meets_migration: true, ..running }), Action::Advance(advance) if advance.to == Phase::Undo));

    let drill = DataOperation { kind: OperationKind::Drill, phase: Phase::Load, warning: "told".to_owned(), ..DataOperation::default() };
    assert_eq!(next(&drill, Facts::default()), Action::StartScratch);
    assert_eq!(next(&drill, Facts { is_in_the_way: true, ..Facts::default() }), Action::Cancel);
}

#[test]
fn a_move_stops_nothing_until_its_target_has_the_images() {
    let mut polls = 0;
    let (_, op) = run(transfer(OperationKind::Move, "b"), |op, facts| {
        polls += 1;
        assert!(polls > 50 || op.hold_time.is_never());
        facts.fetch = if polls <= 50 { Fetch::Running } else { Fetch::Done };
        None
    });
    assert!(op.is_committed);
    let (_, op) = run(transfer(OperationKind::Move, "b"), |op, facts| {
        facts.fetch = if op.phase == Phase::Stop { Fetch::Failed("no such image".to_owned()) } else { Fetch::Done };
        None
    });
    assert_eq!((op.error.as_str(), op.hold_time.is_never()), ("no such image", true));
}

#[test]
fn a_final_pass_ends_when_it_makes_no_progress() {
    let op = DataOperation { phase: Phase::FinalCopy, hold_time: Timestamp(1), stopped: vec!["db".into()], ..backup(Consistency::Stop) };
    // The seconds of the first pass, the last second with progress, and the second of the failure.
    for (first_pass, last_progress, expected) in [(0, 0, 30), (0, 100, 130), (200, 0, 200)] {
        let op = DataOperation { hold_time: Timestamp(1).plus(Nanos::from_secs(first_pass)), start_time: Timestamp(1), ..op.clone() };
        let mut run = Run::default();
        let end = (0..1_000).find(|second| {
            let now = Nanos::from_secs(*second);
            run.record_progress((second.min(&last_progress).unsigned_abs(), 0), now);
            matches!(run.step(&op, &Facts::default(), Some(Response::Running), now), Action::Advance(advance) if advance.to == Phase::Undo)
        });
        assert_eq!(end, Some(expected));
    }
}

#[test]
fn a_live_backup_of_a_database_in_use_becomes_a_dump_or_stops_the_tasks() {
    let policy = BackupPolicy { database: Some(Database::Sqlite), ..BackupPolicy::default() };
    let dumps = vec![PossibleDump { preset: Database::Sqlite, policy, alloc: "db".into(), probe: Vec::new() }];
    let due = Inspection { is_due: true, dumps, ..Inspection::default() };
    let stopping = "open inspect preliminary [Hold] backup [Lift] finish";
    for (inspection, has_database, preset, expected, error) in [
        (due.clone(), false, None, "open inspect backup finish", ""),
        (due.clone(), true, Some(Database::Sqlite), "open inspect dump finish", ""),
        (due.clone(), true, None, stopping, ""),
        (Inspection { set_stops: true, ..due.clone() }, false, None, stopping, ""),
        (Inspection { is_shared: true, ..due.clone() }, true, None, "open inspect finish", "another namespace"),
        (Inspection { batch: Some("import".to_owned()), ..due }, true, None, "open inspect preliminary undo finish", "import did not end"),
    ] {
        let (transcript, op) = run(DataOperation { policy: None, ..backup(Consistency::Live) }, |op, facts| {
            facts.inspection = inspection.clone();
            (op.phase == Phase::Verify).then(|| Response::Done(Results { has_database, preset, ..Results::default() }))
        });
        assert_eq!(transcript, expected);
        assert!(op.error.contains(error) && op.error.is_empty() == error.is_empty(), "{}", op.error);
    }
}
