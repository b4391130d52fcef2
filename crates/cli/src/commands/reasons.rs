//! Explains why allocations are unhealthy or could not be placed.

use crate::output::{self, View, row, table};
use floe_api::types::AllocationListStub;
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, TaskState,
    alloc::{AllocationMetric, TaskPhase},
};

/// The last reason of each task that has failed, has restarted or is pending. Empty if all are healthy.
pub(super) fn list(allocs: &[AllocationListStub], verbose: bool) -> View {
    let rows: Vec<_> =
        allocs.iter().flat_map(|alloc| reasons(alloc).into_iter().map(|cells| (output::id(&alloc.id, verbose), cells))).collect();
    let view = table(["ID", "Task", "Restarts", "Last Reason"], &rows, |(id, [task, restarts, reason])| row![id, task, restarts, reason]);
    view.spaced().when(!rows.is_empty())
}

/// Why the scheduler could not place a group, one reason a line.
pub(super) fn unplaced(metric: &AllocationMetric, group: &str, indent: &str) -> View {
    floe_scheduler::explain(metric, group).iter().map(|line| View::line(format!("{indent}{line}"))).collect()
}

/// The line that Nomad's layout has above those reasons.
pub(super) fn nomad_unplaced(metric: &AllocationMetric, group: &str) -> String {
    let plural = if metric.coalesced_failures > 0 { "s" } else { "" };
    format!("Task Group {group:?} (failed to place {} allocation{plural}):", metric.coalesced_failures + 1)
}

/// Returns a (task, restarts, reason) row for each of an allocation's problems.
fn reasons(alloc: &AllocationListStub) -> Vec<[String; 3]> {
    if let Some(reason) = super::batch_outcome::unfinished_reason(alloc) {
        return vec![["-".to_owned(), "-".to_owned(), reason]];
    }
    let has_failed = matches!(alloc.client_status, AllocClientStatus::Failed | AllocClientStatus::Lost);
    if !has_failed && (alloc.desired_status != AllocDesiredStatus::Run || alloc.client_status == AllocClientStatus::Complete) {
        return Vec::new();
    }
    // A task that has yet to start, such as a poststop task, is not a problem in a running allocation.
    let is_pending = |state: &TaskState| state.state == TaskPhase::Pending && alloc.client_status == AllocClientStatus::Pending;
    let restarts = |state: &TaskState| state.state != TaskPhase::Dead && state.restarts > 0;
    let task_row = |(task, state): (&String, &TaskState)| {
        let reason = state.reason().filter(|_| state.failed || is_pending(state) || restarts(state))?;
        // Collapse whitespace, because a multi-line message would break the table.
        Some([task.clone(), state.restarts.to_string(), reason.split_whitespace().collect::<Vec<_>>().join(" ")])
    };
    let found: Vec<_> = alloc.task_states.iter().filter_map(task_row).collect();
    if found.is_empty() && has_failed && !alloc.client_description.is_empty() {
        return vec![["-".to_owned(), "-".to_owned(), alloc.client_description.clone()]];
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::{TaskEvent, alloc::event};

    fn task(phase: TaskPhase, failed: bool, restarts: u64, events: &[&str]) -> TaskState {
        let event =
            |kind: &&str| TaskEvent { event_type: (*kind).to_owned(), display_message: format!("{kind}\nsaid"), ..Default::default() };
        TaskState { state: phase, failed, restarts, events: events.iter().map(event).collect(), ..TaskState::default() }
    }

    fn reason_rows(status: AllocClientStatus, desired: AllocDesiredStatus, state: TaskState) -> Vec<String> {
        let alloc = AllocationListStub {
            client_status: status,
            desired_status: desired,
            client_description: "its words".to_owned(),
            task_states: [("t".to_owned(), state)].into(),
            ..AllocationListStub::default()
        };
        reasons(&alloc).into_iter().map(|row| row.join(" | ")).collect()
    }

    #[test]
    fn only_unhealthy_allocs_have_a_reason() {
        use AllocClientStatus::{Complete, Failed, Lost, Pending, Running};
        use AllocDesiredStatus::{Run, Stop};
        use event::{KILLING, RECEIVED, STARTED, TASK_SETUP, TERMINATED};
        let none: [&str; 0] = [];
        let restarted = [STARTED, TERMINATED, STARTED];
        assert_eq!(reason_rows(Running, Run, task(TaskPhase::Running, false, 0, &[STARTED])), none);
        assert_eq!(
            reason_rows(Running, Run, task(TaskPhase::Pending, false, 0, &[TASK_SETUP])),
            none,
            "a poststop task is expected to be pending"
        );
        assert_eq!(reason_rows(Pending, Run, task(TaskPhase::Pending, false, 0, &[TASK_SETUP])), ["t | 0 | Task Setup said"]);
        assert_eq!(reason_rows(Running, Run, task(TaskPhase::Running, false, 2, &restarted)), ["t | 2 | Terminated said"]);
        assert_eq!(reason_rows(Failed, Run, task(TaskPhase::Dead, true, 1, &[STARTED, TERMINATED])), ["t | 1 | Terminated said"]);
        assert_eq!(reason_rows(Failed, Stop, task(TaskPhase::Dead, true, 1, &[STARTED, TERMINATED])), ["t | 1 | Terminated said"]);
        assert_eq!(reason_rows(Lost, Stop, task(TaskPhase::Running, false, 0, &[STARTED])), ["- | - | its words"]);
        assert_eq!(reason_rows(Complete, Run, task(TaskPhase::Dead, false, 1, &[STARTED, TERMINATED])), none);
        assert_eq!(reason_rows(Running, Stop, task(TaskPhase::Running, false, 1, &[STARTED, KILLING])), none);
        assert_eq!(reason_rows(Pending, Run, task(TaskPhase::Pending, false, 0, &[RECEIVED])), none);
    }
}
