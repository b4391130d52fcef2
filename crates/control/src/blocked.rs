//! Tracks evaluations that are blocked on capacity, and unblocks them.
//!
//! A node or volume change unblocks all of them, because it may also change why they are blocked. A terminated allocation unblocks only
//! those that it can help. An evaluation that still does not fit is blocked again, which writes nothing unless the reasons have changed.

use floe_model::{EvalId, EvalStatus, Evaluation, JobKey, NodeId};
use floe_state::Plan;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of tracked evaluations. Beyond it, those of the lowest priority are dropped and counted. They stay blocked in the state,
/// and the leader tracks them again when [`Blocked::take_dropped`] tells it to.
pub const MAX_BLOCKED: usize = 100_000;

/// Blocked evaluations by job (and node, for system jobs).
#[derive(Debug, Default)]
pub struct Blocked {
    evals: BTreeMap<EvalId, Arc<Evaluation>>,
    by_job: BTreeMap<(JobKey, NodeId), EvalId>,
    by_priority: BTreeSet<(i64, EvalId)>,
    /// The index of the last capacity change, so that a change during scheduling is not missed.
    last_change: u64,
    /// The number of evaluations dropped because of [`MAX_BLOCKED`].
    pub dropped: u64,
}

impl Blocked {
    /// Tracks a blocked evaluation. If capacity changed after its `snapshot_index`, returns it for an immediate retry instead.
    #[must_use]
    pub fn block(&mut self, eval: Arc<Evaluation>) -> Option<Arc<Evaluation>> {
        if eval.status != EvalStatus::Blocked {
            return None;
        }
        if eval.snapshot_index < self.last_change {
            return Some(eval);
        }
        let key = (eval.job_key(), eval.node_id.clone());
        if let Some(older) = self.by_job.get(&key).cloned() {
            self.untrack(&older);
        }
        if self.evals.len() >= MAX_BLOCKED {
            self.dropped += 1;
            let (_, lowest) = self.by_priority.first().filter(|(priority, _)| *priority < eval.priority).cloned()?;
            self.untrack(&lowest);
        }
        self.by_job.insert(key, eval.id.clone());
        self.by_priority.insert((eval.priority, eval.id.clone()));
        self.evals.insert(eval.id.clone(), eval);
        None
    }

    /// Whether evaluations were dropped, and there is capacity for them again. If so, it resets their count.
    pub fn take_dropped(&mut self) -> bool {
        self.evals.len() <= MAX_BLOCKED / 2 && std::mem::take(&mut self.dropped) > 0
    }

    /// Whether the evaluation is tracked.
    pub fn contains(&self, id: &EvalId) -> bool {
        self.evals.contains_key(id)
    }

    /// Stops tracking an evaluation that ended without being unblocked.
    pub fn untrack(&mut self, id: &EvalId) {
        if let Some(eval) = self.evals.remove(id) {
            self.by_priority.remove(&(eval.priority, id.clone()));
            self.by_job.remove(&(eval.job_key(), eval.node_id.clone()));
        }
    }

    /// Records a capacity change at `index`, and returns all evaluations for a retry.
    #[must_use]
    pub fn capacity_changed(&mut self, index: u64) -> Vec<Arc<Evaluation>> {
        self.capacity_freed(index, |_| true)
    }

    /// Records that capacity was freed at `index`, and returns the evaluations that `may_fit` selects.
    #[must_use]
    pub fn capacity_freed(&mut self, index: u64, may_fit: impl Fn(&Evaluation) -> bool) -> Vec<Arc<Evaluation>> {
        self.last_change = self.last_change.max(index);
        let unblocked: Vec<_> = self.evals.values().filter(|eval| may_fit(eval)).cloned().collect();
        unblocked.iter().for_each(|eval| self.untrack(&eval.id));
        unblocked
    }

    /// The number of blocked evaluations.
    pub fn len(&self) -> usize {
        self.evals.len()
    }
    /// Whether no evaluation is blocked.
    pub fn is_empty(&self) -> bool {
        self.evals.is_empty()
    }
}

/// Returns `eval` with its new snapshot index if `plan` only blocks it again for the same reasons. Such a plan need not be committed,
/// because a new leader retries every blocked evaluation anyway.
pub fn still_blocked(eval: &Evaluation, plan: &Plan) -> Option<Evaluation> {
    let [updated] = plan.on_commit.as_slice() else { return None };
    if eval.status != EvalStatus::Blocked || !plan.is_empty() || !plan.evals.is_empty() {
        return None;
    }
    let is_same = (updated.id == eval.id && updated.status == eval.status)
        && updated.failed_tg_allocs == eval.failed_tg_allocs
        && updated.queued_allocations == eval.queued_allocations;
    is_same.then(|| Evaluation { snapshot_index: updated.snapshot_index, ..eval.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn eval(id: &str, job: &str, snapshot: u64) -> Arc<Evaluation> {
        Arc::new(Evaluation {
            id: id.into(),
            job_id: job.into(),
            status: EvalStatus::Blocked,
            snapshot_index: snapshot,
            ..Evaluation::default()
        })
    }

    #[test]
    fn capacity_change_unblocks_each_eval_once() {
        let mut b = Blocked::default();
        assert_eq!(b.block(eval("a", "x", 5)), None);
        assert_eq!(b.block(eval("b", "y", 5)), None);
        assert_eq!(b.capacity_freed(6, |eval| eval.id == "b"), [eval("b", "y", 5)]);
        assert_eq!(b.capacity_changed(6), [eval("a", "x", 5)]);
        assert!(b.capacity_changed(7).is_empty() && b.is_empty());
    }

    #[test]
    fn overflow_drops_the_lowest_priority_until_there_is_capacity() {
        let mut b = Blocked::default();
        let named = [("low".to_owned(), 10)].into_iter().chain((0..MAX_BLOCKED).map(|i| (i.to_string(), 50)));
        for (id, priority) in named.chain([("urgent".to_owned(), 90), ("late".to_owned(), 50)]) {
            assert_eq!(b.block(Arc::new(Evaluation { priority, ..(*eval(&id, &id, 1)).clone() })), None);
        }
        assert_eq!(["low", "urgent", "late"].map(|id| b.contains(&id.into())), [false, true, false]);
        assert!(!b.take_dropped());
        assert_eq!(b.capacity_changed(2).len(), MAX_BLOCKED);
        assert!(b.take_dropped() && !b.take_dropped() && b.by_priority.is_empty());
    }

    #[test]
    fn a_change_during_scheduling_is_not_missed() {
        let mut b = Blocked::default();
        assert!(b.capacity_changed(10).is_empty());
        assert_eq!(b.block(eval("a", "x", 9)), Some(eval("a", "x", 9)));
        assert_eq!(b.block(eval("a", "x", 10)), None);
    }

    #[test]
    fn newer_eval_replaces_older_one_of_same_job() {
        let mut b = Blocked::default();
        assert_eq!(b.block(eval("a", "x", 1)), None);
        assert_eq!(b.block(eval("b", "x", 2)), None);
        assert_eq!(b.len(), 1);
    }
}
