//! Crashes at any disk operation: acknowledged writes survive, and the recovered log equals one of its earlier states.

use crate::support::*;
use floe_store::{
    LogRecord, LogStore, Position,
    fake_disk::{Disk, Fault, SeededRng},
    log::{Bounds, ClusterSwitch},
};
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    Append {
        count: u64,
        bytes: usize,
    },
    Vote(u8),
    /// Writes entries, vote and cluster ID atomically.
    SwitchCluster(u8),
    Truncate {
        back: u64,
    },
    Purge {
        forward: u64,
    },
    /// Waits for all earlier writes.
    Wait,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (1..6_u64, prop_oneof![Just(20_usize), Just(600), Just(9000)]).prop_map(|(count, bytes)| Step::Append { count, bytes }),
        1 => any::<u8>().prop_map(Step::Vote),
        1 => any::<u8>().prop_map(Step::SwitchCluster),
        1 => (0..5_u64).prop_map(|back| Step::Truncate { back }),
        1 => (0..5_u64).prop_map(|forward| Step::Purge { forward }),
        3 => Just(Step::Wait),
    ]
}

/// The expected state of the log.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    entries: Vec<LogRecord>,
    purged: Option<Position>,
    vote: Option<Vec<u8>>,
    cluster: Option<String>,
    switch_point: Option<Position>,
    term: u64,
}

impl Model {
    fn last(&self) -> Option<Position> {
        self.entries.last().map(|e| e.position).or(self.purged)
    }
    fn from_log(log: &LogStore, term: u64) -> Self {
        let Bounds { purged, .. } = log.bounds();
        Self {
            entries: log.read(0..u64::MAX).unwrap(),
            purged,
            vote: log.vote(),
            cluster: log.cluster_id(),
            switch_point: log.switch_point(),
            term,
        }
    }
    /// Applies the step to the model and submits it to the log.
    fn run(&mut self, step: &Step, log: &LogStore) -> Option<Ack> {
        let (callback, ack) = ack_channel();
        match step {
            Step::Wait => return None,
            Step::Append { count, bytes } => {
                let next = self.last().map_or(0, |p| p.index + 1);
                let new: Vec<_> = (next..next + count).map(|i| record(self.term, i, *bytes)).collect();
                self.entries.extend(new.clone());
                block_on(log.append(new, callback)).ok()?;
            }
            Step::Vote(vote) => {
                self.vote = Some(vec![*vote]);
                block_on(log.save_vote(vec![*vote], callback)).ok()?;
            }
            Step::SwitchCluster(seed) => {
                let next = self.last().map_or(0, |p| p.index + 1);
                let records: Vec<_> = (next..next + 3).map(|i| record(self.term, i, 600)).collect();
                self.entries.extend(records.clone());
                (self.vote, self.cluster, self.switch_point) = (Some(vec![*seed]), Some(seed.to_string()), self.last());
                let switch = ClusterSwitch { records, vote: vec![*seed], cluster_id: seed.to_string() };
                block_on(log.switch_cluster(switch, callback)).ok()?;
            }
            Step::Truncate { back } => {
                let keep = self.entries.len().saturating_sub(usize::try_from(*back).unwrap());
                self.entries.truncate(keep);
                self.term += 1;
                block_on(log.truncate_after(self.last(), callback)).ok()?;
            }
            Step::Purge { forward } => {
                let first = self.entries.first()?.index();
                let upto = self.entries.iter().find(|e| e.index() == first + forward)?.position;
                self.entries.retain(|e| e.index() > upto.index);
                self.purged = Some(upto);
                block_on(log.purge(upto, callback)).ok()?;
            }
        }
        Some(ack)
    }
}

/// Runs the steps. Returns every state of the model, the index of the last acknowledged one, and the disk.
fn run(steps: &[Step], fault: Fault) -> Option<(Vec<Model>, usize, Disk)> {
    let disk = Disk::new(fault);
    let Ok(log) = LogStore::open_on(disk.clone(), 4000) else { return None };
    let mut model = Model { term: 1, ..Model::default() };
    let mut states = vec![model.clone()];
    let mut pending: Vec<(usize, Ack)> = Vec::new();
    let mut acknowledged = 0;
    for step in steps.iter().chain([&Step::Wait]) {
        if let Some(ack) = model.run(step, &log) {
            states.push(model.clone());
            pending.push((states.len() - 1, ack));
        } else if log.failure().is_some() {
            // The rejected step changed the model, but not the log.
            break;
        } else if matches!(step, Step::Wait) {
            acknowledged = await_acks(&mut pending, acknowledged);
        }
    }
    acknowledged = await_acks(&mut pending, acknowledged);
    if log.failure().is_none() {
        assert_eq!(Model::from_log(&log, model.term), model, "without a fault, the log matches the model");
    }
    drop(log);
    Some((states, acknowledged, disk))
}

