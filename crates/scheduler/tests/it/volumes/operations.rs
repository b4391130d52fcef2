//! Backups, restores and moves of volumes: holds, commits and who may start them, with the real scheduler.

mod defaults;
mod properties;
mod recovery;
mod restores;
mod sets;

use super::{create_volume, placed, volume_job, volume_request, with_volume};
use crate::support::{World, constraint, key, node, service, with_new_env};
use floe_model::{
    AllocClientStatus, Job, JobType, Namespace, Nanos, Node, NodeStatus, Timestamp,
    backup_policy::{BackupPolicy, Consistency, DATABASES_ATTRIBUTE},
    data_volume::LOCAL_ATTRIBUTE,
    group::DisconnectStrategy,
    tenancy::NamespaceSpec,
    volume_operation::{DataOperation, HoldReason, OperationKind, OperationPhase, OperationStatus, VolumeKind, VolumeRef},
};
use floe_scheduler::volumes::check_target;
use floe_state::versions;
use floe_state::{
    Command, Outcome, State,
    drain::DrainChange,
    host_volumes::HostVolumeChange,
    known_volumes::VolumeQuery,
    tenancy::TenancyChange,
    volume_operations::{Advance, DataChange, HoldAction, MAX_FINISHED_OPERATIONS, MAX_MESSAGE_BYTES, MAX_RUNNING_OPERATIONS},
};

/// A node with the static volume `data`, which can run containers.
pub(crate) fn data_node(i: usize) -> Node {
    let mut node = with_volume(i, "data");
    let attributes = [&format!("{LOCAL_ATTRIBUTE}data"), "driver.docker", floe_model::container::requirements::EXTENDED_CONFIG];
    node.attributes.extend(attributes.map(|name| (name.to_owned(), "true".to_owned())));
    node
}

/// The static volume `data` on a node.
pub(crate) fn data(i: usize) -> VolumeRef {
    let Node { id: node_id, name: node_name, .. } = node(i);
    VolumeRef { namespace: "default".into(), name: "data".to_owned(), node_id, node_name, ..VolumeRef::default() }
}

fn named(i: usize) -> VolumeRef {
    VolumeRef { kind: VolumeKind::Named, ..data(i) }
}

/// The job `web`, which writes the host volume `data` and backs it up daily.
pub(crate) fn database() -> Job {
    let mut job = volume_job(1, false);
    job.task_groups[0].backup = Some(BackupPolicy::default());
    job
}

fn named_database() -> Job {
    let mut job = service(1);
    job.task_groups[0].backup = Some(BackupPolicy::default());
    let task = &mut job.task_groups[0].tasks[0];
    task.driver = "docker".to_owned();
    task.config.insert("mount".to_owned(), [("source", "data"), ("target", "/data")].into_iter().collect());
    job
}

/// Ends the allocations that were told to stop.
pub(crate) fn end_stopped(w: &mut World) {
    let stopping: Vec<_> = w.state.allocs().filter(|a| a.is_server_terminal() && a.holds_resources()).cloned().collect();
    stopping.iter().for_each(|alloc| w.report_alloc(alloc, AllocClientStatus::Complete, None));
}

/// Lets the scheduler and the clients catch up, and returns the nodes of the live allocations.
fn settle(w: &mut World) -> String {
    w.process_due_evals();
    end_stopped(w);
    w.process_blocked_evals();
    w.report_running("web", Some(true));
    w.state = State::decode(&w.state.encode()).unwrap();
    placed(w).into_iter().map(|(_, node)| node).collect::<Vec<_>>().join(" ")
}

/// The job runs on `n1`. Then `n2` joins, with a volume of the same name.
fn running(job: &Job) -> World {
    let mut w = World::default().upgraded();
    w.add_node(data_node(1));
    w.register(job);
    assert_eq!(settle(&mut w), "n1");
    w.advance_clock(3_600);
    w.add_node(data_node(2));
    w
}

