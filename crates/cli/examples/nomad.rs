//! Measures floe against Nomad: idle cost, writes, reads, task starts, dispatches and event streams.
//!
//! usage: nomad PATH-TO-NOMAD [--small] [idle|write|read|tasks|nodes|dispatch|events]...
//!
//! Each scenario starts a fresh floe agent, then a fresh Nomad agent, in a network namespace without routes. Both get the same HTTP
//! requests. `nodes` uses floe's RPC protocol, so it has no results for Nomad. `--small` runs at a twentieth of the size, to test the
//! benchmark.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/agent.rs"]
mod agent;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/connection.rs"]
mod connection;
#[path = "support/namespace.rs"]
mod namespace;
#[path = "nomad/nodes.rs"]
mod nodes;
#[path = "support/process.rs"]
mod process;
#[path = "nomad/rows.rs"]
mod rows;
#[path = "nomad/subject.rs"]
mod subject;

use anyhow::{Context, ensure};
use nix::{
    mount::{MsFlags, mount},
    sys::resource::{Resource, getrlimit, setrlimit},
};
use rows::{SCENARIOS, measure};
use std::{fs, path::Path};
use subject::AgentUnderTest;

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let usage = format!("usage: ./dev bench nomad PATH-TO-NOMAD [--small] [{}]...", SCENARIOS.join("|"));
    let (small, positional): (Vec<_>, Vec<_>) = args.iter().map(String::as_str).partition(|arg| *arg == "--small");
    let (nomad, scenarios) =
        positional.split_first().filter(|(_, scenarios)| scenarios.iter().all(|scenario| SCENARIOS.contains(scenario))).context(usage)?;
    let nomad = fs::canonicalize(nomad).with_context(|| format!("find {nomad}"))?;
    namespace::enter(&args);
    ensure!(fs::read_to_string("/proc/net/route")?.lines().count() <= 1, "the network namespace has a route");
    // Mount a private /run/floe, so that the token file cannot collide with that of another agent on this machine.
    fs::create_dir_all("/run/floe")?;
    mount(Some("tmpfs"), "/run/floe", Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?;
    let bench = compare(&nomad, if scenarios.is_empty() { &SCENARIOS } else { scenarios }, if small.is_empty() { 1 } else { 20 });
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(bench);
    Ok(())
}

async fn compare(nomad: &Path, scenarios: &[&str], divisor: u16) {
    println!("{:<56} {:>10} {:>10} {:>12}", "", "floe", "Nomad", "Nomad / floe");
    for scenario in scenarios {
        let ours = measure(scenario, AgentUnderTest::start(&namespace::floe(), false).await, divisor).await;
        let theirs =
            if *scenario == "nodes" { Vec::new() } else { measure(scenario, AgentUnderTest::start(nomad, true).await, divisor).await };
        for (position, (label, ours)) in ours.iter().enumerate() {
            match theirs.get(position) {
                Some((_, theirs)) if ours.min(*theirs) > 0.0 => println!("{label:<56} {ours:>10.3} {theirs:>10.3} {:>12.1}", theirs / ours),
                Some((_, theirs)) => println!("{label:<56} {ours:>10.3} {theirs:>10.3}"),
                None => println!("{label:<56} {ours:>10.3}"),
            }
        }
    }
}
