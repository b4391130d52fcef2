//! Measures snapshot size, and encoding and decoding time.
//!
//! `cargo run --release -p floe-state --example snapshot_bench [ALLOCATIONS]`. Covers newly placed allocations, and running ones with their
//! client-reported state.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::cast_precision_loss)]

use floe_model::{
    AllocClientStatus, Allocation, Job, Node, Task, TaskGroup, TaskState, Timestamp,
    alloc::{AllocNetworkStatus, AllocationMetric, NodeScoreMeta, TaskEvent, TaskPhase, event},
    network::PortMapping,
    resources::AllocatedTaskResources,
};
use floe_state::{Command, Entry, Plan, Stamp, State, command::RegisterJob, ids::IdSource};
use std::time::{Duration, Instant};

/// Allocations per job, placed in one plan.
const PER_JOB: usize = 500;
/// Allocations per node.
const PER_NODE: usize = 100;
const NOW: i64 = 1_700_000_000_000_000_000;
const RUNS: u32 = 3;

fn main() {
    let count = std::env::args().nth(1).map_or(200_000, |n| n.parse().unwrap());
    println!("| {count} allocations | MB | write | its processor time | read | its processor time |");
    println!("|---|---|---|---|---|---|");
    measure("placed", &filled(count, |_, _| {}));
    measure("running", &filled(count, mark_running));
}

fn measure(label: &str, state: &State) {
    let (bytes, encode_times) = best_of(|| state.encode());
    let (decoded, decode_times) = best_of(|| State::decode(&bytes).unwrap());
    assert_eq!(decoded.digest(), state.digest());
    let (encode_times, decode_times) =
        (encode_times.map(|t| format!("{t:.2?}")).join(" | "), decode_times.map(|t| format!("{t:.2?}")).join(" | "));
    println!("| {label} | {:.1} | {encode_times} | {decode_times} |", bytes.len() as f64 / 1e6);
}

/// Runs `work` several times. Returns its result, and the minimum wall-clock and CPU times.
fn best_of<T>(work: impl Fn() -> T) -> (T, [Duration; 2]) {
    let once = || {
        let (start, cpu_start) = (Instant::now(), cpu_time());
        (work(), [start.elapsed(), cpu_time() - cpu_start])
    };
    let (mut last, mut times) = once();
    for _ in 1..RUNS {
        drop(last);
        let (next, took) = once();
        last = next;
        times = [times[0].min(took[0]), times[1].min(took[1])];
    }
    (last, times)
}

fn filled(count: usize, change: impl Fn(&mut Allocation, usize)) -> State {
    let (mut state, mut ids) = (State::default(), IdSource::new((1, 1)));
    let nodes: Vec<Node> = (0..count.div_ceil(PER_NODE)).map(|i| node(&ids.next_uuid(), i)).collect();
    nodes.iter().for_each(|node| run_command(&mut state, Command::RegisterNode { node: Box::new(node.clone()) }));
    for first in (0..count).step_by(PER_JOB) {
        let job = job(first);
        let register = RegisterJob { job: Box::new(job.clone()), submission: None, enforce_index: None, eval_priority: None };
        run_command(&mut state, Command::RegisterJob(register));
        let placements = (first..count.min(first + PER_JOB)).map(|i| {
            let mut alloc = Allocation {
                id: ids.next_uuid().into(),
                name: format!("{}.g[{}]", job.id, i - first),
                namespace: job.namespace.clone(),
                job_id: job.id.clone(),
                task_group: "g".to_owned(),
                node_id: nodes.get(i % nodes.len()).unwrap().id.clone(),
                ..Allocation::default()
            };
            change(&mut alloc, i);
            alloc
        });
        let plan = Plan { placements: placements.collect(), job: Some(Box::new(job.clone())), ..Plan::default() };
        run_command(&mut state, Command::Plan(Box::new(plan)));
    }
    assert_eq!(state.allocs().count(), count);
    state
}

fn run_command(state: &mut State, command: Command) {
    let index = state.index() + 1;
    state.apply(index, &Entry { stamp: Stamp { now: Timestamp(NOW), seed: (index, 7) }, command });
}

fn node(id: &str, i: usize) -> Node {
    let mut n = Node { id: id.into(), name: format!("node-{i}"), datacenter: "dc1".to_owned(), ..Node::default() };
    (n.node_resources.cpu.cpu_shares, n.node_resources.memory.memory_mb, n.node_resources.disk.disk_mb) = (1 << 30, 1 << 30, 1 << 30);
    n
}

fn job(i: usize) -> Job {
    let task = Task { name: "server".to_owned(), driver: "exec".to_owned(), ..Task::default() };
    let group = TaskGroup { name: "g".to_owned(), count: Some(1), tasks: vec![task], ..TaskGroup::default() };
    Job { id: format!("web{i}").into(), name: "web".to_owned(), namespace: "default".into(), task_groups: vec![group], ..Job::default() }
}

/// Fills in the fields that the scheduler and the client set on a running allocation.
fn mark_running(alloc: &mut Allocation, i: usize) {
    let mut resources = AllocatedTaskResources::default();
    (resources.cpu.cpu_shares, resources.memory.memory_mb) = (100, 300);
    alloc.allocated_resources.tasks.insert("server".to_owned(), resources);
    alloc.allocated_resources.shared.disk_mb = 300;
    let value = i64::try_from(20_000 + i / (PER_NODE * 100) % 10_000).unwrap();
    alloc.allocated_resources.shared.ports = vec![PortMapping { label: "http".to_owned(), value, to: 80, host_ip: format!("10.0.0.{i}") }];
    let score = NodeScoreMeta { node_id: alloc.node_id.clone(), scores: [("binpack".to_owned(), 0.5)].into(), norm_score: 0.5 };
    *alloc.metrics = AllocationMetric {
        nodes_evaluated: 10,
        nodes_in_pool: 100,
        nodes_available: [("dc1".to_owned(), 100)].into(),
        score_meta_data: vec![score],
        ..AllocationMetric::default()
    };
    alloc.client_status = AllocClientStatus::Running;
    alloc.network_status = Some(AllocNetworkStatus { address: "172.26.64.2".to_owned(), ..AllocNetworkStatus::default() });
    let event = |kind: &str| TaskEvent { event_type: kind.to_owned(), time: NOW, display_message: kind.to_owned(), ..TaskEvent::default() };
    let events = [event::RECEIVED, event::TASK_SETUP, event::STARTED].map(event).to_vec();
    let task = TaskState { state: TaskPhase::Running, started_at: Timestamp(NOW), events, ..TaskState::default() };
    alloc.task_states = [("server".to_owned(), task)].into();
}

/// This process's CPU time, which other load on the machine does not affect.
fn cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap();
    let mut ticks = text.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(2).map(|n| n.parse::<u64>().unwrap());
    Duration::from_millis(10 * (ticks.next().unwrap() + ticks.next().unwrap()))
}
