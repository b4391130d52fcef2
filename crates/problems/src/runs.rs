//! The outcomes of batch jobs, including the runs of periodic and parameterized jobs.

use floe_model::{
    AllocClientStatus, Allocation, Job, JobStatus, NodeId, Timestamp,
    alloc::BatchOutcome,
    problem::{Run, RunStatus},
};
use floe_state::State;
use std::collections::BTreeMap;

/// The newest allocation for each instance of a job: for each allocation name or, in a system job, for each group and node.
pub(crate) fn latest_allocs<'a>(state: &'a State, job: &Job) -> Vec<&'a Allocation> {
    let mut latest: BTreeMap<(&str, Option<&NodeId>), &Allocation> = BTreeMap::new();
    // A retained allocation counts only as the final result of a finished job. The successor that it names may have been collected.
    let is_result = |alloc: &Allocation| job.status == JobStatus::Dead && alloc.next_allocation.is_empty();
    for alloc in state.stored_allocs_of_job(&job.key()).filter(|alloc| !alloc.is_retained() || is_result(alloc)) {
        if alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index) {
            let entry = latest.entry((&alloc.name, job.job_type.is_system().then_some(&alloc.node_id))).or_insert(alloc);
            *entry = if alloc.create_index > entry.create_index { alloc } else { entry };
        }
    }
    latest.into_values().collect()
}

/// The allocation that makes a finished batch job a failure.
pub(crate) fn failed_alloc<'a>(state: &'a State, job: &Job) -> Option<&'a Allocation> {
    let has_failed = |alloc: &&Allocation| match alloc.client_status {
        AllocClientStatus::Failed | AllocClientStatus::Lost => true,
        _ => alloc.batch_outcome().is_some_and(|outcome| outcome != BatchOutcome::Succeeded),
    };
    // An instance above the count belongs to an earlier version.
    let is_wanted = |alloc: &&Allocation| job.group(&alloc.task_group).is_some_and(|g| alloc.index().is_none_or(|index| index < g.count()));
    latest_allocs(state, job).into_iter().filter(is_wanted).find(has_failed)
}

/// The state of a batch job.
pub fn describe(state: &State, job: &Job) -> Run {
    let status = match job.status {
        _ if job.stop => RunStatus::Stopped,
        JobStatus::Pending => RunStatus::Pending,
        JobStatus::Running => RunStatus::Running,
        JobStatus::Dead if failed_alloc(state, job).is_some() => RunStatus::Failed,
        JobStatus::Dead => RunStatus::Succeeded,
    };
    let ended = |alloc: &Allocation| alloc.finished_at().unwrap_or(Timestamp(alloc.modify_time));
    let end_time = latest_allocs(state, job).into_iter().filter(|_| job.status == JobStatus::Dead).map(ended).max();
    Run { job_id: job.id.clone(), status, start_time: Timestamp(job.submit_time), end_time }
}

/// The newest `count` runs of a periodic or parameterized job, newest first.
pub fn newest(state: &State, parent: &Job, count: usize) -> Vec<Run> {
    let mut children: Vec<_> = state.children_of(parent).filter(|child| !child.is_template()).collect();
    children.sort_by_key(|child| std::cmp::Reverse(child.create_index));
    children.into_iter().take(count).map(|child| describe(state, child)).collect()
}
