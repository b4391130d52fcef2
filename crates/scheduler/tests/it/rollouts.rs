//! Tests canaries, rollbacks and start-first replacement, with the real state, scheduler and leader logic.

use crate::support::{World, job, key, node, service, with_new_env};
use floe_control::{deadline, drain};
use floe_model::{
    AllocClientStatus::{Complete, Failed, Pending, Running},
    Allocation, Deployment, Job, JobType, Nanos, NodeStatus,
    deployment::DeploymentStatus,
};
use floe_state::{
    Command, Outcome,
    drain::DrainChange,
    rollout::{DeploymentAction, RolloutChange},
};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc};

/// Sets fields of the first group.
pub(crate) fn with_group_fields(job: &Job, fields: Value) -> Job {
    let mut json = serde_json::to_value(job).unwrap();
    json["TaskGroups"][0].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    floe_model::wire::from_value(json).unwrap().value
}

fn web_job(count: i64, update: Value) -> Job {
    let services = json!([{"Name": "www", "Provider": "nomad", "PortLabel": "http", "Tags": ["live"], "CanaryTags": ["next"]}]);
    with_group_fields(&service(count), json!({"Update": update, "Services": services, "Networks": [{"DynamicPorts": [{"Label": "http"}]}]}))
}

/// Runs one round of the clients, the leader and the scheduler.
pub(crate) fn tick(w: &mut World) {
    let stopped: Vec<_> = w.state.allocs().filter(|a| a.is_server_terminal() && !a.client_status.is_terminal()).cloned().collect();
    stopped.iter().for_each(|alloc| w.report_alloc(alloc, Complete, None));
    for command in [deadline::expired(&w.state, w.now), drain::steps(&w.state, w.now)].concat() {
        w.run(command);
    }
    w.process_due_evals();
    let released = w.state.evals().filter(|e| e.status == floe_model::EvalStatus::Blocked && w.state.has_unblocked_group(e));
    released.cloned().collect::<Vec<_>>().iter().for_each(|eval| w.process(eval));
}

pub(crate) fn submit(w: &mut World, job: &Job) {
    w.register(job);
    tick(w);
}

pub(crate) fn report_healthy(w: &mut World, rounds: usize) {
    for _ in 0..rounds {
        w.report_running("web", Some(true));
        tick(w);
    }
}

pub(crate) fn running(nodes: usize, job: &Job) -> World {
    let mut w = World::with_nodes(nodes).upgraded();
    submit(&mut w, job);
    report_healthy(&mut w, 1);
    w
}

pub(crate) fn updating(nodes: usize, job: &Job) -> World {
    let mut w = running(nodes, job);
    submit(&mut w, &with_new_env(job, "1"));
    w
}

pub(crate) fn versions(w: &World) -> Vec<u64> {
    let mut versions: Vec<_> = w.live_allocs("web").iter().map(|a| a.job_version()).collect();
    versions.sort_unstable();
    versions
}

pub(crate) fn alloc_of_version(w: &World, version: u64) -> Arc<Allocation> {
    w.live_allocs("web").into_iter().filter(|a| a.job_version() == version).min_by_key(|a| a.index()).unwrap()
}

pub(crate) fn latest_deployment(w: &World) -> Arc<Deployment> {
    w.state.latest_deployment(&key("web")).unwrap().clone()
}

pub(crate) fn apply_action(w: &mut World, action: DeploymentAction) -> Outcome {
    let outcome = w.run(Command::Rollout(Box::new(RolloutChange::Deployment(latest_deployment(w).id.clone(), action))));
    tick(w);
    outcome
}

pub(crate) fn promote(w: &mut World) -> bool {
    matches!(apply_action(w, DeploymentAction::Promote(Vec::new())), Outcome::Deployment { .. })
}

pub(crate) fn set_drain(w: &mut World, node: &str, is_on: bool) {
    let (node, meta) = (node.into(), Default::default());
    w.run(Command::Drain(Box::new(match is_on {
        true => DrainChange::Begin { node, deadline: Nanos::from_hours(100), ignore_system_jobs: false, meta },
        false => DrainChange::Cancel { node, eligible: true, meta },
    })));
    tick(w);
}

pub(crate) fn advance(w: &mut World, seconds: i64) {
    w.advance_clock(seconds);
    tick(w);
}