pub(crate) fn change(w: &mut World, change: DataChange) -> Result<Outcome, String> {
    match w.run(Command::VolumeData(Box::new(change))) {
        Outcome::Refused(refusal) => Err(refusal.to_string()),
        outcome => Ok(outcome),
    }
}

fn start_as(w: &mut World, operation: DataOperation, is_privileged: bool) -> Result<String, String> {
    let Outcome::Id(id) = change(w, DataChange::Start { operation: Box::new(operation), is_privileged })? else { panic!("no ID") };
    Ok(id)
}

pub(crate) fn start(w: &mut World, operation: DataOperation) -> Result<String, String> {
    start_as(w, operation, false)
}

pub(crate) fn backup(volume: VolumeRef) -> DataOperation {
    DataOperation { volume, ..DataOperation::default() }
}

fn moving(volume: VolumeRef, target: VolumeRef) -> DataOperation {
    DataOperation { kind: OperationKind::Move, volume, target: Some(target), ..DataOperation::default() }
}

fn restore(volume: VolumeRef, target: VolumeRef) -> DataOperation {
    DataOperation { kind: OperationKind::Restore, takes_over: true, ..moving(volume, target) }
}

pub(crate) fn advance(w: &mut World, id: &str, advance: Advance) -> Result<(), String> {
    let from = w.state.data_operation(id).unwrap().phase;
    change(w, DataChange::Advance(Advance { id: id.to_owned(), from, ..advance })).map(drop)
}

pub(crate) fn act(w: &mut World, id: &str, action: HoldAction) -> Result<(), String> {
    advance(w, id, Advance { to: OperationPhase::Stop, action, ..Advance::default() })
}

/// Ends an operation with an error, or else with a snapshot.
pub(crate) fn finish(w: &mut World, id: &str, error: Option<&str>) -> OperationStatus {
    let (snapshot_id, error) = (error.is_none().then(|| "abc".to_owned()), error.map(str::to_owned));
    advance(w, id, Advance { to: OperationPhase::Done, snapshot_id, error, ..Advance::default() }).unwrap();
    w.state.data_operation(id).unwrap().status
}

/// Takes a started restore or move to its end.
fn complete(w: &mut World, id: &str) {
    act(w, id, HoldAction::Hold).unwrap();
    settle(w);
    act(w, id, HoldAction::Commit).unwrap();
    assert_eq!(finish(w, id, None), OperationStatus::Complete);
}

fn run_to_end(w: &mut World, operation: DataOperation) {
    let id = start(w, operation).unwrap();
    complete(w, &id);
}

fn hold(w: &World, volume: &VolumeRef) -> Option<HoldReason> {
    w.state.volume_hold(&volume.key()).map(|hold| hold.reason)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, String>, part: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(part), "{error}");
}

#[test]
fn a_job_without_backups_keeps_its_digest() {
    assert!(!serde_json::to_string(&volume_job(1, false)).unwrap().contains("Backup"));
    let snapshot = running(&volume_job(1, false)).state.encode();
    for table in ["data_operations", "volume_holds", "volume_statuses", "repository_status", "repository_writers"] {
        assert!(!String::from_utf8_lossy(&snapshot).contains(table), "{table}");
    }
}

#[test]
fn changing_the_block_replaces_no_allocation() {
    let mut w = running(&volume_job(1, false));
    let before = w.find_alloc("web.g[0]").id.clone();
    assert!(w.state.volume_policies().iter().all(|(_, policy)| policy.is_default));
    w.register(&database());
    settle(&mut w);
    assert_eq!(w.find_alloc("web.g[0]").id, before);
    let policies: Vec<_> = w.state.volume_policies().into_iter().map(|(volume, found)| (volume, found.policy.schedule)).collect();
    assert_eq!(policies, [(data(1), "@daily".to_owned())]);
}

