//! Runs simulation seeds: a fixed set, new seeds while time remains, and regression seeds.
//!
//! | variable | meaning |
//! |---|---|
//! | `FLOE_SIM_SEEDS` | number of fixed seeds, starting at 1 |
//! | `FLOE_SIM_SECONDS` | time to spend on new seeds afterwards; none are run if unset |
//! | `FLOE_SIM_FIRST` | the first new seed |
#![allow(clippy::unwrap_used, clippy::panic)]

mod operations;

use floe_sim::Report;
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// Number of fixed seeds, starting at 1.
const FIXED_SEEDS: u64 = 62;
/// Default for the first new seed.
const FIRST_NEW_SEED: u64 = 1_000;

/// Events that the fixed seeds must cover to be meaningful.
const REQUIRED_EVENTS: &[&str] = &[
    "allocation failed",
    "answer lost",
    "at rest",
    "clock goes ahead",
    "clock goes back",
    "connection broken",
    "crash",
    "crash on disk",
    "deleted",
    "in doubt",
    "leader",
    "members changed at last",
    "membership",
    "message cut off",
    "message late",
    "message lost",
    "message overtaken",
    "message twice",
    "node dead with the leader",
    "not swapped",
    "piece of a snapshot",
    "restore committed",
    "plan",
    "recovered",
    "restored",
    "restored at last",
    "snapshot",
    "snapshot from the leader",
    "swapped",
    "truncation",
    "unsynced kept",
    "unsynced lost",
    "unsynced torn",
];

/// Regression seeds and the bugs that they exposed.
const FAILED_BEFORE: &[(u64, &str)] = &[
    (21, "a write interrupted by a shutdown was reported as refused"),
    (27, "a write interrupted by a failed sync was reported as refused"),
    (16, "two evaluations of a job ran at once: one was canceled while its plan was in flight"),
    (37, "simulation bug: the final job needed a cluster version that a server without its log held back"),
    (83, "a lost snapshot chunk blocked every server waiting for a snapshot for a minute"),
    (20_044, "a finished allocation was revived by a restore, kept by a plan, and never replaced"),
    (20_068, "simulation bug: an entry acknowledged by a server that then lost its log was reported as lacking a quorum"),
    (60_041, "after a recovery, a node with a higher index got no updates; simulation bug: an old membership was taken for a new one"),
    (200_435, "a server left with only its first snapshot after a crash assumed a new cluster ID"),
    (300_184, "one flipped bit in the log's last commit made a vote vanish"),
    (400_379, "two plans of one evaluation were in flight at once while the cluster version was still 1"),
    (30_086, "simulation bug: a message sent before a recovery was attributed to the recovered cluster"),
    (2_397_507_023, "after a restore, a new deployment never counted the allocations of the cancelled one"),
    (1_013_814_479, "a status report that a recovery had lost was never repeated"),
    (2_922_153_487, "a leader that had been demoted removed itself, and went on changing the membership"),
    (3_241_736_726, "a joining server's proposal was refused, and its duplicate was applied"),
    (3_892_201_999, "a plan in doubt was made again; simulation bug: entries acknowledged in the instant of a crash were not seen"),
    (1_527_248_488, "simulation bug: three snapshots in chunks of 256 bytes used up the time to converge"),
];

fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, and must be a number")))
}

fn assert_passes(seed: u64) {
    let report = floe_sim::run(seed, false);
    assert!(report.violation.is_none(), "{report}");
}

/// Combined results of many seeds.
#[derive(Default)]
struct Results {
    seeds: u64,
    seen: BTreeMap<&'static str, u64>,
    /// The first failure. No further seeds are started after it.
    failed: Option<Report>,
    /// Seeds whose second run differed from the first.
    flaky: Vec<String>,
}