#[test]
fn canaries_wait_for_promotion_with_their_own_tags() {
    let mut w = updating(2, &web_job(3, json!({"Canary": 1})));
    let next = |w: &World| w.state.services().filter(|s| s.tags == ["next"]).count();
    assert!(!promote(&mut w));
    report_healthy(&mut w, 2);
    advance(&mut w, 86_400);
    assert_eq!((versions(&w), next(&w)), (vec![0, 0, 0, 1], 1));
    assert!(promote(&mut w));
    assert_eq!((versions(&w), next(&w)), (vec![0, 0, 1, 1], 0));
    report_healthy(&mut w, 2);
    assert_eq!((versions(&w), latest_deployment(&w).status), (vec![1, 1, 1], DeploymentStatus::Successful));
}

#[test]
fn blue_green_switches_at_once() {
    for canaries in [2, 3] {
        let mut w = updating(2, &web_job(2, json!({"Canary": canaries, "AutoPromote": true})));
        assert_eq!(versions(&w).len(), 2 + canaries);
        report_healthy(&mut w, 1);
        assert_eq!((versions(&w), latest_deployment(&w).status), (vec![1, 1], DeploymentStatus::Successful));
    }
}

#[test]
fn an_unpromoted_version_never_replaces_a_failed_or_lost_allocation() {
    let mut w = updating(3, &web_job(2, json!({"Canary": 1})));
    report_healthy(&mut w, 1);
    w.report_alloc(&alloc_of_version(&w, 0), Failed, None);
    tick(&mut w);
    advance(&mut w, 31);
    assert_eq!(versions(&w), [0, 0, 1]);
    apply_action(&mut w, DeploymentAction::Fail);
    w.set_node_status(alloc_of_version(&w, 0).node_id.as_str(), NodeStatus::Down);
    tick(&mut w);
    assert_eq!(versions(&w), [0, 0]);
}

#[test]
fn a_bad_version_never_stops_the_only_instance() {
    for (canary, reverts) in [(0, false), (0, true), (1, false), (1, true)] {
        let mut w = updating(1, &web_job(1, json!({"Canary": canary, "AutoRevert": reverts})));
        let old = alloc_of_version(&w, 0);
        for wait in [31, 600] {
            w.report_alloc(&alloc_of_version(&w, 1), Failed, Some(false));
            tick(&mut w);
            advance(&mut w, wait);
        }
        let version = if reverts { 2 } else { 0 };
        assert_eq!((versions(&w), &alloc_of_version(&w, version).id), (vec![version], &old.id), "{}", w.log);
    }
}

#[test]
fn a_rollback_finds_the_stable_version_after_many_bad_ones_and_does_not_loop() {
    let job = web_job(1, json!({"AutoRevert": true, "Order": "stop_first"}));
    let mut w = running(1, &job);
    (1..=9).for_each(|n| submit(&mut w, &with_new_env(&job, &n.to_string())));
    assert_eq!(versions(&w), [9]);
    assert!(matches!(apply_action(&mut w, DeploymentAction::Fail), Outcome::Deployment { reverted_to: Some(0), .. }));
    advance(&mut w, 601);
    assert_eq!(versions(&w), [10]);
    assert!(latest_deployment(&w).status_description.ends_with("stable version 0 is identical"));
}

#[test]
fn manual_health_and_pauses_hold_the_update() {
    let mut w = running(1, &web_job(2, json!({})));
    submit(&mut w, &with_new_env(&web_job(2, json!({"HealthCheck": "manual"})), "1"));
    report_healthy(&mut w, 2);
    assert_eq!(versions(&w), [0, 0, 1]);
    apply_action(&mut w, DeploymentAction::Pause(true));
    let health = vec![(alloc_of_version(&w, 1).id.clone(), true)];
    apply_action(&mut w, DeploymentAction::SetHealth(health));
    advance(&mut w, 9_999);
    assert_eq!(versions(&w), [0, 1]);
    apply_action(&mut w, DeploymentAction::Pause(false));
    assert_eq!((versions(&w), latest_deployment(&w).status), (vec![0, 1, 1], DeploymentStatus::Running));
}

#[test]
fn a_full_node_or_a_distinct_constraint_falls_back_to_stopping_first() {
    assert_eq!(versions(&updating(1, &web_job(8, json!({})))), [0, 0, 0, 0, 0, 0, 0, 1]);
    let distinct = with_group_fields(&web_job(1, json!({})), json!({"Constraints": [{"Operand": "distinct_hosts"}]}));
    assert_eq!((versions(&updating(1, &distinct)), versions(&updating(2, &distinct))), (vec![1], vec![0, 1]));
}

