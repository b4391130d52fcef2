//! Measures the time from job submission to a running process, and the memory use of idle agents and per running task.
//!
//! usage: submit [RUNS] [bridge|host|volume]
//!
//! In a private network namespace, runs a server with a separate client, then a combined agent, and submits RUNS jobs to the latter in
//! sequence. Each submission is one HTTP request; the clock stops at the process start time that the task's supervisor recorded.
//! `volume` compares jobs with and without a large host volume instead.
#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)]

#[path = "support/agent.rs"]
mod agent;
#[path = "support/namespace.rs"]
mod namespace;

use agent::{ADDRESS, Agent, job, register};
use floe_api::ApiClient;
use floe_model::{Job, Nanos, volume::VolumeRequest};
use serde_json::{Value, json};
use std::{
    fs,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

fn main() {
    let args: Vec<String> = std::env::args().collect();
    namespace::enter(&args[1..]);
    let runs: usize = args.get(1).and_then(|a| a.parse().ok()).unwrap_or(200);
    let mode = args.get(2).cloned().unwrap_or_else(|| "bridge".to_owned());
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(bench(runs, &mode));
}

/// Submits a job and returns the milliseconds until its process started.
async fn submit(client: &ApiClient, id: &str, mode: &str) -> f64 {
    time_start(client, job(id, mode, 1, &["/usr/bin/sleep", "1000"])).await
}

async fn time_start(client: &ApiClient, job: Job) -> f64 {
    let id = &job.id.to_string();
    let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as i64;
    register(client, job).await;
    let mut index = 0;
    loop {
        let response = client.job_allocations(id, index, Nanos::from_secs(10)).await.unwrap();
        index = response.index;
        if let Some(state) = response.value.first().and_then(|a| a.task_states.get("t")) {
            assert!(!state.failed, "{state:?}");
            if !state.started_at.is_never() {
                return (state.started_at.0 - start) as f64 / 1e6;
            }
        }
    }
}

async fn stop(client: &ApiClient, id: &str) {
    client.stop_job(id, &[("purge", true.to_string())]).await.unwrap();
    let mut index = 0;
    loop {
        let response = client
            .get_after::<Vec<floe_api::types::AllocationListStub>>(
                &format!("/v1/job/{id}/allocations"),
                &[("all", "true".to_owned())],
                index,
                Nanos::from_secs(10),
            )
            .await
            .unwrap();
        if response.value.iter().all(|a| a.client_status.is_terminal()) {
            return;
        }
        index = response.index;
    }
}

/// Returns the proportional set size (PSS) and private memory of a process, in MiB.
fn memory(pid: u32) -> (f64, f64) {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let field = |names: &[&str]| {
        let kib =
            |n: &&str| text.lines().find_map(|l| l.strip_prefix(*n)?.split_ascii_whitespace().next()?.parse::<f64>().ok()).unwrap_or(0.0);
        names.iter().map(kib).sum::<f64>() / 1024.0
    };
    (field(&["Pss:"]), field(&["Private_Clean:", "Private_Dirty:"]))
}

fn shims() -> Vec<u32> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|n| n.parse().ok()) else { continue };
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        if line.split(|b| *b == 0).nth(1) == Some(b"shim") {
            found.push(pid);
        }
    }
    found
}

fn percentile(sorted: &[f64], p: usize) -> f64 {
    sorted[(sorted.len() - 1) * p / 100]
}

/// Waits for an agent to become idle, prints its memory use, and returns its PSS in MiB.
async fn measure_idle(label: &str, agent: &Agent) -> f64 {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (pss, private) = memory(agent.child.id());
    println!("idle {label}: {pss:.1} MiB proportional, {private:.1} MiB private");
    pss
}