fn await_acks(pending: &mut Vec<(usize, Ack)>, mut acknowledged: usize) -> usize {
    let mut failed = false;
    for (state_index, ack) in pending.drain(..) {
        match ack.recv().unwrap() {
            Ok(()) => {
                assert!(!failed, "a write was acknowledged after one that failed");
                acknowledged = state_index;
            }
            Err(_) => failed = true,
        }
    }
    acknowledged
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]
    #[test]
    fn nothing_acknowledged_is_lost(
        steps in prop::collection::vec(step(), 1..40),
        crash_point in any::<prop::sample::Index>(),
        is_full in any::<bool>(),
        seed in any::<u64>(),
    ) {
        let (_, _, clean_run) = run(&steps, Fault::None).unwrap();
        // Batching varies between runs, so the last operations may never happen.
        let at = crash_point.index(clean_run.operations().try_into().unwrap()).try_into().unwrap();
        for fault in [Fault::PowerCut { at }, if is_full { Fault::Full { at } } else { Fault::SyncFails { at } }] {
            let Some((states, acknowledged, disk)) = run(&steps, fault) else { continue };
            recovers_to_one_of(&states[acknowledged..], disk.after_crash(&mut SeededRng::new(seed))).map_err(TestCaseError::fail)?;
        }
    }
}

/// Checks that a disk with this content recovers to one of the allowed states.
fn recovers_to_one_of(allowed: &[Model], content: Vec<u8>) -> Result<(), String> {
    let log = LogStore::open_on(Disk::with_content(content, Fault::None), 0).map_err(|e| format!("{e}: {e:?}"))?;
    let found = (log.read(0..u64::MAX).unwrap(), log.bounds().purged, log.vote());
    let same = |m: &Model| (&m.entries, &m.purged, &m.vote) == (&found.0, &found.1, &found.2);
    if allowed.iter().any(same) { Ok(()) } else { Err(format!("found {found:?}, which matches none of {} allowed states", allowed.len())) }
}

/// Cuts the power at each operation in turn, and tries every subset of the unsynced changes. With many changes, it tries each prefix, each
/// suffix, and each set of all but one.
#[test]
fn acknowledged_writes_survive_any_subset_of_unsynced_changes() {
    let append = |bytes| Step::Append { count: 3, bytes };
    let steps =
        [append(20), Step::Vote(1), Step::Wait, append(9000), Step::Wait, Step::Truncate { back: 2 }, append(600), Step::SwitchCluster(7)];
    let steps: Vec<Step> = steps.into_iter().chain([Step::Wait, Step::Purge { forward: 2 }, append(20), Step::Wait]).collect();
    let (_, _, clean_run) = run(&steps, Fault::None).unwrap();
    let (mut cuts, mut images) = (0, 0);
    for at in 0..clean_run.operations() {
        let Some((states, acknowledged, disk)) = run(&steps, Fault::PowerCut { at }) else { continue };
        let unsynced = disk.unsynced();
        let survivor_sets: Vec<Vec<bool>> = if unsynced <= 5 {
            (0..1_u32 << unsynced).map(|set| (0..unsynced).map(|n| set >> n & 1 == 1).collect()).collect()
        } else {
            let subsets = |survives: &dyn Fn(usize, usize) -> bool| -> Vec<Vec<bool>> {
                (0..=unsynced).map(|at| (0..unsynced).map(|n| survives(n, at)).collect()).collect()
            };
            [subsets(&|n, at| n < at), subsets(&|n, at| n >= at), subsets(&|n, at| n != at)].concat()
        };
        cuts += 1;
        images += survivor_sets.len();
        for survives in survivor_sets {
            // The writer may still be doing its last write, so there may be more unsynced changes than `survives` has entries.
            let content = disk.after_crash_with(|n| survives.get(n) == Some(&true));
            recovers_to_one_of(&states[acknowledged..], content)
                .unwrap_or_else(|reason| panic!("power cut at {at}, surviving unsynced changes {survives:?}: {reason}"));
        }
    }
    eprintln!("{cuts} cuts, {images} contents of the disk");
    // The counts depend on batching.
    assert!(cuts > 25 && images > 300, "too few cases for a meaningful test");
}

/// Shows that the check above can fail: a disk that has lost synced writes is detected.
#[test]
fn a_disk_that_loses_synced_writes_is_detected() {
    let steps = [Step::Append { count: 3, bytes: 20 }, Step::Append { count: 3, bytes: 20 }];
    let (states, acknowledged, complete) = run(&steps, Fault::None).unwrap();
    let (_, _, without_last) = run(&steps[..1], Fault::None).unwrap();
    let recovers = |disk: Disk| recovers_to_one_of(&states[acknowledged..], disk.after_crash_with(|_| true)).is_ok();
    assert_eq!([complete, without_last].map(recovers), [true, false]);
}
