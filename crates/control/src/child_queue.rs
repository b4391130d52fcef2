//! Queues of child jobs that have identical placement requirements and are waiting for capacity.
//!
//! If the oldest child in a queue does not fit, none does. Only that child's evaluation is retried, so a capacity change costs one
//! evaluation per queue.

use floe_model::{EvalId, EvalStatus, Evaluation, JobType};
use floe_state::{Digest, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A digest of the job fields that affect a child's placement.
type PlacementKey = (u64, u64);

/// Blocked evaluations of child jobs: one queue per [`PlacementKey`], oldest first.
#[derive(Debug, Default)]
pub struct ChildQueues {
    queues: BTreeMap<PlacementKey, BTreeSet<(u64, EvalId)>>,
    members: BTreeMap<EvalId, (PlacementKey, u64)>,
    /// The queued evaluations that have already been returned to the leader for scheduling.
    released: BTreeSet<EvalId>,
}

impl ChildQueues {
    /// Records that an evaluation changed, and returns the non-terminal evaluations that the leader should process: this one, unless it
    /// must wait in a queue, and the new head of any queue that it left.
    pub fn update(&mut self, state: &State, id: &EvalId) -> Vec<Arc<Evaluation>> {
        let was_released = self.released.remove(id);
        let previous_queue = self.leave(id);
        let eval = state.eval(id).filter(|eval| !eval.is_terminal());
        let mut ready = Vec::new();
        if let Some((eval, placement)) = eval.and_then(|eval| Some((eval, placement_key(state, eval)?))) {
            self.queues.entry(placement).or_default().insert((eval.create_index, id.clone()));
            self.members.insert(id.clone(), (placement, eval.create_index));
            if was_released {
                self.released.insert(id.clone());
                ready.push(eval.clone());
            }
            ready.extend(self.release_head(state, placement));
        } else {
            ready.extend(eval.cloned());
        }
        ready.extend(previous_queue.and_then(|placement| self.release_head(state, placement)));
        ready
    }

    /// The number of evaluations that are queued behind another one.
    pub fn waiting(&self) -> usize {
        self.members.len().saturating_sub(self.released.len())
    }

    fn leave(&mut self, id: &EvalId) -> Option<PlacementKey> {
        let (placement, index) = self.members.remove(id)?;
        let queue = self.queues.get_mut(&placement)?;
        queue.remove(&(index, id.clone()));
        if queue.is_empty() {
            self.queues.remove(&placement);
        }
        Some(placement)
    }

    fn release_head(&mut self, state: &State, placement: PlacementKey) -> Option<Arc<Evaluation>> {
        let (_, id) = self.queues.get(&placement)?.first()?;
        state.eval(id).filter(|_| self.released.insert(id.clone())).cloned()
    }
}

/// Returns the evaluation's queue key, or `None` unless it is blocked and belongs to a batch child job without allocations.
fn placement_key(state: &State, eval: &Evaluation) -> Option<PlacementKey> {
    if eval.status != EvalStatus::Blocked || eval.job_type != JobType::Batch {
        return None;
    }
    let key = eval.job_key();
    let job = state.job(&key).filter(|_| state.allocs_of_job(&key).next().is_none())?;
    Some(Digest::of(&(job.parent_key()?, job.priority, &job.datacenters, &job.node_pool, &job.constraints, &job.task_groups)).into())
}