/// Measures a server and a client as separate agents. The server runs from a copy of the binary: otherwise the two would share pages, and
/// each would look smaller than it is alone.
async fn bench_separate_agents() {
    let dir = tempfile::tempdir().unwrap();
    let (copy, token_file) = (dir.path().join("floe"), dir.path().join("token"));
    fs::copy(namespace::floe(), &copy).unwrap();
    // Sync the binary, because the kernel cannot release the pages of a freshly built file until they are on disk.
    fs::File::open(namespace::floe()).unwrap().sync_all().unwrap();
    let server = Agent::with_config(copy, json!({ "server": { "enabled": true } }));
    let api = ApiClient::new(ADDRESS, None, None).unwrap();
    server.wait_ready(&api).await;
    measure_idle("server", &server).await;
    let token = api.put::<Value>("/v1/operator/join-token", &[], &json!({ "Role": "client" })).await.unwrap().value;
    fs::write(&token_file, token["Token"].as_str().unwrap()).unwrap();
    let mut settings = json!({ "ports": { "http": 4656, "rpc": 4657 }, "join_token_file": token_file, "client": agent::client() });
    settings["client"]["servers"] = json!(["127.0.0.1:4647"]);
    let client = Agent::with_config(namespace::floe(), settings);
    client.wait_ready(&ApiClient::new("http://127.0.0.1:4656", None, None).unwrap()).await;
    measure_idle("client, just started", &client).await;
    // Long enough for the client to release its startup memory, and for every periodic task to run after that.
    tokio::time::sleep(Duration::from_secs(75)).await;
    measure_idle("client", &client).await;
    println!("its first task runs after {:.1} ms", submit(&api, "first", "bridge").await);
    stop(&api, "first").await;
    measure_idle("client that has run a task", &client).await;
    client.terminate();
    server.terminate();
}

/// The volume is requested but not mounted, so the difference is the cost of its claim and its checks.
async fn bench_volume(runs: usize) {
    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
    (0..100_000).for_each(|n| fs::write(dir.path().join(n.to_string()), "").unwrap());
    let mut settings = json!({ "server": { "enabled": true }, "client": agent::client() });
    settings["client"]["host_volume"] = json!({ "data": { "path": dir.path() } });
    let (agent, client) = (Agent::with_config(namespace::floe(), settings), ApiClient::new(ADDRESS, None, None).unwrap());
    agent.wait_ready(&client).await;
    let volume = VolumeRequest { volume_type: "host".to_owned(), source: "data".to_owned(), ..VolumeRequest::default() };
    let mut times = [Vec::new(), Vec::new()];
    for i in 0..2 * runs {
        let id = format!("v{i}");
        let mut job = job(&id, "host", 1, &["/usr/bin/sleep", "1000"]);
        job.task_groups[0].volumes.extend((i % 2 == 1).then(|| ("data".to_owned(), volume.clone())));
        times[i % 2].push(time_start(&client, job).await);
        stop(&client, &id).await;
    }
    for (label, mut times) in ["without a volume", "with 100,000 files"].into_iter().zip(times) {
        times.sort_by(f64::total_cmp);
        println!("{label}: p50 {:.1} ms, p90 {:.1} ms", percentile(&times, 50), percentile(&times, 90));
    }
    agent.terminate();
}

async fn bench(runs: usize, mode: &str) {
    if mode == "volume" {
        return bench_volume(runs).await;
    }
    bench_separate_agents().await;
    let before = shims();
    let agent = Agent::start();
    let client = ApiClient::new(ADDRESS, None, None).unwrap();
    let start = Instant::now();
    agent.wait_ready(&client).await;
    println!("agent ready after {:.0} ms", start.elapsed().as_secs_f64() * 1e3);
    let pss = measure_idle("server and client in one", &agent).await;
    submit(&client, "warm-up", mode).await;
    stop(&client, "warm-up").await;
    let mut times = Vec::new();
    for i in 0..runs {
        let id = format!("b{i}");
        times.push(submit(&client, &id, mode).await);
        stop(&client, &id).await;
    }
    times.sort_by(f64::total_cmp);
    println!(
        "submit -> process runs, mode {mode}, {runs} runs: p50 {:.1} ms, p90 {:.1} ms, p99 {:.1} ms, max {:.1} ms",
        percentile(&times, 50),
        percentile(&times, 90),
        percentile(&times, 99),
        times[runs - 1]
    );
    let task_count = 20;
    for i in 0..task_count {
        submit(&client, &format!("m{i}"), mode).await;
    }
    let new_shims: Vec<u32> = shims().into_iter().filter(|p| !before.contains(p)).collect();
    let sums = new_shims.iter().map(|p| memory(*p)).fold((0.0, 0.0), |s, m| (s.0 + m.0, s.1 + m.1));
    let (pss_with_tasks, _) = memory(agent.child.id());
    let n = f64::from(task_count);
    println!(
        "per running task ({} supervisors of {task_count} tasks): {:.2} MiB proportional, {:.2} MiB private; the agent grew by {:.2} MiB a task",
        new_shims.len(),
        sums.0 / n,
        sums.1 / n,
        (pss_with_tasks - pss) / n
    );
    for i in 0..task_count {
        stop(&client, &format!("m{i}")).await;
    }
    agent.terminate();
}
