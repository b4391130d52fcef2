//! Each device is assigned to one allocation at a time as jobs, nodes and plans change, and unsatisfiable requests are explained.

use crate::support::{World, constraint, gpus, job, key, node, with_devices};
use floe_model::{AllocClientStatus, JobType, Node};
use floe_state::{Command, Outcome, Plan};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn with_gpus(i: usize, n: usize) -> Node {
    let mut node = node(i);
    node.node_resources.devices = vec![gpus(n, true)];
    node
}

fn world(gpus: usize) -> World {
    let mut w = World::default().upgraded();
    w.add_node(with_gpus(1, gpus));
    w
}

fn devices_in_use(w: &World) -> Vec<(String, String)> {
    let live = w.state.allocs().filter(|a| !a.is_terminal());
    let devices_of = |a: &std::sync::Arc<floe_model::Allocation>| {
        let ids = a.allocated_resources.tasks.values().flat_map(|t| &t.devices).flat_map(|d| d.device_ids.clone());
        ids.map(|id| (a.node_id.to_string(), id)).collect::<Vec<_>>()
    };
    let mut devices_in_use: Vec<_> = live.flat_map(devices_of).collect();
    devices_in_use.sort();
    devices_in_use
}

fn gpu_job(id: &str, count: i64, gpus: u64) -> floe_model::Job {
    with_devices(job(id, JobType::Service, count), "nvidia/gpu", gpus)
}

#[test]
fn each_allocation_gets_its_own_device_and_the_rest_queue() {
    let mut w = world(3);
    w.register(&gpu_job("web", 4, 1));
    w.process_due_evals();
    let ids: Vec<_> = devices_in_use(&w).into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, ["gpu0", "gpu1", "gpu2"]);
    assert!(w.log.contains("Dimension \"device nvidia/gpu\" exhausted on 1 node"), "{}", w.log);
    // One allocation completes, and the queued one gets its device.
    w.report("web.g[1]", AllocClientStatus::Complete);
    w.process_due_evals();
    w.process_blocked_evals();
    assert_eq!(devices_in_use(&w).len(), 3);
}

#[test]
fn missing_device_is_explained() {
    let mut w = world(1);
    w.register(&gpu_job("web", 1, 2));
    w.process_due_evals();
    assert!(w.log.contains("Nodes with missing 2 of device \"nvidia/gpu\": 1 node excluded by filter"), "{}", w.log);
    let mut small = gpu_job("web", 1, 1);
    small.task_groups[0].tasks[0].resources.as_mut().unwrap().devices[0].constraints =
        vec![constraint("${device.attr.memory}", ">", "80 GiB")];
    w.register(&small);
    w.process_due_evals();
    assert!(w.log.contains("Nodes with missing device \"nvidia/gpu\""), "{}", w.log);
    assert!(devices_in_use(&w).is_empty());
}

#[test]
fn second_plan_for_the_last_device_is_rejected() {
    let mut w = world(1);
    w.register(&gpu_job("a", 1, 1));
    w.register(&gpu_job("b", 1, 1));
    let evals = w.due_evals();
    let plans: Vec<_> = evals.iter().map(|e| w.decide(e).plan).collect();
    assert_eq!(plans.iter().map(|p| p.placements.len()).collect::<Vec<_>>(), [1, 1], "both plans see the device as free");
    w.apply(&plans[0]);
    let Outcome::Plan { rejected } = w.run(Command::Plan(Box::new(plans[1].clone()))) else { panic!("not a plan") };
    assert_eq!(rejected, ["n1"]);
    assert_eq!(devices_in_use(&w).len(), 1);
}

#[test]
fn plan_for_a_missing_or_unhealthy_device_is_rejected() {
    for factor in [0, 1] {
        let mut w = world(2);
        w.register(&gpu_job("web", 1, 2));
        let eval = w.due_evals()[0].clone();
        let plan = w.decide(&eval).plan;
        let mut changed = node(1);
        changed.node_resources.devices = vec![gpus(2 * factor, false)];
        w.add_node(changed);
        let Outcome::Plan { rejected } = w.run(Command::Plan(Box::new(plan))) else { panic!("not a plan") };
        assert_eq!(rejected, ["n1"], "{factor}");
        assert!(devices_in_use(&w).is_empty());
    }
}

