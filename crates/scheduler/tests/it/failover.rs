//! A replicated database: which data it begins with, and the order in which its members stop. The test plays Patroni and the clients.

use crate::{
    releases::placement::{capable, writer},
    rollouts::{set_drain, tick, with_group_fields},
    support::{World, with_new_env},
};
use floe_control::{
    databases,
    volumes::restore::source::{self, Goal, Occasion},
};
use floe_model::{
    AllocClientStatus, Allocation, Job, Nanos, RECOVERY_SINCE, TaskState,
    alloc::{AllocDeploymentStatus, TaskPhase},
    failover::{ARCHIVE_ATTRIBUTE, ARCHIVE_HISTORY_ATTRIBUTE, FAILOVER_ATTRIBUTE},
    managed_database::{ArchiveStatus, DataState, MemberOrder, MemberReport, StoreWrite, Upstream, VOTES_PREFIX, member_name},
    role::{CheckRole, MemberRole},
    service::{CheckState, CheckStatus},
    volume_backup::SavedVolume,
    volume_operation::{DataOperation, VolumeRef},
};
use floe_state::{
    Command,
    command::AllocUpdate,
    databases::{DatabaseChange, DatabaseRow, LEADER_KEY},
    volume_operations::{Advance, DataChange},
};
use serde_json::{Value, json};
use std::sync::Arc;

const SWITCHOVER_KEY: &str = "service/db/failover";

fn database() -> Job {
    let fields = json!({
        "Failover": { "Database": "postgres" },
        "Networks": [{ "DynamicPorts": [{ "Label": "sql" }] }],
        "Services": [{ "Name": "db", "PortLabel": "sql" }],
    });
    with_group_fields(&writer("db", 3, 100, &["db"]), fields)
}

fn placed() -> World {
    let mut w = World::default().upgraded();
    for number in 1..=3 {
        let mut node = capable(number);
        node.attributes.insert(FAILOVER_ATTRIBUTE.to_owned(), "true".to_owned());
        w.add_node(node);
    }
    w.register(&database());
    step(&mut w);
    assert_eq!(w.live_allocs("db").len(), 3, "{}", w.log);
    w
}

/// One round of the leader's controller and the scheduler.
fn step(w: &mut World) {
    for command in databases::steps(&w.state, w.now) {
        w.run(command);
    }
    if !databases::replaceable(&w.state).is_empty() {
        w.evaluate("db");
    }
    tick(w);
    tick(w);
}

fn member(w: &World, index: u32) -> Arc<Allocation> {
    w.find_alloc(&format!("db.g[{index}]"))
}

fn row(w: &World) -> &DatabaseRow {
    w.state.databases().next().unwrap()
}

fn join(w: &mut World, index: u32, data: DataState, generation: &str) {
    let mut report = MemberReport::default();
    (report.data, report.generation) = (data, generation.to_owned());
    w.run(DatabaseChange::Join(member(w, index).id.clone(), report).into());
    step(w);
}

fn orders(w: &World) -> [&'static str; 3] {
    [0, 1, 2].map(|index| match databases::order(&w.state, row(w), &member(w, index), w.now) {
        MemberOrder::Found(_) => "found",
        MemberOrder::Run(_) => "run",
        MemberOrder::Discard => "discard",
        _ => "wait",
    })
}

fn write(w: &mut World, index: u32, write: StoreWrite) {
    w.run(DatabaseChange::Write(member(w, index).id.clone(), row(w).generation().unwrap().to_owned(), write).into());
}

fn elect(w: &mut World, index: u32) {
    let id = member_name(index);
    write(w, index, StoreWrite::Delete { key: LEADER_KEY.to_owned(), cas: None });
    write(w, index, StoreWrite::Delete { key: SWITCHOVER_KEY.to_owned(), cas: None });
    write(w, index, StoreWrite::CreateSession { id: id.clone(), ttl: Nanos::from_secs(10) });
    write(w, index, StoreWrite::Put { key: LEADER_KEY.to_owned(), value: id.clone(), cas: None, acquire: Some(id) });
}