/// Runs seeds on all cores until `next` is exhausted or one fails. A failing seed above `fixed` is run again, because only a reproducible
/// failure indicates a bug in floe. Any other failure indicates nondeterminism in the simulation, which
/// [`a_seed_run_twice_gives_the_same_trace`] tests for.
fn run_all(fixed: u64, next: impl Fn() -> Option<u64> + Sync) -> Results {
    let results = Mutex::new(Results::default());
    let (should_stop, next) = (AtomicBool::new(false), &next);
    let work = || {
        while let Some(seed) = (!should_stop.load(Ordering::Relaxed)).then(next).flatten() {
            let report = floe_sim::run(seed, false);
            let rerun = report.violation.is_some().then(|| if seed > fixed { floe_sim::run(seed, false) } else { report.clone() });
            let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
            results.seeds += 1;
            report.counts.iter().for_each(|(event, count)| *results.seen.entry(event).or_default() += count);
            match rerun {
                Some(rerun) if rerun.trace_hash == report.trace_hash => {
                    should_stop.store(true, Ordering::Relaxed);
                    results.failed.get_or_insert(report);
                }
                Some(rerun) => results.flaky.push(format!("{report}\nand then {rerun}")),
                None => {}
            }
        }
    };
    let threads = thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    results.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the fixed seeds, then new ones while time remains.
#[test]
fn every_seed_is_well() {
    let fixed = env_number("FLOE_SIM_SEEDS").unwrap_or(FIXED_SEEDS);
    let first = env_number("FLOE_SIM_FIRST").unwrap_or(FIRST_NEW_SEED);
    let end = std::sync::LazyLock::new(|| env_number("FLOE_SIM_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds)));
    let taken = AtomicU64::new(0);
    let next = || {
        let nth = taken.fetch_add(1, Ordering::Relaxed);
        match nth.checked_sub(fixed) {
            None => Some(1 + nth),
            Some(nth) if end.is_some_and(|end| Instant::now() < end) => Some(first + nth),
            Some(_) => None,
        }
    };
    let Results { seeds, seen, failed, flaky } = run_all(fixed, next);
    eprintln!("{seeds} seeds, {fixed} from 1 on and the others from {first} on: {seen:?}");
    flaky.iter().for_each(|text| eprintln!("failure did not reproduce, so it does not indicate a bug in floe: {text}"));
    if let Some(report) = failed {
        if report.seed > fixed {
            eprintln!("new seed {} failed: fix the bug, which may predate the last change, and add it to FAILED_BEFORE", report.seed);
        }
        panic!("{report}");
    }
    // Require every fault kind to have taken effect. One that never does is a coverage gap.
    let required = REQUIRED_EVENTS.iter().copied().chain(floe_sim::fault_names());
    let missing: Vec<_> = required.filter(|event| fixed >= FIXED_SEEDS && !seen.contains_key(event)).collect();
    assert!(missing.is_empty(), "coverage gap: {missing:?} never occurred in {seeds} seeds");
}

#[test]
fn seeds_that_failed_before_pass() {
    FAILED_BEFORE.iter().for_each(|(seed, _)| assert_passes(*seed));
}

/// Runs must match poll by poll and message by message, or a failing seed could not be reproduced.
#[test]
fn a_seed_run_twice_gives_the_same_trace() {
    for seed in [2, 14, 31] {
        let (first, second) = (floe_sim::run(seed, false), floe_sim::run(seed, false));
        assert_eq!((first.trace_hash, first.events, first.responses), (second.trace_hash, second.events, second.responses), "seed {seed}");
        assert!(first.responses > 50, "seed {seed} has too few responses: {first}");
    }
    assert_ne!(floe_sim::run(2, false).trace_hash, floe_sim::run(3, false).trace_hash);
}

#[test]
fn rollouts_converge_under_faults() {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in (floe_sim::FIRST_ROLLOUT_SEED..).take(12) {
        let report = floe_sim::run(seed, false);
        assert!(report.violation.is_none(), "{report}");
        report.counts.iter().for_each(|(event, count)| *seen.entry(event).or_default() += count);
    }
    assert!(["rollout promoted", "rollout reverted", "rollout released"].iter().all(|event| seen.contains_key(event)), "{seen:?}");
}

#[test]
fn periodic_jobs_launch_once_across_leader_changes() {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in (floe_sim::FIRST_PERIODIC_SEED..).take(8) {
        let report = floe_sim::run(seed, false);
        assert!(report.violation.is_none(), "{report}");
        report.counts.iter().for_each(|(event, count)| *seen.entry(event).or_default() += count);
    }
    seen.retain(|event, _| event.starts_with("periodic"));
    assert!(seen.contains_key("periodic launch after an election"), "{seen:?}");
}
