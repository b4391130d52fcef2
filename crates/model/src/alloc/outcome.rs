//! The outcome of a batch allocation. The status `complete` means only that no task failed: a stopped allocation has it too.

use super::{AllocClientStatus, AllocDesiredStatus, Allocation, TaskPhase, TaskState, event};
use std::collections::BTreeMap;

/// The client description of an allocation that reached its `max_run_duration`. Nomad's clients match this string.
pub const TIMED_OUT: &str = "allocation exceeded max_run_duration";
/// The client description prefix of a batch allocation that was stopped before its tasks ended.
pub const INTERRUPTED: &str = "Tasks were interrupted";

/// How a `complete` batch or sysbatch allocation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The tasks ran to completion.
    Succeeded,
    /// The allocation was stopped before its tasks finished, for example by a drain. The work runs again if the job still requires it.
    Interrupted,
    /// The allocation reached its `max_run_duration`. The work does not run again.
    TimedOut,
}

impl BatchOutcome {
    /// The outcome of a `complete` allocation with this desired status, client description and task states.
    pub fn of(desired: AllocDesiredStatus, description: &str, tasks: &BTreeMap<String, TaskState>) -> Self {
        Self::decide(desired, description, || exited_before_stop(tasks))
    }

    fn decide(desired: AllocDesiredStatus, description: &str, exited_before_stop: impl FnOnce() -> bool) -> Self {
        if description == TIMED_OUT {
            BatchOutcome::TimedOut
        } else if description.starts_with(INTERRUPTED) || (desired != AllocDesiredStatus::Run && !exited_before_stop()) {
            BatchOutcome::Interrupted
        } else {
            BatchOutcome::Succeeded
        }
    }
}

/// Whether the tasks exited on their own, before the stop request reached them. This is derived from task events because older clients do
/// not report [`INTERRUPTED`].
fn exited_before_stop(tasks: &BTreeMap<String, TaskState>) -> bool {
    let has = |kind: &str| tasks.values().flat_map(|task| &task.events).any(|e| e.event_type == kind);
    tasks.values().all(|task| task.state == TaskPhase::Dead)
        && (has(event::MAIN_DEAD) || has(event::LEADER_DEAD) || (has(event::TERMINATED) && !has(event::KILLED)))
}

impl Allocation {
    /// How the allocation ended. `None` unless it is a `complete` allocation of a batch or sysbatch job.
    pub fn batch_outcome(&self) -> Option<BatchOutcome> {
        let is_batch = self.job.as_ref().is_some_and(|job| job.job_type.is_batch());
        (is_batch && self.client_status == AllocClientStatus::Complete)
            .then(|| BatchOutcome::decide(self.desired_status, &self.client_description, || exited_before_stop(&self.task_states.unpack())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TaskEvent;
    use event::{KILLED, KILLING, MAIN_DEAD, STARTED, TERMINATED};

    fn outcome_after_stop(tasks: &[&[&str]]) -> BatchOutcome {
        let event = |kind: &&str| TaskEvent { event_type: (*kind).to_owned(), ..TaskEvent::default() };
        let state =
            |kinds: &[&str]| TaskState { state: TaskPhase::Dead, events: kinds.iter().map(event).collect(), ..TaskState::default() };
        let tasks = tasks.iter().enumerate().map(|(i, kinds)| (i.to_string(), state(kinds))).collect();
        BatchOutcome::of(AllocDesiredStatus::Stop, "All tasks have completed", &tasks)
    }

    #[test]
    fn a_stopped_allocation_succeeded_only_if_its_tasks_ended_first() {
        let (ended, killed) = (&[STARTED, TERMINATED][..], &[STARTED, KILLING, TERMINATED, KILLED][..]);
        assert_eq!(outcome_after_stop(&[ended]), BatchOutcome::Succeeded);
        assert_eq!(outcome_after_stop(&[ended, &[STARTED, MAIN_DEAD, KILLING, TERMINATED, KILLED]]), BatchOutcome::Succeeded);
        assert_eq!(outcome_after_stop(&[ended, killed]), BatchOutcome::Interrupted);
        assert_eq!(outcome_after_stop(&[&[KILLED]]), BatchOutcome::Interrupted);
        assert_eq!(outcome_after_stop(&[]), BatchOutcome::Interrupted);
    }
}
