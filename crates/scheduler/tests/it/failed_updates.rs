//! Tests which allocations keep running after a failed or unplaceable update, and how the update is retried.

use crate::{
    rollouts::{
        advance, alloc_of_version, apply_action, latest_deployment, promote, report_healthy, running, submit, tick, updating, versions,
        with_group_fields,
    },
    support::{World, key, node, service, with_new_env},
};
use floe_model::{AllocClientStatus::Failed, Job, JobStatus, Nanos, NodeStatus, deployment::DeploymentStatus};
use floe_state::{Command, drain::DrainChange, rollout::DeploymentAction, scaling::ScaleJob};
use serde_json::json;

pub(crate) fn force_drain(w: &mut World, node: &str) {
    let change = DrainChange::Begin { node: node.into(), deadline: Nanos(-1), ignore_system_jobs: false, meta: Default::default() };
    w.run(Command::Drain(Box::new(change)));
    tick(w);
    tick(w);
}

/// Crashes an allocation of the version, and lets the deployment miss its progress deadline.
fn fail_deployment(w: &mut World, version: u64) {
    w.report_alloc(&alloc_of_version(w, version), Failed, Some(false));
    tick(w);
    advance(w, 601);
    assert_eq!(latest_deployment(w).status, DeploymentStatus::Failed);
}

fn with_canary(count: i64) -> Job {
    with_group_fields(&service(count), json!({"Update": {"Canary": 1}}))
}

#[test]
fn resubmitting_retries_a_failed_deployment_from_cluster_version_14() {
    for (cluster_version, status, retried) in [(13, JobStatus::Running, vec![]), (14, JobStatus::Pending, vec![1])] {
        let mut w = World::at(cluster_version, 1);
        submit(&mut w, &service(1));
        fail_deployment(&mut w, 0);
        w.evaluate("web");
        tick(&mut w);
        assert_eq!((versions(&w), w.state.job(&key("web")).unwrap().status), (vec![], status));
        submit(&mut w, &service(1));
        submit(&mut w, &service(1));
        assert_eq!(versions(&w), retried);
    }
}

#[test]
fn a_retry_has_canaries_again() {
    let mut w = updating(1, &with_canary(2));
    fail_deployment(&mut w, 1);
    submit(&mut w, &with_new_env(&with_canary(2), "1"));
    assert!(versions(&w) == [0, 0, 2] && alloc_of_version(&w, 2).is_canary());
}

#[test]
fn a_retry_keeps_healthy_allocations_and_replaces_a_hung_one() {
    let mut w = updating(1, &service(3));
    report_healthy(&mut w, 1);
    let (healthy, hung) = (w.find_alloc("web.g[0]"), w.find_alloc("web.g[1]"));
    w.report("web.g[1]", floe_model::AllocClientStatus::Running);
    // Give the task a restart, so that its running status does not count as recovery.
    let mut states = w.find_alloc("web.g[1]").task_states.clone();
    states.values_mut().for_each(|task| task.restarts = 1);
    w.report_health("web.g[1]", false);
    let (id, node_id, client_status) = (hung.id.clone(), hung.node_id.clone(), floe_model::AllocClientStatus::Running);
    let update = floe_state::command::AllocUpdate { id, node_id, client_status, task_states: states, ..Default::default() };
    w.run(Command::UpdateAllocs { updates: vec![update] });
    advance(&mut w, 601);
    submit(&mut w, &with_new_env(&service(3), "1"));
    assert!(versions(&w) == [0, 2, 2] && w.find_alloc("web.g[0]").id == healthy.id && w.find_alloc("web.g[1]").id != hung.id, "{}", w.log);
    report_healthy(&mut w, 3);
    assert_eq!((versions(&w), latest_deployment(&w).status), (vec![2, 2, 2], DeploymentStatus::Successful));
}

#[test]
fn an_unplaced_update_has_a_deadline_from_cluster_version_14() {
    for (cluster_version, status) in [(13, DeploymentStatus::Running), (14, DeploymentStatus::Failed)] {
        // Eight allocations fill the node.
        let mut w = World::at(cluster_version, 1);
        submit(&mut w, &with_canary(8));
        report_healthy(&mut w, 1);
        submit(&mut w, &with_new_env(&with_canary(8), "1"));
        advance(&mut w, 599);
        w.process_blocked_evals();
        assert_eq!(latest_deployment(&w).status, DeploymentStatus::Running);
        advance(&mut w, 2);
        assert_eq!((versions(&w), latest_deployment(&w).status), (vec![0; 8], status));
    }
}

