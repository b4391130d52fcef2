//! Garbage collection retains the last failed allocations of each group, without any effect on scheduling.

use crate::{
    rollouts::{advance, latest_deployment, running, submit, tick, updating, with_group_fields},
    support::{World, job, key, node, service},
};
use floe_control::{
    evidence::FAILURES_PER_GROUP,
    garbage::{self, Thresholds},
};
use floe_model::{
    AllocClientStatus::{self, Complete, Failed},
    AllocId, Job, JobStatus, JobType, Nanos, NodeStatus,
    child_job::CHILD_JOBS_ATTRIBUTE,
    deployment::DeploymentStatus,
    job::ParameterizedJobConfig,
};
use floe_state::{
    Command, Outcome,
    children::{Dispatch, LaunchCause, LaunchChild},
};
use serde_json::json;
use std::collections::BTreeSet;

/// Lets time pass, and collects until nothing is left to do.
fn collect_with(w: &mut World, hours: i64, thresholds: Thresholds) {
    w.advance_clock(hours * 3600);
    for _ in 0..4 {
        for command in garbage::collect(&w.state, w.now, thresholds) {
            w.run(command);
        }
    }
    assert_eq!(garbage::collect(&w.state, w.now, thresholds), []);
}

fn collect(w: &mut World, hours: i64) {
    collect_with(w, hours, Thresholds::default());
}

fn retained(w: &World) -> BTreeSet<AllocId> {
    w.state.allocs().filter(|alloc| alloc.is_retained()).map(|alloc| alloc.id.clone()).collect()
}

fn without_rescheduling(job: &Job) -> Job {
    with_group_fields(job, json!({"ReschedulePolicy": {"Attempts": 0, "Unlimited": false}}))
}

/// Ends the live allocation with this name, and returns its ID.
fn end(w: &mut World, name: &str, status: AllocClientStatus) -> AllocId {
    let id = w.find_alloc(name).id.clone();
    w.report(name, status);
    tick(w);
    id
}

/// A batch job `web` of which one allocation has failed and one has succeeded.
fn failed_batch(mut w: World) -> (World, AllocId) {
    submit(&mut w, &without_rescheduling(&job("web", JobType::Batch, 2)));
    end(&mut w, "web.g[0]", Complete);
    let failed = end(&mut w, "web.g[1]", Failed);
    (w, failed)
}

fn dispatch(w: &mut World, token: &str, status: AllocClientStatus) -> String {
    let cause = LaunchCause::Dispatch(Dispatch { idempotency_token: token.to_owned(), ..Dispatch::default() });
    let Outcome::Child { id, .. } = w.run(Command::LaunchChild(Box::new(LaunchChild { parent: key("p"), cause }))) else { panic!() };
    advance(w, 60);
    end(w, &format!("{id}.g[0]"), status);
    id.to_string()
}

#[test]
fn the_last_failures_of_a_crash_loop_stay_for_a_week_after_the_job_stops() {
    let mut w = running(2, &service(1));
    let mut failed = Vec::new();
    for _ in 0..=FAILURES_PER_GROUP {
        failed.push(end(&mut w, "web.g[0]", Failed));
        advance(&mut w, 3600);
    }
    w.deregister("web", false);
    tick(&mut w);
    tick(&mut w);
    collect(&mut w, 6 * 24);
    assert_eq!(retained(&w), failed[1..].iter().cloned().collect());
    assert_eq!((w.state.allocs().count(), w.state.evals().count(), w.state.jobs().count()), (FAILURES_PER_GROUP, 0, 1));
    collect(&mut w, 25);
    assert_eq!((w.state.allocs().count(), w.state.jobs().count()), (0, 0));
}

#[test]
fn a_failure_that_waits_for_its_replacement_is_not_collected() {
    let mut w = running(1, &service(1));
    let failed = end(&mut w, "web.g[0]", Failed);
    collect_with(&mut w, 0, Thresholds::ZERO);
    advance(&mut w, 3600);
    assert_eq!(w.find_alloc("web.g[0]").previous_allocation, failed);
}

#[test]
fn a_retained_allocation_keeps_neither_its_siblings_nor_its_node() {
    let (mut w, failed) = failed_batch(World::with_nodes(1).upgraded());
    w.set_node_status("n1", NodeStatus::Down);
    collect(&mut w, 25);
    assert_eq!((retained(&w), w.state.allocs().count(), w.state.nodes().count()), ([failed].into(), 1, 0));
    assert_eq!(w.state.job(&key("web")).unwrap().status, JobStatus::Dead);
}

