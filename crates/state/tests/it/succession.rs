//! An allocation keeps running while its successor prefetches.

use crate::support::{NODE, StateMachine, alloc, job, node};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, Job, JobType, Nanos, StringMap, TaskEvent, TaskState, Timestamp,
    alloc::{RescheduleEvent, RescheduleTracker, event},
    node::{PREFETCH_ATTRIBUTE, PREFETCH_WITH_ARTIFACTS},
    task::TaskArtifact,
};
use floe_state::versions;
use floe_state::{
    Command, Plan,
    command::{AllocUpdate, CLUSTER_VERSION},
    drain::DrainChange,
    plan::Stop,
};

const OTHER: &str = "22222222-2222-4222-8222-222222222222";

/// A service job running as allocation `old`, on nodes that support prefetching.
fn serving(version: u32, driver: &str) -> (StateMachine, Job) {
    let mut machine = StateMachine::default();
    machine.run(Command::SetClusterVersion { version });
    for id in [NODE, OTHER] {
        let mut host = node(id);
        host.attributes.insert(PREFETCH_ATTRIBUTE.to_owned(), "1".to_owned());
        machine.run(Command::RegisterNode { node: Box::new(host) });
    }
    let mut job = job("web", JobType::Service);
    job.task_groups[0].tasks[0].driver = driver.to_owned();
    machine.register(job.clone());
    machine.place(vec![alloc("old", &job, 0)], &job);
    machine.report("old", AllocClientStatus::Running);
    assert_eq!(machine.state.services().count(), 1);
    (machine, job)
}

fn replace(machine: &mut StateMachine, job: &Job, old: &str, new: Allocation) {
    let job = machine.state.job(&job.key()).map(|j| Box::new((**j).clone()));
    let placements = vec![Allocation { previous_allocation: old.into(), ..new }];
    let stops = vec![Stop { id: old.into(), ..Stop::default() }];
    machine.run(Command::Plan(Box::new(Plan { job, stops, placements, ..Plan::default() })));
}

/// Replaces `old` with a version that has an artifact, on a node whose prefetch attribute is `support` (`1` or `2`).
fn replaced_with_artifact(version: u32, support: &str) -> StateMachine {
    let (mut machine, mut job) = serving(version, "exec");
    let mut host = node(NODE);
    host.attributes.insert(PREFETCH_ATTRIBUTE.to_owned(), support.to_owned());
    machine.run(Command::RegisterNode { node: Box::new(host) });
    job.task_groups[0].tasks[0].artifacts = vec![TaskArtifact::default()];
    machine.register(job.clone());
    replace(&mut machine, &job, "old", alloc("new", &job, 0));
    machine
}

/// Whether `old` keeps running. Asserts that its service is registered exactly in that case.
fn is_serving(machine: &StateMachine) -> bool {
    let state = &machine.state;
    let keeps_running = state.awaits_successor(state.alloc(&"old".into()).unwrap());
    assert_eq!(state.services().count(), usize::from(keeps_running));
    keeps_running
}

fn report_fetched(machine: &mut StateMachine, id: &str) {
    let event = TaskEvent { event_type: event::FETCHED.to_owned(), ..TaskEvent::default() };
    let task = TaskState { events: vec![event], ..TaskState::default() };
    let update =
        AllocUpdate { id: id.into(), node_id: NODE.into(), task_states: [("server".to_owned(), task)].into(), ..AllocUpdate::default() };
    machine.run(Command::UpdateAllocs { updates: vec![update] });
}

#[test]
fn an_allocation_serves_until_its_successor_has_its_image() {
    let (mut machine, job) = serving(CLUSTER_VERSION, "docker");
    replace(&mut machine, &job, "old", alloc("new", &job, 0));
    assert!(is_serving(&machine));
    machine.report("new", AllocClientStatus::Pending);
    assert!(is_serving(&machine));
    report_fetched(&mut machine, "new");
    assert!(!is_serving(&machine));
}

