//! Measures how quickly a killed agent reattaches to all its tasks, and whether the tasks are disturbed.
//!
//! usage: reattach [TASKS] [ROUNDS]
//!
//! Runs an agent in a private network namespace with TASKS containers on its bridge, then kills and restarts it. Throughout, one of the
//! containers serves back-to-back HTTP requests.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a benchmark that is run by hand")]

#[path = "support/agent.rs"]
mod agent;
#[path = "support/namespace.rs"]
mod namespace;

use agent::{ADDRESS, Agent, job, register};
use floe_api::ApiClient;
use floe_model::{Nanos, Timestamp};
use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// HTTP port inside the container.
const PORT: u16 = 8080;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    namespace::enter(&args);
    let number = |i: usize, default| args.get(i).map_or(default, |n| n.parse().unwrap());
    let (tasks, rounds) = (number(0, 200), number(1, 3));
    tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(bench(tasks, rounds));
}

/// Returns the start time and restart count of each allocation's task, or `None` if any task has not started.
async fn running(client: &ApiClient, jobs: &[(&str, usize)]) -> Option<BTreeMap<String, (Timestamp, u64)>> {
    let mut all = BTreeMap::new();
    for (id, count) in jobs {
        let allocs = client.job_allocations(id, 0, Nanos::ZERO).await.ok()?.value;
        let states = allocs.iter().filter_map(|a| Some((a.id.to_string(), a.task_states.get("t")?)));
        let started: Vec<_> = states.filter(|(_, t)| !t.started_at.is_never()).map(|(id, t)| (id, (t.started_at, t.restarts))).collect();
        if started.len() != *count {
            return None;
        }
        all.extend(started);
    }
    Some(all)
}

/// Requests a page in a loop and counts successes and failures.
struct Prober {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicU64>,
    failed: Arc<AtomicU64>,
}

impl Prober {
    fn start(address: SocketAddr) -> Self {
        let prober = Self { stop: Arc::default(), served: Arc::default(), failed: Arc::default() };
        let (stop, served, failed) = (prober.stop.clone(), prober.served.clone(), prober.failed.clone());
        std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let counter = if fetch_page(address).is_ok_and(|page| page.contains("200 OK")) { &served } else { &failed };
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
        prober
    }
}

fn fetch_page(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}

async fn bench(tasks: usize, rounds: usize) {
    let mut agent = Agent::start();
    let client = ApiClient::new(ADDRESS, None, None).unwrap();
    agent.wait_ready(&client).await;
    let jobs = [("page", 1), ("sleepers", tasks.saturating_sub(1))];
    let port = PORT.to_string();
    register(&client, job(jobs[0].0, "bridge", 1, &["/usr/bin/busybox", "httpd", "-f", "-p", &port, "-h", "/etc"])).await;
    register(&client, job(jobs[1].0, "bridge", jobs[1].1, &["/usr/bin/sleep", "10000"])).await;
    let start = Instant::now();
    let before = loop {
        if let Some(all) = running(&client, &jobs).await {
            break all;
        }
        assert!(start.elapsed() < Duration::from_secs(300), "not all tasks are running");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    println!("{tasks} tasks run after {:.1} s", start.elapsed().as_secs_f64());
    let page = client.job_allocations("page", 0, Nanos::ZERO).await.unwrap().value[0].id.to_string();
    let network = client.allocation(&page).await.unwrap().network_status.unwrap();
    let prober = Prober::start(SocketAddr::new(network.address.parse().unwrap(), PORT));
    for round in 1..=rounds {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let start = Instant::now();
        agent.kill_and_restart();
        agent.wait_ready(&client).await;
        let elapsed = start.elapsed();
        let after = running(&client, &jobs).await.unwrap_or_default();
        let unchanged = before.iter().filter(|(id, started)| after.get(*id) == Some(started)).count();
        println!(
            "round {round}: all found {:.0} ms after the kill; {} of {tasks} tasks were started again",
            elapsed.as_secs_f64() * 1e3,
            tasks - unchanged
        );
    }
    prober.stop.store(true, Ordering::Relaxed);
    println!("pages served: {}, failed: {}", prober.served.load(Ordering::Relaxed), prober.failed.load(Ordering::Relaxed));
    for (id, _) in jobs {
        client.stop_job(id, &[]).await.unwrap();
        while client.job_allocations(id, 0, Nanos::ZERO).await.unwrap().value.iter().any(|a| !a.client_status.is_terminal()) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    agent.terminate();
}
