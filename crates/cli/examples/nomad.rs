//! Measures floe against Nomad: idle cost, writes, reads, lists, task starts, dispatches and event streams.
//!
//! usage: nomad [PATH-TO-NOMAD] [--floe PATH] [--small] [idle|write|writers|read|wrk|allocs|tasks|short|nodes|dispatch|events]...
//!
//! Each scenario starts a fresh floe agent, then a fresh Nomad agent, in a network namespace without routes. Both get the same HTTP
//! requests. Without a path to Nomad, only floe runs. `nodes` uses floe's RPC protocol, so it has no results for Nomad. `--small` runs at a
//! twentieth of the size, to test the benchmark.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/agent.rs"]
mod agent;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/connection.rs"]
mod connection;
#[path = "support/fingerprint.rs"]
mod fingerprint;
#[path = "support/join.rs"]
mod join;
#[path = "nomad/large.rs"]
mod large;
#[allow(dead_code, reason = "shared with other benchmarks")]
#[path = "support/namespace.rs"]
mod namespace;
#[path = "nomad/nodes.rs"]
mod nodes;
#[path = "support/process.rs"]
mod process;
#[path = "nomad/rows.rs"]
mod rows;
#[path = "support/sandbox.rs"]
mod sandbox;
#[path = "nomad/subject.rs"]
mod subject;
#[path = "support/usage.rs"]
mod usage;

use anyhow::{Context, ensure};
use clap::Parser;
use rows::{SCENARIOS, measure};
use std::{
    fs,
    path::{Path, PathBuf},
};
use subject::Kind;

#[derive(Parser)]
struct Options {
    /// The path to Nomad, if it is to be compared, and then the scenarios. The default is all scenarios.
    #[arg(value_name = "PATH-TO-NOMAD|SCENARIO")]
    words: Vec<String>,
    /// The binary under test.
    #[arg(long, default_value_os_t = namespace::floe())]
    floe: PathBuf,
    /// Run at a twentieth of the size.
    #[arg(long)]
    small: bool,
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let mut scenarios: Vec<&str> = options.words.iter().map(String::as_str).collect();
    let usage = format!("usage: ./dev bench nomad [PATH-TO-NOMAD] [--floe PATH] [--small] [{}]...", SCENARIOS.join("|"));
    let nomad = scenarios.first().is_some_and(|first| !SCENARIOS.contains(first)).then(|| scenarios.remove(0));
    ensure!(scenarios.iter().all(|scenario| SCENARIOS.contains(scenario)), "{usage}");
    let nomad = nomad.map(|path| fs::canonicalize(path).with_context(|| format!("find {path}; {usage}"))).transpose()?;
    sandbox::enter(&options.floe)?;
    let floe = fs::canonicalize(&options.floe)?;
    if scenarios.is_empty() {
        scenarios.extend(SCENARIOS);
    }
    let bench = compare(&floe, nomad.as_deref(), &scenarios, if options.small { 20 } else { 1 });
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(bench);
    Ok(())
}

async fn compare(floe: &Path, nomad: Option<&Path>, scenarios: &[&str], divisor: u16) {
    match nomad {
        Some(_) => println!("{:<56} {:>10} {:>10} {:>12}", "", "floe", "Nomad", "Nomad / floe"),
        None => println!("{:<56} {:>10}", "", "floe"),
    }
    for scenario in scenarios {
        let ours = measure(scenario, floe, Kind::Floe, divisor).await;
        let theirs = match nomad {
            Some(nomad) if *scenario != "nodes" => measure(scenario, nomad, Kind::Nomad, divisor).await,
            _ => Vec::new(),
        };
        for (position, (label, ours)) in ours.iter().enumerate() {
            match theirs.get(position) {
                Some((_, theirs)) if ours.min(*theirs) > 0.0 => println!("{label:<56} {ours:>10.3} {theirs:>10.3} {:>12.1}", theirs / ours),
                Some((_, theirs)) => println!("{label:<56} {ours:>10.3} {theirs:>10.3}"),
                None => println!("{label:<56} {ours:>10.3}"),
            }
        }
    }
}
