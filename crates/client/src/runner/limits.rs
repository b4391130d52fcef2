//! Node limits that override a job's settings.

use floe_model::{Allocation, Nanos, Task};
use std::sync::Arc;

/// Returns the allocation with every task's kill timeout capped at `max`.
pub(super) fn cap_kill_timeouts(alloc: &Allocation, max: Nanos) -> Allocation {
    let mut alloc = alloc.clone();
    let is_longer = |task: &Task| task.kill_timeout() > max;
    // The job is shared, so it is copied only if a timeout exceeds the limit.
    if let Some(job) = alloc.job.as_mut().filter(|job| job.task_groups.iter().flat_map(|g| &g.tasks).any(is_longer)) {
        let tasks = Arc::make_mut(job).task_groups.iter_mut().flat_map(|g| &mut g.tasks);
        tasks.filter(|task| is_longer(task)).for_each(|task| task.kill_timeout = Some(max));
    }
    alloc
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{Job, TaskGroup};

    #[test]
    fn kill_timeouts_are_capped() {
        let task = |seconds: Option<i64>| Task { kill_timeout: seconds.map(Nanos::from_secs), ..Task::default() };
        let alloc = |tasks| {
            let group = TaskGroup { tasks, ..TaskGroup::default() };
            Allocation { job: Some(Arc::new(Job { task_groups: vec![group], ..Job::default() })), ..Allocation::default() }
        };
        let original = alloc(vec![task(None), task(Some(30)), task(Some(31)), task(Some(3_600))]);
        assert_eq!(
            cap_kill_timeouts(&original, Nanos::from_secs(30)),
            alloc(vec![task(None), task(Some(30)), task(Some(30)), task(Some(30))])
        );
        let same = cap_kill_timeouts(&original, Nanos::from_mins(60));
        assert!(Arc::ptr_eq(same.job.as_ref().unwrap(), original.job.as_ref().unwrap()), "an unchanged job is not copied");
    }
}
