//! How many crashes of one instance, with its replacements, are a crash loop.

use crate::{Job, Task, TaskGroup, TaskState, canonical::default_reschedule, container::compose::is_compose, group::RestartMode};

/// After this many crashes, nobody waits for a new instance any longer.
const WHILE_WAITING: u64 = 3;

/// Who asks. The more the answer ends, the more crashes it takes.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Observer<'a> {
    /// A problem of a service, which only notifies.
    ServiceProblem,
    /// A problem of a batch task, which restarts a few times before its run fails.
    BatchProblem,
    /// A command that follows a rollout, and only stops waiting.
    Command,
    /// A release, which fails. It leaves a task the retries that its job states.
    Release(&'a Job, &'a TaskGroup, &'a Task),
}

/// The crashes of a task in one allocation.
pub fn crashes(task: &TaskState) -> u64 {
    task.restarts + u64::from(task.failed)
}

/// Whether an instance that has not recovered from this many crashes is in a crash loop.
pub fn is_crash_loop(observer: Observer<'_>, crashes: u64) -> bool {
    match observer {
        Observer::ServiceProblem => crashes >= 2,
        Observer::BatchProblem => crashes >= 6,
        Observer::Command => crashes >= WHILE_WAITING,
        Observer::Release(job, group, task) => release_limit(job, group, task).is_some_and(|limit| crashes >= limit),
    }
}

/// `None` if the job asks for retries that only its deployment's deadlines should end.
fn release_limit(job: &Job, group: &TaskGroup, task: &Task) -> Option<u64> {
    let restart = task.restart_policy.clone().unwrap_or_default();
    let is_delayed = restart.mode == Some(RestartMode::Delay);
    if is_delayed && is_compose(group) {
        // Compose's `restart: always` says nothing about how a service starts.
        return Some(WHILE_WAITING);
    }
    // A task with delayed restarts never fails, so it is never rescheduled.
    let is_stated = !is_delayed && !is_compose(group) && group.reschedule_policy != default_reschedule(job.job_type);
    if is_stated && group.reschedule_policy.as_ref().is_some_and(|policy| policy.unlimited == Some(true) || policy.attempts > Some(0)) {
        return None;
    }
    Some(WHILE_WAITING.max(restart.attempts.unwrap_or(0).unsigned_abs().saturating_add(1)))
}
