//! Derives a one-line explanation of a task's state from its events.

use super::{TaskEvent, TaskPhase, TaskState, event};
use crate::phrase::Phrase;

/// Event types that end a task or prevent it from running.
const CAUSES: &[&str] = &[
    event::SETUP_FAILURE,
    event::DRIVER_FAILURE,
    event::ARTIFACT_DOWNLOAD_FAILED,
    event::RESTORE_FAILED,
    event::NOT_RESTARTING,
    event::SIBLING_FAILED,
    event::LEADER_DEAD,
    event::MAIN_DEAD,
    event::KILLING,
];

impl TaskState {
    /// Why the task is not running, or why its previous run ended. `None` if there is nothing to explain: the task is on its first run or
    /// was just received. Lists the root cause first and omits its consequences.
    pub fn reason(&self) -> Option<String> {
        let started = self.events.iter().rposition(|e| e.event_type == event::STARTED);
        let parts = match (self.state, started) {
            (TaskPhase::Running, Some(current)) => {
                let before = self.events.get(..current).unwrap_or_default();
                let run_start = before.iter().rposition(|e| e.event_type == event::STARTED).map_or(0, |i| i + 1);
                explain(before.get(run_start..).unwrap_or_default())
            }
            (_, Some(last)) => explain(self.events.get(last + 1..).unwrap_or_default()),
            (_, None) => explain(&self.events),
        };
        if !parts.is_empty() {
            return Some(parts.join("; "));
        }
        // No event ended the task. If it has not started, its latest setup, template or download event tells what it is waiting for.
        let is_setup_event =
            |e: &&TaskEvent| matches!(e.event_type.as_str(), event::TASK_SETUP | event::TEMPLATE | event::DOWNLOADING_ARTIFACTS);
        let lacks_secret = |e: &&TaskEvent| e.event_type == event::DRIVER && Phrase::MissingInput.is_in(&e.display_message);
        let waiting_on = self.events.iter().rev().find(|e| (is_setup_event(e) || lacks_secret(e)) && started.is_none());
        waiting_on.map(|e| e.display_message.clone())
    }
}

/// Describes the task's own exit, if that preceded every event in `CAUSES`, and then the first such event.
fn explain(events: &[TaskEvent]) -> Vec<String> {
    let cause = events.iter().position(|e| CAUSES.contains(&e.event_type.as_str()));
    let before_cause = events.get(..cause.unwrap_or(events.len())).unwrap_or_default();
    let exit = before_cause.iter().rev().find(|e| e.event_type == event::TERMINATED);
    let describe = |e: &TaskEvent| match e.event_type.as_str() {
        event::KILLING if !e.kill_reason.is_empty() => format!("asked to stop: {}", e.kill_reason),
        _ => e.display_message.clone(),
    };
    exit.into_iter().chain(cause.and_then(|c| events.get(c))).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(state: TaskPhase, events: &[(&str, &str)]) -> Option<String> {
        let event = |(kind, message): &(&str, &str)| TaskEvent {
            event_type: (*kind).to_owned(),
            display_message: (*message).to_owned(),
            kill_reason: if *kind == event::KILLING { (*message).to_owned() } else { String::new() },
            ..TaskEvent::default()
        };
        TaskState { state, events: events.iter().map(event).collect(), ..TaskState::default() }.reason()
    }

    #[test]
    fn earliest_cause_is_the_reason() {
        type Row<'a> = (TaskPhase, &'a [(&'a str, &'a str)], Option<&'a str>);
        use event::*;
        let table: &[Row<'_>] = &[
            (TaskPhase::Pending, &[(RECEIVED, "")], None),
            (TaskPhase::Pending, &[(RECEIVED, ""), (TASK_SETUP, "waits for db")], Some("waits for db")),
            (TaskPhase::Pending, &[(TASK_SETUP, "ready"), (TEMPLATE, "Missing: x")], Some("Missing: x")),
            (TaskPhase::Pending, &[(TASK_SETUP, "ready"), (DRIVER, "Missing: x")], Some("Missing: x")),
            (TaskPhase::Running, &[(TASK_SETUP, "x"), (STARTED, "")], None),
            (TaskPhase::Running, &[(TEMPLATE, "Missing: x"), (STARTED, ""), (TEMPLATE, "it is gone")], None),
            (TaskPhase::Dead, &[(STARTED, ""), (TERMINATED, "Exit Code: 0")], Some("Exit Code: 0")),
            (TaskPhase::Dead, &[(STARTED, ""), (TERMINATED, "Exit Code: 3"), (NOT_RESTARTING, "no more")], Some("Exit Code: 3; no more")),
            (TaskPhase::Pending, &[(STARTED, ""), (TERMINATED, "Exit Code: 3"), (RESTARTING, "in 5s")], Some("Exit Code: 3")),
            (TaskPhase::Running, &[(STARTED, ""), (TERMINATED, "Exit Code: 3"), (RESTARTING, ""), (STARTED, "")], Some("Exit Code: 3")),
            (
                TaskPhase::Dead,
                &[(STARTED, ""), (SIBLING_FAILED, "db failed"), (KILLING, "a sibling"), (TERMINATED, "Exit Code: 130"), (KILLED, "")],
                Some("db failed"),
            ),
            (
                TaskPhase::Dead,
                &[(STARTED, ""), (KILLING, "not wanted"), (TERMINATED, "0"), (KILLED, "")],
                Some("asked to stop: not wanted"),
            ),
            (TaskPhase::Dead, &[(TASK_SETUP, "x"), (DRIVER_FAILURE, "no command"), (NOT_RESTARTING, "no more")], Some("no command")),
        ];
        for (state, events, want) in table {
            assert_eq!(reason(*state, events).as_deref(), *want, "{events:?}");
        }
    }
}
