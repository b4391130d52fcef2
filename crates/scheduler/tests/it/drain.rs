//! Tests drains with the leader logic, scheduler and state together: which allocations migrate when, and which stay until then.

use crate::support::{World, job, node, service, with_new_env};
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

fn apply_drain(w: &mut World, change: DrainChange) -> Outcome {
    w.run(Command::Drain(Box::new(change)))
}

fn start_drain(w: &mut World, id: &str, deadline: Nanos) {
    let outcome = apply_drain(w, DrainChange::Begin { node: id.into(), deadline, ignore_system_jobs: false, meta: StringMap::new() });
    assert_eq!(outcome, Outcome::Evals(Vec::new()));
}

/// Runs the leader, scheduler and clients until idle. Clients complete stopped allocations, and report `healthy` for new ones.
fn run_until_idle(w: &mut World, healthy: Option<bool>) {
    for _ in 0..100 {
        let stopped: Vec<_> = w.state.allocs().filter(|a| a.is_server_terminal() && !a.client_status.is_terminal()).cloned().collect();
        stopped.iter().for_each(|a| w.report_alloc(a, AllocClientStatus::Complete, None));
        let pending: Vec<_> =
            w.state.allocs().filter(|a| !a.is_terminal() && a.client_status == AllocClientStatus::Pending).cloned().collect();
        pending.iter().for_each(|a| w.report_alloc(a, AllocClientStatus::Running, healthy));
        let steps = drain::steps(&w.state, w.now);
        if steps.is_empty() && w.due_evals().is_empty() && stopped.is_empty() {
            return;
        }
        steps.into_iter().for_each(|step| drop(w.run(step)));
        w.process_due_evals();
    }
    panic!("the cluster does not converge:\n{}", w.log);
}

/// The nodes of a job's live allocations.
fn node_ids(w: &World, id: &str) -> Vec<String> {
    let mut node_ids: Vec<String> = w.live_allocs(id).iter().map(|a| a.node_id.to_string()).collect();
    node_ids.sort();
    node_ids
}

fn status(w: &World, id: &str) -> (bool, SchedulingEligibility, Option<DrainStatus>) {
    let node = w.state.node(&id.into()).unwrap();
    (node.drain, node.scheduling_eligibility, node.last_drain.as_ref().map(|last| last.status))
}

/// Runs these jobs on one node, then adds a second node.
fn with_spare_node(jobs: &[floe_model::Job]) -> World {
    let mut w = World::with_nodes(1).upgraded();
    for job in jobs {
        w.register(job);
    }
    w.process_due_evals();
    run_until_idle(&mut w, Some(true));
    w.add_node(node(2));
    w.process_due_evals();
    run_until_idle(&mut w, Some(true));
    w
}

#[test]
fn service_migrates_one_at_a_time_as_replacements_become_healthy() {
    let mut w = with_spare_node(&[service(3)]);
    assert_eq!(node_ids(&w, "web"), ["n1", "n1", "n1"]);
    start_drain(&mut w, "n1", HOUR);
    run_until_idle(&mut w, None);
    assert_eq!(node_ids(&w, "web"), ["n1", "n1", "n2"], "the replacement is not healthy yet");
    w.report_running("web", Some(true));
    run_until_idle(&mut w, None);
    assert_eq!(node_ids(&w, "web"), ["n1", "n2", "n2"]);
    w.report_running("web", Some(true));
    run_until_idle(&mut w, Some(true));
    assert_eq!(node_ids(&w, "web"), ["n2", "n2", "n2"]);
    assert_eq!(status(&w, "n1"), (false, SchedulingEligibility::Ineligible, Some(DrainStatus::Complete)));
}

#[test]
fn migration_follows_max_parallel() {
    let mut j = service(4);
    j.task_groups[0].migrate = Some(floe_model::group::MigrateStrategy { max_parallel: Some(3), ..Default::default() });
    let mut w = with_spare_node(&[j]);
    start_drain(&mut w, "n1", HOUR);
    run_until_idle(&mut w, None);
    assert_eq!(node_ids(&w, "web"), ["n1", "n2", "n2", "n2"]);
}

#[test]
fn unplaceable_allocations_stay_until_the_deadline() {
    let mut w = World::with_nodes(1).upgraded();
    w.register(&service(2));
    w.process_due_evals();
    run_until_idle(&mut w, Some(true));
    start_drain(&mut w, "n1", HOUR);
    run_until_idle(&mut w, Some(true));
    w.advance_clock(3599);
    run_until_idle(&mut w, Some(true));
    assert_eq!(node_ids(&w, "web"), ["n1", "n1"], "the only node keeps its allocations");
    w.advance_clock(1);
    run_until_idle(&mut w, Some(true));
    assert!(node_ids(&w, "web").is_empty());
    assert_eq!(status(&w, "n1").2, Some(DrainStatus::Complete));
    // The service is placed again once there is capacity.
    w.add_node(node(2));
    w.process_blocked_evals();
    assert_eq!(node_ids(&w, "web"), ["n2", "n2"]);
}