fn report(w: &mut World, index: u32, role: MemberRole) {
    let alloc = member(w, index);
    let check = |(position, (own, passes))| {
        let status = if role == passes { CheckStatus::Passing } else { CheckStatus::Critical };
        (format!("group-g/db/sql/{position}"), CheckState { role: Some(own), status, ..CheckState::default() })
    };
    let roles = [(CheckRole::Primary, MemberRole::Primary), (CheckRole::Standby, MemberRole::Standby)];
    let update = AllocUpdate {
        id: alloc.id.clone(),
        node_id: alloc.node_id.clone(),
        client_status: AllocClientStatus::Running,
        checks: roles.into_iter().enumerate().map(check).collect(),
        task_states: [("task".to_owned(), TaskState { state: TaskPhase::Running, started_at: w.now, ..TaskState::default() })].into(),
        deployment_status: Some(AllocDeploymentStatus { healthy: Some(true), timestamp: w.now, ..AllocDeploymentStatus::default() }),
        ..AllocUpdate::default()
    };
    w.run(Command::UpdateAllocs { updates: vec![update] });
    step(w);
}

/// Member 0 is the primary.
fn running() -> World {
    let mut w = placed();
    (0..3).for_each(|index| join(&mut w, index, DataState::Empty, ""));
    elect(&mut w, 0);
    report(&mut w, 0, MemberRole::Primary);
    (1..3).for_each(|index| report(&mut w, index, MemberRole::Standby));
    w
}

fn is_asked_to_hand_over(w: &World) -> bool {
    row(w).store.get(SWITCHOVER_KEY).is_some()
}

#[test]
fn no_database_is_created_until_all_members_are_known_to_be_empty() {
    let mut w = placed();
    (0..2).for_each(|index| join(&mut w, index, DataState::Empty, ""));
    assert_eq!(orders(&w), ["wait"; 3]);
    join(&mut w, 2, DataState::Empty, "");
    assert_eq!(orders(&w), ["found", "wait", "wait"]);
}

#[test]
fn empty_members_copy_the_one_that_has_data() {
    let mut w = placed();
    (0..2).for_each(|index| join(&mut w, index, DataState::Empty, ""));
    join(&mut w, 2, DataState::Standalone, "");
    assert_eq!(orders(&w), ["wait", "wait", "found"]);
    elect(&mut w, 2);
    assert_eq!(orders(&w)[..2], ["run", "run"]);
}

#[test]
fn another_database_is_deleted_only_on_request() {
    let mut w = placed();
    (0..2).for_each(|index| join(&mut w, index, DataState::Standalone, ""));
    join(&mut w, 2, DataState::Empty, "");
    assert_eq!(orders(&w), ["wait"; 3]);
    w.run(DatabaseChange::Seed(row(&w).key.clone(), 1).into());
    (0..2).for_each(|index| join(&mut w, index, DataState::Standalone, ""));
    assert_eq!(orders(&w), ["wait", "found", "wait"]);
    elect(&mut w, 1);
    assert_eq!(orders(&w)[0], "wait");
    w.run(DatabaseChange::Rebuild(row(&w).key.clone(), 0).into());
    assert_eq!(orders(&w)[0], "discard");
}

#[test]
fn a_silent_primary_keeps_its_key_for_twice_the_ttl() {
    let mut w = running();
    for (seconds, leader) in [(19, Some(0)), (1, None)] {
        w.advance_clock(seconds);
        step(&mut w);
        assert_eq!(row(&w).leader(), leader);
    }
}