#[test]
fn a_hold_stops_jobs_of_every_type_until_it_is_lifted() {
    let mut disposable = database();
    disposable.task_groups[0].disconnect = Some(DisconnectStrategy { lost_after: Some(Nanos::ZERO), ..Default::default() });
    let typed = JobType::ALL.iter().map(|job_type| (Job { job_type: *job_type, ..database() }, data(1)));
    for (job, volume) in typed.chain([(named_database(), named(1)), (disposable, data(1))]) {
        let mut w = running(&job);
        let (before, first) = (settle(&mut w), w.state.running_users(&volume.key()).next().unwrap().id.clone());
        let id = start(&mut w, backup(volume.clone())).unwrap();
        act(&mut w, &id, HoldAction::Hold).unwrap();
        assert_eq!(w.state.running_users(&volume.key()).count(), 1, "it runs until its client reports the end");
        assert_eq!(settle(&mut w), before.trim_start_matches("n1").trim(), "{}", w.log);
        assert_eq!(w.state.running_users(&volume.key()).count(), 0);
        assert!(w.log.contains(&format!("missing volume access ({volume} is held by backup {})", &id[..8])), "{}", w.log);

        act(&mut w, &id, HoldAction::Lift).unwrap();
        assert_eq!(settle(&mut w), before, "{}", w.log);
        let next = w.state.running_users(&volume.key()).next().unwrap();
        assert_eq!((&next.previous_allocation, &next.reschedule_tracker), (&first, &None));
    }
}

#[test]
fn queued_work_does_not_take_the_capacity_of_a_stopped_job() {
    let large = |mut job: Job| {
        job.task_groups[0].tasks[0].resources.as_mut().unwrap().memory_mb = Some(5_000);
        Job { constraints: vec![constraint("${node.unique.name}", "=", "node-1")], ..job }
    };
    let mut w = running(&large(database()));
    w.register(&Job { id: "queued".into(), ..large(service(1)) });
    let id = start(&mut w, backup(data(1))).unwrap();
    act(&mut w, &id, HoldAction::Hold).unwrap();
    assert_eq!(settle(&mut w), "");
    finish(&mut w, &id, None);
    settle(&mut w);
    assert_eq!((w.live_allocs("web").len(), w.live_allocs("queued").len()), (1, 0));
}

#[test]
fn a_backup_does_not_stop_a_job_that_could_not_start_again() {
    let mut w = running(&database());
    let stopping = DataOperation { consistency: Consistency::Stop, ..backup(data(1)) };
    let id = start(&mut w, stopping.clone()).unwrap();
    w.run(Command::Drain(Box::new(DrainChange::SetEligible { node: "n1".into(), eligible: false })));
    assert_refused(act(&mut w, &id, HoldAction::Hold), "could not start again");
    finish(&mut w, &id, Some("refused"));
    assert_refused(start(&mut w, stopping), "could not start again");
    start(&mut w, backup(data(1))).unwrap();
    assert_eq!(settle(&mut w), "n1");
}

#[test]
fn plans_from_before_a_hold_are_rejected() {
    let mut in_place = database();
    in_place.task_groups[0].backup = None;
    for update in [with_new_env(&database(), "next"), in_place] {
        let mut w = running(&database());
        w.process_due_evals();
        w.register(&update);
        let eval = w.due_evals().remove(0);
        let plan = w.decide(&eval).plan;
        assert_eq!(plan.placements.len(), 1);
        let id = start(&mut w, backup(data(1))).unwrap();
        act(&mut w, &id, HoldAction::Hold).unwrap();
        assert_eq!(w.run(Command::Plan(Box::new(plan))), Outcome::Plan { rejected: vec!["n1".into()] });
        assert!(w.live_allocs("web").is_empty());
    }
}

