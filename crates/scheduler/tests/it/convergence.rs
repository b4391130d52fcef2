//! Checks that random histories of several jobs, with tasks that start, fail and become healthy, converge to the desired state.

use crate::support::{World, job, key, node, with_max_parallel, with_new_env};
use floe_model::{AllocClientStatus, AllocDesiredStatus, EvalStatus, Job, JobType, NodeStatus};
use floe_state::Command;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Event {
    NodeUp(usize),
    NodeDown(usize),
    Change {
        job: usize,
        count: i64,
        version: u8,
    },
    Stop(usize),
    StopAlloc {
        job: usize,
        nth: usize,
    },
    /// Client reports: each byte decides the outcome of one allocation.
    ClientReports(Vec<u8>),
    Wait(i64),
}

const JOBS: [(&str, JobType); 4] =
    [("web", JobType::Service), ("report", JobType::Batch), ("agent", JobType::System), ("sweep", JobType::Sysbatch)];

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (1..7usize).prop_map(Event::NodeUp),
        2 => (1..7usize).prop_map(Event::NodeDown),
        4 => (0..4usize, 0..6i64, 0..4u8).prop_map(|(job, count, version)| Event::Change { job, count, version }),
        1 => (0..4usize).prop_map(Event::Stop),
        1 => (0..4usize, 0..6usize).prop_map(|(job, nth)| Event::StopAlloc { job, nth }),
        6 => prop::collection::vec(any::<u8>(), 12).prop_map(Event::ClientReports),
        2 => prop_oneof![Just(10i64), Just(120), Just(7200)].prop_map(Event::Wait),
    ]
}

fn job_spec(job_index: usize, count: i64, version: u8) -> Job {
    let (id, job_type) = JOBS[job_index];
    let count = if job_type.is_system() { 1 } else { count };
    let j = with_new_env(&job(id, job_type, count), &version.to_string());
    if job_type.is_batch() { j } else { with_max_parallel(j, i64::from(version % 3)) }
}

/// Simulates client reports: stopped allocations complete and new ones start. The random bytes in `rolls` decide which allocations fail,
/// finish or are unhealthy.
fn simulate_clients(w: &mut World, rolls: &[u8]) {
    let up = |id: &floe_model::NodeId| w.state.node(id).is_some_and(|n| n.status == NodeStatus::Ready);
    let allocs: Vec<_> = w.state.allocs().filter(|a| !a.client_status.is_terminal() && up(&a.node_id)).cloned().collect();
    for (i, alloc) in allocs.iter().enumerate() {
        let roll = rolls.get(i % rolls.len().max(1)).copied().unwrap_or(u8::MAX);
        let is_batch = alloc.job.as_ref().is_some_and(|j| j.job_type.is_batch());
        if alloc.desired_status != AllocDesiredStatus::Run {
            w.report_alloc(alloc, AllocClientStatus::Complete, None);
        } else if roll < 30 {
            w.report_alloc(alloc, AllocClientStatus::Failed, Some(false));
        } else if is_batch && roll < 120 {
            w.report_alloc(alloc, AllocClientStatus::Complete, None);
        } else if roll < 140 {
            w.report_alloc(alloc, AllocClientStatus::Running, Some(false));
        } else {
            w.report_alloc(alloc, AllocClientStatus::Running, Some(true));
        }
    }
}

fn apply_event(w: &mut World, event: &Event) {
    match event {
        Event::NodeUp(i) => w.add_node(node(*i)),
        Event::NodeDown(i) => w.set_node_status(&format!("n{i}"), NodeStatus::Down),
        Event::Change { job, count, version } => w.register(&job_spec(*job, *count, *version)),
        Event::Stop(job_index) => w.deregister(JOBS[*job_index].0, false),
        Event::StopAlloc { job, nth } => {
            let live = w.live_allocs(JOBS[*job].0);
            if let Some(alloc) = live.get(nth % live.len().max(1)) {
                w.run(Command::StopAlloc { id: alloc.id.clone(), no_shutdown_delay: false });
            }
        }
        Event::ClientReports(rolls) => simulate_clients(w, rolls),
        Event::Wait(seconds) => w.advance_clock(*seconds),
    }
}

fn has_blocked_evals(w: &World) -> bool {
    w.state.evals().any(|e| e.status == EvalStatus::Blocked)
}

/// Runs without further faults until the cluster converges: processes evaluations, starts allocations and advances time.
fn converge(w: &mut World) {
    for _ in 0..60 {
        w.process_due_evals();
        let index = w.state.index();
        simulate_clients(w, &[]);
        w.process_due_evals();
        if has_blocked_evals(w) {
            w.process_blocked_evals();
        }
        w.advance_clock(3600);
        if w.due_evals().is_empty() && !has_blocked_evals(w) && is_idle_since(w, index) {
            return;
        }
    }
    panic!("the cluster does not converge:\n{}", w.log);
}

/// Whether no evaluation changed after `index`, and no evaluation or deployment is still active.
fn is_idle_since(w: &World, index: u64) -> bool {
    w.state.evals().all(|e| e.modify_index <= index && e.is_terminal()) && w.state.deployments().all(|d| !d.is_active())
}

fn assert_converged(w: &World, job_index: usize, job: &Job) {
    let (id, job_type) = JOBS[job_index];
    let stored = w.state.job(&key(id)).unwrap();
    let current =
        |a: &&std::sync::Arc<floe_model::Allocation>| a.job_version() == stored.version && a.desired_status == AllocDesiredStatus::Run;
    let live: Vec<_> = w.live_allocs(id);
    assert!(live.iter().all(|a| current(&a)), "{id}: an old version is left over\n{}", w.log);
    match job_type {
        JobType::Service => assert_eq!(live.len(), job.task_groups[0].count() as usize, "{id}\n{}", w.log),
        JobType::Batch => {
            let done = w.state.allocs_of_job(&key(id)).filter(|a| a.ran_successfully() && current(a)).count();
            assert_eq!(live.len() + done, job.task_groups[0].count() as usize, "{id}\n{}", w.log);
        }
        JobType::System => assert_eq!(live.len(), w.state.nodes().filter(|n| n.is_schedulable()).count(), "{id}\n{}", w.log),
        JobType::Sysbatch => {
            for n in w.state.nodes().filter(|n| n.is_schedulable()) {
                let ran = w.state.allocs_of_job(&key(id)).any(|a| a.node_id == n.id && current(&a));
                assert!(ran, "{id} did not run on {}\n{}", n.id, w.log);
            }
        }
    }
}

proptest! {
    #[test]
    fn random_histories_converge(seed in any::<u64>(), events in prop::collection::vec(any_event(), 1..50), last in 10..14u8) {
        let mut w = World::with_nodes(3).seeded(seed);
        // System jobs have deployments only when all servers are upgraded.
        if seed.is_multiple_of(2) {
            w = w.upgraded();
        }
        for event in &events {
            apply_event(&mut w, event);
            w.process_due_evals();
            if has_blocked_evals(&w) {
                w.process_blocked_evals();
            }
        }
        w.clear_log();
        for i in 1..=6 {
            w.add_node(node(i));
        }
        let jobs: Vec<Job> = (0..JOBS.len()).map(|job_index| job_spec(job_index, 3, last)).collect();
        for job in &jobs {
            w.register(job);
        }
        converge(&mut w);
        for (job_index, job) in jobs.iter().enumerate() {
            assert_converged(&w, job_index, job);
        }
    }
}
