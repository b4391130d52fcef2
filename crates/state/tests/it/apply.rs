//! Black-box tests of the core commands.

use crate::support::{NODE, StateMachine, alloc, job, key, node};
use floe_model::{
    AllocClientStatus::{self, Running},
    AllocDesiredStatus, Allocation, Deployment, EvalStatus, EvalTrigger, Evaluation, Job, JobStatus, JobType, NodeStatus, Timestamp,
    alloc::{AllocDeploymentStatus, AllocationMetric},
    deployment::{DeploymentState, DeploymentStatus},
    time::Nanos,
};
use floe_state::versions;
use floe_state::{
    Change, Command, Outcome, Plan, State, Table,
    command::{AllocUpdate, NodeStatusUpdate, RegisterJob},
    plan::Stop,
    state::TRACKED_JOB_VERSIONS,
};
use std::collections::BTreeMap;

#[test]
fn registering_a_job_creates_an_evaluation() {
    let mut m = StateMachine::default();
    let Outcome::Job { eval_id, job_modify_index } = m.register(job("a", JobType::Service)) else { panic!() };
    let eval = m.state.eval(&eval_id).unwrap();
    assert_eq!((eval.status, eval.triggered_by, eval.priority), (EvalStatus::Pending, EvalTrigger::JobRegister, 50));
    let row = m.state.job(&key("a")).unwrap();
    assert_eq!((row.version, row.create_index, row.job_modify_index, row.status), (0, 1, 1, JobStatus::Pending));
    assert_eq!(job_modify_index, 1);
    assert_eq!(m.state.table_index(Table::Jobs), 1);
}

#[test]
fn an_unchanged_job_keeps_its_version_and_a_changed_one_gets_the_next() {
    let mut m = StateMachine::default();
    m.register(job("a", JobType::Service));
    m.register(job("a", JobType::Service));
    assert_eq!(m.state.job(&key("a")).unwrap().version, 0);
    assert_eq!(m.state.job(&key("a")).unwrap().job_modify_index, 1);
    for count in 2..12 {
        let mut changed = job("a", JobType::Service);
        changed.task_groups[0].count = Some(count);
        m.register(changed);
    }
    let versions: Vec<u64> = m.state.job_versions(&key("a")).iter().map(|j| j.version).collect();
    assert_eq!(versions, (5..=10).rev().collect::<Vec<_>>());
    assert_eq!(versions.len(), TRACKED_JOB_VERSIONS);
    assert_eq!(m.state.job(&key("a")).unwrap().create_index, 1);
}

#[test]
fn registration_with_stale_index_is_refused_and_changes_nothing() {
    let mut m = StateMachine::default();
    m.register(job("a", JobType::Service));
    let before = m.state.encode();
    let request = |index| {
        Command::RegisterJob(RegisterJob {
            job: Box::new(job("a", JobType::Batch)),
            submission: None,
            enforce_index: Some(index),
            eval_priority: None,
        })
    };
    let applied = m.run(request(0));
    let Outcome::Refused(refusal) = applied.outcome else { panic!() };
    assert_eq!(refusal.to_string(), "Enforcing job modify index 0: job exists with conflicting job modify index: 1");
    assert!(applied.effects.changes.is_empty());
    let mut after = m.state.clone();
    after.skip(1);
    assert_eq!(after.encode(), before);
    assert!(matches!(m.run(request(1)).outcome, Outcome::Job { .. }));
}