#[test]
fn allocation_waits_for_artifacts_only_where_supported() {
    let mut machine = replaced_with_artifact(versions::ARTIFACT_PREFETCH, PREFETCH_WITH_ARTIFACTS);
    assert!(is_serving(&machine));
    report_fetched(&mut machine, "new");
    assert!(!is_serving(&machine));
    assert!(!is_serving(&replaced_with_artifact(versions::ARTIFACT_PREFETCH - 1, PREFETCH_WITH_ARTIFACTS)));
    assert!(!is_serving(&replaced_with_artifact(versions::ARTIFACT_PREFETCH, "1")), "an older client fetches them when the task starts");
}

#[test]
fn allocation_stops_if_its_successor_fails_but_not_if_it_is_replaced() {
    let (mut machine, job) = serving(CLUSTER_VERSION, "nix");
    replace(&mut machine, &job, "old", alloc("mistyped", &job, 0));
    let mut ended = machine.clone();
    ended.report("mistyped", AllocClientStatus::Failed);
    assert!(!is_serving(&ended));
    replace(&mut machine, &job, "mistyped", alloc("patched", &job, 0));
    machine.report("mistyped", AllocClientStatus::Complete);
    assert!(is_serving(&machine));
    report_fetched(&mut machine, "patched");
    assert!(!is_serving(&machine));
}

#[test]
fn allocation_does_not_wait_without_a_prefetch() {
    let new = |job: &Job| alloc("new", job, 0);
    for (version, driver) in [(versions::PREFETCH - 1, "docker"), (versions::PREFETCH, "exec")] {
        let (mut machine, job) = serving(version, driver);
        replace(&mut machine, &job, "old", new(&job));
        assert!(!is_serving(&machine), "version {version}, driver {driver}");
    }
    let (machine, job) = serving(versions::PREFETCH, "docker");
    // An older client does not report prefetching.
    let mut older_client = machine.clone();
    older_client.run(Command::RegisterNode { node: Box::new(node(NODE)) });
    replace(&mut older_client, &job, "old", new(&job));
    assert!(!is_serving(&older_client));
    // A rescheduled allocation has no running predecessor to keep.
    let mut failed = machine.clone();
    let event = RescheduleEvent { prev_alloc_id: "old".into(), ..RescheduleEvent::default() };
    let tracker = RescheduleTracker { events: vec![event], ..RescheduleTracker::default() };
    replace(&mut failed, &job, "old", Allocation { reschedule_tracker: Some(tracker), ..new(&job) });
    assert!(!is_serving(&failed));
}

#[test]
fn drain_deadline_ends_the_wait() {
    let (mut machine, job) = serving(CLUSTER_VERSION, "docker");
    let deadline = Nanos::from_mins(1);
    let begin = DrainChange::Begin { node: NODE.into(), deadline, ignore_system_jobs: false, meta: StringMap::new() };
    machine.run(Command::Drain(Box::new(begin)));
    let end = machine.state.node(&NODE.into()).unwrap().drain_strategy.as_ref().unwrap().force_deadline;
    replace(&mut machine, &job, "old", Allocation { node_id: OTHER.into(), ..alloc("new", &job, 0) });
    let id: AllocId = "old".into();
    let may_run = |now| machine.state.may_keep_running(machine.state.alloc(&id).unwrap(), now);
    assert!(is_serving(&machine) && may_run(Timestamp(end.0 - 1)) && !may_run(end));
}

#[test]
fn allocation_waits_for_secrets_only_where_supported() {
    for (version, is_new_node, waits) in
        [(versions::SECRET_CHECK, true, true), (versions::SECRET_CHECK, false, false), (versions::SECRET_CHECK - 1, true, false)]
    {
        let (mut machine, mut job) = serving(version, "exec");
        let mut host = node(NODE);
        host.attributes.insert(PREFETCH_ATTRIBUTE.to_owned(), PREFETCH_WITH_ARTIFACTS.to_owned());
        host.attributes.extend(is_new_node.then(|| (floe_model::secret::CHECK_ATTRIBUTE.to_owned(), "true".to_owned())));
        machine.run(Command::RegisterNode { node: Box::new(host) });
        job.task_groups[0].tasks[0].secrets = vec![floe_model::task::Secret::default()];
        machine.register(job.clone());
        replace(&mut machine, &job, "old", alloc("new", &job, 0));
        assert_eq!(is_serving(&machine), waits);
        report_fetched(&mut machine, "new");
        assert!(!is_serving(&machine));
    }
}
