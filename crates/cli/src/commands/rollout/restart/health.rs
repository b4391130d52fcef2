//! Judges a restarted allocation by its group's `update` block. The client cannot be asked: it gives its verdict only once, for the
//! allocation's deployment.

use anyhow::{bail, ensure};
use floe_api::types::AllocationListStub;
use floe_model::{
    AllocClientStatus, Allocation, TaskGroup, TaskState, alloc::TaskPhase, group::HealthCheck, health::Asker, service::ServiceValues,
    task::LifecycleHook,
};
use std::time::Duration;

/// The wait for one allocation's health.
pub(super) struct HealthWait {
    min_healthy: Duration,
    deadline: Duration,
    /// The tasks that the restart must have started again, or that have succeeded.
    tasks: Vec<String>,
    group: TaskGroup,
    values: ServiceValues,
    /// The start of the current healthy period, and the number of task restarts at that time.
    healthy_since: Option<(Duration, u64)>,
}

impl HealthWait {
    /// `None` if the group has no `update` block, as in a batch job.
    pub(super) fn new(alloc: &Allocation) -> Option<Self> {
        let group = alloc.job.as_deref()?.group(&alloc.task_group)?;
        let update = group.update.as_ref()?;
        // No operator judges a restart, so the checks do.
        let mut judged = group.clone();
        judged.update.take_if(|update| update.health_check == Some(HealthCheck::Manual));
        Some(Self {
            min_healthy: update.min_healthy_time?.to_std(),
            deadline: update.healthy_deadline?.to_std(),
            tasks: group.tasks.iter().filter(|task| task.hook() != Some(LifecycleHook::Poststop)).map(|task| task.name.clone()).collect(),
            group: judged,
            values: alloc.service_values.clone(),
            healthy_since: None,
        })
    }

    /// Records the allocation's state at `elapsed` since the restart. Returns how soon to call again if nothing changes, or `None` once
    /// the wait is over. Fails if it has ended or missed the deadline.
    pub(super) fn observe(&mut self, alloc: &AllocationListStub, elapsed: Duration) -> anyhow::Result<Option<Duration>> {
        if alloc.job_type.is_batch() && alloc.client_status == AllocClientStatus::Complete {
            return Ok(None);
        }
        ensure!(!alloc.client_status.is_terminal(), "it is {}", alloc.client_status);
        let (fault, restarts) = (self.fault(alloc), alloc.task_states.values().map(|state| state.restarts).sum::<u64>());
        let period = self.healthy_since.filter(|(_, before)| *before == restarts).unwrap_or((elapsed, restarts));
        self.healthy_since = fault.is_none().then_some(period);
        let left = self.healthy_since.map(|(since, _)| self.min_healthy.saturating_sub(elapsed.saturating_sub(since)));
        if left == Some(Duration::ZERO) {
            return Ok(None);
        }
        if elapsed >= self.deadline {
            bail!("not healthy by the healthy_deadline: {}", fault.as_deref().unwrap_or("it did not stay healthy for min_healthy_time"));
        }
        Ok(Some(left.unwrap_or(self.deadline.saturating_sub(elapsed))))
    }

    fn fault(&self, alloc: &AllocationListStub) -> Option<String> {
        let is_up = |state: &TaskState| state.state != TaskPhase::Pending && !state.failed && state.pending_restart().is_none();
        if let Some(task) = self.tasks.iter().find(|task| !alloc.task_states.get(*task).is_some_and(is_up)) {
            return Some(format!("task {task:?} is not running"));
        }
        let mut instance = alloc.instance();
        instance.spec = Some((&self.group, &self.values));
        let found = Some(instance.assess()).filter(|found| !Asker::Restart.accepts(found.condition))?;
        let output = found
            .check
            .and_then(|id| alloc.checks.get(&id))
            .map(|check| if check.output.is_empty() { "no result yet" } else { &check.output });
        Some(output.map_or_else(|| found.reason.clone(), |output| format!("{}: {output}", found.reason)))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::{from_value, json};

    fn wait(health_check: &str, on_update: &str) -> HealthWait {
        let group = json!({
            "Name": "g",
            "Update": { "MinHealthyTime": "10s", "HealthyDeadline": "60s", "HealthCheck": health_check },
            "Tasks": [{ "Name": "t" }, { "Name": "last", "Lifecycle": { "Hook": "poststop" } }],
            "Services": [{ "Name": "${A}", "PortLabel": "http", "Checks": [{ "OnUpdate": on_update }] }],
        });
        let alloc = json!({ "TaskGroup": "g", "Job": { "TaskGroups": [group] }, "ServiceValues": { "": { "${A}": "web" } } });
        HealthWait::new(&from_value(alloc).unwrap()).unwrap()
    }

    fn is_over(wait: &mut HealthWait, seconds: u64, status: &str, restarts: u64) -> anyhow::Result<bool> {
        let alloc = json!({
            "ClientStatus": "running",
            "TaskStates": { "t": { "State": "running", "Restarts": restarts }, "last": { "State": "pending" } },
            "Checks": { "group-g/web/http/0": { "Name": "up", "Service": "web", "Status": status, "Output": "HTTP 500" } },
        });
        Ok(wait.observe(&from_value(alloc)?, Duration::from_secs(seconds))?.is_none())
    }

    #[test]
    fn a_failed_check_or_a_crash_starts_the_healthy_period_again() {
        let mut wait = wait("checks", "");
        for (seconds, status, restarts) in
            [(0, "passing", 1), (9, "warning", 1), (10, "passing", 1), (20, "passing", 2), (29, "passing", 2)]
        {
            assert!(!is_over(&mut wait, seconds, status, restarts).unwrap(), "at {seconds}");
        }
        assert!(is_over(&mut wait, 30, "passing", 2).unwrap());
    }

    #[test]
    fn checks_count_as_in_a_deployment() {
        let failure = Err("not healthy by the healthy_deadline: check \"up\" of service \"web\" is critical: HTTP 500".to_owned());
        for (health_check, on_update, status, expected) in [
            ("checks", "ignore", "critical", Ok(true)),
            ("checks", "ignore_warnings", "warning", Ok(true)),
            ("checks", "ignore_warnings", "critical", failure),
            ("task_states", "", "critical", Ok(true)),
        ] {
            let mut wait = wait(health_check, on_update);
            assert!(!is_over(&mut wait, 0, status, 1).unwrap());
            assert_eq!(is_over(&mut wait, 60, status, 1).map_err(|error| error.to_string()), expected, "{health_check} {on_update}");
        }
    }
}
