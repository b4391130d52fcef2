//! Tests which blocked evaluations are unblocked when an allocation ends.

use crate::support::{World, constraint, gpus, job, key, node, static_port, with_devices};
use floe_model::{AllocClientStatus, EvalStatus, Job, JobType};

fn sized_job(id: &str, quarters: i64) -> Job {
    let mut job = job(id, JobType::Batch, 1);
    let resources = job.task_groups[0].tasks[0].resources.get_or_insert_default();
    (resources.cpu, resources.memory_mb) = (Some(10), Some(node(1).capacity().memory_mb / 4 * quarters));
    job
}

fn with_port(mut job: Job) -> Job {
    job.task_groups[0].networks = vec![static_port("http", 80)];
    job
}

#[test]
fn evaluation_is_unblocked_when_the_scheduler_can_place_it() {
    let constrained = Job { constraints: vec![constraint("${meta.rack}", "=", "none")], ..sized_job("waits", 1) };
    let cases = [
        (sized_job("waits", 2), 0, true),
        (sized_job("waits", 3), 0, false),
        (constrained, 0, false),
        (with_port(sized_job("waits", 1)), 0, true),
        (with_devices(sized_job("waits", 1), "gpu", 1), 0, true),
        (sized_job("waits", 1), 2, true),
    ];
    for (case, (blocked_job, max_allocs, fits)) in cases.into_iter().enumerate() {
        let (mut world, mut node) = (World::with_nodes(0).upgraded(), node(1));
        (node.node_resources.devices, node.node_max_allocs) = (vec![gpus(1, true)], max_allocs);
        world.add_node(node);
        for job in [sized_job("stays", 2), with_devices(with_port(sized_job("ends", 1)), "gpu", 1), blocked_job] {
            world.register(&job);
            world.process_due_evals();
        }
        let eval = world.state.evals_of_job(&key("waits")).find(|eval| eval.status == EvalStatus::Blocked).unwrap().clone();
        let ended = world.live_allocs("ends")[0].clone();
        world.report_alloc(&ended, AllocClientStatus::Complete, None);
        assert_eq!(floe_scheduler::may_unblock(&world.state, &eval, &ended), fits, "case {case}");
        assert_eq!(world.decide(&eval).plan.placements.len(), usize::from(fits), "case {case}");
    }
}