#[test]
fn a_move_starts_the_job_on_the_target_and_never_on_the_source() {
    for (job, volume) in [(database(), data as fn(usize) -> VolumeRef), (named_database(), named)] {
        let mut w = running(&job);
        let first = start(&mut w, backup(volume(1))).unwrap();
        assert_refused(start(&mut w, moving(volume(1), volume(2))), "is busy with backup");
        assert_eq!(finish(&mut w, &first, None), OperationStatus::Complete);

        let id = start(&mut w, moving(volume(1), volume(2))).unwrap();
        assert_eq!((settle(&mut w).as_str(), hold(&w, &volume(2))), ("n1", Some(HoldReason::Operation)));
        assert_refused(act(&mut w, &id, HoldAction::Commit), "is not held");
        act(&mut w, &id, HoldAction::Hold).unwrap();
        assert_refused(act(&mut w, &id, HoldAction::Commit), "still uses");
        complete(&mut w, &id);
        assert_eq!(settle(&mut w), "n2");
        assert!(w.state.volume_status(&volume(2).key()).unwrap().last_backup.is_some(), "the history follows the data");
        assert_eq!(w.state.volume_policies().into_iter().map(|(volume, _)| volume).collect::<Vec<_>>(), [volume(2)]);
        assert_refused(start(&mut w, backup(volume(1))), "is a stale copy");
        assert_refused(start(&mut w, moving(volume(2), volume(1))), "is a stale copy");

        // Not even a job that has no claim and asks for that node gets the stale copy.
        w.deregister("web", true);
        settle(&mut w);
        w.register(&Job { constraints: vec![constraint("${node.unique.name}", "=", "node-1")], ..job });
        assert_eq!(settle(&mut w), "");
        change(&mut w, DataChange::Deleted(volume(1))).unwrap();
        assert_eq!(settle(&mut w), "n1");
    }
}

#[test]
fn a_dynamic_volume_moves_to_a_new_id_and_deleting_the_source_drops_its_hold() {
    let mut w = World::with_nodes(2).upgraded();
    let dynamic = |i, id: &str| VolumeRef { kind: VolumeKind::Dynamic, id: id.into(), ..data(i) };
    let source = dynamic(1, &create_volume(&mut w, 1));
    let mut job = database();
    volume_request(&mut job).sticky = true;
    w.register(&job);
    assert_eq!(settle(&mut w), "n1");
    assert_refused(check_target(&w.state, &source, &data(2), &[]), "needs a dynamic volume");
    check_target(&w.state, &source, &dynamic(2, ""), &[]).unwrap();

    let id = start(&mut w, DataOperation { creates_target: true, ..moving(source.clone(), dynamic(2, "")) }).unwrap();
    let target_id = Some(create_volume(&mut w, 2).into());
    advance(&mut w, &id, Advance { target_id, action: HoldAction::Hold, ..Advance::default() }).unwrap();
    settle(&mut w);
    let close = Command::HostVolume(Box::new(HostVolumeChange::Close { id: source.id.clone() }));
    assert!(matches!(w.run(close.clone()), Outcome::Refused(refusal) if refusal.to_string().contains("is busy with move")));
    complete(&mut w, &id);
    assert_eq!(settle(&mut w), "n2");

    assert_eq!(w.run(close), Outcome::Done);
    assert_eq!(w.run(Command::HostVolume(Box::new(HostVolumeChange::Delete { id: source.id }))), Outcome::Done);
    assert_eq!((w.state.volume_holds().count(), w.state.volume_claims().count()), (0, 1));
}

#[test]
fn a_failed_move_leaves_the_job_on_the_source_and_can_be_repeated() {
    let mut w = running(&database());
    let id = start(&mut w, moving(data(1), data(2))).unwrap();
    act(&mut w, &id, HoldAction::Hold).unwrap();
    w.set_node_status("n1", NodeStatus::Down);
    w.add_node(data_node(1));
    assert_refused(act(&mut w, &id, HoldAction::Commit), "may have written after the final copy");
    act(&mut w, &id, HoldAction::AbandonTarget).unwrap();
    assert_eq!(finish(&mut w, &id, Some("the target is unreachable")), OperationStatus::Failed);
    assert_eq!((settle(&mut w).as_str(), hold(&w, &data(2))), ("n1", Some(HoldReason::Incomplete)));

    let id = start(&mut w, moving(data(1), data(2))).unwrap();
    change(&mut w, DataChange::Cancel { id: id.clone() }).unwrap();
    assert_refused(act(&mut w, &id, HoldAction::Commit), "being cancelled");
    assert_eq!((finish(&mut w, &id, None), hold(&w, &data(2))), (OperationStatus::Canceled, Some(HoldReason::Incomplete)));

    w.advance_clock(1);
    run_to_end(&mut w, moving(data(1), data(2)));
    assert_eq!((settle(&mut w).as_str(), hold(&w, &data(2))), ("n2", None));
}