#[test]
fn singletons_stop_first() {
    let plain = web_job(1, json!({}));
    let docker = |config: Value| json!({"Tasks": [{"Name": "task", "Driver": "docker", "Config": config}]});
    for (fields, overlaps) in [
        (json!({"Services": []}), false),
        (json!({"Services": [{"PortLabel": "5432"}]}), false),
        (json!({"Networks": [{"Mode": "bridge", "ReservedPorts": [{"Label": "http", "Value": 80}]}]}), false),
        (json!({"Volumes": {"v": {}}}), false),
        (json!({"Volumes": {"v": {"ReadOnly": true}}}), true),
        (json!({"Volumes": {"v": {}}, "Update": {"Order": "start_first"}}), true),
        (json!({"EphemeralDisk": {"Sticky": true}}), false),
        (json!({"Disconnect": {"Replace": false}}), false),
        (json!({"Tasks": [{"Driver": "raw_exec"}]}), false),
        (docker(json!({"volumes": ["/srv/db:/db"]})), false),
        (docker(json!({"volumes": ["${meta.dir}:/db"]})), false),
        (docker(json!({"volumes": ["db:/db"], "volume_driver": "local"})), false),
        (docker(json!({"mount": [{"source": "db", "target": "/db"}]})), false),
        (docker(json!({"mount": {"type": "bind", "source": "/db", "target": "/db"}})), false),
        (docker(json!({"ipv4_address": "10.0.0.9"})), false),
        (docker(json!({"volumes": ["/etc/ssl:/ssl:ro", "local/conf:/conf"]})), true),
    ] {
        let job = with_group_fields(&plain, fields.clone());
        assert_eq!(job.task_groups[0].may_overlap_with(&plain.task_groups[0], false), overlaps, "{fields}");
    }
    let before = with_group_fields(&plain, json!({"Volumes": {"v": {}}}));
    assert!(!plain.task_groups[0].may_overlap_with(&before.task_groups[0], false));
}

#[test]
fn start_first_updates_preserve_spread() {
    let job = with_group_fields(&web_job(3, json!({})), json!({"Spreads": [{"Attribute": "${node.unique.id}"}]}));
    let mut w = running(3, &job);
    for n in 0..5 {
        submit(&mut w, &with_new_env(&job, &n.to_string()));
        report_healthy(&mut w, 3);
        assert_eq!(w.live_allocs("web").iter().map(|a| &a.node_id).collect::<BTreeSet<_>>().len(), 3);
    }
}

#[test]
fn drain_keeps_both_allocations_until_healthy_cancelled_or_deadline() {
    for (end, remains) in [("healthy", "n2"), ("cancelled", "n1"), ("deadline", "n2")] {
        let mut w = running(1, &web_job(1, json!({})));
        w.add_node(node(2));
        set_drain(&mut w, "n1", true);
        assert_eq!((versions(&w), drain::steps(&w.state, w.now)), (vec![0, 0], vec![]));
        match end {
            "healthy" => report_healthy(&mut w, 1),
            "cancelled" => set_drain(&mut w, "n1", false),
            _ => advance(&mut w, 360_000),
        }
        assert_eq!(w.live_allocs("web").iter().map(|a| a.node_id.as_str()).collect::<Vec<_>>(), [remains], "{end}");
    }
}

#[test]
fn system_jobs_have_canaries_stagger_and_rollbacks() {
    let update = json!({"Canary": 20, "MaxParallel": 2, "AutoRevert": true, "Stagger": "60s"});
    let mut w = updating(4, &with_group_fields(&job("web", JobType::System, 1), json!({"Update": update})));
    report_healthy(&mut w, 2);
    assert!(alloc_of_version(&w, 1).is_canary() && promote(&mut w));
    assert_eq!(versions(&w), [0, 0, 0, 1]);
    advance(&mut w, 60);
    assert_eq!(versions(&w), [0, 1, 1, 1]);
    w.report_health("web.g[0]", false);
    tick(&mut w);
    for _ in 0..4 {
        report_healthy(&mut w, 1);
        promote(&mut w);
        advance(&mut w, 60);
    }
    assert_eq!((versions(&w), latest_deployment(&w).status), (vec![2; 4], DeploymentStatus::Successful), "{}", w.log);
}

#[test]
fn a_forced_reschedule_overrides_the_policy() {
    let mut w = running(1, &with_group_fields(&service(1), json!({"ReschedulePolicy": {"Attempts": 0, "Unlimited": false}})));
    w.report("web.g[0]", Failed);
    advance(&mut w, 600);
    assert!(versions(&w).is_empty());
    w.run(Command::Rollout(Box::new(RolloutChange::ForceReschedule(key("web")))));
    tick(&mut w);
    assert_eq!(versions(&w), [0]);
}

#[test]
fn version_tags_are_limited() {
    use floe_state::rollout::{MAX_VERSION_TAGS, VersionAction};
    let mut w = World::default().upgraded();
    for n in 0..=MAX_VERSION_TAGS {
        w.register(&with_new_env(&service(1), &n.to_string()));
        let tag = VersionAction::Tag { name: n.to_string(), description: String::new() };
        let outcome = w.run(Command::Rollout(Box::new(RolloutChange::Version(key("web"), None, tag))));
        assert_eq!(matches!(outcome, Outcome::Refused(_)), n == MAX_VERSION_TAGS);
    }
}

