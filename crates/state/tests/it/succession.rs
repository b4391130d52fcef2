//! An allocation keeps running while its successor prefetches.

use crate::support::{Machine, NODE, alloc, job, node};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, Job, JobType, Nanos, StringMap, TaskEvent, TaskState, Timestamp,
    alloc::{RescheduleEvent, RescheduleTracker, event},
    node::{FETCHES_FIRST, WITH_ARTIFACTS},
    task::TaskArtifact,
};
use floe_state::{
    Command, Plan,
    command::{AllocUpdate, CLUSTER_VERSION},
    drain::DrainChange,
    plan::Stop,
    succession::{ARTIFACTS_FIRST, FETCHED_FIRST},
};

const OTHER: &str = "22222222-2222-4222-8222-222222222222";

/// A service job running as allocation `old`, on nodes that support prefetching.
fn serving(version: u32, driver: &str) -> (Machine, Job) {
    let mut machine = Machine::default();
    machine.run(Command::SetClusterVersion { version });
    for id in [NODE, OTHER] {
        let mut host = node(id);
        host.attributes.insert(FETCHES_FIRST.to_owned(), "1".to_owned());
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

fn replace(machine: &mut Machine, job: &Job, old: &str, new: Allocation) {
    let job = machine.state.job(&job.key()).map(|j| Box::new((**j).clone()));
    let placements = vec![Allocation { previous_allocation: old.into(), ..new }];
    let stops = vec![Stop { id: old.into(), ..Stop::default() }];
    machine.run(Command::Plan(Box::new(Plan { job, stops, placements, ..Plan::default() })));
}

/// Replaces `old` with a version that has an artifact, on a node whose prefetch attribute is `support` (`1` or `2`).
fn serving_an_artifact(version: u32, tells: &str) -> Machine {
    let (mut machine, mut job) = serving(version, "exec");
    let mut host = node(NODE);
    host.attributes.insert(FETCHES_FIRST.to_owned(), tells.to_owned());
    machine.run(Command::RegisterNode { node: Box::new(host) });
    job.task_groups[0].tasks[0].artifacts = vec![TaskArtifact::default()];
    machine.register(job.clone());
    replace(&mut machine, &job, "old", alloc("new", &job, 0));
    machine
}

/// Whether `old` keeps running. Asserts that its service is registered exactly in that case.
fn serves(machine: &Machine) -> bool {
    let state = &machine.state;
    let goes_on = state.awaits_successor(state.alloc(&"old".into()).unwrap());
    assert_eq!(state.services().count(), usize::from(goes_on));
    goes_on
}

fn fetched(machine: &mut Machine, id: &str) {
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
    assert!(serves(&machine));
    machine.report("new", AllocClientStatus::Pending);
    assert!(serves(&machine));
    fetched(&mut machine, "new");
    assert!(!serves(&machine));
}

#[test]
fn it_serves_until_its_successor_has_its_artifacts_where_that_is_told() {
    let mut machine = serving_an_artifact(ARTIFACTS_FIRST, WITH_ARTIFACTS);
    assert!(serves(&machine));
    fetched(&mut machine, "new");
    assert!(!serves(&machine));
    assert!(!serves(&serving_an_artifact(ARTIFACTS_FIRST - 1, WITH_ARTIFACTS)));
    assert!(!serves(&serving_an_artifact(ARTIFACTS_FIRST, "1")), "an older client fetches them when the task starts");
}

#[test]
fn a_successor_that_ends_is_waited_for_no_more_but_the_one_after_it_is() {
    let (mut machine, job) = serving(CLUSTER_VERSION, "nix");
    replace(&mut machine, &job, "old", alloc("mistyped", &job, 0));
    let mut ended = machine.clone();
    ended.report("mistyped", AllocClientStatus::Failed);
    assert!(!serves(&ended));
    replace(&mut machine, &job, "mistyped", alloc("mended", &job, 0));
    machine.report("mistyped", AllocClientStatus::Complete);
    assert!(serves(&machine));
    fetched(&mut machine, "mended");
    assert!(!serves(&machine));
}

#[test]
fn nobody_waits_in_vain() {
    let new = |job: &Job| alloc("new", job, 0);
    for (version, driver) in [(FETCHED_FIRST - 1, "docker"), (FETCHED_FIRST, "exec")] {
        let (mut machine, job) = serving(version, driver);
        replace(&mut machine, &job, "old", new(&job));
        assert!(!serves(&machine), "version {version}, driver {driver}");
    }
    let (machine, job) = serving(FETCHED_FIRST, "docker");
    // An older client does not report prefetching.
    let mut silent = machine.clone();
    silent.run(Command::RegisterNode { node: Box::new(node(NODE)) });
    replace(&mut silent, &job, "old", new(&job));
    assert!(!serves(&silent));
    // A rescheduled allocation has no running predecessor to keep.
    let mut failed = machine.clone();
    let event = RescheduleEvent { prev_alloc_id: "old".into(), ..RescheduleEvent::default() };
    let tracker = RescheduleTracker { events: vec![event], ..RescheduleTracker::default() };
    replace(&mut failed, &job, "old", Allocation { reschedule_tracker: Some(tracker), ..new(&job) });
    assert!(!serves(&failed));
}

#[test]
fn a_drain_whose_time_is_up_waits_for_no_successor() {
    let (mut machine, job) = serving(CLUSTER_VERSION, "docker");
    let deadline = Nanos::from_mins(1);
    let begin = DrainChange::Begin { node: NODE.into(), deadline, ignore_system_jobs: false, meta: StringMap::new() };
    machine.run(Command::Drain(Box::new(begin)));
    let end = machine.state.node(&NODE.into()).unwrap().drain_strategy.as_ref().unwrap().force_deadline;
    replace(&mut machine, &job, "old", Allocation { node_id: OTHER.into(), ..alloc("new", &job, 0) });
    let id: AllocId = "old".into();
    let may = |now| machine.state.may_run_on(machine.state.alloc(&id).unwrap(), now);
    assert!(serves(&machine) && may(Timestamp(end.0 - 1)) && !may(end));
}
