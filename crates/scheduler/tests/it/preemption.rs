//! Preemption and the scheduler's settings.

use crate::support::{World, job, key, node, static_port};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Job, JobType,
    scheduler_config::{SchedulerAlgorithm, SchedulerConfig},
    tenancy::{NodePool, NodePoolScheduler},
};
use floe_state::{Command, tenancy::TenancyChange};

/// A job whose allocations take `quarters` of a node's memory each.
fn sized_job(id: &str, job_type: JobType, count: i64, priority: i64, quarters: i64) -> Job {
    let mut job = Job { priority: Some(priority), ..job(id, job_type, count) };
    let resources = job.task_groups[0].tasks[0].resources.get_or_insert_default();
    (resources.cpu, resources.memory_mb) = (Some(10), Some(node(1).capacity().memory_mb / 4 * quarters));
    job
}

fn start(world: &mut World, job: &Job) -> usize {
    world.register(job);
    world.process_due_evals();
    world.live_allocs(job.id.as_str()).len()
}

fn configure(world: &mut World, edit: impl FnOnce(&mut SchedulerConfig)) {
    let mut config = world.state.scheduler_config();
    edit(&mut config);
    world.run(Command::Tenancy(Box::new(TenancyChange::SetScheduler { config, cas: None })));
}

#[test]
fn the_lowest_priority_is_evicted_and_runs_again_later() {
    let mut world = World::with_nodes(1).upgraded();
    start(&mut world, &sized_job("low", JobType::Batch, 2, 10, 1));
    start(&mut world, &sized_job("mid", JobType::Service, 2, 30, 1));
    let high = sized_job("high", JobType::System, 1, 50, 1);
    let preview = floe_scheduler::preview(&world.state, &high, world.now, (9, 9)).unwrap();
    assert_eq!(preview.desired().values().map(|d| d.preemptions).sum::<u64>(), 1);
    assert_eq!((start(&mut world, &high), world.live_allocs("mid").len(), world.live_allocs("low").len()), (1, 2, 1));
    let victim = world.state.allocs_of_job(&key("low")).find(|a| a.desired_status == AllocDesiredStatus::Evict).unwrap().clone();
    assert_eq!(victim.preempted_by_allocation, world.live_allocs("high")[0].id);
    world.report_alloc(&victim, AllocClientStatus::Complete, None);
    world.add_node(node(2));
    world.process_blocked_evals();
    world.process_due_evals();
    assert_eq!(world.live_allocs("low").len(), 2);
}

#[test]
fn preemption_needs_the_setting_a_priority_gap_and_a_fit() {
    let mut world = World::with_nodes(1).upgraded();
    start(&mut world, &sized_job("low", JobType::Service, 1, 50, 4));
    assert_eq!(start(&mut world, &sized_job("off", JobType::Service, 1, 90, 1)), 0);
    configure(&mut world, |config| config.preemption.service = true);
    assert_eq!(start(&mut world, &sized_job("close", JobType::Service, 1, 59, 1)), 0);
    assert_eq!(start(&mut world, &sized_job("huge", JobType::Service, 1, 90, 5)), 0);
    assert_eq!(world.live_allocs("low").len(), 1);
    assert_eq!(start(&mut world, &sized_job("high", JobType::Service, 3, 60, 1)), 3);
    assert!(world.live_allocs("low").is_empty());
}

#[test]
fn only_the_holder_of_a_port_is_evicted_and_only_in_an_upgraded_cluster() {
    let with_port = |mut job: Job| {
        job.task_groups[0].networks = vec![static_port("http", 80)];
        job
    };
    for (version, placed) in [(12, 0), (13, 1)] {
        let mut world = World::at(version, 1);
        start(&mut world, &sized_job("other", JobType::Service, 1, 10, 1));
        start(&mut world, &with_port(sized_job("holder", JobType::Service, 1, 20, 1)));
        assert_eq!(start(&mut world, &with_port(sized_job("proxy", JobType::System, 1, 50, 1))), placed);
        assert_eq!((world.live_allocs("other").len(), world.live_allocs("holder").len()), (1, 1 - placed));
    }
}

#[test]
fn a_pool_overrides_the_algorithm_and_oversubscription() {
    for (algorithm, memory_oversubscription) in [("", None), ("binpack", Some(false))] {
        let mut world = World::default().upgraded();
        (1..=2).for_each(|i| world.add_node(floe_model::Node { node_pool: "edge".to_owned(), ..node(i) }));
        configure(&mut world, |config| config.algorithm = SchedulerAlgorithm::Spread);
        let scheduler = Some(NodePoolScheduler { algorithm: algorithm.to_owned(), memory_oversubscription });
        world.run(Command::Tenancy(Box::new(TenancyChange::PutNodePool(NodePool {
            name: "edge".to_owned(),
            scheduler,
            ..NodePool::default()
        }))));
        let [a, b] = ["a", "b"].map(|id| {
            let mut job = Job { node_pool: "edge".to_owned(), ..sized_job(id, JobType::Service, 1, 50, 1) };
            job.task_groups[0].tasks[0].resources.get_or_insert_default().memory_max_mb = Some(-1);
            start(&mut world, &job);
            world.live_allocs(id).remove(0)
        });
        assert_eq!(a.node_id == b.node_id, algorithm == "binpack");
        assert_eq!(a.allocated_resources.tasks.values().all(|t| t.memory.memory_max_mb == 0), memory_oversubscription.is_some());
    }
}
