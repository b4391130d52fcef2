//! Nodes that miss their heartbeats and reconnect: the `disconnect` block, and adoption, where a lost allocation that was not replaced
//! keeps running.

use crate::support::{World, job, key, node, service, with_new_env};
use floe_model::{
    AllocClientStatus::{Complete, Failed, Running, Unknown},
    Allocation, Job, JobType, Nanos, Node,
    group::{Affinity, DisconnectStrategy},
    node::HostVolumeInfo,
    volume::VolumeRequest,
};
use floe_state::{Command, Outcome, State, ids::IdSource};
use std::{collections::BTreeSet, sync::Arc};

fn volume_node(i: usize) -> Node {
    Node { host_volumes: [("data".to_owned(), HostVolumeInfo::default())].into(), ..node(i) }
}

fn with_disconnect(mut job: Job, lost_after: i64, replace: bool, reconcile: &str) -> Job {
    let (lost_after, replace) = (Some(Nanos::from_secs(lost_after)), Some(replace));
    job.task_groups[0].disconnect = Some(DisconnectStrategy { lost_after, replace, reconcile: reconcile.to_owned(), ..Default::default() });
    job
}

fn with_volume(mut job: Job, read_only: bool) -> Job {
    let request = VolumeRequest { volume_type: "host".to_owned(), source: "data".to_owned(), read_only, ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("v".to_owned(), request);
    job
}

fn preferring(mut job: Job, node: &str) -> Job {
    let (l_target, r_target) = ("${node.unique.name}".to_owned(), node.to_owned());
    job.affinities.push(Affinity { l_target, r_target, operand: "=".to_owned(), weight: Some(100) });
    job
}

/// Schedules, and simulates reachable nodes starting and stopping their allocations. Tasks start when their allocation is created.
fn converge(w: &mut World) {
    for _ in 0..8 {
        w.process_due_evals();
        w.process_blocked_evals();
        let is_active = |a: &&Arc<Allocation>| !a.client_status.is_terminal() && !w.state.is_unreachable(&a.node_id);
        for alloc in w.state.allocs().filter(is_active).cloned().collect::<Vec<_>>() {
            let task = floe_model::TaskState { started_at: floe_model::Timestamp(alloc.create_time), ..Default::default() };
            let health = floe_model::alloc::AllocDeploymentStatus { healthy: Some(true), timestamp: w.now, ..Default::default() };
            let update = floe_model::alloc::AllocUpdate {
                id: alloc.id.clone(),
                node_id: alloc.node_id.clone(),
                client_status: if alloc.is_server_terminal() { Complete } else { Running },
                task_states: [("task".to_owned(), task)].into(),
                deployment_status: Some(health),
                ..Default::default()
            };
            w.run(Command::UpdateAllocs { updates: vec![update] });
        }
    }
}

fn miss_heartbeat(w: &mut World, node: &str) {
    if !w.state.is_unreachable(&node.into()) {
        w.set_node_status(node, w.state.status_after_downtime(&node.into(), Nanos::ZERO));
    }
}

/// The job runs on `n1`, which has just missed its heartbeat.
fn after_missed_heartbeat(mut w: World, job: &Job, nodes: usize) -> World {
    w.add_node(volume_node(1));
    w.register(job);
    converge(&mut w);
    (2..=nodes).for_each(|i| w.add_node(volume_node(i)));
    w.advance_clock(10);
    miss_heartbeat(&mut w, "n1");
    w
}

fn partitioned(job: &Job, nodes: usize) -> World {
    let mut w = after_missed_heartbeat(World::default().upgraded(), job, nodes);
    converge(&mut w);
    w
}

/// The status of `n1`, and all allocations, oldest first.
fn summary(w: &World) -> String {
    let mut allocs: Vec<_> = w.state.allocs().collect();
    allocs.sort_by_key(|a| a.create_index);
    let rows: Vec<String> = allocs.iter().map(|a| format!("{} {}/{}", a.node_id, a.desired_status, a.client_status)).collect();
    format!("{}: {}", w.state.node(&"n1".into()).map_or("purged", |n| n.status.as_str()), rows.join(", "))
}

fn summary_after(w: &mut World, seconds: i64) -> String {
    w.advance_clock(seconds);
    w.run(Command::ExpireDisconnected { node: "n1".into() });
    converge(w);
    summary(w)
}

fn reconnect(w: &mut World) -> String {
    // Round-trip the state through a snapshot, to check that nothing is lost.
    w.state = State::decode(&w.state.encode()).unwrap();
    w.add_node(volume_node(1));
    converge(w);
    summary(w)
}

const BOTH_KEPT: &str = "disconnected: n1 run/unknown, n2 run/running";
const ORIGINAL_KEPT: &str = "ready: n1 run/running, n2 stop/complete";
const REPLACEMENT_KEPT: &str = "ready: n1 stop/complete, n2 run/running";
const LOST_AND_REPLACED: &str = "down: n1 stop/lost, n2 run/running";

#[test]
fn unreplaced_allocation_survives_reconnect_for_every_job_type() {
    for kind in JobType::ALL {
        let plain = job("web", *kind, 1);
        let with_lost_after = with_disconnect(plain.clone(), 60, true, "");
        for (job, elapsed, status) in [
            (&plain, 0, "down: n1 stop/lost"),
            (&with_lost_after, 59, "disconnected: n1 run/unknown"),
            (&with_lost_after, 61, "down: n1 stop/lost"),
        ] {
            let mut w = partitioned(job, 1);
            assert_eq!(summary_after(&mut w, elapsed), status, "{kind}");
            assert_eq!(reconnect(&mut w), "ready: n1 run/running", "{kind}");
            assert!(w.state.evals().all(|e| e.is_terminal()), "{}", w.log);
        }
    }
}

#[test]
fn a_replaced_or_stopped_allocation_is_not_adopted() {
    assert_eq!(reconnect(&mut partitioned(&service(1), 2)), "ready: n1 stop/lost, n2 run/running");
    let mut w = partitioned(&service(1), 1);
    w.deregister("web", false);
    assert_eq!(reconnect(&mut w), "ready: n1 stop/lost");
    assert!(w.state.allocs().all(|a| !a.is_adoptable()), "its node must stop it");
}

#[test]
fn reconcile_chooses_between_original_and_replacement() {
    for kind in [JobType::Service, JobType::Batch] {
        for (strategy, best, expected) in [
            ("keep_original", "node-2", ORIGINAL_KEPT),
            ("keep_replacement", "node-1", REPLACEMENT_KEPT),
            ("longest_running", "node-2", ORIGINAL_KEPT),
            ("best_score", "node-1", ORIGINAL_KEPT),
            ("best_score", "node-2", REPLACEMENT_KEPT),
        ] {
            let mut w = partitioned(&with_disconnect(preferring(job("web", kind, 1), best), 60, true, strategy), 2);
            assert_eq!(summary(&w), BOTH_KEPT);
            assert_eq!(reconnect(&mut w), expected, "{kind} {strategy} {best}");
        }
    }
}

#[test]
fn terminal_status_or_newer_version_overrides_the_reconcile_strategy() {
    let batch = |strategy| with_disconnect(job("web", JobType::Batch, 1), 60, true, strategy);
    let mut w = partitioned(&batch("keep_original"), 2);
    w.report("web.g[0]", Complete);
    assert_eq!(reconnect(&mut w), "ready: n1 stop/complete, n2 run/complete");

    let mut w = partitioned(&batch("keep_replacement"), 2);
    w.report("web.g[0]", Failed);
    assert_eq!(reconnect(&mut w), "ready: n1 run/running, n2 stop/failed");

    let mut w = partitioned(&batch("keep_original"), 2);
    w.add_node(volume_node(1));
    let original = w.state.allocs().find(|a| a.client_status == Unknown).unwrap().clone();
    w.report_alloc(&original, Failed, None);
    assert_eq!(summary_after(&mut w, 60), "ready: n1 run/failed, n2 run/running");

    let mut w = partitioned(&batch("keep_original"), 2);
    w.register(&with_new_env(&batch("keep_original"), "2"));
    converge(&mut w);
    assert_eq!(reconnect(&mut w), "ready: n1 stop/complete, n2 stop/complete, n2 run/running");
}

#[test]
fn allocation_is_lost_once_lost_after_expires() {
    let mut w = partitioned(&with_disconnect(service(1), 60, true, "keep_original"), 2);
    assert_eq!([summary_after(&mut w, 59), summary_after(&mut w, 2)], [BOTH_KEPT, LOST_AND_REPLACED]);
    assert_eq!(reconnect(&mut w), "ready: n1 stop/lost, n2 run/running");
}

#[test]
fn replace_false_waits_for_the_node_or_an_operator() {
    let job = with_disconnect(service(1), 60, false, "");
    let mut w = partitioned(&job, 2);
    assert_eq!([summary_after(&mut w, 59), summary_after(&mut w, 86_400)], ["disconnected: n1 run/unknown", "down: n1 run/unknown"]);
    assert_eq!(reconnect(&mut w), "ready: n1 run/running");
    let id = w.find_alloc("web.g[0]").id.clone();
    for (command, node) in [
        (Command::StopAlloc { id, no_shutdown_delay: false }, "disconnected"),
        (Command::DeleteNodes { ids: vec!["n1".into()] }, "purged"),
        (Command::RefuseClient { id: "n1".to_owned() }, "down"),
    ] {
        let mut w = partitioned(&job, 2);
        w.run(command);
        converge(&mut w);
        assert_eq!(summary(&w), format!("{node}: n1 stop/lost, n2 run/running"));
    }
    let mut w = partitioned(&job, 2);
    assert_eq!(summary_after(&mut w, 61), "down: n1 run/unknown");
    w.run(Command::RefuseClient { id: "n1".to_owned() });
    assert_eq!(summary_after(&mut w, 0), LOST_AND_REPLACED);
}

#[test]
fn writable_host_volume_delays_replacement_and_overrides_best_score() {
    let database = preferring(with_volume(service(1), false), "node-2");
    let mut w = partitioned(&database, 2);
    assert_eq!(summary_after(&mut w, 599), "disconnected: n1 run/unknown");
    assert_eq!(reconnect(&mut w), "ready: n1 run/running");
    assert_eq!(summary_after(&mut partitioned(&database, 2), 601), LOST_AND_REPLACED);
    assert_eq!(reconnect(&mut partitioned(&with_disconnect(database.clone(), 60, true, ""), 2)), ORIGINAL_KEPT);
    assert_eq!(summary(&partitioned(&with_disconnect(database, 0, true, ""), 2)), LOST_AND_REPLACED);
    assert_eq!(summary(&partitioned(&with_volume(service(1), true), 2)), LOST_AND_REPLACED);
}

#[test]
fn a_plan_from_before_the_reconnect_is_rejected() {
    let mut w = after_missed_heartbeat(World::default().upgraded(), &service(1), 2);
    let plan = w.decide(&w.due_evals()[0]).plan;
    w.add_node(volume_node(1));
    assert_eq!(w.run(Command::Plan(Box::new(plan))), Outcome::Plan { rejected: vec!["n1".into()] });
    assert_eq!(summary_after(&mut w, 0), "ready: n1 run/running");
}

#[test]
fn any_order_of_partitions_ends_with_one_running_allocation_per_name() {
    for seed in 0..60 {
        let mut ids = IdSource::new((seed, 7));
        let mut random_below = |n: u8| u8::from_str_radix(&ids.next_uuid()[..2], 16).unwrap() % n;
        let strategy = ["best_score", "keep_original", "keep_replacement", "longest_running"][usize::from(random_below(4))];
        let mut job = with_disconnect(service(3), i64::from(random_below(3)) * 60, random_below(4) > 0, strategy);
        let mut w = after_missed_heartbeat(World::default().seeded(seed).upgraded(), &job, 3);
        for step in 0..30 {
            let i = usize::from(random_below(3)) + 1;
            match random_below(10) {
                0 | 1 => miss_heartbeat(&mut w, &format!("n{i}")),
                2 | 3 => w.add_node(volume_node(i)),
                4 => _ = summary_after(&mut w, 45),
                5 => w.process_due_evals(),
                6 => {
                    job = if random_below(2) == 0 { with_new_env(&job, &step.to_string()) } else { job };
                    job.task_groups[0].count = Some(i64::from(random_below(4)));
                    w.register(&job);
                }
                _ => converge(&mut w),
            }
        }
        (1..=3).for_each(|i| w.add_node(volume_node(i)));
        converge(&mut w);
        let (live, stored) = (w.live_allocs("web"), w.state.job(&key("web")).unwrap());
        let names: BTreeSet<&str> = live.iter().map(|a| a.name.as_str()).collect();
        let count = job.task_groups[0].count() as usize;
        assert_eq!((live.len(), names.len()), (count, count), "seed {seed}\n{}", w.log);
        let is_converged =
            |a: &Arc<Allocation>| a.client_status == Running && a.next_allocation.is_empty() && a.job_version() == stored.version;
        assert!(live.iter().all(is_converged), "seed {seed}\n{}", w.log);
    }
}
