//! Measures durable writes through Raft on one server against the disk's raw fdatasync rate. usage: write_bench [directory]
#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_precision_loss,
    reason = "a benchmark run by hand"
)]

use floe_consensus::{Config, Consensus, DataDir, ServerAddress};
use floe_model::{AllocClientStatus, Allocation, Job, Node, Task, TaskGroup, TaskState, alloc::TaskPhase};
use floe_state::{
    Command, Plan,
    command::{AllocUpdate, RegisterJob},
};
use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant},
};

const NODE: &str = "11111111-1111-4111-8111-111111111111";
const ALLOC: &str = "22222222-2222-4222-8222-222222222222";
const RUN_TIME: Duration = Duration::from_secs(4);
const RAW_BYTES: usize = 512;

fn main() {
    let base = std::env::args().nth(1).map_or_else(std::env::temp_dir, Into::into);
    let dir = tempfile::tempdir_in(&base).unwrap();
    println!("folder {}, {} cores", base.display(), std::thread::available_parallelism().unwrap());
    println!("| what | writes/s | p50 ms | p99 ms | syncs | writes a sync |");
    println!("|---|---|---|---|---|---|");
    bench_raw(dir.path(), "append + fdatasync", RAW_BYTES as u64);
    bench_raw(dir.path(), "overwrite + fdatasync", 0);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    for proposers in [1, 64, 256] {
        runtime.block_on(bench(&dir.path().join(proposers.to_string()), proposers));
    }
    bench_raw(dir.path(), "append + fdatasync, again", RAW_BYTES as u64);
    bench_raw(dir.path(), "overwrite + fdatasync, again", 0);
}

fn print_row(label: &str, mut latencies: Vec<Duration>, elapsed: Duration, syncs: u64) {
    latencies.sort();
    let percentile_ms = |percent: usize| latencies[(latencies.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    let rate = latencies.len() as f64 / elapsed.as_secs_f64();
    let per_sync = latencies.len() as f64 / syncs as f64;
    println!("| {label} | {rate:.0} | {:.2} | {:.2} | {syncs} | {per_sync:.1} |", percentile_ms(50), percentile_ms(99));
}

/// Measures the baseline: sequential synced writes, `step` bytes apart. Appending changes the file length, which the file system must also
/// persist. A `step` of zero overwrites instead, like redb, which writes into preallocated space.
fn bench_raw(dir: &Path, label: &str, step: u64) {
    let file = File::create(dir.join("raw")).unwrap();
    file.write_all_at(&vec![0; 1 << 20], 0).unwrap();
    file.sync_all().unwrap();
    let started = Instant::now();
    let mut latencies = Vec::new();
    let mut offset = if step == 0 { 0 } else { 1 << 20 };
    while started.elapsed() < RUN_TIME / 2 {
        let start = Instant::now();
        file.write_all_at(&[7; RAW_BYTES], offset).unwrap();
        file.sync_data().unwrap();
        latencies.push(start.elapsed());
        offset += step;
    }
    let syncs = latencies.len() as u64;
    print_row(label, latencies, started.elapsed(), syncs);
}

/// Measures the CPU use and syncs of an idle server. CPU time is summed over the `schedstat` files of all threads.
async fn bench_idle(server: &Consensus) {
    let cpu_ns = || {
        let threads = std::fs::read_dir("/proc/self/task").unwrap();
        let schedstat =
            |t: std::io::Result<std::fs::DirEntry>| std::fs::read_to_string(t.unwrap().path().join("schedstat")).unwrap_or_default();
        threads.map(schedstat).map(|s| s.split(' ').next().and_then(|n| n.parse::<u64>().ok()).unwrap_or(0)).sum::<u64>()
    };
    let (before, commits) = (cpu_ns(), server.status().log.commits);
    tokio::time::sleep(RUN_TIME).await;
    let percent = (cpu_ns() - before) as f64 / RUN_TIME.as_nanos() as f64 * 100.0;
    println!("<!-- idle: {percent:.2} % of a core, {} syncs in {RUN_TIME:?} -->", server.status().log.commits - commits);
}

async fn bench(dir: &Path, proposers: usize) {
    let address = ServerAddress::new("bench".to_owned(), "127.0.0.1:4647".to_owned());
    let server = Consensus::open(Config::single("bench".to_owned().into(), DataDir::open(dir).unwrap(), address)).await.unwrap();
    place_alloc(&server).await;
    let before = server.status().log.commits;
    let started = Instant::now();
    let tasks: Vec<_> = (0..proposers)
        .map(|_| {
            let server = server.clone();
            tokio::spawn(async move {
                let mut latencies = Vec::new();
                while started.elapsed() < RUN_TIME {
                    let start = Instant::now();
                    server.propose(status_update()).await.unwrap();
                    latencies.push(start.elapsed());
                }
                latencies
            })
        })
        .collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await.unwrap());
    }
    let (elapsed, syncs) = (started.elapsed(), server.status().log.commits - before);
    print_row(&format!("{proposers} proposers"), latencies, elapsed, syncs);
    if proposers == 1 {
        bench_idle(&server).await;
    }
    let start = Instant::now();
    server.shutdown().await;
    let stopped = start.elapsed();
    drop(server);
    let start = Instant::now();
    let address = ServerAddress::new("bench".to_owned(), "127.0.0.1:4647".to_owned());
    let server = Consensus::open(Config::single("bench".to_owned().into(), DataDir::open(dir).unwrap(), address)).await.unwrap();
    let (opened, index) = (start.elapsed(), server.view().index());
    server.shutdown().await;
    println!("<!-- shut down in {stopped:.1?}, opened at entry {index} in {opened:.1?} -->");
}

/// Registers a node and places an allocation on it, so that status updates change the state.
async fn place_alloc(server: &Consensus) {
    let task = Task { name: "server".to_owned(), driver: "exec".to_owned(), ..Task::default() };
    let group = TaskGroup { name: "web".to_owned(), count: Some(1), tasks: vec![task], ..TaskGroup::default() };
    let job = Job { id: "web".into(), name: "web".to_owned(), namespace: "default".into(), task_groups: vec![group], ..Job::default() };
    let alloc = Allocation {
        id: ALLOC.into(),
        namespace: "default".into(),
        job_id: "web".into(),
        task_group: "web".to_owned(),
        node_id: NODE.into(),
        ..Allocation::default()
    };
    let register = RegisterJob { job: Box::new(job.clone()), submission: None, enforce_index: None, eval_priority: None };
    server.propose(Command::RegisterNode { node: Box::new(Node { id: NODE.into(), ..Node::default() }) }).await.unwrap();
    server.propose(Command::RegisterJob(register)).await.unwrap();
    let plan = Plan { job: Some(Box::new(job)), placements: vec![alloc], ..Plan::default() };
    server.propose(Command::Plan(Box::new(plan))).await.unwrap();
    assert!(server.view().alloc(&ALLOC.into()).is_some(), "the allocation was not placed");
}

fn status_update() -> Command {
    let task = TaskState { state: TaskPhase::Running, ..TaskState::default() };
    let update = AllocUpdate {
        id: ALLOC.into(),
        node_id: NODE.into(),
        client_status: AllocClientStatus::Running,
        client_description: "Tasks are running".to_owned(),
        task_states: [("server".to_owned(), task)].into(),
        ..AllocUpdate::default()
    };
    Command::UpdateAllocs { updates: vec![update] }
}
