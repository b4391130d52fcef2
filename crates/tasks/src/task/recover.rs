//! A task of which an earlier agent kept records: what was reported last, and what its shim left.

use super::{Exit, Phase, TaskMachine, TaskStep};
use crate::events;
use floe_model::{
    JobType, Nanos, Task, TaskState, Timestamp,
    alloc::{TaskPhase, event},
};

/// What became of a task while the agent was away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recovered {
    /// It runs on under the same process.
    Running,
    /// It ended, and how is known.
    Exited(Exit),
    /// Nobody knows: the machine was restarted, or its supervisor died.
    Lost(String),
    /// It was never started.
    NotStarted,
}

impl TaskMachine {
    /// A task as it was reported last; [`TaskMachine::recover`] says what became of it since. The restart count starts over.
    pub fn restore(task: &Task, job_type: JobType, saved: Option<TaskState>, now: Timestamp) -> Self {
        let mut machine = TaskMachine::new(task, job_type, now);
        if let Some(saved) = saved {
            if saved.state == TaskPhase::Dead {
                machine.phase = Phase::Dead;
            }
            machine.state = saved;
        }
        machine
    }

    /// Takes note of what was found. `unwanted` says why it is to end, when it is: then its end is what was asked for, and it is not started
    /// again. One that runs on is left running: its allocation knows whose turn it is to stop.
    pub fn recover(&mut self, found: Recovered, unwanted: Option<&str>, now: Timestamp, jitter: u16) -> Vec<TaskStep> {
        if self.is_dead() {
            return Vec::new();
        }
        // Of a task that ran there is a record; where it is gone, nobody knows how the task ended.
        let found = match found {
            Recovered::NotStarted if self.has_run() => Recovered::Lost("its records are missing".to_owned()),
            found => found,
        };
        let waits_until = self.restart_at(&found);
        if let Some(until) = waits_until {
            self.phase = Phase::Backoff { until };
        } else if found != Recovered::NotStarted {
            let kill_at = now.plus(self.kill_timeout);
            let restarting = |counts| Phase::Restarting { signal_at: None, kill_at, forced: false, counts };
            self.phase = self.restart_asked().map_or(Phase::Running, restarting);
        }
        match found {
            // Not before all tasks were looked at: the group may be ending.
            _ if waits_until.is_some() => waits_until.map(TaskStep::WakeAt).into_iter().collect(),
            Recovered::Running => {
                self.has_started(now);
                match self.phase {
                    // Whether the signal was sent is not known.
                    Phase::Restarting { kill_at, .. } => vec![TaskStep::Signal, TaskStep::WakeAt(kill_at)],
                    _ => Vec::new(),
                }
            }
            Recovered::Exited(exit) => {
                self.has_started(exit.at);
                self.was_asked(unwanted, now);
                let steps = self.exited(&exit, now, jitter);
                self.not_at_once(steps, now)
            }
            Recovered::Lost(reason) => {
                self.was_asked(unwanted, now);
                self.state.push_event(events::restore_failed(now, &reason));
                let steps = self.gone(now, jitter);
                self.not_at_once(steps, now)
            }
            Recovered::NotStarted => Vec::new(),
        }
    }

    /// If it is to start again, it waits for its gate then.
    pub fn keep_order(&mut self) {
        self.keeps_order = matches!(self.phase, Phase::Backoff { .. });
    }

    /// A start waits until all tasks were looked at: the group may be ending.
    fn not_at_once(&mut self, steps: Vec<TaskStep>, now: Timestamp) -> Vec<TaskStep> {
        if steps != [TaskStep::Start] {
            return steps;
        }
        self.phase = Phase::Backoff { until: now };
        vec![TaskStep::WakeAt(now)]
    }

    /// Its process has ended already: nothing is signalled, but the end that follows is an end that was wanted.
    pub fn was_asked(&mut self, unwanted: Option<&str>, now: Timestamp) {
        if let Some(why) = unwanted.filter(|_| matches!(self.phase, Phase::Starting | Phase::Running | Phase::Restarting { .. })) {
            self.kill(why, now);
        }
    }

    /// Until when the task waited for its next start when it was saved: nothing of it ran then, and what was found is its last life, which
    /// was judged already.
    fn restart_at(&self, found: &Recovered) -> Option<Timestamp> {
        // Not by its last event: a start that is under way tells of downloads and templates, so much that older events are dropped.
        let TaskState { state: TaskPhase::Pending, restarts: 1.., last_restart, events, .. } = &self.state else { return None };
        let delay = events.iter().rfind(|e| e.event_type == event::RESTARTING).map_or(0, |e| e.start_delay);
        let until = last_restart.plus(Nanos(delay));
        match found {
            Recovered::Running => None,
            Recovered::Lost(_) | Recovered::NotStarted => Some(until),
            Recovered::Exited(exit) => (exit.at <= *last_restart).then_some(until),
        }
    }

    /// Whether somebody had asked for a restart that had not come about when the task was saved, and whether the restart policy counts it.
    fn restart_asked(&self) -> Option<bool> {
        const DECIDE: [&str; 3] = [event::STARTED, event::RESTARTING, event::RESTART_SIGNALED];
        let mut decisive = self.state.events.iter().rev().filter(|e| DECIDE.contains(&e.event_type.as_str()));
        let last = decisive.next().filter(|e| e.event_type == event::RESTART_SIGNALED)?;
        // One that waited for its next start began at once.
        let waited = decisive.next().is_some_and(|e| e.event_type == event::RESTARTING);
        (!waited).then(|| events::is_counted(last))
    }

    /// Notes a start that was not saved: the agent died between it and the news of it.
    fn has_started(&mut self, at: Timestamp) {
        self.state.state = TaskPhase::Running;
        let last = self.state.events.iter().rev().find(|e| [event::STARTED, event::RESTARTING].contains(&e.event_type.as_str()));
        if last.map_or(self.state.started_at.is_never(), |e| e.event_type == event::RESTARTING) {
            self.state.started_at = at;
            self.state.push_event(events::started(at));
        }
    }

    /// It ended, and nobody knows how.
    fn gone(&mut self, now: Timestamp, jitter: u16) -> Vec<TaskStep> {
        if matches!(self.phase, Phase::Stopping { .. }) {
            self.state.push_event(events::killed(now));
            self.end(now);
            return Vec::new();
        }
        if matches!(self.phase, Phase::Restarting { counts: false, .. }) {
            return self.restart_as_asked(now);
        }
        self.judge(false, now, jitter)
    }
}
