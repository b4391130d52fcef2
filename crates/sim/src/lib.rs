//! Deterministic simulation for tests. Runs a whole cluster of the real consensus, store and state code on a fake clock, network and disk,
//! in one thread, from one seed.
//!
//! 1. The seed determines a plan: the number of servers and the kinds of fault to inject.
//! 2. The world runs that plan: servers on fake disks, a faulty network, clients and the fault injector.
//! 3. The observer checks the invariants before each clock advance, and checks votes and acknowledgements in each response.
//! 4. The report holds the first violation, the event trace and a hash of all events.
//!
//! | module | contents |
//! |---|---|
//! | `executor` | the tasks of all servers and their scheduling |
//! | `world` | the state of one simulation run |
//! | `plan`, `faults`, `targeted`, `heal` | the seed's parameters, random and targeted fault injection, and the final repair of all faults |
//! | `host` | a server and its disk; crash and start |
//! | `net` | messages between servers |
//! | `recovery` | recovery from permanent loss of quorum |
//! | `nodes`, `jobs` | client nodes, the job workload, and its convergence |
//! | `operations` | multi-step operations, and fakes of what the controllers reach |
//! | `backups` | backup and restore |
//! | `clients` | simulated callers and their operation history |
//! | [`invariant`] | the invariants and their rationale |
//! | `observer` | checks the invariants |
//! | `wire` | partial decoding of messages and logs |
//! | `trace` | the event trace |
//!
//! The simulation treats floe as a black box and sees only messages, logs, states and responses. Two runs of a seed are identical, down to
//! the order in which tasks are polled.
#![forbid(unsafe_code)]

mod backups;
mod clients;
mod executor;
mod faults;
mod heal;
mod host;
pub mod invariant;
mod jobs;
mod net;
mod nodes;
mod observer;
mod operations;
mod periodic;
mod plan;
mod recovery;
mod rollouts;
mod targeted;
mod trace;
mod wire;
mod world;

pub use invariant::{Invariant, Violation};
pub use operations::{Case, Operation, Step, StepFault};
pub use periodic::FIRST_PERIODIC_SEED;
pub use plan::{FIRST_MEMBERSHIP_SEED, FIRST_RESTORE_SEED, FIRST_TRUNCATION_SEED};
pub use rollouts::FIRST_ROLLOUT_SEED;

use floe_consensus::DataDir;
use operations::Scenario;
use std::{collections::BTreeMap, fmt};

/// The result of running one seed.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The first invariant violation.
    pub violation: Option<Violation>,
    /// Hash of the whole run, including the order of all task polls.
    pub trace_hash: u64,
    /// Number of logged trace events.
    pub events: u64,
    /// Number of client operations that got a response.
    pub responses: u64,
    /// Coverage counters for notable events.
    pub counts: BTreeMap<&'static str, u64>,
    /// The most recent trace events.
    pub recent_events: Vec<String>,
    /// The steps of a [`Case`].
    pub steps: Vec<Step>,
    scenario: Scenario,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(violation) = &self.violation else {
            return write!(
                f,
                "seed {}: well; {} events, {} answers, trace {:016x}",
                self.seed, self.events, self.responses, self.trace_hash
            );
        };
        writeln!(f, "seed {}: {violation}", self.seed)?;
        self.recent_events.iter().rev().take(60).rev().try_for_each(|line| writeln!(f, "  {line}"))?;
        let kind = match &self.scenario {
            Scenario::Cluster => "",
            Scenario::Operations => " operations",
            Scenario::Case(case) => return write!(f, "in {case:?}"),
        };
        write!(f, "run it again: cargo run -p floe-sim --profile sim --example sim -- {}{kind}", self.seed)
    }
}

/// The keys in [`Report::counts`] for all fault kinds. A fault is counted when it takes effect.
pub fn fault_names() -> Vec<&'static str> {
    plan::Fault::names()
}

/// Runs a seed. Prints every event if `verbose` is set.
///
/// # Panics
/// If a temporary directory or a runtime cannot be created.
pub fn run(seed: u64, verbose: bool) -> Report {
    run_scenario(seed, Scenario::Cluster, verbose)
}

/// Like [`run`], with random [`Operation`]s in place of the clients and jobs.
pub fn run_operations(seed: u64, verbose: bool) -> Report {
    run_scenario(seed, Scenario::Operations, verbose)
}

fn run_scenario(seed: u64, scenario: Scenario, verbose: bool) -> Report {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let data = DataDir::open(dir.path()).expect("lock a new directory");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("build a runtime");
    let (world, violation) = runtime.block_on(world::World::run(seed, scenario.clone(), verbose, data));
    Report {
        seed,
        violation,
        trace_hash: world.trace.hash(),
        events: world.trace.events(),
        responses: world.clients.responses.get(),
        counts: world.trace.counts(),
        recent_events: world.trace.recent(),
        steps: world.site.steps.take().seen,
        scenario,
    }
}
