//! The per-job index: a job's allocations, evaluations and deployments, and the counts behind its status and summary.

use super::{IndexEntry, track_id};
use floe_model::{AllocClientStatus, AllocId, Allocation, Deployment, DeploymentId, EvalId, EvalStatus, Evaluation, job::TaskGroupSummary};
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// The index entry of one job, whether or not the job has a row.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct JobIndex {
    /// All allocations, including terminal ones.
    pub(crate) allocs: OrdSet<AllocId>,
    /// All evaluations, including terminal ones.
    pub(crate) evals: OrdSet<EvalId>,
    /// All deployments, including finished ones.
    pub(crate) deployments: OrdSet<DeploymentId>,
    /// The non-terminal evaluations.
    pub(crate) open_evals: OrdSet<EvalId>,
    /// The evaluations that a scheduler has processed, by modify index.
    processed: OrdMap<(u64, EvalId), Arc<Evaluation>>,
    /// The number of allocations whose client status is not terminal.
    pub(crate) running: usize,
    /// Allocation counts by group and client status. Groups without allocations are omitted.
    pub(crate) groups: OrdMap<Arc<str>, TaskGroupSummary>,
    /// The number of allocations with each modify index.
    modify_indexes: OrdMap<u64, usize>,
}

impl IndexEntry for JobIndex {
    fn is_empty(&self) -> bool {
        self.allocs.is_empty() && self.evals.is_empty() && self.deployments.is_empty()
    }
}

impl JobIndex {
    /// The highest modify index among the job's allocations; zero if there are none.
    pub(crate) fn max_modify_index(&self) -> u64 {
        self.modify_indexes.get_max().map_or(0, |(index, _)| *index)
    }

    /// The most recently processed evaluation, which has the current queued counts. A pending evaluation has none yet.
    pub(crate) fn latest_processed_eval(&self) -> Option<&Evaluation> {
        self.processed.get_max().map(|(_, eval)| &**eval)
    }

    pub(super) fn change_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        track_id(&mut self.allocs, old.map(|a| &a.id), new.map(|a| &a.id));
        if let Some(old) = old {
            self.running -= usize::from(!old.client_status.is_terminal());
            self.count_group(old, -1);
            self.remove_modify_index(old.modify_index);
        }
        if let Some(new) = new {
            self.running += usize::from(!new.client_status.is_terminal());
            self.count_group(new, 1);
            *self.modify_indexes.entry(new.modify_index).or_default() += 1;
        }
    }

    fn count_group(&mut self, alloc: &Allocation, delta: i64) {
        let group = alloc.task_group.as_str();
        let Some(counts) = self.groups.get_mut(group) else {
            let mut counts = TaskGroupSummary::default();
            *counter(&mut counts, alloc.client_status) += delta;
            self.groups.insert(group.into(), counts);
            return;
        };
        *counter(counts, alloc.client_status) += delta;
        if *counts == TaskGroupSummary::default() {
            self.groups.remove(group);
        }
    }

    fn remove_modify_index(&mut self, index: u64) {
        if let Some(n) = self.modify_indexes.get_mut(&index) {
            *n -= 1;
            if *n == 0 {
                self.modify_indexes.remove(&index);
            }
        }
    }

    pub(super) fn change_eval(&mut self, old: Option<&Arc<Evaluation>>, new: Option<&Arc<Evaluation>>) {
        track_id(&mut self.evals, old.map(|e| &e.id), new.map(|e| &e.id));
        let open = |e: Option<&Arc<Evaluation>>| e.filter(|e| !e.is_terminal()).map(|e| e.id.clone());
        track_id(&mut self.open_evals, open(old).as_ref(), open(new).as_ref());
        if let Some(old) = old.filter(|e| is_processed(e)) {
            self.processed.remove(&(old.modify_index, old.id.clone()));
        }
        if let Some(new) = new.filter(|e| is_processed(e)) {
            self.processed.insert((new.modify_index, new.id.clone()), new.clone());
        }
    }

    pub(super) fn change_deployment(&mut self, old: Option<&Deployment>, new: Option<&Deployment>) {
        track_id(&mut self.deployments, old.map(|d| &d.id), new.map(|d| &d.id));
    }
}

fn is_processed(eval: &Evaluation) -> bool {
    matches!(eval.status, EvalStatus::Complete | EvalStatus::Blocked)
}

/// The counter for allocations with this status.
fn counter(counts: &mut TaskGroupSummary, status: AllocClientStatus) -> &mut i64 {
    match status {
        AllocClientStatus::Pending => &mut counts.starting,
        AllocClientStatus::Running => &mut counts.running,
        AllocClientStatus::Complete => &mut counts.complete,
        AllocClientStatus::Failed => &mut counts.failed,
        AllocClientStatus::Lost => &mut counts.lost,
        AllocClientStatus::Unknown => &mut counts.unknown,
    }
}
