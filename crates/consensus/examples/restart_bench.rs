//! Measures the time from a server's restart to its first linearizable read, for a given number of allocations.
//!
//! usage: restart_bench [ALLOCATIONS] [directory]
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::cast_possible_truncation, reason = "a benchmark run by hand")]

use floe_consensus::{Config, Consensus, DataDir, ServerAddress};
use floe_model::{Allocation, Job, Node, Task, TaskGroup};
use floe_state::{Command as StateCommand, Plan, command::RegisterJob};
use std::{
    io::Write,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

/// Allocations per plan.
const ALLOCS_PER_PLAN: u64 = 500;
/// Allocations per node.
const ALLOCS_PER_NODE: u64 = 100;

/// Argument that precedes the directory and selects the restart phase. The phase runs in a fresh process so that leftover memory is not
/// counted.
const RESTART: &str = "restart";

fn main() {
    let first = std::env::args().nth(1);
    if first.as_deref() == Some(RESTART) {
        return run(restart(Path::new(&std::env::args().nth(2).unwrap())));
    }
    let count = first.map_or(1_000_000, |n| n.parse().unwrap());
    let base = std::env::args().nth(2).map_or_else(std::env::temp_dir, Into::into);
    let dir = tempfile::tempdir_in(&base).unwrap();
    println!("folder {}, {} cores", base.display(), std::thread::available_parallelism().unwrap());
    run(bench(dir.path(), count));
    println!("| restart | open | first linearizable read after | processor time | resident MiB | allocations |");
    println!("|---|---|---|---|---|---|");
    for nth in 1..=3 {
        print!("| {nth} ");
        std::io::stdout().flush().unwrap();
        let status = Command::new(std::env::current_exe().unwrap()).arg(RESTART).arg(dir.path()).status();
        assert!(status.unwrap().success());
    }
}

fn run(work: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(work);
}

fn config(dir: &Path) -> Config {
    let address = ServerAddress::new("bench".to_owned(), "127.0.0.1:4647".to_owned());
    let mut config = Config::single("bench".to_owned().into(), DataDir::open(dir).unwrap(), address);
    config.timings.deadline = Duration::from_secs(120);
    config
}

async fn bench(dir: &Path, count: u64) {
    let server = Consensus::open(config(dir)).await.unwrap();
    let start = Instant::now();
    populate(&server, count).await;
    println!("filled with {count} allocations in {:.1?}", start.elapsed());
    let start = Instant::now();
    server.snapshot().await.unwrap();
    println!("snapshot made in {:.1?}", start.elapsed());
    server.shutdown().await;
}

async fn restart(dir: &Path) {
    let start = Instant::now();
    let server = Consensus::open(config(dir)).await.unwrap();
    let opened = start.elapsed();
    let state = server.linearizable().await.unwrap();
    let (read, used) = (start.elapsed(), cpu_time());
    println!("| {opened:.2?} | {read:.2?} | {used:.2?} | {} | {} |", resident_kib() >> 10, state.allocs().count());
    server.shutdown().await;
}

async fn populate(server: &Consensus, count: u64) {
    let task = Task { name: "server".to_owned(), driver: "exec".to_owned(), ..Task::default() };
    let group = TaskGroup { name: "web".to_owned(), count: Some(1), tasks: vec![task], ..TaskGroup::default() };
    let job = |n: u64| Job {
        id: format!("web{n}").into(),
        name: "web".to_owned(),
        namespace: "default".into(),
        task_groups: vec![group.clone()],
        ..Job::default()
    };
    for plan in 0..count.div_ceil(ALLOCS_PER_PLAN) {
        let job = job(plan);
        let register = RegisterJob { job: Box::new(job.clone()), submission: None, enforce_index: None, eval_priority: None };
        server.propose(StateCommand::RegisterJob(register)).await.unwrap();
        let range = plan * ALLOCS_PER_PLAN..((plan + 1) * ALLOCS_PER_PLAN).min(count);
        for node in range.clone().step_by(ALLOCS_PER_NODE as usize).map(|n| n / ALLOCS_PER_NODE) {
            let node = Node { id: id(u64::MAX - node).into(), name: format!("n{node}"), ..Node::default() };
            server.propose(StateCommand::RegisterNode { node: Box::new(node) }).await.unwrap();
        }
        let placements = range.map(|n| Allocation {
            id: id(n).into(),
            namespace: "default".into(),
            name: format!("{}.web[{n}]", job.id),
            job_id: job.id.clone(),
            task_group: "web".to_owned(),
            node_id: id(u64::MAX - n / ALLOCS_PER_NODE).into(),
            ..Allocation::default()
        });
        let plan = Plan { placements: placements.collect(), job: Some(Box::new(job.clone())), ..Plan::default() };
        server.propose(StateCommand::Plan(Box::new(plan))).await.unwrap();
    }
}

fn id(n: u64) -> String {
    format!("{:08x}-{:04x}-4000-8000-{n:012x}", n as u32, n as u16)
}

/// Resident memory of this process in KiB.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|l| l.starts_with("VmRSS")).unwrap().to_owned();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// CPU time used by this process.
fn cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap();
    let ticks = text.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(2).map(|n| n.parse::<u64>().unwrap());
    Duration::from_millis(10 * ticks.sum::<u64>())
}