#[test]
fn batch_jobs_finish_first_and_system_jobs_stop_last() {
    let jobs = [job("report", JobType::Batch, 1), job("logs", JobType::System, 1)];
    let mut w = with_spare_node(&jobs);
    start_drain(&mut w, "n1", HOUR);
    run_until_idle(&mut w, Some(true));
    assert_eq!((node_ids(&w, "report"), node_ids(&w, "logs")), (vec!["n1".to_owned()], vec!["n1".to_owned(), "n2".to_owned()]));
    w.report("report.g[0]", AllocClientStatus::Complete);
    run_until_idle(&mut w, Some(true));
    assert!(node_ids(&w, "report").is_empty(), "the completed batch allocation is not rerun");
    assert_eq!(node_ids(&w, "logs"), ["n2"]);
    assert_eq!(status(&w, "n1").2, Some(DrainStatus::Complete));
    // The node gets work again when an operator makes it eligible.
    apply_drain(&mut w, DrainChange::SetEligible { node: "n1".into(), eligible: true });
    w.process_due_evals();
    assert_eq!(node_ids(&w, "logs"), ["n1", "n2"]);
}

#[test]
fn a_forced_drain_stops_all_at_once() {
    let mut w = with_spare_node(&[service(3), job("report", JobType::Batch, 1), job("logs", JobType::System, 1)]);
    start_drain(&mut w, "n1", Nanos(-1));
    run_until_idle(&mut w, None);
    assert_eq!(
        (node_ids(&w, "web"), node_ids(&w, "report"), node_ids(&w, "logs")),
        (vec!["n2".to_owned(); 3], vec!["n2".to_owned()], vec!["n2".to_owned()])
    );
}

#[test]
fn ignore_system_jobs_leaves_them_running() {
    let mut w = with_spare_node(&[job("logs", JobType::System, 1)]);
    let start_drain = DrainChange::Begin { node: "n1".into(), deadline: Nanos(-1), ignore_system_jobs: true, meta: StringMap::new() };
    apply_drain(&mut w, start_drain);
    run_until_idle(&mut w, None);
    assert_eq!(node_ids(&w, "logs"), ["n1", "n2"]);
    assert_eq!(status(&w, "n1").2, Some(DrainStatus::Complete));
}

#[test]
fn cancelled_drain_keeps_remaining_allocations() {
    let mut w = World::with_nodes(1).upgraded();
    w.register(&service(1));
    w.process_due_evals();
    run_until_idle(&mut w, Some(true));
    start_drain(&mut w, "n1", HOUR);
    run_until_idle(&mut w, None);
    let early = apply_drain(&mut w, DrainChange::SetEligible { node: "n1".into(), eligible: true });
    assert_eq!(early, Outcome::Refused(Refusal::Drain(DrainRefusal::Draining("n1".into()))));
    apply_drain(&mut w, DrainChange::Cancel { node: "n1".into(), eligible: true, meta: StringMap::new() });
    assert_eq!(status(&w, "n1"), (false, SchedulingEligibility::Eligible, Some(DrainStatus::Canceled)));
    // After the cancellation, a new node does not trigger the migration either.
    w.add_node(node(2));
    w.process_blocked_evals();
    run_until_idle(&mut w, None);
    assert_eq!(node_ids(&w, "web"), ["n1"]);
}

#[test]
fn unhealthy_allocation_migrates_without_waiting() {
    let mut w = with_spare_node(&[service(3)]);
    let unhealthy = w.live_allocs("web")[0].clone();
    w.report_alloc(&unhealthy, AllocClientStatus::Running, Some(false));
    start_drain(&mut w, "n1", HOUR);
    run_until_idle(&mut w, None);
    assert!(w.live_allocs("web").iter().all(|a| a.id != unhealthy.id));
    assert_eq!(node_ids(&w, "web"), ["n1", "n1", "n2"], "only the two healthy allocations are serving");
}

#[test]
fn migration_during_a_pending_evaluation_creates_another() {
    let mut w = with_spare_node(&[service(2)]);
    start_drain(&mut w, "n1", HOUR);
    let ids: Vec<_> = w.live_allocs("web").iter().map(|a| a.id.clone()).collect();
    let mut evals = |id: usize| match apply_drain(&mut w, DrainChange::Move { allocs: vec![ids[id].clone()] }) {
        Outcome::Evals(evals) => evals.len(),
        other => panic!("{other:?}"),
    };
    // Marking the second allocation for migration needs a new evaluation: the first is pending, but its worker may already have taken a
    // snapshot.
    assert_eq!([evals(0), evals(0), evals(1), evals(1)], [1, 0, 1, 0]);
}

#[test]
fn update_continues_during_a_drain() {
    let mut w = with_spare_node(&[service(2)]);
    start_drain(&mut w, "n1", HOUR);
    w.register(&with_new_env(&service(2), "2"));
    w.process_due_evals();
    for _ in 0..10 {
        w.report_running("web", Some(true));
        run_until_idle(&mut w, Some(true));
    }
    assert_eq!(node_ids(&w, "web"), ["n2", "n2"]);
    assert!(w.live_allocs("web").iter().all(|a| a.job_version() == 1));
}

#[test]
fn a_node_that_its_caller_left_drained_becomes_eligible_once() {
    let mut w = World::with_nodes(1).upgraded();
    let is_eligible_after = |w: &mut World, seconds| {
        w.advance_clock(seconds);
        run_until_idle(w, None);
        w.state.node(&"n1".into()).unwrap().scheduling_eligibility == SchedulingEligibility::Eligible
    };
    let meta = StringMap::from([(floe_state::drain::ELIGIBLE_AFTER_KEY.to_owned(), Nanos::from_mins(5).to_string())]);
    apply_drain(&mut w, DrainChange::Begin { node: "n1".into(), deadline: HOUR, ignore_system_jobs: false, meta });
    assert_eq!([0, 290, 20].map(|seconds| is_eligible_after(&mut w, seconds)), [false, false, true]);
    apply_drain(&mut w, DrainChange::SetEligible { node: "n1".into(), eligible: false });
    assert!(!is_eligible_after(&mut w, 600));
}
