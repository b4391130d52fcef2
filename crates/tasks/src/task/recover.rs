//! Recovers a task from a previous agent's records: its last reported state and its shim's records.

use super::{Exit, Phase, TaskAction, TaskMachine};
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
    pub fn recover(&mut self, found: Recovered, stop_reason: Option<&str>, now: Timestamp, jitter: u16) -> Vec<TaskAction> {
        if self.is_dead() {
            return Vec::new();
        }
        // Treat a task that ran but has no shim record as lost, because its exit status is unknown.
        let found = match found {
            Recovered::NotStarted if self.has_run() => Recovered::Lost("its records are missing".to_owned()),
            found => found,
        };
        let backoff_until = self.backoff_end(&found);
        if let Some(until) = backoff_until {
            self.phase = Phase::Backoff { until };
        } else if found != Recovered::NotStarted {
            let kill_at = now.plus(self.kill_timeout);
            let restarting = |is_counted| Phase::Restarting { signal_at: None, kill_at, forced: false, is_counted };
            self.phase = self.pending_restart().map_or(Phase::Running, restarting);
        }
        match found {
            // Do not start before all tasks are recovered: the group may be shutting down.
            _ if backoff_until.is_some() => backoff_until.map(TaskAction::WakeAt).into_iter().collect(),
            Recovered::Running => {
                self.record_start(now);
                match self.phase {
                    // Signal again, because the previous agent may have crashed before sending the signal.
                    Phase::Restarting { kill_at, .. } => vec![TaskAction::Signal, TaskAction::WakeAt(kill_at)],
                    _ => Vec::new(),
                }
            }
            Recovered::Exited(exit) => {
                self.record_start(exit.at);
                // A machine's shutdown ends the agent first, and then its tasks.
                if self.may_exit && !exit.is_success() {
                    self.phase = Phase::Restarting { signal_at: None, kill_at: now, forced: false, is_counted: false };
                }
                self.mark_stop_requested(stop_reason, now);
                let actions = self.exited(&exit, now, jitter);
                self.defer_start(actions, now)
            }
            Recovered::Lost(reason) => {
                self.mark_stop_requested(stop_reason, now);
                self.state.push_event(events::restore_failed(now, &reason));
                let actions = self.handle_lost(now, jitter);
                self.defer_start(actions, now)
            }
            Recovered::NotStarted => Vec::new(),
        }
    }

    /// Makes a pending restart wait for the task's start condition: its `lifecycle` and `after` blocks.
    pub fn await_start_condition(&mut self) {
        self.awaits_start_condition = matches!(self.phase, Phase::Backoff { .. });
    }

    /// Defers a start until all tasks are recovered, because the group may be shutting down.
    fn defer_start(&mut self, actions: Vec<TaskAction>, now: Timestamp) -> Vec<TaskAction> {
        if actions != [TaskAction::Start] {
            return actions;
        }
        self.phase = Phase::Backoff { until: now };
        vec![TaskAction::WakeAt(now)]
    }

    /// With a `stop_reason`, marks the exit that is about to be recorded as requested. The process has already exited, so nothing is
    /// signalled.
    pub fn mark_stop_requested(&mut self, stop_reason: Option<&str>, now: Timestamp) {
        if let Some(reason) = stop_reason.filter(|_| matches!(self.phase, Phase::Starting | Phase::Running | Phase::Restarting { .. })) {
            self.kill(reason, now);
        }
    }

    /// The end of the restart backoff that the task was in when it was saved. No process ran then, so `found` describes the previous run,
    /// whose exit was already handled.
    fn backoff_end(&self, found: &Recovered) -> Option<Timestamp> {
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
    fn pending_restart(&self) -> Option<bool> {
        const LIFECYCLE_EVENTS: [&str; 3] = [event::STARTED, event::RESTARTING, event::RESTART_SIGNALED];
        let mut lifecycle_events = self.state.events.iter().rev().filter(|e| LIFECYCLE_EVENTS.contains(&e.event_type.as_str()));
        let last = lifecycle_events.next().filter(|e| e.event_type == event::RESTART_SIGNALED)?;
        // A request during backoff restarted the task at once, so no restart is pending.
        let was_in_backoff = lifecycle_events.next().is_some_and(|e| e.event_type == event::RESTARTING);
        (!was_in_backoff).then(|| events::is_counted(last))
    }

    /// Records a start that was not saved because the agent crashed right after it.
    fn record_start(&mut self, at: Timestamp) {
        self.state.state = TaskPhase::Running;
        let last = self.state.events.iter().rev().find(|e| [event::STARTED, event::RESTARTING].contains(&e.event_type.as_str()));
        if last.map_or(self.state.started_at.is_never(), |e| e.event_type == event::RESTARTING) {
            self.state.started_at = at;
            self.state.push_event(events::started(at));
        }
    }

    /// Handles an exit with an unknown status.
    fn handle_lost(&mut self, now: Timestamp, jitter: u16) -> Vec<TaskAction> {
        if matches!(self.phase, Phase::Stopping { .. }) {
            self.state.push_event(events::killed(now));
            self.mark_dead(now);
            return Vec::new();
        }
        if self.may_exit || matches!(self.phase, Phase::Restarting { is_counted: false, .. }) {
            return self.restart_as_requested(now);
        }
        self.apply_restart_policy(false, now, jitter)
    }
}