#[test]
fn an_unhealthy_allocation_of_a_failed_deployment_is_retained() {
    let mut w = updating(2, &service(1));
    let unhealthy = w.find_alloc("web.g[0]").id.clone();
    w.report_health("web.g[0]", false);
    advance(&mut w, 3600);
    assert_eq!(latest_deployment(&w).status, DeploymentStatus::Failed);
    w.deregister("web", false);
    tick(&mut w);
    tick(&mut w);
    collect(&mut w, 5);
    assert_eq!((retained(&w), w.state.allocs().count()), ([unhealthy].into(), 1));
}

#[test]
fn scheduling_is_the_same_as_without_retention() {
    for job_type in JobType::ALL {
        let job = job("web", *job_type, 1);
        let job = if job_type.is_system() { job } else { without_rescheduling(&job) };
        let [with, without] = [Nanos::from_hours(168), Nanos::ZERO].map(|failed_allocs| {
            let mut w = running(1, &job);
            end(&mut w, "web.g[0]", Failed);
            collect_with(&mut w, 25, Thresholds { failed_allocs, ..Thresholds::default() });
            assert_eq!(retained(&w).len(), usize::from(failed_allocs > Nanos::ZERO), "{job_type}");
            w.add_node(node(2));
            tick(&mut w);
            let after_new_node = w.live_allocs("web").len();
            submit(&mut w, &job);
            let live = w.live_allocs("web");
            assert!(!live.is_empty() && live.iter().all(|alloc| alloc.previous_allocation.is_empty()), "{job_type}");
            (after_new_node, live.len())
        });
        assert_eq!(with, without, "{job_type}");
    }
}

#[test]
fn a_retained_failure_records_that_the_job_ran_again() {
    let (mut w, failed) = failed_batch(World::with_nodes(1).upgraded());
    collect(&mut w, 25);
    submit(&mut w, &without_rescheduling(&job("web", JobType::Batch, 2)));
    end(&mut w, "web.g[0]", Complete);
    let later = end(&mut w, "web.g[1]", Complete);
    collect(&mut w, 25);
    assert_eq!((w.state.allocs().count(), &w.state.alloc(&failed).unwrap().next_allocation), (1, &later));
}

#[test]
fn failed_runs_are_counted_per_parent_and_stay_with_the_last_run() {
    let (mut w, mut n1) = (World::default().upgraded(), node(1));
    n1.attributes.insert(CHILD_JOBS_ATTRIBUTE.to_owned(), "1".to_owned());
    w.add_node(n1);
    let parent = without_rescheduling(&job("p", JobType::Batch, 1));
    submit(&mut w, &Job { parameterized_job: Some(ParameterizedJobConfig::default()), ..parent });
    let failed: Vec<_> = (0..=FAILURES_PER_GROUP).map(|n| dispatch(&mut w, &n.to_string(), Failed)).collect();
    let mut succeeded: Vec<_> = (0..12).map(|_| dispatch(&mut w, "", Complete)).collect();
    let expected: BTreeSet<_> = failed[1..].iter().cloned().chain(succeeded.pop()).chain(["p".to_owned()]).collect();
    for hours in [5, 24] {
        collect(&mut w, hours);
        assert_eq!(retained(&w).len(), FAILURES_PER_GROUP);
    }
    assert_eq!(w.state.jobs().map(|job| job.id.to_string()).collect::<BTreeSet<_>>(), expected);
    assert_ne!(dispatch(&mut w, "1", Complete), failed[1], "the idempotency token is free again");
    w.deregister("p", true);
    collect(&mut w, 25);
    assert_eq!((w.state.allocs().count(), w.state.jobs().count()), (0, 0));
}

#[test]
fn purging_and_manual_collection_remove_retained_allocations() {
    for (purge, thresholds) in [(true, Thresholds::default()), (false, Thresholds::ZERO)] {
        let (mut w, _) = failed_batch(World::with_nodes(1).upgraded());
        collect(&mut w, 25);
        assert_eq!(retained(&w).len(), 1);
        if purge {
            w.deregister("web", true);
            tick(&mut w);
        }
        collect_with(&mut w, 0, thresholds);
        assert_eq!((w.state.allocs().count(), w.state.jobs().count()), (0, 0));
    }
}