#[test]
fn no_shutdown_delay_reaches_allocations_that_are_already_stopping() {
    let mut m = StateMachine::with_node();
    let job = job("a", JobType::Service);
    m.register(job.clone());
    m.place(vec![alloc("one", &job, 0), alloc("two", &job, 1)], &job);
    let skips = |m: &StateMachine, id: &str| m.state.alloc(&id.into()).unwrap().desired_transition.no_shutdown_delay == Some(true);
    m.run(Command::StopAlloc { id: "one".into(), no_shutdown_delay: true });
    assert_eq!((skips(&m, "one"), skips(&m, "two")), (true, false));
    let stop = Stop { id: "two".into(), ..Stop::default() };
    m.run(Command::Plan(Box::new(Plan { stops: vec![stop], ..Plan::default() })));
    let index_before = m.state.alloc(&"two".into()).unwrap().alloc_modify_index;
    m.run(Command::DeregisterJob { key: key("a"), purge: false, no_shutdown_delay: true });
    assert!(skips(&m, "two") && m.state.alloc(&"two".into()).unwrap().alloc_modify_index > index_before);
}

#[test]
fn stop_keeps_the_job_and_purge_removes_it() {
    let mut m = StateMachine::default();
    m.register(job("a", JobType::Service));
    assert!(matches!(m.run(Command::DeregisterJob { key: key("a"), purge: false, no_shutdown_delay: false }).outcome, Outcome::Job { .. }));
    let row = m.state.job(&key("a")).unwrap();
    assert!(row.stop && row.version == 1);
    m.run(Command::DeregisterJob { key: key("a"), purge: true, no_shutdown_delay: false });
    assert!(m.state.job(&key("a")).is_none() && m.state.job_versions(&key("a")).is_empty());
    assert!(matches!(m.run(Command::DeregisterJob { key: key("a"), purge: true, no_shutdown_delay: false }).outcome, Outcome::Refused(_)));
}

#[test]
fn batch_job_runs_until_its_allocations_complete() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Batch);
    let Outcome::Job { eval_id, .. } = m.register(j.clone()) else { panic!() };
    m.place(vec![alloc("x", &j, 0)], &j);
    assert_eq!(m.state.job(&key("a")).unwrap().status, JobStatus::Running);
    let done = Evaluation { status: EvalStatus::Complete, ..(**m.state.eval(&eval_id).unwrap()).clone() };
    m.run(Command::UpdateEvals { evals: vec![done] });
    m.report("x", AllocClientStatus::Complete);
    assert_eq!(m.state.job(&key("a")).unwrap().status, JobStatus::Dead);
}

/// The evaluation is canceled while its plan is in flight. The job's next evaluation would place the same allocations.
#[test]
fn plan_for_terminal_evaluation_changes_nothing() {
    for (version, is_placed) in [(versions::STALE_PLAN_REJECTION - 1, true), (versions::STALE_PLAN_REJECTION, false)] {
        let mut m = StateMachine::with_node();
        m.run(Command::SetClusterVersion { version });
        let j = job("a", JobType::Service);
        let Outcome::Job { eval_id, .. } = m.register(j.clone()) else { panic!() };
        let plan = |id: &str, stops| Plan {
            eval_id: eval_id.clone(),
            placements: vec![alloc(id, &j, 0)],
            stops,
            job: Some(Box::new(j.clone())),
            ..Plan::default()
        };
        m.run(Command::Plan(Box::new(plan("x", vec![]))));
        assert!(m.state.alloc(&"x".into()).is_some(), "the evaluation is not terminal yet");
        let canceled = Evaluation { status: EvalStatus::Canceled, ..(**m.state.eval(&eval_id).unwrap()).clone() };
        m.run(Command::UpdateEvals { evals: vec![canceled] });
        let stop = Stop { id: "x".into(), ..Stop::default() };
        let outcome = m.run(Command::Plan(Box::new(plan("y", vec![stop])))).outcome;
        let rejected = if is_placed { vec![] } else { vec![NODE.into()] };
        assert_eq!(outcome, Outcome::Plan { rejected }, "at version {version}");
        assert_eq!(m.state.alloc(&"y".into()).is_some(), is_placed);
        assert_eq!(m.state.alloc(&"x".into()).unwrap().desired_status == AllocDesiredStatus::Run, !is_placed, "nothing is stopped either");
    }
}

