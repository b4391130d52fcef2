//! No sequence of phases, failures and restores leaves two writable copies of a volume.

use super::{
    act, advance, backup, change, data, data_node, database, end_stopped, moving,
    recovery::{restore_snapshot, snapshot},
    restore, running, settle, start,
};
use crate::support::{World, with_new_env};
use floe_model::{
    NodeStatus,
    volume_operation::{DataOperation, HoldReason, OperationPhase},
};
use floe_state::{
    Command, Plan,
    volume_operations::{Advance, DataChange, HoldAction},
};
use std::collections::BTreeSet;

const NODES: usize = 3;
const SEEDS: u64 = 60;
const STEPS: usize = 150;

/// A cluster, and what is really on its disks.
struct Model {
    w: World,
    random: u64,
    /// The node with the current data.
    live: usize,
    /// The nodes with any version or part of the data.
    copies: BTreeSet<usize>,
    /// A plan that is applied some steps after it was made.
    late_plan: Option<Plan>,
    snapshot: Vec<u8>,
    takeovers: usize,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut w = running(&database());
        w.add_node(data_node(3));
        Self { snapshot: snapshot(&w), w, random: seed, live: 1, copies: [1].into(), late_plan: None, takeovers: 0 }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % limit
    }

    /// Starts any operation on a node that has data. Apply must refuse the unsafe ones.
    fn start(&mut self, to: usize) {
        let position = self.below(self.copies.len());
        let from = *self.copies.iter().nth(position).unwrap();
        let is_abandoned = self.w.state.volume_hold(&data(from).key()).is_some_and(|hold| hold.reason == HoldReason::Incomplete);
        let operation = match self.below(4) {
            0 => backup(data(from)),
            // Restoring an abandoned target is a request for a separate copy.
            1 if !is_abandoned => restore(data(from), data(to)),
            _ => moving(data(from), data(to)),
        };
        let has_target = operation.target.is_some();
        if start(&mut self.w, operation).is_ok() && has_target {
            self.copies.insert(to);
        }
    }

    /// Takes any step in an operation, in any order.
    fn advance(&mut self, operation: &DataOperation) {
        let id = operation.id.as_str();
        let target = (1..=NODES).find(|i| operation.target == Some(data(*i)));
        match self.below(12) {
            0..=3 => act(&mut self.w, id, HoldAction::Hold).unwrap(),
            4..=7 => {
                if act(&mut self.w, id, HoldAction::Commit).is_ok() && !operation.is_committed {
                    self.live = target.unwrap();
                    self.takeovers += usize::from(operation.takes_over);
                }
            }
            8 => act(&mut self.w, id, HoldAction::Lift).unwrap(),
            9 => drop(change(&mut self.w, DataChange::Cancel { id: id.to_owned() })),
            _ => self.end(operation, target),
        }
    }

    /// Ends an operation. One that is not committed either empties its separate target, or abandons it.
    fn end(&mut self, operation: &DataOperation, target: Option<usize>) {
        let mut action = HoldAction::None;
        if let Some(target) = target.filter(|_| !operation.is_committed && !operation.is_in_place()) {
            match self.below(2) {
                0 => drop(self.copies.remove(&target)),
                _ => action = HoldAction::AbandonTarget,
            }
        }
        advance(&mut self.w, &operation.id, Advance { to: OperationPhase::Done, action, ..Advance::default() }).unwrap();
    }

    fn delete_stale_copy(&mut self, node: usize) {
        let is_stale = self.w.state.known_volume(&data(node).key()).is_some_and(|known| known.is_stale());
        if is_stale && change(&mut self.w, DataChange::Deleted(data(node))).is_ok() {
            self.copies.remove(&node);
        }
    }

    fn step(&mut self) {
        self.w.advance_clock(1);
        let node = 1 + self.below(NODES);
        let operation = self.w.state.running_data_operations().next().cloned();
        match (self.below(24), operation) {
            (0..=9, Some(operation)) => self.advance(&operation),
            (0..=10, _) => self.start(node),
            (11..=13, _) => end_stopped(&mut self.w),
            (14, _) => drop(settle(&mut self.w)),
            (15, _) => self.w.set_node_status(&format!("n{node}"), NodeStatus::Down),
            (16 | 17, _) => self.w.add_node(data_node(node)),
            (18, _) => {
                self.w.register(&with_new_env(&database(), &self.random.to_string()));
                self.late_plan = self.w.due_evals().last().map(|eval| self.w.decide(eval).plan);
            }
            (19, _) => self.late_plan.take().into_iter().for_each(|plan| drop(self.w.run(Command::Plan(Box::new(plan))))),
            (20 | 21, _) => self.delete_stale_copy(node),
            (22, _) if node == 1 => self.snapshot = snapshot(&self.w),
            (23, _) if node == 1 => restore_snapshot(&mut self.w, &self.snapshot),
            _ => self.w.process_due_evals(),
        }
    }

    fn check(&self, context: &str) {
        let (state, live) = (&self.w.state, data(self.live));
        for node in self.copies.iter().filter(|node| **node != self.live) {
            assert!(state.volume_hold(&data(*node).key()).is_some(), "{context}: the copy on n{node} is writable");
        }
        let hold = state.volume_hold(&live.key());
        assert!(hold.is_none_or(|hold| hold.reason == HoldReason::Operation), "{context}: the live copy has {hold:?}");
        assert!(state.volume_claims().map(|claim| state.claimed_volume(claim)).eq([live.clone()]), "{context}: the claim is elsewhere");
        for alloc in self.w.live_allocs("web") {
            assert!(alloc.node_id == live.node_id && hold.is_none(), "{context}: an allocation may write on {}", alloc.node_id);
        }
    }
}

#[test]
fn exactly_one_copy_is_writable_after_any_step() {
    let mut takeovers = 0;
    for seed in 0..SEEDS {
        let mut model = Model::new(seed);
        for step in 0..STEPS {
            model.step();
            model.check(&format!("seed {seed}, step {step}"));
        }
        // Once every fault has ended, the job runs on its data.
        (1..=NODES).for_each(|node| model.w.add_node(data_node(node)));
        for operation in model.w.state.running_data_operations().cloned().collect::<Vec<_>>() {
            model.end(&operation, (1..=NODES).find(|i| operation.target == Some(data(*i))));
        }
        model.w.evaluate("web");
        let nodes = settle(&mut model.w);
        assert!(!nodes.is_empty(), "seed {seed}: the job does not run:\n{}", model.w.log);
        model.check(&format!("seed {seed}, at the end"));
        takeovers += model.takeovers;
    }
    assert!(takeovers >= 10, "only {takeovers} moves and restores took effect, so the test proves little");
}
