//! Measures the time from a node failure until its workload runs on another node, with the default timings.
//!
//! usage: node_loss [ROUNDS]
//!
//! Runs a server and two clients in a private network namespace. Each round kills the client that runs the job's task, along with the task.
//! The clock stops when the server reports a new allocation running on the other client; the killed client is then restarted.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, reason = "a benchmark that is run by hand")]

#[path = "support/connection.rs"]
#[allow(dead_code, reason = "this benchmark does not use gRPC")]
mod connection;
#[path = "support/namespace.rs"]
mod namespace;
#[path = "support/process.rs"]
mod process;

use connection::{Connection, Protocol};
use process::Process;
use serde_json::{Value, json};
use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    namespace::enter(&args);
    let rounds = args.first().map_or(5, |n| n.parse().unwrap());
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(bench(rounds));
}

async fn bench(rounds: usize) {
    let dir = tempfile::tempdir().unwrap();
    let _server = start(dir.path(), 0, &json!({ "server": { "enabled": true } }));
    wait(|| request("GET", "/v1/status/leader", Value::Null), |leader| (*leader != "").then_some(())).await;
    let mut clients = Vec::new();
    for n in 1..=2 {
        let token = request("PUT", "/v1/operator/join-token", json!({ "Role": "client" })).await.unwrap();
        fs::write(dir.path().join(format!("a{n}.token")), token["Token"].as_str().unwrap()).unwrap();
        let client = json!({
            "enabled": true, "servers": ["127.0.0.1:4647"], "cpu_total_compute": 10000, "cgroup_parent": format!("floe-bench-{n}.slice"),
            "bridge_network_name": format!("fbench{n}"), "netns_dir": format!("/run/floe/bench{n}"),
        });
        let token = dir.path().join(format!("a{n}.token"));
        clients.push(start(dir.path(), n, &json!({ "join_token_file": token, "client": client })));
    }
    wait(|| request("GET", "/v1/nodes", Value::Null), all_ready).await;
    let task = json!({ "Name": "t", "Driver": "exec", "KillSignal": "SIGKILL", "Config": { "command": "/usr/bin/sleep", "args": ["10000"] },
        "Resources": { "CPU": 10, "MemoryMB": 10 }, "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 1 } });
    let group = json!({ "Name": "g", "Count": 1, "Tasks": [task], "EphemeralDisk": { "SizeMB": 10 }, "Update": { "MaxParallel": 0 } });
    let job = json!({ "ID": "moving", "Type": "service", "TaskGroups": [group] });
    request("PUT", "/v1/jobs", json!({ "Job": job })).await.unwrap();
    let mut durations = Vec::new();
    for round in 1..=rounds {
        let victim = wait_placement(None).await;
        let started = Instant::now();
        clients[victim - 1].kill();
        kill_tasks(victim);
        wait_placement(Some(victim)).await;
        durations.push(started.elapsed());
        println!("round {round}: {:.2?}", started.elapsed());
        clients[victim - 1].spawn();
        wait(|| request("GET", "/v1/nodes", Value::Null), all_ready).await;
    }
    durations.sort_unstable();
    println!("{rounds} rounds: median {:.2?}, longest {:.2?}", durations[rounds / 2], durations[rounds - 1]);
    let _ = request("DELETE", "/v1/job/moving?purge=true", Value::Null).await;
    wait(
        || request("GET", "/v1/allocations", Value::Null),
        |all| all.as_array()?.iter().all(|a| a["ClientStatus"] != "running").then_some(()),
    )
    .await;
}

/// Starts agent `number`. Agent 0 is the server and uses the default ports.
fn start(dir: &Path, number: usize, settings: &Value) -> Process {
    let port = 4646 + 10 * number;
    let mut config =
        json!({ "name": format!("a{number}"), "data_dir": dir.join(format!("a{number}")), "ports": { "http": port, "rpc": port + 1 } });
    config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    let path = dir.join(format!("a{number}.json"));
    fs::write(&path, config.to_string()).unwrap();
    let program = namespace::floe();
    Process::start(program.to_str().unwrap(), ["agent", "-config", path.to_str().unwrap()].map(str::to_owned).to_vec())
}

async fn request(method: &str, path: &str, body: Value) -> Option<Value> {
    let mut connection = Connection::new("127.0.0.1:4646".to_owned(), Protocol::Http1);
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let response = connection.send(method, path, "application/json", body).await?;
    response.is_ok.then(|| serde_json::from_slice(&response.body).unwrap_or_default())
}

async fn wait<T, F: Future<Output = Option<Value>>>(fetch: impl Fn() -> F, check: impl Fn(&Value) -> Option<T>) -> T {
    loop {
        if let Some(found) = fetch().await.as_ref().and_then(&check) {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn all_ready(nodes: &Value) -> Option<()> {
    let nodes = nodes.as_array()?;
    (nodes.len() == 2 && nodes.iter().all(|n| n["Status"] == "ready")).then_some(())
}

/// Waits until the job's task runs on an agent other than `except`, and returns that agent's number.
async fn wait_placement(except: Option<usize>) -> usize {
    let check = |all: &Value| {
        let running = all.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run")?;
        let number: usize = running["NodeName"].as_str()?.strip_prefix('a')?.parse().ok()?;
        (except != Some(number)).then_some(number)
    };
    wait(|| request("GET", "/v1/job/moving/allocations", Value::Null), check).await
}

/// Kills every process in the agent's cgroups, as a machine failure would.
fn kill_tasks(number: usize) {
    let slice = format!("floe-bench-{number}.slice");
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let cgroups = fs::read_to_string(process.path().join("cgroup")).unwrap_or_default();
        if cgroups.contains(&slice) {
            let _ = Command::new("kill").arg("-9").arg(process.file_name()).status();
        }
    }
}