#[test]
fn an_update_replaces_one_standby_at_a_time_and_then_hands_over() {
    let mut w = running();
    let updated = |w: &World| Vec::from_iter((0..3).filter(|index| member(w, *index).job_version() == 1));
    w.register(&with_new_env(&database(), "next"));
    step(&mut w);
    let [first] = updated(&w)[..] else { panic!("{}", w.log) };
    assert_ne!(first, 0);
    report(&mut w, first, MemberRole::Behind);
    assert_eq!(updated(&w), [first]);
    report(&mut w, first, MemberRole::Standby);
    assert_eq!((updated(&w), is_asked_to_hand_over(&w)), (vec![1, 2], false));
    report(&mut w, 3 - first, MemberRole::Standby);
    step(&mut w);
    assert_eq!((updated(&w), is_asked_to_hand_over(&w)), (vec![1, 2], true));
    let generation = row(&w).generation().unwrap().to_owned();
    join(&mut w, 1, DataState::Member, &generation);
    elect(&mut w, 1);
    report(&mut w, 1, MemberRole::Primary);
    report(&mut w, 0, MemberRole::Standby);
    assert_eq!(updated(&w), [0, 1, 2], "{}", w.log);
}

#[test]
fn a_drain_waits_for_a_standby_that_is_behind_and_for_the_handover() {
    let mut w = running();
    let primary = member(&w, 0);
    let is_stopped = |w: &World| w.state.alloc(&primary.id).unwrap().is_server_terminal();
    report(&mut w, 2, MemberRole::Behind);
    set_drain(&mut w, primary.node_id.as_str(), true);
    step(&mut w);
    assert!(!is_asked_to_hand_over(&w) && !is_stopped(&w));
    report(&mut w, 2, MemberRole::Standby);
    assert!(is_asked_to_hand_over(&w) && !is_stopped(&w));
    elect(&mut w, 1);
    report(&mut w, 1, MemberRole::Primary);
    assert!(is_stopped(&w), "{}", w.log);
}

#[test]
fn a_standby_is_a_problem_only_while_it_is_behind() {
    let mut w = running();
    let found = |w: &World| format!("{:?}", floe_problems::find::in_jobs(&w.state, w.now));
    assert_eq!(found(&w), "[]");
    report(&mut w, 2, MemberRole::Behind);
    assert!(found(&w).contains("Member 2 on node"), "{}", found(&w));
}

#[test]
fn what_cannot_be_replicated_is_refused() {
    let refusal =
        |fields: Value| floe_admission::validate(&mut with_group_fields(&database(), fields), &[]).err().map(|error| format!("{error:?}"));
    assert_eq!(refusal(json!({})), None);
    for (fields, reason) in [
        (json!({ "Count": 2 }), "3 to 7 members"),
        (json!({ "Services": [] }), "apps find the primary by a service"),
        (json!({ "Failover": { "Database": "mysql" } }), "has no failover"),
        (json!({ "Update": { "Canary": 1 } }), "remove update.canary"),
        (json!({ "Backup": { "Archive": true } }), "archive needs database"),
        (json!({ "Failover": null, "Backup": { "Database": "postgres", "Archive": true } }), "several instances would write one archive"),
    ] {
        let found = refusal(fields);
        assert!(found.as_ref().is_some_and(|text| text.contains(reason)), "{reason}: {found:?}");
    }
}

fn put(w: &mut World, index: u32, key: &str, value: Value) {
    let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    write(w, index, StoreWrite::Put { key: key.to_owned(), value, cas: None, acquire: None });
    step(w);
}

fn describe(w: &mut World, index: u32, role: &str, replication: &str) {
    put(
        w,
        index,
        &format!("service/db/members/member-{index}"),
        json!({ "role": role, "state": "running", "replication_state": replication }),
    );
}

/// Commits wait for a standby.
fn replicating() -> World {
    let mut w = running();
    describe(&mut w, 0, "primary", "");
    (1..3).for_each(|index| describe(&mut w, index, "replica", "streaming"));
    put(&mut w, 0, "service/db/sync", json!({ "sync_standby": "member-1,member-2" }));
    w
}

fn upstream(w: &World, index: u32) -> Upstream {
    databases::upstream(&w.state, row(w), &member(w, index), w.now).unwrap()
}