/// Applies one random event. Returns whether the event may reduce the number of running instances.
fn apply_event(w: &mut World, kind: u8, n: usize) -> bool {
    let (live, node) = (w.live_allocs("web"), format!("n{}", n % 3 + 1));
    match (kind, live.get(n % live.len().max(1))) {
        (0 | 1, _) => {
            let update = json!({"Canary": n % 3, "AutoRevert": n % 5 < 2, "AutoPromote": n % 7 < 3, "MaxParallel": n % 2 + 1});
            submit(w, &with_new_env(&web_job(2, update), &(n % 11 % 3).to_string()));
        }
        (2..=4, Some(alloc)) => w.report_alloc(alloc, Running, Some(true)),
        (5, Some(alloc)) => {
            w.report_alloc(alloc, Failed, None);
            return alloc.client_status != Pending;
        }
        (6, _) => _ = promote(w),
        (7, _) => _ = apply_action(w, if n.is_multiple_of(3) { DeploymentAction::Fail } else { DeploymentAction::Pause(n % 3 == 1) }),
        (8, _) => set_drain(w, &node, !n.is_multiple_of(4)),
        (9, _) => {
            w.set_node_status(&node, NodeStatus::Down);
            tick(w);
            w.set_node_status(&node, NodeStatus::Ready);
            return true;
        }
        _ => w.advance_clock(i64::try_from(n).unwrap()),
    }
    false
}

proptest! {
    #[test]
    fn rollouts_keep_instances_serving_and_converge(events in prop::collection::vec((0..11u8, 0..700usize), 0..25)) {
        let mut w = running(5, &web_job(2, json!({})));
        let serving = |w: &World| {
            w.live_allocs("web").iter().filter(|a| a.client_status == Running && !a.is_canary()).map(|a| a.index()).collect::<BTreeSet<_>>().len()
        };
        for (kind, n) in events {
            let before = serving(&w);
            w.log_heading(&format!("event {kind} {n}"));
            let may_lose = apply_event(&mut w, kind, n);
            tick(&mut w);
            prop_assert!(may_lose || serving(&w) >= before, "{}", w.log);
            prop_assert!(w.live_allocs("web").len() <= 6, "{}", w.log);
        }
        apply_action(&mut w, DeploymentAction::Pause(false));
        for _ in 0..10 {
            report_healthy(&mut w, 2);
            promote(&mut w);
            report_healthy(&mut w, 2);
            advance(&mut w, 500);
        }
        prop_assert!(!latest_deployment(&w).is_active() && w.live_allocs("web").len() <= 2, "{}", w.log);
        submit(&mut w, &with_new_env(&web_job(2, json!({})), "last"));
        report_healthy(&mut w, 4);
        prop_assert_eq!((versions(&w), latest_deployment(&w).status), (vec![latest_deployment(&w).job_version; 2], DeploymentStatus::Successful), "{}", w.log);
    }
}

#[test]
fn returning_to_the_running_version_needs_no_canary() {
    let stable = web_job(2, json!({"Canary": 1}));
    let mut w = running(2, &stable);
    submit(&mut w, &with_new_env(&web_job(2, json!({"Canary": 0})), "1"));
    assert_eq!(versions(&w), [0, 0, 1]);
    submit(&mut w, &stable);
    assert_eq!(versions(&w), [2, 2]);
    report_healthy(&mut w, 1);
    assert_eq!(latest_deployment(&w).status, DeploymentStatus::Successful);
}

#[test]
fn service_allocation_stopped_by_its_node_is_replaced() {
    let mut w = running(1, &web_job(1, json!({})));
    let stopped = alloc_of_version(&w, 0);
    w.report_alloc(&stopped, Complete, None);
    tick(&mut w);
    assert_ne!(alloc_of_version(&w, 0).id, stopped.id);
}

#[test]
fn an_update_finishes_after_its_deployment_was_cancelled_halfway() {
    let mut w = updating(2, &web_job(3, json!({"MaxParallel": 1})));
    report_healthy(&mut w, 1);
    w.run(Command::UpdateDeployment {
        id: latest_deployment(&w).id.clone(),
        status: DeploymentStatus::Cancelled,
        description: String::new(),
    });
    tick(&mut w);
    report_healthy(&mut w, 6);
    assert_eq!((versions(&w), latest_deployment(&w).status), (vec![1, 1, 1], DeploymentStatus::Successful));
}
