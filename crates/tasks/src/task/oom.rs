//! Out-of-memory kills of a task's processes. Each run has at most one event for them, so that they do not displace its other events.

use super::{Exit, TaskMachine};
use crate::events;
use floe_model::{
    Nanos, Task, TaskState, Timestamp, Value,
    alloc::{TaskEvent, event},
    container::compose::Compose,
    resources::DEFAULT_MEMORY_MB,
};
use std::collections::BTreeSet;

/// A failure within this time after a kill is attributed to it.
const CAUSE_WINDOW: Nanos = Nanos::from_secs(10);
/// The exit code of a process that got SIGKILL, and of a shell that ran it.
const KILLED_CODE: i32 = 137;
/// How many tasks beyond their reservation an event names.
const MAX_NAMED_TASKS: usize = 3;
const MEMORY_KEY: &str = "resources.memory";

/// The key that limits the task's memory, and its value.
pub(super) fn memory_limit(task: &Task) -> Option<(&'static str, i64)> {
    let resources = task.resources.as_ref()?;
    let keys = [
        (MEMORY_KEY, resources.memory_mb),
        (if Compose::of(task).is_some() { "mem_limit" } else { "resources.memory_max" }, resources.memory_max_mb),
        ("memory_hard_limit", task.config.get("memory_hard_limit").and_then(Value::as_i64)),
    ];
    let highest = keys.into_iter().filter_map(|(key, value)| Some((key, value?))).max_by_key(|(_, value)| *value);
    highest.filter(|_| resources.memory_max_mb != Some(-1))
}

/// A node that ran out of memory, and the tasks that then used more than they reserve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeShortage {
    /// Those in the namespace of the killed task, as `JOB/TASK`.
    pub beyond: Vec<String>,
    /// How many there were in other namespaces.
    pub beyond_elsewhere: usize,
}

impl NodeShortage {
    /// Marks the event of a kill as one for the node's memory.
    pub fn explain(&self, event: &mut TaskEvent) {
        let distinct: BTreeSet<_> = self.beyond.iter().cloned().collect();
        let more = distinct.len().saturating_sub(MAX_NAMED_TASKS);
        let mut names: Vec<_> = distinct.into_iter().take(MAX_NAMED_TASKS).collect();
        names.extend((more > 0).then(|| format!("{more} more")));
        names.extend((self.beyond_elsewhere > 0).then(|| format!("{} in other namespaces", self.beyond_elsewhere)));
        let culprits = if names.is_empty() { String::new() } else { format!("; beyond their reservation: {}", names.join(", ")) };
        event.display_message += &format!(" (the node ran out of memory{culprits})");
        event.details.insert(events::OOM_CAUSE_DETAIL.to_owned(), events::NODE_CAUSE.to_owned());
    }
}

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
    pub position: usize,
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
    pub(crate) fn record_oom_kills(&mut self, count: u64, shortage: Option<&NodeShortage>, now: Timestamp) {
        let known = OomKills::of(&self.state);
        if !self.may_have_process() || known.is_some_and(|known| known.count >= count) {
            return;
        }
        if let Some(known) = known {
            self.state.events.remove(known.position);
        }
        self.push_kill(events::out_of_memory(now, count, known.map(|known| known.last)), shortage);
    }

    pub(super) fn record_exit(&mut self, exit: &Exit) {
        if exit.oom_killed {
            self.push_kill(events::terminated(exit), exit.node_shortage.as_ref())
        } else {
            self.state.push_event(events::terminated(exit))
        }
    }

    fn push_kill(&mut self, mut event: TaskEvent, shortage: Option<&NodeShortage>) {
        if let Some(shortage) = shortage {
            shortage.explain(&mut event);
        } else if let Some((key, mebibytes)) = self.memory_limit {
            let origin = if (key, mebibytes) == (MEMORY_KEY, DEFAULT_MEMORY_MB) { ", the default of" } else { ", from" };
            event.display_message += &format!(" (its limit is {mebibytes} MiB{origin} {key})");
        }
        self.state.push_event(event);
    }

    /// Returns the exit with `oom_killed` set only if a kill ended the task. Any other kill gets its own event.
    pub(super) fn attribute_oom_kill(&mut self, exit: &Exit) -> Exit {
        let is_recent = OomKills::of(&self.state).is_none_or(|kills| exit.at.since(kills.last) <= CAUSE_WINDOW);
        let is_cause = self.is_running() && !exit.is_success() && (is_recent || exit.code == KILLED_CODE);
        if exit.oom_killed && !is_cause {
            self.record_oom_kills(1, exit.node_shortage.as_ref(), exit.at);
        }
        Exit { oom_killed: exit.oom_killed && is_cause, ..exit.clone() }
    }
}