#[test]
fn vanished_device_stays_assigned_and_does_not_block_other_jobs() {
    let mut w = world(1);
    w.register(&gpu_job("web", 1, 1));
    w.process_due_evals();
    w.add_node(node(1));
    w.register(&job("other", JobType::Service, 1));
    w.process_due_evals();
    assert_eq!((devices_in_use(&w).len(), w.live_allocs("other").len()), (1, 1));
    // The device reappears, and is still in use.
    w.add_node(with_gpus(1, 1));
    w.register(&gpu_job("more", 1, 1));
    w.process_due_evals();
    assert_eq!((devices_in_use(&w).len(), w.live_allocs("more").len()), (1, 0));
}

#[test]
fn renamed_device_stays_assigned() {
    let mut w = world(1);
    w.register(&gpu_job("web", 1, 1));
    w.process_due_evals();
    let mut renamed = with_gpus(1, 1);
    renamed.node_resources.devices[0].name = "H100 of a newer driver".to_owned();
    w.add_node(renamed);
    w.register(&gpu_job("more", 1, 1));
    w.process_due_evals();
    assert_eq!((devices_in_use(&w).len(), w.live_allocs("more").len()), (1, 0));
}

#[test]
fn system_job_is_placed_when_a_device_appears() {
    let mut w = world(0);
    w.register(&with_devices(job("web", JobType::System, 1), "gpu", 1));
    w.process_due_evals();
    assert!(devices_in_use(&w).is_empty());
    w.add_node(with_gpus(1, 1));
    w.process_due_evals();
    assert_eq!(devices_in_use(&w).len(), 1);
}

/// An event in a random history: a job is registered or stopped, a node reports its GPUs, or an allocation completes.
#[derive(Clone, Debug)]
enum Event {
    Job { id: u8, count: i64, gpus: u64 },
    StopJob(u8),
    Node { i: usize, gpus: usize, all_healthy: bool },
    Complete(usize),
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0..4u8, 0..4i64, 1..3u64).prop_map(|(id, count, gpus)| Event::Job { id, count, gpus }),
        1 => (0..4u8).prop_map(Event::StopJob),
        2 => (1..4usize, 0..5usize, any::<bool>()).prop_map(|(i, gpus, all_healthy)| Event::Node { i, gpus, all_healthy }),
        2 => (0..8usize).prop_map(Event::Complete),
    ]
}

proptest! {
    /// All due evaluations are scheduled against the same snapshot, as concurrent workers would.
    #[test]
    fn concurrent_plans_never_assign_a_device_twice(seed in any::<u64>(), events in prop::collection::vec((any_event(), any::<bool>()), 1..30)) {
        let mut w = World::default().seeded(seed).upgraded();
        (1..4).for_each(|i| w.add_node(with_gpus(i, 2)));
        for (event, skip_scheduling) in events {
            match event {
                Event::Job { id, count, gpus } => w.register(&gpu_job(&format!("j{id}"), count, gpus)),
                Event::StopJob(id) => w.deregister(&format!("j{id}"), false),
                Event::Node { i, gpus: gpu_count, all_healthy } => {
                    let mut n = node(i);
                    n.node_resources.devices = vec![gpus(gpu_count, all_healthy)];
                    w.add_node(n);
                }
                Event::Complete(nth) => {
                    let live: Vec<_> = (0..4).flat_map(|id| w.live_allocs(&format!("j{id}"))).collect();
                    if let Some(alloc) = live.get(nth % live.len().max(1)) {
                        w.report_alloc(&alloc.clone(), AllocClientStatus::Complete, None);
                    }
                }
            }
            if skip_scheduling {
                continue;
            }
            let due = w.due_evals();
            let plans: Vec<Plan> = due.iter().map(|e| w.decide(e).plan).collect();
            for plan in plans {
                w.run(Command::Plan(Box::new(plan)));
                let devices_in_use = devices_in_use(&w);
                let distinct: BTreeSet<_> = devices_in_use.iter().collect();
                prop_assert_eq!(distinct.len(), devices_in_use.len(), "device assigned twice: {:?}", devices_in_use);
            }
        }
        prop_assert!(w.state.job(&key("none")).is_none());
    }
}