#[test]
fn a_majority_ends_the_primarys_session_unless_it_has_been_renewed_since() {
    let mut w = replicating();
    let vote = |w: &mut World, index, primary: &Upstream| put(w, index, &format!("{VOTES_PREFIX}{index}"), json!(primary.vote()));
    let earlier = upstream(&w, 1);
    vote(&mut w, 1, &earlier);
    w.now = w.now.plus(Nanos::from_secs(1));
    write(&mut w, 0, StoreWrite::RenewSession(member_name(0)));
    assert!(!upstream(&w, 2).is_overdue);
    vote(&mut w, 2, &earlier);
    w.now = w.now.plus(Nanos::from_secs(5));
    let silent = upstream(&w, 1);
    assert!(silent.is_overdue);
    vote(&mut w, 1, &silent);
    assert_eq!(row(&w).leader(), Some(0));
    vote(&mut w, 2, &silent);
    assert_eq!(row(&w).leader(), None);
}

#[test]
fn a_primary_without_a_streaming_standby_cannot_commit_and_one_standby_is_copied_at_a_time() {
    let mut w = replicating();
    let cannot_commit = |w: &World| databases::cannot_commit(&w.state, &row(w).key.job, "g");
    let may_copy = |w: &mut World| {
        write(w, 0, StoreWrite::RenewSession(member_name(0)));
        [1, 2].map(|index| upstream(w, index).may_copy)
    };
    describe(&mut w, 1, "replica", "");
    assert_eq!((cannot_commit(&w), may_copy(&mut w)), (false, [true, false]));
    describe(&mut w, 2, "replica", "");
    assert_eq!((cannot_commit(&w), may_copy(&mut w)), (true, [true, true]));
    // Until its promotion has ended, a standby may have commits that it lacks.
    describe(&mut w, 0, "promoted", "");
    assert_eq!(may_copy(&mut w), [false, false]);
    describe(&mut w, 0, "primary", "");
    w.run(DatabaseChange::Rebuild(row(&w).key.clone(), 1).into());
    assert_eq!(may_copy(&mut w), [false, false]);
}

#[test]
fn votes_and_the_findings_of_an_archive_need_cluster_version_18() {
    let mut status = ArchiveStatus::default();
    let since = |status: &ArchiveStatus| Command::from(DatabaseChange::Archived(Default::default(), String::new(), status.clone())).since();
    assert!(since(&status) < RECOVERY_SINCE);
    status.holes.push(Default::default());
    assert_eq!(since(&status), RECOVERY_SINCE);
    assert_eq!(Command::from(DatabaseChange::Depose(Default::default(), 1)).since(), RECOVERY_SINCE);
    let reached = Advance { reached: Some(Default::default()), ..Advance::default() };
    assert_eq!(Command::VolumeData(Box::new(DataChange::Advance(reached))).since(), RECOVERY_SINCE);
}

#[test]
fn a_restore_compares_the_archive_with_the_dump_only_in_cluster_version_18() {
    for (version, compares) in [(RECOVERY_SINCE - 1, false), (RECOVERY_SINCE, true)] {
        let (mut w, mut node) = (World::at(version, 0), capable(1));
        node.attributes.extend([ARCHIVE_ATTRIBUTE, ARCHIVE_HISTORY_ATTRIBUTE].map(|name| (name.to_owned(), "true".to_owned())));
        let volume = VolumeRef { name: "db".to_owned(), node_id: node.id.clone(), ..VolumeRef::default() };
        w.add_node(node);
        let dump = SavedVolume { id: "ab".to_owned(), time: w.now, ..source::stand_in(&w.state, &volume) };
        let chosen = source::choose(&w.state, Goal::Newest, &dump, &Occasion { cluster: "c".to_owned(), now: w.now }).unwrap();
        let snapshot_id = chosen.planned_as(&dump).id;
        let mut operation = DataOperation { volume, snapshot_id, scratch: Some(Default::default()), ..DataOperation::default() };
        chosen.apply(&w.state, &mut operation).unwrap();
        let point = operation.archive.unwrap();
        assert_eq!([point.history.is_some(), point.backup_time == Some(dump.time), operation.snapshot_id == dump.id], [compares; 3]);
    }
}
