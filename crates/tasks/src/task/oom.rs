//! Out-of-memory kills of a task's processes. Each run has at most one event for them, so that they do not displace its other events.

use super::{Exit, TaskMachine};
use crate::events;
use floe_model::{Nanos, TaskState, Timestamp, alloc::event};

/// A failure within this time after a kill is attributed to it.
const CAUSE_WINDOW: Nanos = Nanos::from_secs(10);
/// The exit code of a process that got SIGKILL, and of a shell that ran it.
const KILLED_CODE: i32 = 137;

/// The kills in a task's current run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OomKills {
    /// How many processes were killed.
    pub count: u64,
    /// When the latest kill was noticed.
    pub last: Timestamp,
    /// When the one before was noticed.
    pub previous: Option<Timestamp>,
    /// The index of the event.
    position: usize,
}

impl OomKills {
    /// Reads them from the task's events.
    pub fn of(task: &TaskState) -> Option<Self> {
        let bounds = [event::STARTED, event::TERMINATED, event::RESTORE_FAILED];
        let mut run = task.events.iter().enumerate().rev().take_while(|(_, e)| !bounds.contains(&e.event_type.as_str()));
        let (position, e) = run.find(|(_, e)| e.event_type == event::OUT_OF_MEMORY)?;
        Some(Self {
            count: e.details.get(events::OOM_KILLS_DETAIL)?.parse().ok()?,
            last: Timestamp(e.time),
            previous: e.details.get(events::PREVIOUS_DETAIL).and_then(|time| time.parse().ok()).map(Timestamp),
            position,
        })
    }
}

impl TaskMachine {
    /// Records that `count` processes were killed since the task started, unless that is known.
    pub(crate) fn record_oom_kills(&mut self, count: u64, now: Timestamp) {
        let known = OomKills::of(&self.state);
        if !self.may_have_process() || known.is_some_and(|known| known.count >= count) {
            return;
        }
        if let Some(known) = known {
            self.state.events.remove(known.position);
        }
        self.state.push_event(events::out_of_memory(now, count, known.map(|known| known.last)));
    }

    /// Returns the exit with `oom_killed` set only if a kill ended the task. Any other kill gets its own event.
    pub(super) fn attribute_oom_kill(&mut self, exit: &Exit) -> Exit {
        let is_recent = OomKills::of(&self.state).is_none_or(|kills| exit.at.since(kills.last) <= CAUSE_WINDOW);
        let is_cause = self.is_running() && !exit.is_success() && (is_recent || exit.code == KILLED_CODE);
        if exit.oom_killed && !is_cause {
            self.record_oom_kills(1, exit.at);
        }
        Exit { oom_killed: exit.oom_killed && is_cause, ..exit.clone() }
    }
}
