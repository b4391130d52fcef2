//! Deployments of system jobs.

use crate::support::{World, changed, job, key, node, with_max_parallel};
use floe_model::{
    AllocClientStatus, Allocation, Deployment, Job, JobType, Nanos, NodeStatus,
    deployment::DeploymentStatus::{Failed, Running, Successful},
};
use floe_state::{Command, plan::SYSTEM_DEPLOYMENTS};
use std::sync::Arc;

fn agent(max_parallel: i64, version: &str) -> Job {
    changed(&with_max_parallel(job("agent", JobType::System, 1), max_parallel), version)
}

fn submit(w: &mut World, job: &Job) {
    w.register(job);
    w.settle();
}

fn all_healthy(w: &mut World) {
    w.report_running("agent", Some(true));
    w.settle();
}

/// Version 0 is healthy on all nodes, and the update to version 1 has begun.
fn updating(nodes: usize, max_parallel: i64) -> World {
    let mut w = World::with_nodes(nodes).upgraded();
    submit(&mut w, &agent(max_parallel, "0"));
    all_healthy(&mut w);
    submit(&mut w, &agent(max_parallel, "1"));
    w
}

fn of_version(w: &World, version: u64) -> Vec<Arc<Allocation>> {
    w.live("agent").into_iter().filter(|a| a.job_version() == version).collect()
}

fn deployment(w: &World) -> Arc<Deployment> {
    w.state.deployments().max_by_key(|d| d.create_index).unwrap().clone()
}

fn break_version(w: &mut World, version: u64, status: AllocClientStatus) {
    w.report_alloc(&of_version(w, version)[0], status, Some(false));
    w.settle();
}

#[test]
fn each_batch_waits_for_the_health_of_the_last() {
    let mut w = updating(5, 2);
    for updated in [2, 4, 5] {
        w.wait(60);
        w.evaluate("agent");
        w.settle();
        assert_eq!((of_version(&w, 1).len(), deployment(&w).status), (updated, Running));
        all_healthy(&mut w);
    }
    let done = deployment(&w);
    assert_eq!((done.status, done.task_groups["g"].healthy_allocs), (Successful, 5));
    w.add(node(6));
    w.settle();
    assert_eq!((of_version(&w, 1).len(), deployment(&w)), (6, done), "a new node creates no deployment");
}

#[test]
fn bad_versions_break_one_node_and_a_good_one_recovers() {
    for status in [AllocClientStatus::Running, AllocClientStatus::Failed] {
        let mut w = updating(6, 1);
        for version in 1..5 {
            break_version(&mut w, version, status);
            assert_eq!((of_version(&w, 0).len(), deployment(&w).status), (5, Failed), "{}", w.log);
            submit(&mut w, &agent(1, &format!("after {version}")));
        }
        (0..6).for_each(|_| all_healthy(&mut w));
        assert_eq!((of_version(&w, 5).len(), deployment(&w).status), (6, Successful));
    }
}

#[test]
fn running_the_same_job_again_retries_the_broken_batch() {
    for status in [AllocClientStatus::Running, AllocClientStatus::Failed] {
        let mut w = updating(3, 1);
        break_version(&mut w, 1, status);
        submit(&mut w, &agent(1, "1"));
        assert_eq!((of_version(&w, 0).len(), deployment(&w).status), (2, Running));
        (0..3).for_each(|_| all_healthy(&mut w));
        assert_eq!((of_version(&w, 1).len(), deployment(&w).status), (3, Successful));
    }
}

#[test]
fn the_desired_total_follows_the_nodes() {
    let mut w = updating(2, 1);
    w.add(node(3));
    w.settle();
    all_healthy(&mut w);
    assert_eq!((deployment(&w).status, deployment(&w).task_groups["g"].desired_total), (Running, 3));
    let last = w.live("agent").into_iter().find(|a| !a.is_healthy()).unwrap();
    w.set_node_status(last.node_id.as_str(), NodeStatus::Down);
    w.settle();
    assert_eq!((deployment(&w).status, deployment(&w).task_groups["g"].desired_total), (Successful, 2));
    assert!(w.state.job(&key("agent")).unwrap().stable);
}

#[test]
fn a_resize_keeps_health_reported_after_the_plan_was_made() {
    let mut w = updating(2, 1);
    w.add(node(3));
    let plan = w.decide(&w.due_evals()[0]).plan;
    w.report_running("agent", Some(true));
    w.apply(&plan);
    let group = &deployment(&w).task_groups["g"];
    assert_eq!((group.healthy_allocs, group.desired_total), (1, 3));
}

#[test]
fn a_progress_deadline_of_zero_never_expires() {
    let mut w = updating(2, 1);
    let mut job = agent(1, "2");
    job.update.as_mut().unwrap().progress_deadline = Some(Nanos::ZERO);
    submit(&mut w, &job);
    all_healthy(&mut w);
    w.wait(3600);
    assert_eq!((deployment(&w).status, floe_control::deadline::expired(&w.state, w.now).len()), (Running, 0));
}

#[test]
fn there_is_no_deployment_with_max_parallel_zero_or_older_servers() {
    let w = updating(3, 0);
    assert_eq!((of_version(&w, 1).len(), w.state.deployments().count()), (3, 0));
    let mut w = World::with_nodes(3);
    w.run(Command::SetClusterVersion { version: SYSTEM_DEPLOYMENTS - 1 });
    submit(&mut w, &agent(1, "0"));
    assert_eq!((of_version(&w, 0).len(), w.state.deployments().count()), (3, 0));
}
