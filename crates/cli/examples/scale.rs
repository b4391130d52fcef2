//! Measures a million allocations on thousands of simulated nodes, and failures at that size.
//!
//! usage: scale [--nodes N] [--allocs N] [--jobs N] [--servers 1|3] [--server-percent N] [--floe PATH] [--timeout SECONDS] [--hold SECONDS] [EVENT]...
//!
//! Starts durable servers with default settings in a network namespace without routes, connects the nodes, and submits the jobs. Then it
//! runs the events in the given order; `--help` lists them. The nodes use the client's own RPC code, each over its own mutual TLS
//! connection. Their tasks start, become healthy and stop instantly, so each of these changes takes one status report. The jobs have no
//! services.
//!
//! Every phase also reports read latency and how many healthy nodes were ever marked down. The simulator shares the machine with the
//! servers: if the longest stall of its heartbeats approaches the heartbeat grace period, the machine is the limit.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, reason = "a benchmark that is run by hand")]

#[path = "scale/cluster.rs"]
mod cluster;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/connection.rs"]
mod connection;
#[path = "scale/events.rs"]
mod events;
#[path = "support/fingerprint.rs"]
mod fingerprint;
#[path = "scale/fleet.rs"]
mod fleet;
#[path = "support/join.rs"]
mod join;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/namespace.rs"]
mod namespace;
#[path = "scale/node.rs"]
mod node;
#[path = "scale/prober.rs"]
mod prober;
#[path = "scale/quota.rs"]
mod quota;
#[path = "scale/run.rs"]
mod run;
#[path = "support/sandbox.rs"]
mod sandbox;
#[path = "support/usage.rs"]
mod usage;

use anyhow::{anyhow, ensure};
use clap::Parser;
use events::Event;
use run::Run;
use std::{fmt::Display, path::PathBuf, time::Duration};

#[derive(Parser)]
struct Options {
    /// Simulated nodes.
    #[arg(long, default_value_t = 5000)]
    nodes: usize,
    /// Allocations in total.
    #[arg(long, default_value_t = 1_000_000)]
    allocs: usize,
    /// Service jobs, which share the allocations equally.
    #[arg(long, default_value_t = 1000)]
    jobs: usize,
    /// Servers: 1 or 3.
    #[arg(long, default_value_t = 1)]
    servers: usize,
    /// The CPU time that each server may use, in percent of a core.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..100))]
    server_percent: Option<u32>,
    /// The binary under test.
    #[arg(long, default_value_os_t = namespace::floe())]
    floe: PathBuf,
    /// Seconds after which a phase fails.
    #[arg(long, default_value_t = 600)]
    timeout: u64,
    /// Seconds for which the cluster stays up at the end, for profiling.
    #[arg(long, default_value_t = 0)]
    hold: u64,
    /// What happens after all allocations run.
    #[arg(value_enum)]
    events: Vec<Event>,
}

/// The nodes allocate like real agents.
#[global_allocator]
static ALLOCATOR: floe_runtime::Allocator = floe_runtime::Allocator;

fn main() -> anyhow::Result<()> {
    floe_runtime::Allocator::use_mimalloc();
    let options = Options::parse();
    ensure!([1, 3].contains(&options.servers), "--servers must be 1 or 3");
    ensure!(options.nodes >= 10, "--nodes must be at least 10");
    ensure!(options.allocs > 0 && options.allocs.is_multiple_of(options.jobs), "--allocs must be a multiple of --jobs");
    ensure!(options.servers == 3 || !options.events.contains(&Event::Leader), "the event leader needs --servers 3");
    sandbox::enter(&options.floe)?;
    runtime().block_on(async {
        tokio::select! {
            result = bench(options) => result,
            _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
        }
    })
}

async fn bench(options: Options) -> anyhow::Result<()> {
    let (events, hold) = (options.events.clone(), Duration::from_secs(options.hold));
    let mut run = Run::start(options).await?;
    let mut is_ok = run.phase("connect the nodes", Run::connect).await && run.phase("place the allocations", Run::place).await;
    if is_ok {
        for event in events {
            is_ok &= run.phase(&format!("{event:?}").to_lowercase(), async |run| run.event(event).await).await;
        }
    }
    if !hold.is_zero() {
        run.cluster.print_access();
        tokio::time::sleep(hold).await;
    }
    ensure!(is_ok, "a phase failed");
    ensure!(run.marked_down == 0, "healthy nodes were marked down");
    Ok(())
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// Starts a thread that runs the tasks spawned on the returned handle, until the program exits.
fn spawn_runtime(name: &str) -> tokio::runtime::Handle {
    let runtime = runtime();
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || runtime.block_on(std::future::pending::<()>())).unwrap();
    handle
}

/// Prints a result.
fn row(label: &str, value: impl Display) {
    println!("  {label:<52} {value}");
}

/// Prints a result with one value for each server.
fn server_row(label: &str, values: impl IntoIterator<Item = f64>) {
    row(label, values.into_iter().map(|value| format!("{value:.2}")).collect::<Vec<_>>().join(" / "));
}

fn seconds_row(label: &str, duration: Duration) {
    row(&format!("{label} (s)"), format!("{:.2}", duration.as_secs_f64()));
}