#[test]
fn the_target_must_suit_the_jobs_and_their_other_volumes() {
    let check = |job: &Job, together: &[_]| check_target(&running(job).state, &data(1), &data(2), together);
    check(&database(), &[]).unwrap();
    let pinned = Job { constraints: vec![constraint("${node.unique.name}", "=", "node-1")], ..database() };
    assert_refused(check(&pinned, &[]), "web.g[0] could not run on node node-2: the node does not meet the constraint");
    let mut both = named_database();
    both.task_groups[0].volumes = database().task_groups.remove(0).volumes;
    assert_refused(check(&both, &[]), "it also claims named volume \"data\" on node node-1; move both");
    check(&both, &[named(1).key()]).unwrap();

    let mut w = running(&both);
    w.add_node(Node { node_pool: "gpu".to_owned(), ..data_node(3) });
    w.add_node(with_volume(4, "data"));
    assert_refused(check_target(&w.state, &data(1), &data(3), &[named(1).key()]), "node pool");
    assert_refused(check_target(&w.state, &data(1), &data(4), &[named(1).key()]), "missing drivers");
    run_to_end(&mut w, moving(data(1), data(2)));
    assert_eq!(settle(&mut w), "", "the job waits while its volumes are apart");
    check_target(&w.state, &named(1), &named(2), &[]).unwrap();
    run_to_end(&mut w, moving(named(1), named(2)));
    assert_eq!(settle(&mut w), "n2");
}

fn add_team(w: &mut World) {
    let team = NamespaceSpec { name: "team".into(), ..NamespaceSpec::default() };
    w.run(Command::Tenancy(Box::new(TenancyChange::PutNamespace(team))));
}

fn of_team(i: usize) -> VolumeRef {
    VolumeRef { namespace: "team".into(), ..data(i) }
}

#[test]
fn a_static_volume_belongs_to_the_namespaces_that_write_it() {
    let mut w = running(&database());
    add_team(&mut w);
    for operation in [backup(of_team(1)), moving(of_team(1), of_team(2)), restore(of_team(1), of_team(1)), backup(of_team(2))] {
        assert_refused(start(&mut w, operation), "is not written by a job of this namespace");
    }
    let onto_other = DataOperation { takes_over: false, ..restore(of_team(2), of_team(1)) };
    assert_refused(start(&mut w, onto_other), "belongs to another namespace");

    w.register(&Job { namespace: "team".into(), constraints: vec![constraint("${node.unique.name}", "=", "node-1")], ..database() });
    assert_eq!(settle(&mut w), "n1 n1");
    let stopping = DataOperation { consistency: Consistency::Stop, ..backup(of_team(1)) };
    for operation in [stopping.clone(), moving(data(1), data(2))] {
        assert_refused(start(&mut w, operation), "is also used by another namespace");
    }
    let id = start(&mut w, backup(of_team(1))).unwrap();
    finish(&mut w, &id, None);
    start_as(&mut w, stopping, true).unwrap();
}

#[test]
fn a_namespace_is_deleted_with_its_history_but_not_during_an_operation() {
    let mut w = running(&database());
    add_team(&mut w);
    let id = start_as(&mut w, backup(of_team(2)), true).unwrap();
    let delete = Command::Tenancy(Box::new(TenancyChange::DeleteNamespace("team".into())));
    assert!(matches!(w.run(delete.clone()), Outcome::Refused(refusal) if refusal.to_string().contains("a running backup")));
    finish(&mut w, &id, None);
    assert_eq!(w.run(delete), Outcome::Done);
    assert_eq!((w.state.data_operations().count(), w.state.volume_statuses().count()), (0, 0));
}

