//! Measures a three-server cluster against three etcd members: durable writes, reads, and write downtime after a leader failure.
//!
//! usage: raft [--folder DIR] [--seconds N] [--rounds N] [--kills N] [--only floe|etcd] [--write variables|jobs]
//!
//! Runs both in alternating order (floe etcd etcd floe) in a private network namespace, with one connection per client. A floe write puts a
//! variable, which the servers encrypt; with `--write jobs` it registers a job without allocations, which takes two log entries. An etcd
//! write puts a value of the same size. Both use TLS between servers and plaintext for clients, over the protocol that most of their users
//! use: HTTP/1.1 for floe, gRPC for etcd.
//!
//! Leaders are killed while eight clients write. The downtime ends when the first write that started after the kill is acknowledged.
#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::cast_precision_loss,
    reason = "a benchmark that is run by hand"
)]

#[path = "support/connection.rs"]
mod connection;
#[path = "raft/etcd.rs"]
mod etcd;
#[path = "raft/floe.rs"]
mod floe;
#[path = "support/namespace.rs"]
mod namespace;
#[path = "support/process.rs"]
mod process;

use connection::{Connection, Protocol};
use futures::future::BoxFuture;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// Servers per cluster.
const SERVERS: usize = 3;
/// Number of clients that write while leaders are killed.
const WRITERS: usize = 8;
/// Timeout before a request is retried while leaders are killed.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

/// A three-server cluster of floe or etcd.
trait Cluster: Send + Sync {
    fn name(&self) -> &'static str;
    /// Creates a client connection to `server`.
    fn client(&self, server: usize) -> Connection;
    /// Writes a key durably. Returns false if the write fails.
    fn write<'a>(&'a self, connection: &'a mut Connection, key: u64) -> BoxFuture<'a, bool>;
    /// Reads an existing key linearizably. Returns false if the read fails.
    fn read<'a>(&'a self, connection: &'a mut Connection, key: u64) -> BoxFuture<'a, bool>;
    fn leader(&self) -> BoxFuture<'_, Option<usize>>;
    /// Transfers leadership to server `to`. Returns when the command completes.
    fn transfer(&self, to: usize) -> BoxFuture<'_, ()>;
    /// Kills the server with SIGKILL.
    fn kill(&self, server: usize);
    fn start(&self, server: usize);
}

struct Options {
    dir: PathBuf,
    seconds: u64,
    rounds: usize,
    kills: usize,
    only: Option<String>,
    workload: floe::Workload,
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    namespace::enter(&args);
    let mut options =
        Options { dir: std::env::temp_dir(), seconds: 5, rounds: 2, kills: 20, only: None, workload: floe::Workload::Variables };
    for pair in args.chunks(2) {
        let [flag, value] = pair else { panic!("{pair:?} has no value") };
        match flag.as_str() {
            "--folder" => options.dir = value.into(),
            "--seconds" => options.seconds = value.parse().unwrap(),
            "--rounds" => options.rounds = value.parse().unwrap(),
            "--kills" => options.kills = value.parse().unwrap(),
            "--write" if value == "jobs" => options.workload = floe::Workload::Jobs,
            "--write" if value == "variables" => options.workload = floe::Workload::Variables,
            "--only" => options.only = Some(value.clone()),
            other => panic!("unknown option {other}"),
        }
    }
    println!("folder {}, {} cores", options.dir.display(), std::thread::available_parallelism().unwrap());
    tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(run(&options));
}

async fn run(options: &Options) {
    println!("| round | cluster | what | a second | p50 ms | p99 ms |");
    println!("|---|---|---|---|---|---|");
    for round in 1..=options.rounds {
        // Alternate the order, so that a gradual slowdown of the machine affects both clusters equally.
        let order = if round % 2 == 1 { ["floe", "etcd"] } else { ["etcd", "floe"] };
        for name in order.into_iter().filter(|name| options.only.as_deref().is_none_or(|only| only == *name)) {
            let dir = tempfile::tempdir_in(&options.dir).unwrap();
            let cluster: Arc<dyn Cluster> = match name {
                "floe" => Arc::new(floe::Floe::bootstrap(dir.path(), options.workload).await),
                _ => Arc::new(etcd::Etcd::bootstrap(dir.path()).await),
            };
            bench(&cluster, options, round, dir.path()).await;
        }
    }
}

async fn bench(cluster: &Arc<dyn Cluster>, options: &Options, round: usize, dir: &Path) {
    let table = Table { cluster: cluster.name(), round };
    bench_fsync(&table, dir);
    let leader = wait_leader(cluster).await;
    let (follower, all) = ((leader + 1) % SERVERS, [0, 1, 2]);
    let time = Duration::from_secs(options.seconds);
    for (label, clients, servers) in
        [("1 client, leader", 1, &[leader][..]), ("1 client, follower", 1, &[follower]), ("64 clients", 64, &all)]
    {
        table.row(&format!("write, {label}"), &mut run_clients(cluster, clients, servers, time, false).await, time);
        table.row(&format!("read, {label}"), &mut run_clients(cluster, clients, servers, time, true).await, time);
    }
    if options.kills > 0 {
        bench_kills(cluster, options.kills, &table).await;
        bench_transfers(cluster, options.kills, &table).await;
    }
}

struct Table {
    cluster: &'static str,
    round: usize,
}

impl Table {
    fn row(&self, label: &str, latencies: &mut [Duration], elapsed: Duration) {
        latencies.sort_unstable();
        let at = |percent: usize| latencies.get((latencies.len().max(1) - 1) * percent / 100).map_or(f64::NAN, |d| d.as_secs_f64() * 1e3);
        let rate = latencies.len() as f64 / elapsed.as_secs_f64();
        println!("| {} | {} | {label} | {rate:.0} | {:.2} | {:.2} |", self.round, self.cluster, at(50), at(99));
    }
}

