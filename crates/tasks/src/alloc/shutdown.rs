//! A group's shutdown: its causes, and the stages in which its tasks stop.

use super::{Action, AllocMachine, to_alloc_action};
use crate::{events, task::TaskMachine};
use floe_model::{Nanos, TaskEvent, Timestamp, alloc::event};

/// Why the group shuts down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Stopped(String),
    LeaderDead(String),
    Failed(String),
    TimedOut(Nanos),
    Disconnected(Nanos),
    DiskExceeded { used_mb: Option<u64>, size_mb: u64 },
    DiskPressure { used_mb: Option<u64>, size_mb: u64 },
    MainTasksDead,
}

impl Cause {
    pub(super) fn reason(&self) -> String {
        match self {
            Cause::Stopped(reason) => reason.clone(),
            Cause::LeaderDead(leader) => format!("the leader task {leader:?} ended"),
            Cause::Failed(_) => "a sibling failed".to_owned(),
            Cause::TimedOut(max) => format!("max_run_duration of {max} has passed"),
            Cause::DiskExceeded { size_mb, .. } => format!("the ephemeral_disk of {size_mb} MiB is exceeded"),
            Cause::DiskPressure { .. } => "the node's disk is nearly full".to_owned(),
            Cause::Disconnected(after) => format!("no server was reached for {after}"),
            Cause::MainTasksDead => "the main tasks ended".to_owned(),
        }
    }
    fn event(&self, now: Timestamp) -> Option<TaskEvent> {
        match self {
            Cause::Stopped(_) | Cause::TimedOut(_) => None,
            Cause::LeaderDead(leader) => Some(events::leader_dead(now, leader)),
            Cause::Failed(task) => Some(events::sibling_failed(now, task)),
            Cause::DiskExceeded { used_mb, size_mb } => Some(events::disk_exceeded(now, *used_mb, *size_mb)),
            Cause::DiskPressure { used_mb, size_mb } => Some(events::disk_pressure(now, *used_mb, *size_mb)),
            Cause::Disconnected(after) => Some(events::disconnected(now, *after)),
            Cause::MainTasksDead => Some(events::main_dead(now)),
        }
    }
}

/// A shutdown in progress.
#[derive(Clone, Debug)]
pub(super) struct Shutdown {
    pub(super) cause: Cause,
    /// The end of the group's shutdown delay. No running task is stopped before then.
    pub(super) delay_until: Timestamp,
}

impl AllocMachine {
    /// The shutdown cause that follows from the tasks' exits, if any.
    pub(super) fn cause(&self) -> Option<Cause> {
        let dead = || self.tasks.iter().filter(|(n, t)| t.is_dead() && !self.order.is_poststop(n));
        if let Some((leader, _)) = dead().find(|(n, _)| self.order.is_leader(n)) {
            return Some(Cause::LeaderDead(leader.clone()));
        }
        if let Some((failed, _)) = dead().find(|(_, t)| t.has_failed()) {
            return Some(Cause::Failed(failed.clone()));
        }
        // After an agent restart, only the events show that the tasks were stopped.
        let was_stopped = |task: &TaskMachine| task.state().events.last().is_some_and(|last| last.event_type == event::KILLED);
        let ends = !self.outlives_tasks || dead().any(|(_, task)| was_stopped(task));
        (ends && self.order.is_work_done(&self.tasks)).then_some(Cause::MainTasksDead)
    }

    pub(super) fn timeout_cause(&self, now: Timestamp) -> Option<Cause> {
        self.max_run.filter(|max| self.started_at.is_some_and(|b| b.plus(*max) <= now)).map(Cause::TimedOut)
    }

    /// Starts the shutdown of a group that has reached its `max_run_duration`.
    pub(super) fn enforce_max_run(&mut self, now: Timestamp) -> Vec<Action> {
        let Some(cause) = self.timeout_cause(now).filter(|_| self.shutdown.is_none()) else { return Vec::new() };
        self.start_shutdown(cause, now);
        self.continue_shutdown(now)
    }

    /// Starts the shutdown, unless it has already started: the first cause wins.
    pub(super) fn start_shutdown(&mut self, cause: Cause, now: Timestamp) {
        if self.shutdown.is_none() {
            if let Cause::TimedOut(max) = cause {
                // Record the timeout before any shutdown delay, so that the outcome survives an agent restart.
                let unfinished = self.tasks.iter_mut().filter(|(name, task)| !task.is_dead() && !self.order.is_poststop(name));
                unfinished.for_each(|(_, task)| task.add_event(events::timed_out(now, max)));
            }
            let is_serving = self.order.any_main_running(&self.tasks);
            let delay = if is_serving { self.shutdown_delay } else { Nanos::ZERO };
            self.shutdown = Some(Shutdown { cause, delay_until: now.plus(delay) });
        }
    }

    /// Skips the shutdown delays of the group and of its tasks.
    pub(super) fn skip_shutdown_delay(&mut self, now: Timestamp) -> Vec<Action> {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.delay_until = shutdown.delay_until.min(now);
        }
        let has_group_delay = std::mem::take(&mut self.shutdown_delay) > Nanos::ZERO;
        let mut actions = Vec::new();
        for (name, task) in self.tasks.iter_mut().filter(|(_, task)| task.may_have_process()) {
            if has_group_delay || task.has_shutdown_delay() {
                task.add_event(events::skipping_shutdown_delay(now));
            }
            actions.extend(task.skip_shutdown_delay(now).into_iter().map(|action| to_alloc_action(name, action)));
        }
        actions
    }

    /// Stops the tasks of the current stage. When none are left, starts the poststop tasks, if any other task ran.
    pub(super) fn continue_shutdown(&mut self, now: Timestamp) -> Vec<Action> {
        let Some(Shutdown { cause, delay_until }) = self.shutdown.clone() else { return Vec::new() };
        let mut actions = Vec::new();
        let idle = |(n, t): &(&String, &TaskMachine)| !t.is_dead() && !t.may_have_process() && !self.order.is_poststop(n);
        let idle: Vec<String> = self.tasks.iter().filter(idle).map(|(n, _)| n.clone()).collect();
        actions.extend(self.stop(&idle, &cause, now));
        if delay_until > now && !self.order.next_to_stop(&self.tasks).is_empty() {
            actions.push(Action::WakeAt(delay_until));
            return actions;
        }
        let stage = self.order.next_to_stop(&self.tasks);
        if !stage.is_empty() {
            actions.extend(self.stop(&stage, &cause, now));
            return actions;
        }
        let ran = self.tasks.values().any(TaskMachine::has_run);
        let waiting: Vec<String> = self.tasks.iter().filter(|(_, t)| t.is_waiting()).map(|(n, _)| n.clone()).collect();
        if !ran {
            actions.extend(self.stop(&waiting, &cause, now));
        } else {
            let starts = waiting.iter().flat_map(|name| self.with_task(name, TaskMachine::start));
            actions.extend(starts.map(|s| if let Action::Start(task) = s { Action::StartPoststop(task) } else { s }).collect::<Vec<_>>());
        }
        actions
    }

    fn stop(&mut self, names: &[String], cause: &Cause, now: Timestamp) -> Vec<Action> {
        names.iter().flat_map(|name| self.with_task(name, |t| t.stop(&cause.reason(), cause.event(now), now))).collect()
    }
}