#[test]
fn late_placement_resets_the_progress_deadline_and_new_jobs_have_none() {
    let elsewhere =
        with_group_fields(&service(1), json!({"Constraints": [{"LTarget": "${node.unique.id}", "Operand": "=", "RTarget": "n2"}]}));
    for (mut w, wait) in [(running(1, &service(1)), 599), (World::with_nodes(1).upgraded(), 86_400)] {
        submit(&mut w, &elsewhere);
        advance(&mut w, wait);
        w.add_node(node(2));
        w.process_blocked_evals();
        advance(&mut w, 599);
        report_healthy(&mut w, 1);
        assert_eq!(latest_deployment(&w).status, DeploymentStatus::Successful);
    }
}

#[test]
fn old_allocations_are_replaced_with_the_old_version_after_a_failed_update() {
    for event in ["crash", "lost", "drained"] {
        let mut w = updating(1, &service(2));
        fail_deployment(&mut w, 1);
        match event {
            "crash" => w.report_alloc(&alloc_of_version(&w, 0), Failed, None),
            "lost" => w.set_node_status("n1", NodeStatus::Down),
            _ => force_drain(&mut w, "n1"),
        }
        tick(&mut w);
        w.add_node(node(2));
        w.process_blocked_evals();
        advance(&mut w, 31);
        assert_eq!(versions(&w), [0], "{event}\n{}", w.log);
    }
}

#[test]
fn old_version_does_not_start_on_the_failed_versions_data() {
    for (is_sticky, after_collection) in [(false, vec![0, 0]), (true, vec![0])] {
        let mut w = updating(1, &with_group_fields(&service(2), json!({"EphemeralDisk": {"Sticky": is_sticky}})));
        let failed = alloc_of_version(&w, 1).id.clone();
        fail_deployment(&mut w, 1);
        w.run(Command::Collect { evals: Vec::new(), allocs: vec![failed], jobs: Vec::new(), deployments: Vec::new() });
        w.evaluate("web");
        tick(&mut w);
        assert_eq!(versions(&w), after_collection);
    }
}

#[test]
fn a_second_bad_version_does_not_become_the_fallback() {
    let mut w = updating(1, &service(2));
    w.report_health("web.g[0]", false);
    apply_action(&mut w, DeploymentAction::Fail);
    submit(&mut w, &with_new_env(&with_canary(2), "2"));
    fail_deployment(&mut w, 2);
    w.report_alloc(&alloc_of_version(&w, 0), Failed, None);
    tick(&mut w);
    advance(&mut w, 31);
    assert_eq!(versions(&w), [0, 1]);
}

#[test]
fn a_lower_count_applies_at_promotion() {
    for count in [1, 2] {
        let mut w = running(2, &with_canary(4));
        submit(&mut w, &with_new_env(&with_canary(count), "1"));
        report_healthy(&mut w, 1);
        assert_eq!(versions(&w), [0, 0, 0, 0, 1]);
        assert!(promote(&mut w));
        report_healthy(&mut w, 2);
        assert_eq!(versions(&w), vec![1; usize::try_from(count).unwrap()], "{}", w.log);
        assert_eq!((w.state.deployments().count(), latest_deployment(&w).status), (2, DeploymentStatus::Successful));
    }
}

#[test]
fn a_failed_canary_keeps_the_old_count_until_the_group_is_scaled() {
    let mut w = running(1, &with_canary(4));
    submit(&mut w, &with_new_env(&with_canary(2), "1"));
    fail_deployment(&mut w, 1);
    w.add_node(node(2));
    w.set_node_status("n1", NodeStatus::Down);
    tick(&mut w);
    assert_eq!(versions(&w), [0; 4]);
    let (message, meta) = Default::default();
    let scale = ScaleJob { key: key("web"), group: "g".to_owned(), count: Some(3), enforce_index: None, error: false, message, meta };
    w.run(Command::ScaleJob(Box::new(scale)));
    tick(&mut w);
    assert_eq!(versions(&w), [0; 3]);
}