#[test]
fn a_plan_is_checked_again_on_each_node() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    assert_eq!(m.place(vec![alloc("x", &j, 0), alloc("y", &j, 1)], &j), Outcome::Plan { rejected: vec![] });
    // 800 of 1000 MHz are in use, so a third allocation is rejected and not stored.
    assert_eq!(m.place(vec![alloc("z", &j, 2)], &j), Outcome::Plan { rejected: vec![NODE.into()] });
    assert!(m.state.alloc(&"z".into()).is_none());
    // It fits if the same plan stops the first allocation.
    let stop = Stop { id: "x".into(), description: "test".to_owned(), ..Stop::default() };
    let plan = Plan { stops: vec![stop], placements: vec![alloc("z", &j, 2)], job: Some(Box::new(j.clone())), ..Plan::default() };
    assert_eq!(m.run(Command::Plan(Box::new(plan))).outcome, Outcome::Plan { rejected: vec![] });
    assert_eq!(m.state.alloc(&"x".into()).unwrap().desired_status, AllocDesiredStatus::Stop);
}

#[test]
fn all_at_once_plan_is_atomic() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    let placements = vec![alloc("x", &j, 0), {
        let mut a = alloc("y", &j, 1);
        a.node_id = "gone".into();
        a
    }];
    let plan = |all_at_once| {
        Command::Plan(Box::new(Plan { all_at_once, placements: placements.clone(), job: Some(Box::new(j.clone())), ..Plan::default() }))
    };
    assert_eq!(m.run(plan(true)).outcome, Outcome::Plan { rejected: vec!["gone".into()] });
    assert_eq!(m.state.allocs().count(), 0);
    assert_eq!(m.run(plan(false)).outcome, Outcome::Plan { rejected: vec!["gone".into()] });
    assert_eq!(m.state.allocs().count(), 1);
}

#[test]
fn second_plan_for_the_same_port_is_rejected() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    m.place(vec![alloc("x", &j, 0)], &j);
    assert_eq!(m.place(vec![alloc("y", &j, 0)], &j), Outcome::Plan { rejected: vec![NODE.into()] });
}

#[test]
fn evaluation_completes_only_if_its_plan_is_accepted() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    let Outcome::Job { eval_id, .. } = m.register(j.clone()) else { panic!() };
    let done = Evaluation { status: EvalStatus::Complete, ..(**m.state.eval(&eval_id).unwrap()).clone() };
    let followup = Evaluation { id: "later".into(), job_id: "a".into(), namespace: "default".into(), ..Evaluation::default() };
    let plan = |node: &str| {
        let placement = Allocation { node_id: node.into(), ..alloc("x", &j, 0) };
        let plan = Plan {
            placements: vec![placement],
            evals: vec![followup.clone()],
            on_commit: vec![done.clone()],
            job: Some(Box::new(j.clone())),
            ..Plan::default()
        };
        Command::Plan(Box::new(plan))
    };
    m.run(plan("gone"));
    assert_eq!(m.state.eval(&eval_id).unwrap().status, EvalStatus::Pending);
    assert!(m.state.eval(&"later".into()).is_some());
    m.run(plan(NODE));
    assert_eq!(m.state.eval(&eval_id).unwrap().status, EvalStatus::Complete);
}

#[test]
fn services_follow_their_allocation() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    m.place(vec![alloc("x", &j, 0)], &j);
    assert_eq!(m.state.services().count(), 0);
    m.report("x", Running);
    let found: Vec<_> = m.state.service(&"default".into(), "a-web").collect();
    assert_eq!(found.len(), 1);
    assert_eq!((found[0].address.as_str(), found[0].port, found[0].alloc_id.as_str()), ("10.0.0.1", 20_000, "x"));
    let index = found[0].modify_index;
    m.report("x", Running);
    assert_eq!(
        m.state.service(&"default".into(), "a-web").next().unwrap().modify_index,
        index,
        "an unchanged registration is not written again"
    );
    let stop = Stop { id: "x".into(), ..Stop::default() };
    m.run(Command::Plan(Box::new(Plan { stops: vec![stop], ..Plan::default() })));
    assert_eq!(m.state.services().count(), 0, "a stopped allocation has no services, even while it still runs");
}

