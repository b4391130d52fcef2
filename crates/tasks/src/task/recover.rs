//! Recovers a task from a previous agent's records: its last reported state and its shim's records.

use super::{Exit, Phase, TaskMachine, TaskStep};
use crate::events;
use floe_model::{
    JobType, Nanos, Task, TaskState, Timestamp,
    alloc::{TaskPhase, event},
};

/// What happened to a task while no agent was running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recovered {
    /// Its process is still running.
    Running,
    /// It exited, with a known status.
    Exited(Exit),
    /// Its fate is unknown: the machine rebooted, or its shim died.
    Lost(String),
    /// It was never started.
    NotStarted,
}

impl TaskMachine {
    /// Restores a task's last reported state; [`TaskMachine::recover`] then applies what happened since. The restart policy's attempt count
    /// starts over.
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

    /// Applies the recovered outcome. With a `stop_reason`, an exit counts as requested and the task does not restart. A running task is
    /// left running, because its allocation decides the stop order.
    pub fn recover(&mut self, found: Recovered, unwanted: Option<&str>, now: Timestamp, jitter: u16) -> Vec<TaskStep> {
        if self.is_dead() {
            return Vec::new();
        }
        // A task that ran has a shim record. If that is gone, its exit status is unknown.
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
            // Do not start before all tasks are recovered: the group may be shutting down.
            _ if waits_until.is_some() => waits_until.map(TaskStep::WakeAt).into_iter().collect(),
            Recovered::Running => {
                self.has_started(now);
                match self.phase {
                    // The signal may not have been sent.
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

    /// Makes a pending restart wait for the task's gate.
    pub fn keep_order(&mut self) {
        self.keeps_order = matches!(self.phase, Phase::Backoff { .. });
    }

    /// Defers a start until all tasks are recovered, because the group may be shutting down.
    fn not_at_once(&mut self, steps: Vec<TaskStep>, now: Timestamp) -> Vec<TaskStep> {
        if steps != [TaskStep::Start] {
            return steps;
        }
        self.phase = Phase::Backoff { until: now };
        vec![TaskStep::WakeAt(now)]
    }

    /// With a `stop_reason`, marks the exit that is about to be recorded as requested. The process has already exited, so nothing is
    /// signalled.
    pub fn was_asked(&mut self, unwanted: Option<&str>, now: Timestamp) {
        if let Some(why) = unwanted.filter(|_| matches!(self.phase, Phase::Starting | Phase::Running | Phase::Restarting { .. })) {
            self.kill(why, now);
        }
    }

    /// The end of the restart backoff that the task was in when it was saved. No process ran then, so `found` describes the previous run,
    /// whose exit was already handled.
    fn restart_at(&self, found: &Recovered) -> Option<Timestamp> {
        // Do not rely on the last event: a start in progress can add so many download and template events that older ones are dropped.
        let TaskState { state: TaskPhase::Pending, restarts: 1.., last_restart, events, .. } = &self.state else { return None };
        let delay = events.iter().rfind(|e| e.event_type == event::RESTARTING).map_or(0, |e| e.start_delay);
        let until = last_restart.plus(Nanos(delay));
        match found {
            Recovered::Running => None,
            Recovered::Lost(_) | Recovered::NotStarted => Some(until),
            Recovered::Exited(exit) => (exit.at <= *last_restart).then_some(until),
        }
    }

    /// `Some` if a requested restart was still pending when the task was saved, with whether the restart policy counts it.
    fn restart_asked(&self) -> Option<bool> {
        const DECIDE: [&str; 3] = [event::STARTED, event::RESTARTING, event::RESTART_SIGNALED];
        let mut decisive = self.state.events.iter().rev().filter(|e| DECIDE.contains(&e.event_type.as_str()));
        let last = decisive.next().filter(|e| e.event_type == event::RESTART_SIGNALED)?;
        // A task in backoff restarted at once.
        let waited = decisive.next().is_some_and(|e| e.event_type == event::RESTARTING);
        (!waited).then(|| events::is_counted(last))
    }

    /// Records a start that was not saved because the agent crashed right after it.
    fn has_started(&mut self, at: Timestamp) {
        self.state.state = TaskPhase::Running;
        let last = self.state.events.iter().rev().find(|e| [event::STARTED, event::RESTARTING].contains(&e.event_type.as_str()));
        if last.map_or(self.state.started_at.is_never(), |e| e.event_type == event::RESTARTING) {
            self.state.started_at = at;
            self.state.push_event(events::started(at));
        }
    }

    /// Handles an exit with an unknown status.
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
