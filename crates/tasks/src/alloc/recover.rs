//! Recovers an allocation from a previous agent's records.

use super::{
    AllocMachine, Phase, Step,
    end::{Cause, End},
    job_and_group, lift,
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
    ) -> (Self, Vec<Step>) {
        let mut machine = AllocMachine::new(alloc, now);
        let mut steps = Vec::new();
        let Some((job, group)) = job_and_group(alloc) else { return (machine, steps) };
        for task in &group.tasks {
            let restored = TaskMachine::restore(task, job.job_type, saved.get(&task.name).cloned(), now);
            machine.tasks.insert(task.name.clone(), restored);
        }
        machine.began = saved.values().flat_map(known_starts).min();
        machine.end = machine.known_cause(alloc, &recovered).map(|cause| End { cause, from: now });
        let why = machine.end.as_ref().map(|e| e.cause.why());
        for (name, task) in &mut machine.tasks {
            let found = recovered.remove(name).unwrap_or(Recovered::NotStarted);
            let unwanted = why.as_deref().filter(|_| !machine.order.is_poststop(name));
            steps.extend(task.recover(found, unwanted, now, jitter).into_iter().map(|s| lift(name, s)));
        }
        if !machine.may_have_processes() {
            machine.tasks.values_mut().for_each(TaskMachine::keep_order);
        }
        let begun = |t: &TaskMachine| t.may_have_process() || t.is_dead() || t.has_run() || t.state().restarts > 0;
        if machine.tasks.values().any(begun) {
            machine.phase = Phase::Running;
            let found = machine.tasks.values().filter(|t| t.has_run()).map(|t| t.state().started_at);
            machine.began = machine.began.into_iter().chain(found).min();
        }
        if alloc.desired_transition.no_shutdown_delay == Some(true) {
            steps.extend(machine.skip_shutdown_delay(now));
        }
        steps.extend(machine.settle(now));
        (machine, steps)
    }

    /// The cause of a shutdown that had started when the records were written, or that is due regardless of what happened to the tasks
    /// since.
    fn known_cause(&self, alloc: &Allocation, recovered: &BTreeMap<String, Recovered>) -> Option<Cause> {
        if alloc.is_server_terminal() {
            return Some(Cause::Stopped(alloc.desired_description.clone()));
        }
        // A started poststop task proves that all other tasks were dead, even if that was not persisted.
        let after_all = |(n, t): (&String, &TaskMachine)| self.order.is_poststop(n) && (t.has_run() || recovered.contains_key(n));
        self.cause().or_else(|| self.tasks.iter().any(after_all).then_some(Cause::WorkOver))
    }
}

/// The known start times of a task.
fn known_starts(state: &TaskState) -> Vec<Timestamp> {
    let events = state.events.iter().filter(|e| e.event_type == event::STARTED).map(|e| Timestamp(e.time));
    events.chain([state.started_at]).filter(|t| !t.is_never()).collect()
}
