//! The controllers and their multi-step operations.

use floe_sim::{Case, Operation, Report};
use std::{collections::BTreeSet, fs, path::Path};

/// The controllers that need real files or sockets.
const NOT_SIMULATED: &[&str] =
    &["floating-ip", "floating-ip-preflight", "floating-ip-probe", "monitor-heartbeat", "snapshots", "upload-gc", "uploads"];

/// The events of a run that must have kept the invariants.
fn events(report: &Report) -> BTreeSet<&'static str> {
    assert!(report.violation.is_none(), "{report}");
    report.counts.keys().copied().collect()
}

/// The names of the controllers in the source, so that one that never starts is noticed.
fn controllers(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        return entries.filter(|path| !path.ends_with("tests.rs")).flat_map(|path| controllers(&path)).collect();
    }
    let source = fs::read_to_string(path).unwrap();
    source.lines().filter(|line| line.contains("const NAME:")).filter_map(|line| line.split('"').nth(1)).map(str::to_owned).collect()
}

fn assert_survives(case: &Case) {
    assert!(events(&case.run(false)).contains("step disturbed"), "the run did not reach its step: {case:?}");
}

fn replayed(seed: u64) -> Report {
    let [first, second] = [seed; 2].map(|seed| floe_sim::run_operations(seed, false));
    assert_eq!(first.recent_events, second.recent_events, "seed {seed}");
    assert_eq!(first.trace_hash, second.trace_hash, "seed {seed}");
    first
}

#[test]
fn simulated_operations_succeed_and_every_controller_makes_passes() {
    let mut seen = BTreeSet::new();
    for operation in Operation::ALL {
        let report = Case::plain(operation).run(false);
        seen.extend(events(&report));
        assert!(seen.contains(operation.success()), "{operation:?}: {:#?}", report.recent_events);
    }
    let mut idle = controllers(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/src/controllers"));
    idle.retain(|name| !seen.contains(name.as_str()));
    idle.sort();
    assert_eq!(idle, NOT_SIMULATED);
}

#[test]
fn simulated_move_survives_faults_around_its_commit() {
    let mut cases = Case::all(Operation::Move);
    cases.retain(|case| case.fault.as_ref().is_some_and(|(step, _)| ["CopyFinal on b", "advance to resume"].contains(&step.name.trim())));
    assert_eq!(cases.len(), 8);
    cases.iter().for_each(assert_survives);
}

#[test]
fn simulated_upgrade_survives_faults_in_its_load() {
    let mut cases = Case::all(Operation::Upgrade);
    cases.retain(|case| case.fault.as_ref().is_some_and(|(step, _)| step.name == "Load on a"));
    assert_eq!(cases.len(), 4);
    cases.iter().for_each(assert_survives);
}

#[test]
fn simulated_operations_replay_exactly() {
    assert!(events(&replayed(1)).contains(Operation::Machines.success()));
}

/// For the optimized build.
mod exhaustive {
    use super::{BTreeSet, Case, Operation, assert_survives, events, replayed};

    #[test]
    fn operations_succeed_under_random_faults() {
        let run = |seed| if seed < 5 { replayed(seed) } else { floe_sim::run_operations(seed, false) };
        let seen: BTreeSet<_> = (2..=9).flat_map(|seed| events(&run(seed))).collect();
        let missing: Vec<_> = Operation::ALL.into_iter().filter(|operation| !seen.contains(operation.success())).collect();
        assert_eq!(missing, [Operation::SnapshotRestore], "only the seeds of the cluster restore snapshots");
        assert!(seen.contains("volume operation failed"));
    }

    macro_rules! every_step {
        ($($test:ident: $operation:ident,)*) => {
            const _: [Operation; Operation::ALL.len()] = [$(Operation::$operation),*];
            $(#[test]
            fn $test() {
                let cases = Case::all(Operation::$operation);
                eprintln!("{}: {} cases", stringify!($operation), cases.len());
                assert!(cases.len() >= 8, "fewer than two steps: {cases:?}");
                cases.iter().for_each(assert_survives);
            })*
        };
    }

    every_step! {
        backup: Backup,
        restore: Restore,
        volume_move: Move,
        csi: Csi,
        drain: Drain,
        node_loss: NodeLoss,
        machines: Machines,
        dynamic_volume: DynamicVolume,
        ca_rotation: CaRotation,
        key_rotation: KeyRotation,
        snapshot_restore: SnapshotRestore,
        release: Release,
        upgrade: Upgrade,
        stage: Stage,
    }
}
