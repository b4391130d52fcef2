//! Tests drains with the leader logic, scheduler and state together: which allocations migrate when, and which stay until then.

use crate::support::{World, changed, job, node, service};
use floe_control::drain;
use floe_model::{
    AllocClientStatus, JobType, Nanos, StringMap,
    node::{DrainStatus, SchedulingEligibility},
};
use floe_state::{
    Command, Outcome,
    command::Refusal,
    drain::{DrainChange, DrainRefusal},
};

const HOUR: Nanos = Nanos::from_hours(1);

fn change(w: &mut World, change: DrainChange) -> Outcome {
    w.run(Command::Drain(Box::new(change)))
}

fn begin(w: &mut World, id: &str, deadline: Nanos) {
    let begun = change(w, DrainChange::Begin { node: id.into(), deadline, ignore_system_jobs: false, meta: StringMap::new() });
    assert_eq!(begun, Outcome::Evals(Vec::new()));
}

/// Runs the leader, scheduler and clients until idle. Clients complete stopped allocations, and report `healthy` for new ones.
fn go_on(w: &mut World, healthy: Option<bool>) {
    for _ in 0..100 {
        let stopped: Vec<_> = w.state.allocs().filter(|a| a.is_server_terminal() && !a.client_status.is_terminal()).cloned().collect();
        stopped.iter().for_each(|a| w.report_alloc(a, AllocClientStatus::Complete, None));
        let fresh: Vec<_> =
            w.state.allocs().filter(|a| !a.is_terminal() && a.client_status == AllocClientStatus::Pending).cloned().collect();
        fresh.iter().for_each(|a| w.report_alloc(a, AllocClientStatus::Running, healthy));
        let steps = drain::steps(&w.state, w.now);
        if steps.is_empty() && w.due().is_empty() && stopped.is_empty() {
            return;
        }
        steps.into_iter().for_each(|step| drop(w.run(step)));
        w.settle();
    }
    panic!("the cluster does not come to rest:\n{}", w.log);
}

/// The nodes of a job's live allocations.
fn places(w: &World, id: &str) -> Vec<String> {
    let mut places: Vec<String> = w.live(id).iter().map(|a| a.node_id.to_string()).collect();
    places.sort();
    places
}

fn status(w: &World, id: &str) -> (bool, SchedulingEligibility, Option<DrainStatus>) {
    let node = w.state.node(&id.into()).unwrap();
    (node.drain, node.scheduling_eligibility, node.last_drain.as_ref().map(|last| last.status))
}

/// Runs these jobs on one node, then adds a second node.
fn then_another(jobs: &[floe_model::Job]) -> World {
    let mut w = World::with_nodes(1).of_today();
    for job in jobs {
        w.register(job);
    }
    w.settle();
    go_on(&mut w, Some(true));
    w.add(node(2));
    w.settle();
    go_on(&mut w, Some(true));
    w
}

#[test]
fn a_service_leaves_one_by_one_and_the_next_when_its_successor_is_healthy() {
    let mut w = then_another(&[service(3)]);
    assert_eq!(places(&w, "web"), ["n1", "n1", "n1"]);
    begin(&mut w, "n1", HOUR);
    go_on(&mut w, None);
    assert_eq!(places(&w, "web"), ["n1", "n1", "n2"], "its successor is not known to be well");
    w.all_run("web", Some(true));
    go_on(&mut w, None);
    assert_eq!(places(&w, "web"), ["n1", "n2", "n2"]);
    w.all_run("web", Some(true));
    go_on(&mut w, Some(true));
    assert_eq!(places(&w, "web"), ["n2", "n2", "n2"]);
    assert_eq!(status(&w, "n1"), (false, SchedulingEligibility::Ineligible, Some(DrainStatus::Complete)));
}

#[test]
fn as_many_leave_at_once_as_the_job_allows() {
    let mut j = service(4);
    j.task_groups[0].migrate = Some(floe_model::group::MigrateStrategy { max_parallel: Some(3), ..Default::default() });
    let mut w = then_another(&[j]);
    begin(&mut w, "n1", HOUR);
    go_on(&mut w, None);
    assert_eq!(places(&w, "web"), ["n1", "n2", "n2", "n2"]);
}

#[test]
fn what_finds_no_other_place_stays_until_the_time_is_up() {
    let mut w = World::with_nodes(1).of_today();
    w.register(&service(2));
    w.settle();
    go_on(&mut w, Some(true));
    begin(&mut w, "n1", HOUR);
    go_on(&mut w, Some(true));
    w.wait(3599);
    go_on(&mut w, Some(true));
    assert_eq!(places(&w, "web"), ["n1", "n1"], "a machine that is alone goes on");
    w.wait(1);
    go_on(&mut w, Some(true));
    assert!(places(&w, "web").is_empty());
    assert_eq!(status(&w, "n1").2, Some(DrainStatus::Complete));
    // The service is placed again once there is capacity.
    w.add(node(2));
    w.wake();
    assert_eq!(places(&w, "web"), ["n2", "n2"]);
}

