//! Deployments of system jobs.

use crate::support::{World, job, key, node, with_max_parallel, with_new_env};
use floe_model::{
    AllocClientStatus, Allocation, Deployment, Job, JobType, Nanos, NodeStatus,
    deployment::DeploymentStatus::{Failed, Running, Successful},
};
use std::sync::Arc;

fn agent_job(max_parallel: i64, version: &str) -> Job {
    with_new_env(&with_max_parallel(job("agent", JobType::System, 1), max_parallel), version)
}

fn submit(w: &mut World, job: &Job) {
    w.register(job);
    w.process_due_evals();
}

fn report_all_healthy(w: &mut World) {
    w.report_running("agent", Some(true));
    w.process_due_evals();
}

/// Version 0 is healthy on all nodes, and the update to version 1 has begun.
fn updating(nodes: usize, max_parallel: i64) -> World {
    let mut w = World::with_nodes(nodes).upgraded();
    submit(&mut w, &agent_job(max_parallel, "0"));
    report_all_healthy(&mut w);
    submit(&mut w, &agent_job(max_parallel, "1"));
    w
}

fn allocs_of_version(w: &World, version: u64) -> Vec<Arc<Allocation>> {
    w.live_allocs("agent").into_iter().filter(|a| a.job_version() == version).collect()
}

fn deployment(w: &World) -> Arc<Deployment> {
    w.state.deployments().max_by_key(|d| d.create_index).unwrap().clone()
}

fn report_unhealthy(w: &mut World, version: u64, status: AllocClientStatus) {
    w.report_alloc(&allocs_of_version(w, version)[0], status, Some(false));
    w.process_due_evals();
}

#[test]
fn each_batch_waits_until_the_previous_is_healthy() {
    let mut w = updating(5, 2);
    for updated in [2, 4, 5] {
        w.advance_clock(60);
        w.evaluate("agent");
        w.process_due_evals();
        assert_eq!((allocs_of_version(&w, 1).len(), deployment(&w).status), (updated, Running));
        report_all_healthy(&mut w);
    }
    let done = deployment(&w);
    assert_eq!((done.status, done.task_groups["g"].healthy_allocs), (Successful, 5));
    w.add_node(node(6));
    w.process_due_evals();
    assert_eq!((allocs_of_version(&w, 1).len(), deployment(&w)), (6, done), "a new node creates no deployment");
}

#[test]
fn bad_versions_break_one_node_and_a_good_one_recovers() {
    for status in [AllocClientStatus::Running, AllocClientStatus::Failed] {
        let mut w = updating(6, 1);
        for version in 1..5 {
            report_unhealthy(&mut w, version, status);
            assert_eq!((allocs_of_version(&w, 0).len(), deployment(&w).status), (5, Failed), "{}", w.log);
            submit(&mut w, &agent_job(1, &format!("after {version}")));
        }
        (0..6).for_each(|_| report_all_healthy(&mut w));
        assert_eq!((allocs_of_version(&w, 5).len(), deployment(&w).status), (6, Successful));
    }
}

#[test]
fn running_the_same_job_again_retries_the_broken_batch() {
    for status in [AllocClientStatus::Running, AllocClientStatus::Failed] {
        let mut w = updating(3, 1);
        report_unhealthy(&mut w, 1, status);
        submit(&mut w, &agent_job(1, "1"));
        assert_eq!((allocs_of_version(&w, 0).len(), deployment(&w).status), (2, Running));
        (0..3).for_each(|_| report_all_healthy(&mut w));
        assert_eq!((allocs_of_version(&w, 1).len(), deployment(&w).status), (3, Successful));
    }
}

#[test]
fn the_desired_total_follows_the_nodes() {
    let mut w = updating(2, 1);
    w.add_node(node(3));
    w.process_due_evals();
    report_all_healthy(&mut w);
    assert_eq!((deployment(&w).status, deployment(&w).task_groups["g"].desired_total), (Running, 3));
    let last = w.live_allocs("agent").into_iter().find(|a| !a.is_healthy()).unwrap();
    w.set_node_status(last.node_id.as_str(), NodeStatus::Down);
    w.process_due_evals();
    assert_eq!((deployment(&w).status, deployment(&w).task_groups["g"].desired_total), (Successful, 2));
    assert!(w.state.job(&key("agent")).unwrap().stable);
}

#[test]
fn resizing_a_deployment_keeps_health_reported_since_planning() {
    let mut w = updating(2, 1);
    w.add_node(node(3));
    let plan = w.decide(&w.due_evals()[0]).plan;
    w.report_running("agent", Some(true));
    w.apply(&plan);
    let group = &deployment(&w).task_groups["g"];
    assert_eq!((group.healthy_allocs, group.desired_total), (1, 3));
}

#[test]
fn a_progress_deadline_of_zero_never_expires() {
    let mut w = updating(2, 1);
    let mut job = agent_job(1, "2");
    job.update.as_mut().unwrap().progress_deadline = Some(Nanos::ZERO);
    submit(&mut w, &job);
    report_all_healthy(&mut w);
    w.advance_clock(3600);
    assert_eq!((deployment(&w).status, floe_control::deadline::expired(&w.state, w.now).len()), (Running, 0));
}

#[test]
fn there_is_no_deployment_with_max_parallel_zero() {
    let w = updating(3, 0);
    assert_eq!((allocs_of_version(&w, 1).len(), w.state.deployments().count()), (3, 0));
}
