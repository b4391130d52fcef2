//! Measures floe against Nomad or another build: idle cost, writes, reads, lists, task starts, dispatches and event streams.
//!
//! usage: nomad [PATH-TO-NOMAD] [--floe PATH] [--against PATH] [--runs N] [--small] [SCENARIO]...
//!
//! Each run of a scenario starts a fresh agent in a network namespace without routes. The programs take turns, and get the same HTTP
//! requests. The table has the medians. Without a path to Nomad or `--against`, only floe runs. `nodes` uses floe's RPC protocol, so it has
//! no results for Nomad. `--small` runs at a twentieth of the size, to test the benchmark.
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
#[path = "nomad/table.rs"]
mod table;
#[path = "support/usage.rs"]
mod usage;

use anyhow::{Context, ensure};
use clap::Parser;
use rows::{MAIN_SCENARIOS, SCENARIOS, measure};
use std::{fs, path::PathBuf};
use subject::Kind;

#[derive(Parser)]
struct Options {
    /// The path to Nomad, if it is to be compared, and then the scenarios. The default is all scenarios, or the main ones with --against.
    #[arg(value_name = "PATH-TO-NOMAD|SCENARIO")]
    words: Vec<String>,
    /// The binary under test.
    #[arg(long, default_value_os_t = namespace::floe())]
    floe: PathBuf,
    /// Another floe binary to compare with.
    #[arg(long)]
    against: Option<PathBuf>,
    /// How often each program runs each scenario [default: 3 with --against, otherwise 1]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    runs: Option<u8>,
    /// Run at a twentieth of the size.
    #[arg(long)]
    small: bool,
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let mut scenarios: Vec<&str> = options.words.iter().map(String::as_str).collect();
    let usage = format!(
        "usage: ./dev bench nomad [PATH-TO-NOMAD] [--floe PATH] [--against PATH] [--runs N] [--small] [{}]...",
        SCENARIOS.join("|")
    );
    let nomad = scenarios.first().is_some_and(|first| !SCENARIOS.contains(first)).then(|| scenarios.remove(0));
    ensure!(scenarios.iter().all(|scenario| SCENARIOS.contains(scenario)), "{usage}");
    let find = |path: PathBuf| fs::canonicalize(&path).with_context(|| format!("find {}; {usage}", path.display()));
    let nomad = nomad.map(|path| find(path.into())).transpose()?;
    let against = options.against.clone().map(find).transpose()?;
    sandbox::enter(&options.floe)?;
    if scenarios.is_empty() {
        scenarios.extend(if against.is_some() { MAIN_SCENARIOS.as_slice() } else { SCENARIOS.as_slice() });
    }
    let runs = options.runs.unwrap_or(if against.is_some() { 3 } else { 1 });
    let mut programs = vec![Program { name: "floe", path: find(options.floe.clone())?, kind: Kind::Floe }];
    programs.extend(against.map(|path| Program { name: "Other build", path, kind: Kind::Floe }));
    programs.extend(nomad.map(|path| Program { name: "Nomad", path, kind: Kind::Nomad }));
    let bench = compare(&programs, &scenarios, runs, if options.small { 20 } else { 1 });
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(bench);
    Ok(())
}

struct Program {
    name: &'static str,
    path: PathBuf,
    kind: Kind,
}

/// Compares the first of the programs with the others.
async fn compare(programs: &[Program], scenarios: &[&str], runs: u8, divisor: u16) {
    println!("{}", table::header(&programs[1..].iter().map(|program| program.name).collect::<Vec<_>>()));
    for scenario in scenarios {
        let mut results = vec![Vec::new(); programs.len()];
        let mut order: Vec<usize> = (0..programs.len()).collect();
        order.retain(|position| *scenario != "nodes" || matches!(programs[*position].kind, Kind::Floe));
        for _ in 0..runs {
            for &position in &order {
                results[position].push(measure(scenario, &programs[position].path, programs[position].kind, divisor).await);
            }
            // A machine that slows down would otherwise always favour the same program.
            order.reverse();
        }
        table::rows(&results[0], &results[1..]).iter().for_each(|row| println!("{row}"));
    }
}
