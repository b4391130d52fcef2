//! Measures how quickly a killed agent reattaches to all its tasks, and whether the tasks are disturbed.
//!
//! usage: reattach [TASKS] [ROUNDS]
//!
//! Runs an agent in a private network namespace with TASKS containers on its bridge, then kills and restarts it. Throughout, one of the
//! containers serves back-to-back HTTP requests.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a program for people")]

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
const PATIENCE: Duration = Duration::from_millis(500);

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
struct Visitor {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicU64>,
    failed: Arc<AtomicU64>,
}

impl Visitor {
    fn start(address: SocketAddr) -> Self {
        let visitor = Self { stop: Arc::default(), served: Arc::default(), failed: Arc::default() };
        let (stop, served, failed) = (visitor.stop.clone(), visitor.served.clone(), visitor.failed.clone());
        std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let counts = if visit(address).is_ok_and(|page| page.contains("200 OK")) { &served } else { &failed };
                counts.fetch_add(1, Ordering::Relaxed);
            }
        });
        visitor
    }
}

fn visit(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}

async fn bench(tasks: usize, rounds: usize) {
    let mut agent = Agent::start();
    let client = ApiClient::new(ADDRESS, None, None).unwrap();
    agent.ready(&client).await;
    let jobs = [("page", 1), ("sleepers", tasks.saturating_sub(1))];
    let port = PORT.to_string();
    register(&client, job(jobs[0].0, "bridge", 1, &["/usr/bin/busybox", "httpd", "-f", "-p", &port, "-h", "/etc"])).await;
    register(&client, job(jobs[1].0, "bridge", jobs[1].1, &["/usr/bin/sleep", "10000"])).await;
    let began = Instant::now();
    let before = loop {
        if let Some(all) = running(&client, &jobs).await {
            break all;
        }
        assert!(began.elapsed() < Duration::from_secs(300), "not all tasks run");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    println!("{tasks} tasks run after {:.1} s", began.elapsed().as_secs_f64());
    let page = client.job_allocations("page", 0, Nanos::ZERO).await.unwrap().value[0].id.to_string();
    let network = client.allocation(&page).await.unwrap().network_status.unwrap();
    let visitor = Visitor::start(SocketAddr::new(network.address.parse().unwrap(), PORT));
    for round in 1..=rounds {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let began = Instant::now();
        agent.replace();
        agent.ready(&client).await;
        let took = began.elapsed();
        let after = running(&client, &jobs).await.unwrap_or_default();
        let same = before.iter().filter(|(id, started)| after.get(*id) == Some(started)).count();
        println!(
            "round {round}: all found {:.0} ms after the kill; {} of {tasks} tasks were started again",
            took.as_secs_f64() * 1e3,
            tasks - same
        );
    }
    visitor.stop.store(true, Ordering::Relaxed);
    println!("pages served: {}, failed: {}", visitor.served.load(Ordering::Relaxed), visitor.failed.load(Ordering::Relaxed));
    for (id, _) in jobs {
        client.stop_job(id, &[]).await.unwrap();
        while client.job_allocations(id, 0, Nanos::ZERO).await.unwrap().value.iter().any(|a| !a.client_status.is_terminal()) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    agent.end();
}