#[test]
fn down_node_loses_its_services_and_triggers_evaluations() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    m.place(vec![alloc("x", &j, 0)], &j);
    m.report("x", Running);
    let update = NodeStatusUpdate { id: NODE.into(), status: NodeStatus::Down, message: "heartbeat missed".to_owned() };
    let Outcome::Evals(evals) = m.run(Command::UpdateNodeStatus { updates: vec![update.clone()] }).outcome else { panic!() };
    assert_eq!(evals.len(), 1);
    assert_eq!(m.state.eval(&evals[0]).unwrap().triggered_by, EvalTrigger::NodeUpdate);
    assert_eq!(m.state.services().count(), 0);
    assert_eq!(m.state.node(&NODE.into()).unwrap().events.last().unwrap().message, "heartbeat missed");
    // Repeating the update has no effect.
    assert_eq!(m.run(Command::UpdateNodeStatus { updates: vec![update] }).outcome, Outcome::Evals(vec![]));
}

#[test]
fn stopping_allocations_are_lost_when_their_node_goes_down() {
    let stop = |id: &str| {
        let stop = Stop { id: id.into(), description: "not needed".to_owned(), ..Stop::default() };
        Command::Plan(Box::new(Plan { stops: vec![stop], ..Plan::default() }))
    };
    let status = |m: &StateMachine, id: &str| m.state.alloc(&id.into()).unwrap().client_status;
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    m.place(vec![alloc("early", &j, 0), alloc("late", &j, 1)], &j);
    m.run(Command::DeregisterJob { key: key("a"), purge: true, no_shutdown_delay: false });
    m.run(stop("early"));
    assert_eq!(status(&m, "early"), AllocClientStatus::Pending, "its node will report the final status");
    let down = NodeStatusUpdate { id: NODE.into(), status: NodeStatus::Down, message: String::new() };
    m.run(Command::UpdateNodeStatus { updates: vec![down] });
    assert_eq!(status(&m, "early"), AllocClientStatus::Lost);
    // A plan that was made before the node went down.
    m.run(stop("late"));
    assert_eq!(status(&m, "late"), AllocClientStatus::Lost);
}

#[test]
fn reregistration_keeps_server_managed_fields() {
    let mut m = StateMachine::with_node();
    let mut updated = node(NODE);
    updated.attributes.insert("kernel.version".to_owned(), "7".to_owned());
    assert_eq!(m.run(Command::RegisterNode { node: Box::new(updated) }).outcome, Outcome::Evals(vec![]));
    let row = m.state.node(&NODE.into()).unwrap();
    assert_eq!((row.create_index, row.attributes["kernel.version"].as_str()), (1, "7"));
    assert!(matches!(m.run(Command::DeleteNodes { ids: vec![NODE.into()] }).outcome, Outcome::Refused(_)));
}

#[test]
fn system_job_is_evaluated_when_a_node_registers() {
    let mut m = StateMachine::default();
    m.register(job("sys", JobType::System));
    m.register(job("svc", JobType::Service));
    let Outcome::Evals(evals) = m.run(Command::RegisterNode { node: Box::new(node(NODE)) }).outcome else { panic!() };
    assert_eq!(evals.len(), 1);
    assert_eq!(m.state.eval(&evals[0]).unwrap().job_id, "sys");
}

#[test]
fn failure_triggers_an_evaluation_unless_reported_by_another_node() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    m.place(vec![alloc("x", &j, 0)], &j);
    let foreign =
        AllocUpdate { id: "x".into(), node_id: "other".into(), client_status: AllocClientStatus::Failed, ..AllocUpdate::default() };
    let applied = m.run(Command::UpdateAllocs { updates: vec![foreign] });
    assert!(applied.effects.changes.is_empty());
    let Outcome::Evals(evals) = m.report("x", AllocClientStatus::Failed) else { panic!() };
    assert_eq!(m.state.eval(&evals[0]).unwrap().triggered_by, EvalTrigger::RetryFailedAlloc);
    assert_eq!(m.report("x", Running), Outcome::Evals(vec![]), "a terminal allocation stays terminal");
}