#[test]
fn batches_end_first_and_system_jobs_go_last() {
    let jobs = [job("report", JobType::Batch, 1), job("logs", JobType::System, 1)];
    let mut w = then_another(&jobs);
    begin(&mut w, "n1", HOUR);
    go_on(&mut w, Some(true));
    assert_eq!((places(&w, "report"), places(&w, "logs")), (vec!["n1".to_owned()], vec!["n1".to_owned(), "n2".to_owned()]));
    w.report("report.g[0]", AllocClientStatus::Complete);
    go_on(&mut w, Some(true));
    assert!(places(&w, "report").is_empty(), "it is done, and not run again");
    assert_eq!(places(&w, "logs"), ["n2"]);
    assert_eq!(status(&w, "n1").2, Some(DrainStatus::Complete));
    // The node gets work again when an operator makes it eligible.
    change(&mut w, DrainChange::SetEligible { node: "n1".into(), eligible: true });
    w.settle();
    assert_eq!(places(&w, "logs"), ["n1", "n2"]);
}

#[test]
fn a_forced_drain_stops_all_at_once() {
    let mut w = then_another(&[service(3), job("report", JobType::Batch, 1), job("logs", JobType::System, 1)]);
    begin(&mut w, "n1", Nanos(-1));
    go_on(&mut w, None);
    assert_eq!(
        (places(&w, "web"), places(&w, "report"), places(&w, "logs")),
        (vec!["n2".to_owned(); 3], vec!["n2".to_owned()], vec!["n2".to_owned()])
    );
}

#[test]
fn system_jobs_are_left_alone_when_the_drain_says_so() {
    let mut w = then_another(&[job("logs", JobType::System, 1)]);
    let begin = DrainChange::Begin { node: "n1".into(), deadline: Nanos(-1), ignore_system_jobs: true, meta: StringMap::new() };
    change(&mut w, begin);
    go_on(&mut w, None);
    assert_eq!(places(&w, "logs"), ["n1", "n2"]);
    assert_eq!(status(&w, "n1").2, Some(DrainStatus::Complete));
}

#[test]
fn a_cancelled_drain_leaves_what_is_there() {
    let mut w = World::with_nodes(1).of_today();
    w.register(&service(1));
    w.settle();
    go_on(&mut w, Some(true));
    begin(&mut w, "n1", HOUR);
    go_on(&mut w, None);
    let early = change(&mut w, DrainChange::SetEligible { node: "n1".into(), eligible: true });
    assert_eq!(early, Outcome::Refused(Refusal::Drain(DrainRefusal::Draining("n1".into()))));
    change(&mut w, DrainChange::Cancel { node: "n1".into(), eligible: true, meta: StringMap::new() });
    assert_eq!(status(&w, "n1"), (false, SchedulingEligibility::Eligible, Some(DrainStatus::Canceled)));
    // Not even a cluster change migrates it now.
    w.add(node(2));
    w.wake();
    go_on(&mut w, None);
    assert_eq!(places(&w, "web"), ["n1"]);
}

#[test]
fn what_is_unwell_is_not_waited_for() {
    let mut w = then_another(&[service(3)]);
    let sick = w.live("web")[0].clone();
    w.report_alloc(&sick, AllocClientStatus::Running, Some(false));
    begin(&mut w, "n1", HOUR);
    go_on(&mut w, None);
    assert!(w.live("web").iter().all(|a| a.id != sick.id));
    assert_eq!(places(&w, "web"), ["n1", "n1", "n2"], "the two that are well are all that serves");
}

#[test]
fn what_is_marked_while_the_scheduler_looks_is_looked_at_once_more() {
    let mut w = then_another(&[service(2)]);
    begin(&mut w, "n1", HOUR);
    let ids: Vec<_> = w.live("web").iter().map(|a| a.id.clone()).collect();
    let mut evals = |id: usize| match change(&mut w, DrainChange::Move { allocs: vec![ids[id].clone()] }) {
        Outcome::Evals(evals) => evals.len(),
        other => panic!("{other:?}"),
    };
    // The second is marked while the first one's evaluation is pending, and that worker may already have taken its snapshot.
    assert_eq!([evals(0), evals(0), evals(1), evals(1)], [1, 0, 1, 0]);
}

#[test]
fn a_new_version_goes_on_while_a_node_drains() {
    let mut w = then_another(&[service(2)]);
    begin(&mut w, "n1", HOUR);
    w.register(&changed(&service(2), "2"));
    w.settle();
    for _ in 0..10 {
        w.all_run("web", Some(true));
        go_on(&mut w, Some(true));
    }
    assert_eq!(places(&w, "web"), ["n2", "n2"]);
    assert!(w.live("web").iter().all(|a| a.job_version() == 1));
}
