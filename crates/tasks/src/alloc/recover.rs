//! Recovers an allocation from a previous agent's records.

use super::{
    Action, AllocMachine, Phase, job_and_group,
    shutdown::{Cause, Shutdown},
    to_alloc_action,
};
use crate::task::{Recovered, TaskMachine};
use floe_model::{Allocation, TaskState, Timestamp, alloc::event};
use std::collections::BTreeMap;

impl AllocMachine {
    /// Rebuilds the machine after an agent restart. `saved` holds the last reported task states, and `recovered` what happened to each task
    /// since; a task without an entry was never started. Also returns the actions to execute at once.
    pub fn recover(
        alloc: &Allocation,
        saved: &BTreeMap<String, TaskState>,
        mut recovered: BTreeMap<String, Recovered>,
        now: Timestamp,
        jitter: u16,
    ) -> (Self, Vec<Action>) {
        let mut machine = AllocMachine::new(alloc, now);
        let mut actions = Vec::new();
        let Some((job, group)) = job_and_group(alloc) else { return (machine, actions) };
        for task in &group.tasks {
            let restored = TaskMachine::restore(task, job.job_type, saved.get(&task.name).cloned(), now);
            machine.tasks.insert(task.name.clone(), restored);
        }
        machine.started_at = saved.values().flat_map(known_starts).min();
        machine.shutdown = machine.known_cause(alloc, &recovered).map(|cause| Shutdown { cause, delay_until: now });
        let reason = machine.shutdown.as_ref().map(|e| e.cause.reason());
        for (name, task) in &mut machine.tasks {
            let found = recovered.remove(name).unwrap_or(Recovered::NotStarted);
            let stop_reason = reason.as_deref().filter(|_| !machine.order.is_poststop(name));
            actions.extend(task.recover(found, stop_reason, now, jitter).into_iter().map(|s| to_alloc_action(name, s)));
        }
        if !machine.may_have_processes() {
            machine.tasks.values_mut().for_each(TaskMachine::await_start_condition);
        }
        let has_started = |t: &TaskMachine| t.may_have_process() || t.is_dead() || t.has_run() || t.state().restarts > 0;
        if machine.tasks.values().any(has_started) {
            machine.phase = Phase::Running;
            let start_times = machine.tasks.values().filter(|t| t.has_run()).map(|t| t.state().started_at);
            machine.started_at = machine.started_at.into_iter().chain(start_times).min();
        }
        if alloc.desired_transition.no_shutdown_delay == Some(true) {
            actions.extend(machine.skip_shutdown_delay(now));
        }
        actions.extend(machine.advance(now));
        (machine, actions)
    }

    /// The cause of a shutdown that had started when the records were written, or that is due regardless of what happened to the tasks
    /// since.
    fn known_cause(&self, alloc: &Allocation, recovered: &BTreeMap<String, Recovered>) -> Option<Cause> {
        if alloc.is_server_terminal() {
            return Some(Cause::Stopped(alloc.desired_description.clone()));
        }
        // A started poststop task proves that all other tasks were dead, even if that was not persisted.
        let is_started_poststop = |(n, t): (&String, &TaskMachine)| self.order.is_poststop(n) && (t.has_run() || recovered.contains_key(n));
        self.cause().or_else(|| self.tasks.iter().any(is_started_poststop).then_some(Cause::MainTasksDead))
    }
}

/// The known start times of a task.
fn known_starts(state: &TaskState) -> Vec<Timestamp> {
    let events = state.events.iter().filter(|e| e.event_type == event::STARTED).map(|e| Timestamp(e.time));
    events.chain([state.started_at]).filter(|t| !t.is_never()).collect()
}
