//! Finds the error with which a task of a failed release has ended.

use crate::commands::alloc::own_error;
use floe_api::ApiClient;
use floe_model::{Nanos, release::Release};

/// The line to end with; `None` if no task has written one, or it cannot be read, which the release's events have said.
pub(super) async fn last_words(client: &ApiClient, release: &Release) -> Option<String> {
    let job = release.jobs.iter().find(|job| job.status.is_failure())?;
    let mut allocs = client.job_allocations(job.id.as_str(), 0, Nanos::ZERO).await.ok()?.value;
    allocs.retain(|alloc| Some(alloc.job_version) == job.version && alloc.create_index > job.submit_index);
    allocs.sort_by_key(|alloc| alloc.create_index);
    let mut tasks = allocs.iter().rev().flat_map(|alloc| alloc.task_states.iter().map(move |(name, state)| (alloc, name, state)));
    let (alloc, task, _) = tasks.find(|(.., state)| !state.started_at.is_never() && (state.failed || state.restarts > 0))?;
    Some(format!("Task {task:?} of job {:?} wrote: {}", job.id, own_error(client, alloc, task).await?))
}