#[test]
fn new_blocked_evaluation_cancels_the_previous_one() {
    let mut m = StateMachine::default();
    m.register(job("a", JobType::Service));
    let blocked = |id: &str| Evaluation {
        id: id.into(),
        namespace: "default".into(),
        job_id: "a".into(),
        status: EvalStatus::Blocked,
        ..Evaluation::default()
    };
    m.run(Command::UpdateEvals { evals: vec![blocked("one")] });
    m.run(Command::UpdateEvals { evals: vec![blocked("two")] });
    assert_eq!(m.state.eval(&"one".into()).unwrap().status, EvalStatus::Canceled);
    assert_eq!(m.state.eval(&"two".into()).unwrap().status, EvalStatus::Blocked);
    m.run(Command::DeregisterJob { key: key("a"), purge: false, no_shutdown_delay: false });
    assert_eq!(m.state.eval(&"two".into()).unwrap().status, EvalStatus::Canceled, "stopping a job cancels its blocked evaluation");
}

/// An evaluation of job `a` that failed to place `n` allocations of its group.
fn unplaced(id: &str, status: EvalStatus, n: u64) -> Evaluation {
    let failed = if n > 0 { [("web".to_owned(), AllocationMetric::default())].into() } else { BTreeMap::new() };
    Evaluation {
        id: id.into(),
        namespace: "default".into(),
        job_id: "a".into(),
        status,
        failed_tg_allocs: failed,
        queued_allocations: [("web".to_owned(), n)].into(),
        ..Evaluation::default()
    }
}

#[test]
fn queued_count_follows_the_latest_processed_evaluation() {
    let queued = |m: &StateMachine| m.state.job_summary(&key("a")).unwrap().summary["web"].queued;
    let mut m = StateMachine::with_node();
    m.register(job("a", JobType::Service));
    assert_eq!(queued(&m), 0);
    m.run(Command::UpdateEvals { evals: vec![unplaced("one", EvalStatus::Complete, 3), unplaced("two", EvalStatus::Blocked, 3)] });
    assert_eq!(queued(&m), 3);
    m.run(Command::EvaluateJob { key: key("a") });
    assert_eq!(queued(&m), 3, "a pending evaluation does not change the count");
    m.run(Command::UpdateEvals { evals: vec![unplaced("three", EvalStatus::Failed, 0)] });
    assert_eq!(queued(&m), 3, "a failed evaluation does not change the count");
    m.run(Command::UpdateEvals { evals: vec![unplaced("two", EvalStatus::Blocked, 1)] });
    assert_eq!(queued(&m), 1);
    m.run(Command::UpdateEvals { evals: vec![unplaced("four", EvalStatus::Complete, 0)] });
    assert_eq!(queued(&m), 0);
}

#[test]
fn full_placement_cancels_blocked_evaluations() {
    let mut m = StateMachine::with_node();
    m.register(job("a", JobType::Service));
    let status = |m: &StateMachine| m.state.eval(&"two".into()).unwrap().status;
    m.run(Command::UpdateEvals { evals: vec![unplaced("one", EvalStatus::Complete, 3), unplaced("two", EvalStatus::Blocked, 3)] });
    assert_eq!(status(&m), EvalStatus::Blocked, "the completed evaluation has placement failures");
    m.run(Command::UpdateEvals { evals: vec![unplaced("three", EvalStatus::Failed, 0)] });
    assert_eq!(status(&m), EvalStatus::Blocked);
    m.run(Command::UpdateEvals { evals: vec![unplaced("four", EvalStatus::Complete, 0)] });
    let row = m.state.eval(&"two".into()).unwrap();
    assert_eq!((row.status, row.status_description.as_str()), (EvalStatus::Canceled, "evaluation four found room for everything"));
    // The blocked evaluation itself may complete.
    m.run(Command::UpdateEvals { evals: vec![unplaced("five", EvalStatus::Blocked, 1)] });
    m.run(Command::UpdateEvals { evals: vec![unplaced("five", EvalStatus::Complete, 0)] });
    assert_eq!(m.state.eval(&"five".into()).unwrap().status, EvalStatus::Complete);
}

