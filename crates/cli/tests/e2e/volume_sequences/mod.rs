//! Random sequences of operator actions on a cluster whose database records the rows that it acknowledged.
//!
//! | Rule | Checked in |
//! |---|---|
//! | No row is lost, unless the operator accepted that loss. | [`oracle`] |
//! | There are never two writers, unless the operator was told. | [`oracle`] |
//! | Every listed backup restores, and the last one of any data stays listed. | [`backups`] |
//! | The job runs if its data is on an eligible node. Otherwise it runs, or a problem says why not. | [`operator`] |
//!
//! A seed determines the actions, but not the timing. CONTRIBUTING.md says how to run new seeds and replay a failure.

mod backups;
mod cluster;
mod database;
mod operator;
mod oracle;
mod sequence;

use crate::world::world;
use operator::Operator;
use sequence::Sequence;
use std::{
    fmt, fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

/// What the agents log as errors when they meet these faults.
const EXPECTED_ERRORS: &[&str] = &["removed from the cluster"];

struct Failure {
    /// The actions up to the one that failed.
    sequence: Sequence,
    message: String,
}

impl Failure {
    /// The broken rule, without the details that differ between runs.
    fn rule(&self) -> Option<&str> {
        self.message.split(':').next()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n  FLOE_SEQUENCE='{}'", self.message, self.sequence)
    }
}

/// Runs a sequence on a new cluster. Returns for each action whether it took effect.
fn run(sequence: &Sequence) -> Result<Vec<bool>, Failure> {
    let mut effects = Vec::new();
    let result = catch_unwind(AssertUnwindSafe(|| {
        world(|world| {
            world.expect_errors(EXPECTED_ERRORS);
            let mut operator = Operator::new(world, sequence.setup);
            let result = catch_unwind(AssertUnwindSafe(|| {
                operator.deploy();
                sequence.actions.iter().for_each(|action| effects.push(operator.perform(*action)));
                operator.finish();
            }));
            if let Err(panic) = result {
                operator.describe();
                eprintln!("--- transcript of {sequence}\n{}", fs::read_to_string(world.dir().join("transcript")).unwrap());
                resume_unwind(panic);
            }
        });
    }));
    let Err(panic) = result else { return Ok(effects) };
    let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    let actions = sequence.actions.iter().copied().take(effects.len() + 1).collect();
    Err(Failure { sequence: Sequence { setup: sequence.setup, actions }, message: message.unwrap_or("panic").to_owned() })
}

fn check_short(seed: u64) {
    let effects = run(&Sequence::generate(seed, 6)).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(effects.contains(&true), "every action was refused");
}

#[test]
fn a_short_sequence_on_static_volumes() {
    check_short(228);
}

#[test]
fn a_short_sequence_on_dynamic_volumes() {
    check_short(15);
}

#[test]
fn a_short_sequence_on_named_volumes() {
    check_short(154);
}

mod slow {
    use super::*;
    use std::{collections::BTreeMap, env, sync::Mutex, thread};

    const LENGTH: usize = 25;
    /// Sequences that found a bug.
    const REGRESSIONS: &[&str] = &[
        "static 1: drain rename-group",
        "dynamic 2: backup reboot-without-disk restore",
        "dynamic 1: reboot-without-disk accept",
        "static 1: backup purge reinstall update",
        "static 1: backup power-off restore-to-other repair",
        "static 1: save-snapshot reset move rename-group restore-snapshot",
        "dynamic 1: backup reinstall restore-snapshot",
        "dynamic 1: backup move recover-server restore-oldest update",
        "static 1: purge drain update rename-job recover-server update",
        "named 1: backup partition gc restore-to-other",
        "static 1: save-snapshot reinstall repair recover-server",
        "dynamic 1: backup save-snapshot reinstall repair reinstall rename-group repair recover-server",
        "static 1: save-snapshot move backup reinstall-other reinstall rename-job repair recover-server",
        "static 1: partition purge update",
        "dynamic 1: backup reset stop reinstall gc restore",
        "static 2: purge backup update restore",
        "static 2: backup partition restore-to-other repair backup partition accept",
        "dynamic 1: save-snapshot move move recover-server update",
    ];

    fn chosen() -> Vec<Sequence> {
        if let Ok(text) = env::var("FLOE_SEQUENCE") {
            return text.split(';').map(Sequence::parse).collect();
        }
        let seeds = env::var("FLOE_SEQUENCE_SEEDS").unwrap_or_else(|_| "0..8".to_owned());
        let (first, end) = seeds.split_once("..").expect("FLOE_SEQUENCE_SEEDS is a range such as 100..180");
        (first.parse().unwrap()..end.parse().unwrap()).map(|seed| Sequence::generate(seed, LENGTH)).collect()
    }

    fn shrink(failure: Failure) -> Failure {
        if env::var_os("FLOE_SEQUENCE_SHRINK").is_none() {
            return failure;
        }
        let sequence = failure.sequence.clone().shrink(|shorter| run(shorter).is_err_and(|other| other.rule() == failure.rule()));
        Failure { sequence, ..failure }
    }

    /// Runs sequences side by side, and prints how often each action took effect in those that passed.
    fn check_all(sequences: &[Sequence]) {
        let (queue, failures) = (Mutex::new(sequences.iter()), Mutex::new(Vec::new()));
        let counts = Mutex::new(BTreeMap::<&str, (usize, usize)>::new());
        let check = |sequence: &Sequence| match run(sequence).map_err(shrink) {
            Ok(effects) => {
                eprintln!("passed: {sequence}");
                let mut counts = counts.lock().unwrap();
                for (action, took_effect) in sequence.actions.iter().zip(effects) {
                    let (effective, all) = counts.entry(action.name()).or_default();
                    (*effective, *all) = (*effective + usize::from(took_effect), *all + 1);
                }
            }
            Err(failure) => {
                eprintln!("failed: {failure}");
                failures.lock().unwrap().push(failure.to_string());
            }
        };
        thread::scope(|scope| {
            for _ in 0..env::var("FLOE_SEQUENCE_PARALLEL").map_or(4, |count| count.parse().unwrap()) {
                scope.spawn(|| std::iter::from_fn(|| queue.lock().unwrap().next()).for_each(check));
            }
        });
        let (counts, failures) = (counts.into_inner().unwrap(), failures.into_inner().unwrap());
        let (effective, all) = counts.values().fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1));
        let each: Vec<_> = counts.iter().map(|(name, (effective, all))| format!("{name} {effective}/{all}")).collect();
        eprintln!("{all} operations passed, of which {effective} took effect: {}", each.join(", "));
        assert!(failures.is_empty(), "{} of {} sequences failed:\n{}", failures.len(), sequences.len(), failures.join("\n"));
    }

    #[test]
    fn regressions() {
        check_all(&REGRESSIONS.iter().copied().map(Sequence::parse).collect::<Vec<_>>());
    }

    #[test]
    fn releases() {
        let sequences = ["static 1: deploy backup rename-group move rollback", "named 1: deploy backup deploy purge drain rollback"];
        check_all(&sequences.map(Sequence::parse));
    }

    #[test]
    fn seeds() {
        check_all(&chosen());
    }
}
