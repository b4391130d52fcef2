//! Jobs with many allocations: the size of their plans, rows and evaluations.

use crate::support::*;
use floe_model::{AllocClientStatus, JobType, alloc::AllocDeploymentStatus};
use floe_scheduler::{MAX_PLAN_PLACEMENTS, preview};
use floe_state::{
    Command, State,
    command::{AllocUpdate, NodeStatusUpdate},
};

fn world() -> World {
    let mut world = World::default().upgraded();
    let mut large = node(1);
    large.node_resources.cpu.cpu_shares = 1 << 40;
    large.node_resources.memory.memory_mb = 1 << 40;
    large.node_resources.disk.disk_mb = 1 << 40;
    world.add_node(large);
    world
}

/// Processes the due evaluations, and returns the placements and stops of each plan.
fn plans(world: &mut World) -> Vec<(usize, usize)> {
    let mut sizes = Vec::new();
    while let Some(eval) = world.due_evals().first() {
        let plan = world.decide(eval).plan;
        sizes.push((plan.placements.len(), plan.stops.len()));
        world.apply(&plan);
    }
    sizes
}

#[test]
fn a_large_plan_is_continued_and_stops_only_what_it_replaces() {
    let (mut world, count) = (world(), MAX_PLAN_PLACEMENTS + 3);
    let first = job("web", JobType::Batch, i64::try_from(count).unwrap());
    world.register(&first);
    assert_eq!(plans(&mut world), [(MAX_PLAN_PLACEMENTS, 0), (3, 0)]);
    world.register(&with_new_env(&first, "2"));
    let second = world.state.job(&key("web")).unwrap().clone();
    assert_eq!(preview(&world.state, &second, world.now, (1, 2)).unwrap().placed.len(), count, "a preview is never cut short");
    assert_eq!(plans(&mut world), [(MAX_PLAN_PLACEMENTS, MAX_PLAN_PLACEMENTS), (3, 3)]);
    assert_eq!(world.live_allocs("web").len(), count);
    assert_eq!(world.state.job_summary(&key("web")).unwrap().summary["g"].queued, 0);
}

#[test]
fn rows_stay_packed_and_survive_a_snapshot() {
    let mut world = world();
    let mut web = service(3);
    web.task_groups[0].networks = vec![floe_model::network::NetworkResource {
        dynamic_ports: vec![floe_model::network::Port { label: "http".to_owned(), ..Default::default() }],
        ..Default::default()
    }];
    web.task_groups[0].services =
        vec![floe_model::service::Service { name: "web".to_owned(), port_label: "http".to_owned(), ..Default::default() }];
    for version in ["1", "2"] {
        world.register(&with_new_env(&web, version));
        plans(&mut world);
        world.report_running("web", Some(true));
        plans(&mut world);
    }
    assert!(world.state.services().count() >= 3);
    let restored = State::decode(&world.state.encode()).unwrap();
    assert!(world.state.allocs().chain(restored.allocs()).all(|alloc| alloc.is_packed()));
    assert!(restored.allocs().eq(world.state.allocs()));
    assert_eq!((restored.digest(), restored.encode()), (world.state.digest(), world.state.encode()));
}

#[test]
fn nodes_that_fail_together_create_one_evaluation_per_job() {
    let mut world = World::with_nodes(3).upgraded();
    world.register(&service(3));
    plans(&mut world);
    let down = |id: &str| NodeStatusUpdate { id: id.into(), status: floe_model::NodeStatus::Down, message: String::new() };
    world.run(Command::UpdateNodeStatus { updates: vec![down("n1"), down("n2")] });
    assert_eq!(plans(&mut world), [(2, 2)]);
}

#[test]
fn health_reports_create_an_evaluation_only_for_the_next_batch() {
    let report_two = |world: &mut World| {
        let health = AllocDeploymentStatus { healthy: Some(true), ..AllocDeploymentStatus::default() };
        let update = |alloc: &std::sync::Arc<floe_model::Allocation>| AllocUpdate {
            id: alloc.id.clone(),
            node_id: alloc.node_id.clone(),
            client_status: AllocClientStatus::Running,
            deployment_status: Some(health.clone()),
            ..AllocUpdate::default()
        };
        let updates = world.live_allocs("web").iter().filter(|alloc| !alloc.is_healthy()).take(2).map(update).collect();
        world.run(Command::UpdateAllocs { updates });
        world.due_evals().len()
    };
    let (mut world, web) = (world(), with_max_parallel(service(4), 2));
    world.register(&web);
    plans(&mut world);
    assert_eq!([report_two(&mut world), report_two(&mut world)], [0, 0]);
    assert!(world.state.job(&key("web")).unwrap().stable);
    world.register(&with_new_env(&web, "2"));
    assert_eq!(plans(&mut world).iter().map(|(placed, _)| placed).sum::<usize>(), 2);
    assert_eq!(report_two(&mut world), 1);
    assert_eq!(plans(&mut world).iter().map(|(placed, _)| placed).sum::<usize>(), 2);
}