/// A job with a deployment `d` whose desired total is `desired`. Nothing is placed yet.
fn deploying(desired: i64) -> (StateMachine, Job) {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    let group = DeploymentState { desired_total: desired, progress_deadline: Nanos::from_mins(10), ..DeploymentState::default() };
    let deployment = Deployment {
        id: "d".into(),
        namespace: "default".into(),
        job_id: "a".into(),
        task_groups: [("web".to_owned(), group)].into(),
        ..Deployment::default()
    };
    m.run(Command::Plan(Box::new(Plan { deployment: Some(deployment), ..Plan::default() })));
    (m, j)
}

fn deploy(m: &mut StateMachine, j: &Job, id: &str, index: u32) {
    let placement = Allocation { deployment_id: "d".into(), ..alloc(id, j, index) };
    assert_eq!(m.place(vec![placement], j), Outcome::Plan { rejected: vec![] });
}

fn report_health(m: &mut StateMachine, id: &str, status: AllocClientStatus, healthy: bool) {
    let health = AllocDeploymentStatus { healthy: Some(healthy), timestamp: Timestamp(9), ..AllocDeploymentStatus::default() };
    let update = AllocUpdate {
        id: id.into(),
        node_id: NODE.into(),
        client_status: status,
        deployment_status: Some(health),
        ..AllocUpdate::default()
    };
    m.run(Command::UpdateAllocs { updates: vec![update] });
}

/// Placed, healthy and unhealthy allocations of the deployment, and its status.
fn progress(m: &StateMachine) -> (i64, i64, i64, DeploymentStatus) {
    let deployment = m.state.deployment(&"d".into()).unwrap();
    let group = &deployment.task_groups["web"];
    (group.placed_allocs, group.healthy_allocs, group.unhealthy_allocs, deployment.status)
}

fn watcher_evals(m: &StateMachine) -> usize {
    m.state.evals().filter(|e| e.triggered_by == EvalTrigger::DeploymentWatcher).count()
}

#[test]
fn a_deployment_counts_health_and_ends_when_all_are_healthy() {
    let (mut m, j) = deploying(2);
    deploy(&mut m, &j, "x", 0);
    deploy(&mut m, &j, "y", 1);
    assert_eq!(progress(&m), (2, 0, 0, DeploymentStatus::Running));
    assert!(!m.state.deployment(&"d".into()).unwrap().task_groups["web"].require_progress_by.is_never());
    report_health(&mut m, "x", Running, true);
    assert_eq!(progress(&m), (2, 1, 0, DeploymentStatus::Running));
    assert_eq!(watcher_evals(&m), 1, "an evaluation is created for the next batch");
    report_health(&mut m, "x", Running, true);
    assert_eq!((progress(&m), watcher_evals(&m)), ((2, 1, 0, DeploymentStatus::Running), 1), "a repeated report is counted once");
    report_health(&mut m, "y", Running, true);
    assert_eq!(progress(&m), (2, 2, 0, DeploymentStatus::Successful));
    assert!(m.state.job(&key("a")).unwrap().stable);
}

