//! A pause keeps an allocation's tasks stopped while a volume operation needs their data. They stop in the stages of a shutdown, and later
//! start as after a restart of the whole group. The allocation keeps its directories, network and resources.

use super::{Action, AllocMachine, HealthTracker};
use crate::task::RestartScope;
use floe_model::{Allocation, Nanos, Timestamp, phrase::Phrase};

impl AllocMachine {
    /// Stops the tasks of the current stage, and keeps those without a process from starting.
    pub(super) fn continue_pause(&mut self, name: &str, now: Timestamp) -> Vec<Action> {
        let delay = if self.order.all_main_running(&self.tasks) { self.shutdown_delay } else { Nanos::ZERO };
        let stage = self.tasks.iter().filter(|(_, task)| task.may_have_process()).map(|(name, _)| self.order.stage(name)).min();
        let due = self.tasks.iter().filter(|(name, task)| !task.may_have_process() || Some(self.order.stage(name)) == stage);
        let (due, reason): (Vec<String>, _) = (due.map(|(name, _)| name.clone()).collect(), format!("{}{name}", Phrase::Paused));
        due.iter().flat_map(|name| self.with_task(name, |task| task.pause(&reason, RestartScope::Group(delay), now))).collect()
    }

    pub(super) fn end_pause(&mut self, alloc: &Allocation, now: Timestamp) {
        let Some(name) = self.pause.take().filter(|_| self.shutdown.is_none()) else { return };
        if self.last_health().is_none() {
            self.health_tracker = HealthTracker::new(alloc, now);
        }
        // Tasks that prepare the data run again, because it may have been replaced.
        if !self.may_have_processes() {
            for task in self.tasks.values_mut().filter(|task| task.is_dead() && !task.may_exit) {
                task.restart_in_order(&format!("{}{name}", Phrase::Resumed), RestartScope::Process, now);
            }
        }
    }
}
