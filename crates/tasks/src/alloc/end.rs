//! A group's shutdown: its causes, and the stages in which its tasks stop.

use super::{AllocMachine, Step, lift};
use crate::{events, task::TaskMachine};
use floe_model::{Nanos, TaskEvent, Timestamp};

/// Why the group shuts down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Stopped(String),
    LeaderDead(String),
    Failed(String),
    TooLong(Nanos),
    CutOff(Nanos),
    DiskExceeded { used_mb: Option<u64>, size_mb: u64 },
    DiskPressure { used_mb: Option<u64>, size_mb: u64 },
    WorkOver,
}

impl Cause {
    pub(super) fn why(&self) -> String {
        match self {
            Cause::Stopped(reason) => reason.clone(),
            Cause::LeaderDead(leader) => format!("the leader task {leader:?} ended"),
            Cause::Failed(_) => "a sibling failed".to_owned(),
            Cause::TooLong(most) => format!("max_run_duration of {most} has passed"),
            Cause::DiskExceeded { size_mb, .. } => format!("the ephemeral_disk of {size_mb} MiB is exceeded"),
            Cause::DiskPressure { .. } => "the node's disk is nearly full".to_owned(),
            Cause::CutOff(after) => format!("no server was reached for {after}"),
            Cause::WorkOver => "the main tasks ended".to_owned(),
        }
    }
    fn event(&self, now: Timestamp) -> Option<TaskEvent> {
        match self {
            Cause::Stopped(_) | Cause::TooLong(_) => None,
            Cause::LeaderDead(leader) => Some(events::leader_dead(now, leader)),
            Cause::Failed(task) => Some(events::sibling_failed(now, task)),
            Cause::DiskExceeded { used_mb, size_mb } => Some(events::disk_exceeded(now, *used_mb, *size_mb)),
            Cause::DiskPressure { used_mb, size_mb } => Some(events::disk_pressure(now, *used_mb, *size_mb)),
            Cause::CutOff(after) => Some(events::cut_off(now, *after)),
            Cause::WorkOver => Some(events::main_dead(now)),
        }
    }
}

/// A shutdown in progress.
#[derive(Clone, Debug)]
pub(super) struct End {
    pub(super) cause: Cause,
    /// The end of the group's shutdown delay. No running task is stopped before then.
    pub(super) from: Timestamp,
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
        self.order.is_work_over(&self.tasks).then_some(Cause::WorkOver)
    }

    pub(super) fn too_long(&self, now: Timestamp) -> Option<Cause> {
        self.max_run.filter(|most| self.began.is_some_and(|b| b.plus(*most) <= now)).map(Cause::TooLong)
    }

    /// Starts the shutdown of a group that has reached its `max_run_duration`.
    pub(super) fn end_in_time(&mut self, now: Timestamp) -> Vec<Step> {
        let Some(cause) = self.too_long(now).filter(|_| self.end.is_none()) else { return Vec::new() };
        self.begin_end(cause, now);
        self.go_on_ending(now)
    }

    /// Starts the shutdown, unless it has already started: the first cause wins.
    pub(super) fn begin_end(&mut self, cause: Cause, now: Timestamp) {
        if self.end.is_none() {
            if let Cause::TooLong(most) = cause {
                // Recorded before any shutdown delay, so that the outcome survives a restart of the agent.
                let unfinished = self.tasks.iter_mut().filter(|(name, task)| !task.is_dead() && !self.order.is_poststop(name));
                unfinished.for_each(|(_, task)| task.note(events::ran_too_long(now, most)));
            }
            let serves = self.order.is_work_running(&self.tasks);
            let delay = if serves { self.shutdown_delay } else { Nanos::ZERO };
            self.end = Some(End { cause, from: now.plus(delay) });
        }
    }

    /// Skips the shutdown delays of the group and of its tasks.
    pub(super) fn skip_shutdown_delay(&mut self, now: Timestamp) -> Vec<Step> {
        if let Some(end) = &mut self.end {
            end.from = end.from.min(now);
        }
        let of_group = std::mem::take(&mut self.shutdown_delay) > Nanos::ZERO;
        let mut steps = Vec::new();
        for (name, task) in self.tasks.iter_mut().filter(|(_, task)| task.may_have_process()) {
            if of_group || task.has_shutdown_delay() {
                task.note(events::skipping_shutdown_delay(now));
            }
            steps.extend(task.skip_shutdown_delay(now).into_iter().map(|step| lift(name, step)));
        }
        steps
    }

    /// Stops the tasks of the current stage. When none are left, starts the poststop tasks, if any other task ran.
    pub(super) fn go_on_ending(&mut self, now: Timestamp) -> Vec<Step> {
        let Some(End { cause, from }) = self.end.clone() else { return Vec::new() };
        let mut steps = Vec::new();
        let idle = |(n, t): &(&String, &TaskMachine)| !t.is_dead() && !t.may_have_process() && !self.order.is_poststop(n);
        let idle: Vec<String> = self.tasks.iter().filter(idle).map(|(n, _)| n.clone()).collect();
        steps.extend(self.stop(&idle, &cause, now));
        if from > now && !self.order.next_to_end(&self.tasks).is_empty() {
            steps.push(Step::WakeAt(from));
            return steps;
        }
        let turn = self.order.next_to_end(&self.tasks);
        if !turn.is_empty() {
            steps.extend(self.stop(&turn, &cause, now));
            return steps;
        }
        let ran = self.tasks.values().any(TaskMachine::has_run);
        let waiting: Vec<String> = self.tasks.iter().filter(|(_, t)| t.is_waiting()).map(|(n, _)| n.clone()).collect();
        if !ran {
            steps.extend(self.stop(&waiting, &cause, now));
        } else {
            let begun = waiting.iter().flat_map(|name| self.one(name, TaskMachine::begin));
            steps.extend(begun.map(|s| if let Step::Start(task) = s { Step::StartAfterAll(task) } else { s }).collect::<Vec<_>>());
        }
        steps
    }

    fn stop(&mut self, names: &[String], cause: &Cause, now: Timestamp) -> Vec<Step> {
        names.iter().flat_map(|name| self.one(name, |t| t.stop(&cause.why(), cause.event(now), now))).collect()
    }
}