#[test]
fn replaced_allocation_no_longer_counts_as_healthy() {
    let (mut m, j) = deploying(2);
    deploy(&mut m, &j, "x", 0);
    deploy(&mut m, &j, "y", 1);
    report_health(&mut m, "x", Running, true);
    m.report("x", AllocClientStatus::Failed);
    assert_eq!(progress(&m), (2, 0, 0, DeploymentStatus::Running));
    assert_eq!(watcher_evals(&m), 1, "termination is not a health report");
    deploy(&mut m, &j, "x2", 0);
    report_health(&mut m, "x2", Running, true);
    assert_eq!(progress(&m), (3, 1, 0, DeploymentStatus::Running), "y is not healthy yet");
    // The same holds for an allocation that the servers stop.
    let stop = Stop { id: "x2".into(), ..Stop::default() };
    m.run(Command::Plan(Box::new(Plan { stops: vec![stop], ..Plan::default() })));
    report_health(&mut m, "y", Running, true);
    assert_eq!(progress(&m), (3, 1, 0, DeploymentStatus::Running));
    deploy(&mut m, &j, "x3", 0);
    report_health(&mut m, "x3", Running, true);
    assert_eq!(progress(&m), (4, 2, 0, DeploymentStatus::Successful));
}

#[test]
fn terminal_allocation_reported_healthy_is_not_counted() {
    let (mut m, j) = deploying(1);
    deploy(&mut m, &j, "x", 0);
    report_health(&mut m, "x", AllocClientStatus::Complete, true);
    assert_eq!(progress(&m), (1, 0, 0, DeploymentStatus::Running));
}

#[test]
fn unhealthy_count_survives_replacement() {
    let (mut m, j) = deploying(1);
    deploy(&mut m, &j, "x", 0);
    report_health(&mut m, "x", Running, false);
    m.report("x", AllocClientStatus::Failed);
    deploy(&mut m, &j, "x2", 0);
    assert_eq!(progress(&m), (2, 0, 1, DeploymentStatus::Running));
    report_health(&mut m, "x2", Running, true);
    assert_eq!(progress(&m), (2, 1, 1, DeploymentStatus::Successful));
}

#[test]
fn stale_plan_does_not_reset_health() {
    let (mut m, j) = deploying(2);
    deploy(&mut m, &j, "x", 0);
    let before = (**m.state.alloc(&"x".into()).unwrap()).clone();
    report_health(&mut m, "x", Running, true);
    // An in-place update based on the earlier state.
    m.place(vec![before], &j);
    assert_eq!(progress(&m), (1, 1, 0, DeploymentStatus::Running));
    report_health(&mut m, "x", Running, true);
    assert_eq!(progress(&m), (1, 1, 0, DeploymentStatus::Running), "counted once");
}

#[test]
fn gc_skips_non_terminal_objects() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    let Outcome::Job { eval_id, .. } = m.register(j.clone()) else { panic!() };
    m.place(vec![alloc("x", &j, 0)], &j);
    let collect = || Command::Collect { evals: vec![eval_id.clone()], allocs: vec!["x".into()], jobs: vec![key("a")], deployments: vec![] };
    assert!(m.run(collect()).effects.changes.is_empty());
    m.run(Command::DeregisterJob { key: key("a"), purge: false, no_shutdown_delay: false });
    m.report("x", AllocClientStatus::Complete);
    let done: Vec<_> = m.state.evals().map(|e| Evaluation { status: EvalStatus::Complete, ..(**e).clone() }).collect();
    m.run(Command::UpdateEvals { evals: done });
    m.run(collect());
    assert_eq!((m.state.allocs().count(), m.state.job(&key("a")).is_none()), (0, true));
}

#[test]
fn effects_list_every_change() {
    let mut m = StateMachine::with_node();
    let j = job("a", JobType::Service);
    m.register(j.clone());
    let plan = Plan { job: Some(Box::new(j.clone())), placements: vec![alloc("x", &j, 0)], ..Plan::default() };
    let applied = m.run(Command::Plan(Box::new(plan)));
    assert_eq!(applied.effects.changes, vec![Change::Alloc("x".into()), Change::Job(key("a"))]);
}

#[test]
fn a_clone_is_a_snapshot() {
    let mut m = StateMachine::default();
    let empty: State = m.state.clone();
    m.register(job("a", JobType::Service));
    assert_eq!((empty.jobs().count(), m.state.jobs().count()), (0, 1));
}
