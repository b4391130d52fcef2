//! Determines whether a batch job ran to completion. The status alone cannot tell: an allocation that was stopped early is also `complete`.

use floe_api::types::AllocationListStub;
use floe_model::{AllocClientStatus, AllocDesiredStatus, Job, alloc::BatchOutcome};
use std::collections::BTreeMap;

/// The outcome of a `complete` batch or sysbatch allocation; `None` for any other.
pub(super) fn outcome(alloc: &AllocationListStub) -> Option<BatchOutcome> {
    (alloc.job_type.is_batch() && alloc.client_status == AllocClientStatus::Complete)
        .then(|| BatchOutcome::of(alloc.desired_status, &alloc.client_description, &alloc.task_states))
}

/// Whether this is a batch allocation that was stopped before its tasks finished.
pub(super) fn is_interrupted(alloc: &AllocationListStub) -> bool {
    outcome(alloc) == Some(BatchOutcome::Interrupted)
}

/// The reason why a `complete` allocation did not finish its work, if any.
pub(super) fn unfinished_reason(alloc: &AllocationListStub) -> Option<String> {
    match outcome(alloc)? {
        BatchOutcome::Succeeded => None,
        BatchOutcome::Interrupted if alloc.desired_status != AllocDesiredStatus::Run => {
            Some(format!("interrupted: {}", alloc.desired_description))
        }
        BatchOutcome::Interrupted | BatchOutcome::TimedOut => Some(alloc.client_description.clone()),
    }
}

/// Returns the latest unreplaced allocation for each allocation name or, in a sysbatch job, for each name and node.
pub(super) fn last_attempts<'a>(allocs: impl IntoIterator<Item = &'a AllocationListStub>) -> Vec<&'a AllocationListStub> {
    let mut unreplaced: Vec<_> = allocs.into_iter().filter(|alloc| alloc.next_allocation.is_empty()).collect();
    unreplaced.sort_by_key(|alloc| alloc.create_index);
    let last: BTreeMap<_, _> = unreplaced.into_iter().map(|a| ((&a.name, a.job_type.is_system().then_some(&a.node_id)), a)).collect();
    last.into_values().collect()
}

/// Whether all work of a dead batch or sysbatch job completed successfully.
pub(super) fn has_succeeded(job: &Job, allocs: &[AllocationListStub]) -> bool {
    let attempts = last_attempts(allocs);
    let is_done = |group: &floe_model::TaskGroup| {
        let group_attempts = || attempts.iter().filter(|alloc| alloc.task_group == group.name);
        let desired = if job.job_type.is_system() { group_attempts().count() } else { group.count() as usize };
        group_attempts().filter(|alloc| outcome(alloc) == Some(BatchOutcome::Succeeded)).count() >= desired
    };
    !job.stop && job.task_groups.iter().all(is_done)
}