/// Measures the disk's raw `fdatasync` latency as a baseline.
fn bench_fsync(table: &Table, dir: &Path) {
    use std::os::unix::fs::FileExt;
    let file = std::fs::File::create(dir.join("raw")).unwrap();
    file.write_all_at(&vec![0; 1 << 20], 0).unwrap();
    file.sync_all().unwrap();
    let (started, mut latencies) = (Instant::now(), Vec::new());
    while started.elapsed() < Duration::from_secs(1) {
        let request_start = Instant::now();
        file.write_all_at(&[7; 512], 0).unwrap();
        file.sync_data().unwrap();
        latencies.push(request_start.elapsed());
    }
    table.row("fdatasync of the disk itself", &mut latencies, started.elapsed());
}

async fn wait_leader(cluster: &Arc<dyn Cluster>) -> usize {
    loop {
        if let Some(leader) = cluster.leader().await {
            return leader;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Runs clients that send requests back to back, and returns the latencies.
async fn run_clients(cluster: &Arc<dyn Cluster>, clients: usize, servers: &[usize], time: Duration, reads: bool) -> Vec<Duration> {
    let mut tasks = Vec::new();
    for client in 0..clients {
        let (cluster, mut connection) = (Arc::clone(cluster), cluster.client(servers[client % servers.len()]));
        tasks.push(tokio::spawn(async move {
            let mut latencies = Vec::new();
            let key = client as u64;
            assert!(cluster.write(&mut connection, key).await, "a write was refused");
            let started = Instant::now();
            while started.elapsed() < time {
                let request_start = Instant::now();
                let done = if reads { cluster.read(&mut connection, key).await } else { cluster.write(&mut connection, key).await };
                assert!(done, "a request was refused");
                latencies.push(request_start.elapsed());
            }
            latencies
        }));
    }
    let mut all = Vec::new();
    for task in tasks {
        all.extend(task.await.unwrap());
    }
    all
}

/// Background clients that keep writing through failures until this value is dropped.
struct Load {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
}

impl Load {
    fn start(cluster: &Arc<dyn Cluster>) -> Self {
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        for client in 0..WRITERS {
            let (cluster, stop, written) = (Arc::clone(cluster), Arc::clone(&stop), Arc::clone(&written));
            tokio::spawn(async move {
                let mut connections: Vec<_> = (0..SERVERS).map(|n| cluster.client(n)).collect();
                for attempt in client.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let write = cluster.write(&mut connections[attempt % SERVERS], 100 + client as u64);
                    match tokio::time::timeout(REQUEST_TIMEOUT, write).await {
                        Ok(true) => drop(written.fetch_add(1, Ordering::Relaxed)),
                        // The server is currently unavailable.
                        _ => tokio::time::sleep(Duration::from_millis(10)).await,
                    }
                }
            });
        }
        Self { stop, written }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Measures how long it takes until one of `servers` acknowledges a write that starts now.
async fn time_to_first_write(cluster: &Arc<dyn Cluster>, servers: Vec<usize>) -> Duration {
    let started = Instant::now();
    let probes = servers.into_iter().map(|server| {
        let cluster = Arc::clone(cluster);
        Box::pin(async move {
            let mut connection = cluster.client(server);
            while !matches!(tokio::time::timeout(REQUEST_TIMEOUT, cluster.write(&mut connection, 99)).await, Ok(true)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
    });
    futures::future::select_all(probes).await;
    started.elapsed()
}

async fn bench_kills(cluster: &Arc<dyn Cluster>, count: usize, table: &Table) {
    let load = Load::start(cluster);
    let mut gaps = Vec::new();
    for _ in 0..count {
        let victim = wait_leader(cluster).await;
        cluster.kill(victim);
        gaps.push(time_to_first_write(cluster, (0..SERVERS).filter(|n| *n != victim).collect()).await);
        cluster.start(victim);
        let mut connection = cluster.client(victim);
        while !matches!(tokio::time::timeout(REQUEST_TIMEOUT, cluster.read(&mut connection, 99)).await, Ok(true)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // The server is back. Let it catch up before the next leader is killed.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let elapsed = gaps.iter().sum();
    table.row(&format!("leader killed {count} times, no writes for"), &mut gaps, elapsed);
    println!("<!-- {}: {} writes were acknowledged meanwhile -->", cluster.name(), load.written.load(Ordering::Relaxed));
}

/// Measures the longest gap between two acknowledged writes of one client during a leadership transfer.
async fn bench_transfers(cluster: &Arc<dyn Cluster>, count: usize, table: &Table) {
    let mut pauses = Vec::new();
    for _ in 0..count {
        let leader = wait_leader(cluster).await;
        let (to, third) = ((leader + 1) % SERVERS, (leader + 2) % SERVERS);
        let mut connection = cluster.client(third);
        assert!(cluster.write(&mut connection, 99).await, "a write was refused");
        let transfer = tokio::spawn({
            let cluster = Arc::clone(cluster);
            async move { cluster.transfer(to).await }
        });
        let (started, mut last, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
        while !transfer.is_finished() || started.elapsed() < Duration::from_secs(1) {
            if cluster.write(&mut connection, 99).await {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            }
        }
        transfer.await.unwrap();
        pauses.push(longest);
    }
    let elapsed = pauses.iter().sum();
    table.row(&format!("leadership handed over {count} times, longest pause of a writer"), &mut pauses, elapsed);
}