#[test]
fn a_name_resolves_to_the_live_copy_or_lists_the_choices() {
    let resolve = |w: &World, namespace: &str, node: Option<&str>, stale| {
        let (namespace, node) = (Namespace::from(namespace), node.map(Into::into));
        let found = w.state.resolve_volume(&VolumeQuery { namespace: &namespace, name: "data", node: node.as_ref(), stale });
        found.map(|known| known.volume).map_err(|refusal| refusal.to_string())
    };
    let mut w = running(&database());
    assert_eq!(resolve(&w, "default", None, false), Ok(data(1)));
    assert_eq!(resolve(&w, "default", Some("n2"), false), Ok(data(2)));
    assert_refused(resolve(&w, "team", Some("n1"), false), "not found");
    run_to_end(&mut w, moving(data(1), data(2)));
    assert_eq!(settle(&mut w), "n2");
    assert_eq!([resolve(&w, "default", None, false), resolve(&w, "default", None, true)], [Ok(data(2)), Ok(data(1))]);
    let known = w.state.known_volume(&data(2).key()).unwrap();
    assert_eq!((&known.users[0].job, &known.users[0].alloc_id), (&key("web"), &w.find_alloc("web.g[0]").id));

    w.add_node(data_node(3));
    w.register(&Job { id: "other".into(), constraints: vec![constraint("${node.unique.name}", "=", "node-3")], ..database() });
    settle(&mut w);
    assert_refused(resolve(&w, "default", None, false), "host volume \"data\" on node node-2, host volume \"data\" on node node-3");
}

#[test]
fn a_scheduled_time_starts_one_backup_unless_that_fails() {
    let mut w = running(&database());
    let at = |time| DataOperation { scheduled_for: Timestamp(time), ..backup(data(1)) };
    let id = start(&mut w, at(2)).unwrap();
    finish(&mut w, &id, Some(&"é".repeat(MAX_MESSAGE_BYTES)));
    let status = w.state.volume_status(&data(1).key()).unwrap();
    assert_eq!((status.failures, status.error.len()), (1, MAX_MESSAGE_BYTES));
    assert_refused(start(&mut w, at(1)), "already started");
    let id = start(&mut w, at(2)).unwrap();
    finish(&mut w, &id, None);
    assert_refused(start(&mut w, at(2)), "already started");
    start(&mut w, at(3)).unwrap();
}

#[test]
fn operations_are_bounded() {
    let mut w = running(&database());
    let copy = |n: usize| DataOperation { takes_over: false, ..restore(named(1), VolumeRef { name: format!("copy{n}"), ..named(2) }) };
    let mut ended = Vec::new();
    while ended.len() <= MAX_FINISHED_OPERATIONS {
        let ids: Vec<_> = (0..MAX_RUNNING_OPERATIONS).map(|n| start(&mut w, copy(n)).unwrap()).collect();
        assert_refused(start(&mut w, backup(data(1))), "are running already");
        ids.iter().for_each(|id| _ = finish(&mut w, id, Some("no")));
        ended.extend(ids);
    }
    let kept = ended.iter().map(|id| w.state.data_operation(id).is_some());
    assert_eq!(kept.skip_while(|is_kept| !is_kept).count(), MAX_FINISHED_OPERATIONS);
    assert_eq!((w.state.data_operations().count(), w.state.volume_holds().count()), (MAX_FINISHED_OPERATIONS, 0));
}

#[test]
fn dumps_need_an_upgraded_cluster_and_node() {
    for (version, is_upgraded) in
        [(versions::DATABASES_SINCE - 1, true), (versions::DATABASES_SINCE, false), (versions::DATABASES_SINCE, true)]
    {
        let mut w = World::at(version, 0);
        let mut node = data_node(0);
        node.attributes.extend(is_upgraded.then(|| (DATABASES_ATTRIBUTE.to_owned(), "true".to_owned())));
        w.run(Command::RegisterNode { node: Box::new(node) });
        assert_eq!(w.state.knows_dumps(&data(0)), is_upgraded && version == versions::DATABASES_SINCE);
    }
}
