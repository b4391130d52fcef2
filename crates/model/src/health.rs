//! The one verdict on whether a job works.
//!
//! [`Instance::assess`] gives each allocation a [`Condition`], and [`verdict`] sums those up. The commands, the problems and the UI differ
//! only in their row of [`Asker::accepts`], which keeps the exit codes that each was released with.

use crate::{
    AllocClientStatus, Allocation, TaskGroup, TaskState,
    alloc::{AllocDeploymentStatus, TaskPhase},
    container::compose::has_finished,
    group::HealthCheck,
    phrase::Phrase,
    role::{MemberRole, health_checks},
    service::{CheckState, CheckStates, CheckStatus, ServiceValues},
};
use std::collections::BTreeMap;

string_enum! {
    /// Whether a job works. It is `starting` if only instances in their first start are missing.
    #[non_exhaustive]
    pub enum Health { Up = "up", Starting = "starting", Degraded = "degraded", Down = "down" }
}

wire! {
    /// Whether a job works, and why not.
    #[non_exhaustive]
    pub struct Verdict {
        "Health" health: Health,
        /// Empty if it is up. It quotes no output of a task.
        "Reason" reason: String,
        /// The instances that run and pass their checks.
        "Up" up: u64,
        "Wanted" wanted: u64,
    }
}

/// The state of one instance. The last that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Condition {
    /// Its tasks run, and its checks pass.
    Serving,
    /// It is as healthy, but takes no traffic, as the replica of a database.
    Standby,
    /// It runs now, but has crashed and has never been healthy.
    Unsteady,
    /// A check warns.
    Warning,
    /// A check is critical, which its job tolerates. That service still gets no traffic.
    Tolerated,
    /// A check is critical.
    Failing,
    /// A main task does not run, although another does.
    TaskDown,
    /// No task runs yet, or again.
    Pending,
    /// It has ended, or its node is unreachable.
    Ended,
}

/// Who wants to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Asker {
    /// `floe app status`, the UI, and the end of `floe deploy` and `floe rollback`.
    App,
    /// `floe job restart` and `floe up`, which watch for crashes themselves.
    Restart,
    /// The problems and `floe cluster apply`, which ask whether the instance gets traffic.
    Traffic,
    /// `floe node replace`, which asks only whether the data's job has started.
    NodeReplace,
    /// `floe job run`, for a job without a deployment. It reports a failed allocation by itself.
    JobRun,
}

impl Asker {
    /// Whether an instance in this condition counts as success.
    pub fn accepts(self, condition: Condition) -> bool {
        use Condition::{Ended, Pending, Serving, Standby, Tolerated, Unsteady, Warning};
        match self {
            Self::App => matches!(condition, Serving | Standby | Tolerated),
            Self::Restart => matches!(condition, Serving | Standby | Tolerated | Unsteady),
            Self::Traffic => matches!(condition, Serving | Standby | Unsteady | Warning),
            Self::NodeReplace => !matches!(condition, Pending | Ended),
            Self::JobRun => condition != Pending,
        }
    }
}

/// What is known of an allocation, from its row or from a list.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Instance<'a> {
    /// Its client status.
    pub status: AllocClientStatus,
    /// The states of its tasks.
    pub tasks: &'a BTreeMap<String, TaskState>,
    /// The results of its checks.
    pub checks: &'a CheckStates,
    /// `None` outside a deployment; otherwise what the deployment has found, if anything.
    pub deployment: Option<Option<bool>>,
    /// Its group, and the values in its services. Without them, all checks count, and the client status stands for the tasks.
    pub spec: Option<(&'a TaskGroup, &'a ServiceValues)>,
}

/// The condition of an instance, and its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assessment {
    /// The condition.
    pub condition: Condition,
    /// Whether it is in its first start, in which a failing check is no fault.
    pub is_starting: bool,
    /// Empty if it serves.
    pub reason: String,
    /// The ID of the check that is the cause.
    pub check: Option<String>,
}

impl Assessment {
    /// An instance that has no allocation yet, and is about to get one.
    pub fn unplaced() -> Self {
        Self { condition: Condition::Pending, is_starting: true, reason: "it is being placed".to_owned(), check: None }
    }
}

impl<'a> Instance<'a> {
    /// An instance without its `spec`. `deployment` is that of an allocation with a deployment ID.
    pub fn new(
        status: AllocClientStatus,
        tasks: &'a BTreeMap<String, TaskState>,
        checks: &'a CheckStates,
        deployment: Option<Option<&AllocDeploymentStatus>>,
    ) -> Self {
        Self { status, tasks, checks, deployment: deployment.map(|status| status.and_then(|status| status.healthy)), spec: None }
    }

    /// Finds the instance's condition.
    pub fn assess(&self) -> Assessment {
        let has_crashed = self.tasks.values().any(|task| task.restarts > 0);
        let check = self.worst_check();
        let (condition, reason) = match (self.status, self.stopped_task(), check) {
            (AllocClientStatus::Pending, ..) => (Condition::Pending, self.awaited_input().unwrap_or_else(|| "it is pending".to_owned())),
            (AllocClientStatus::Running, Some(task), _) => (Condition::TaskDown, format!("task {task:?} is not running")),
            (AllocClientStatus::Running, None, Some((condition, _, check))) => {
                (condition, format!("check {:?} of service {:?} is {}", check.name, check.service, check.status))
            }
            // A task that keeps crashing runs for a moment after each restart.
            (AllocClientStatus::Running, ..) if has_crashed && self.deployment.is_some_and(|healthy| healthy != Some(true)) => {
                (Condition::Unsteady, "it has crashed, and has not been healthy yet".to_owned())
            }
            (AllocClientStatus::Running, ..) if MemberRole::of(self.checks) == Some(MemberRole::Standby) => {
                (Condition::Standby, String::new())
            }
            (AllocClientStatus::Running, ..) => (Condition::Serving, String::new()),
            (status, ..) => (Condition::Ended, format!("it is {status}")),
        };
        // Outside a deployment, nothing records that it has once been healthy.
        let is_unjudged = match self.deployment {
            Some(healthy) => healthy.is_none(),
            None => condition >= Condition::TaskDown || check.is_some_and(|(.., check)| check.output.is_empty()),
        };
        let is_starting = is_unjudged && !has_crashed && !matches!(condition, Condition::Serving | Condition::Standby | Condition::Ended);
        Assessment { condition, is_starting, reason, check: check.filter(|(own, ..)| *own == condition).map(|(_, id, _)| id.clone()) }
    }

    /// What a task waits for, such as a variable that has not been set.
    fn awaited_input(&self) -> Option<String> {
        let mut last_events = self.tasks.values().filter_map(|task| task.events.last());
        let (_, missing) = last_events.find_map(|event| event.display_message.split_once(Phrase::MissingInput.as_str()))?;
        Some(format!("it waits for {missing}"))
    }

    /// A main task that does not run. A Compose service may finish, unless it has a route, whose visitors still need it.
    fn stopped_task(&self) -> Option<&'a str> {
        let (group, _) = self.spec?;
        let is_up = |task: &crate::Task, state: &TaskState| {
            let has_visitors = group.services.iter().chain(&task.services).any(|service| !service.hostnames.is_empty());
            state.state == TaskPhase::Running || (has_finished(task, state) && !has_visitors)
        };
        let mut main = group.tasks.iter().filter(|task| task.lifecycle.is_none());
        main.find(|task| !self.tasks.get(&task.name).is_some_and(|state| is_up(task, state))).map(|task| task.name.as_str())
    }

    fn worst_check(&self) -> Option<(Condition, &'a String, &'a CheckState)> {
        let mut failing = health_checks(self.checks).filter(|(_, check)| check.status != CheckStatus::Passing).peekable();
        failing.peek()?;
        let required = self.spec.map(|(group, values)| required_checks(group, values));
        let judge = |(id, check): (&'a String, &'a CheckState)| {
            let is_tolerated = check.role.is_none()
                && required.as_ref().is_some_and(|all| !all.iter().any(|(own, worst)| own == id && check.status < *worst));
            let condition = match (check.status, is_tolerated) {
                (CheckStatus::Critical, false) => Condition::Failing,
                (CheckStatus::Critical, true) => Condition::Tolerated,
                (_, false) => Condition::Warning,
                (_, true) => return None,
            };
            Some((condition, id, check))
        };
        failing.filter_map(judge).max_by_key(|(condition, ..)| *condition)
    }
}

impl Allocation {
    /// The allocation's condition.
    pub fn assess(&self) -> Assessment {
        let tasks = self.task_states.unpack();
        let deployment = (!self.deployment_id.is_empty()).then_some(self.deployment_status.as_ref());
        let spec = crate::disconnect::group_of(self).map(|group| (group, &self.service_values));
        Instance { spec, ..Instance::new(self.client_status, &tasks, &self.checks, deployment) }.assess()
    }
}

/// The ID and the worst acceptable status of each check without a role that counts towards a group's health.
pub(crate) fn required_checks(group: &TaskGroup, values: &ServiceValues) -> Vec<(String, CheckStatus)> {
    if group.update.as_ref().and_then(|update| update.health_check).is_some_and(|kind| kind != HealthCheck::Checks) {
        return Vec::new();
    }
    let group_owner = format!("group-{}", group.name);
    let long_running = group.tasks.iter().filter(|task| task.lifecycle.as_ref().is_none_or(|lifecycle| lifecycle.sidecar));
    let owners = long_running.map(|task| (task.name.as_str(), task.name.as_str(), &task.services));
    let mut required = Vec::new();
    for (task, owner, services) in owners.chain([("", group_owner.as_str(), &group.services)]) {
        for mut service in services.iter().cloned() {
            let values = values.get(task);
            service.interpolate(|field| values.and_then(|values| values.get(field)).map_or(field, String::as_str).to_owned());
            for (position, check) in
                service.checks.iter().enumerate().filter(|(_, check)| check.on_update != "ignore" && check.role.is_none())
            {
                let worst = if check.on_update == "ignore_warnings" { CheckStatus::Warning } else { CheckStatus::Passing };
                required.push((service.check_id(owner, position), worst));
            }
        }
    }
    required
}

/// Whether a job works that should have `wanted` instances.
pub fn verdict(wanted: u64, instances: &[Assessment]) -> Verdict {
    let (working, missing): (Vec<_>, Vec<_>) = instances.iter().partition(|own| Asker::App.accepts(own.condition));
    let up = working.len() as u64;
    let takes_traffic = working.iter().any(|own| own.condition != Condition::Standby);
    let starting = missing.iter().filter(|own| own.is_starting).count() as u64;
    let health = match () {
        () if wanted == 0 || (up >= wanted && takes_traffic) => return Verdict { health: Health::Up, reason: String::new(), up, wanted },
        () if starting > 0 && up + starting >= wanted => Health::Starting,
        () if takes_traffic => Health::Degraded,
        () => Health::Down,
    };
    let cause = missing.iter().filter(|own| own.is_starting == (health == Health::Starting)).min_by_key(|own| own.condition);
    let reason = match cause {
        Some(own) if up == 0 => format!("no instance is up: {}", own.reason),
        Some(own) => format!("{up} of {wanted} instances are up; for another one, {}", own.reason),
        None if up > 0 && !takes_traffic => "all instances are standbys".to_owned(),
        None => format!("{up} of {wanted} instances are up, and no other is placed"),
    };
    Verdict { health, reason, up, wanted }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{Condition::*, *};
    use serde_json::{from_value, json};

    /// `healthy` is what its deployment has found.
    fn alloc(status: &str, task: &str, restarts: u64, check: &str, on_update: &str, healthy: Option<bool>) -> Allocation {
        let service = json!({ "Name": "web", "PortLabel": "http", "Checks": [{ "OnUpdate": on_update }] });
        from_value(json!({
            "TaskGroup": "g",
            "Job": { "TaskGroups": [{ "Name": "g", "Tasks": [{ "Name": "t" }], "Services": [service] }] },
            "ClientStatus": status,
            "DeploymentID": "d",
            "DeploymentStatus": { "Healthy": healthy },
            "TaskStates": { "t": { "State": task, "Restarts": restarts } },
            "Checks": { "group-g/web/http/0": { "Name": "up", "Service": "web", "Status": check, "Output": "secret" } },
        }))
        .unwrap()
    }

    #[test]
    fn each_allocation_has_one_condition() {
        for (alloc, expected) in [
            (alloc("running", "running", 3, "passing", "", Some(true)), (Serving, false)),
            (alloc("running", "running", 1, "passing", "", None), (Unsteady, false)),
            (alloc("running", "running", 0, "critical", "", None), (Failing, true)),
            (alloc("running", "running", 0, "critical", "", Some(true)), (Failing, false)),
            (alloc("running", "running", 0, "critical", "ignore", Some(true)), (Tolerated, false)),
            (alloc("running", "running", 0, "warning", "", Some(true)), (Warning, false)),
            (alloc("running", "running", 0, "warning", "ignore_warnings", Some(true)), (Serving, false)),
            (alloc("running", "pending", 1, "passing", "", Some(true)), (TaskDown, false)),
            (alloc("pending", "pending", 0, "critical", "", None), (Pending, true)),
            (alloc("pending", "pending", 2, "critical", "", None), (Pending, false)),
            (alloc("unknown", "running", 0, "passing", "", Some(true)), (Ended, false)),
        ] {
            let found = alloc.assess();
            assert_eq!((found.condition, found.is_starting), expected, "{found:?}");
            assert!(!found.reason.contains("secret"));
        }
    }

    #[test]
    fn a_job_has_one_verdict() {
        for (wanted, instances, expected) in [
            (0, vec![], Health::Up),
            (2, vec![(Serving, false), (Standby, false)], Health::Up),
            (1, vec![(Serving, false), (Failing, true)], Health::Up),
            (2, vec![(Serving, false), (Failing, true)], Health::Starting),
            (1, vec![(Pending, true)], Health::Starting),
            (2, vec![(Serving, false), (Failing, false)], Health::Degraded),
            (2, vec![(Serving, false)], Health::Degraded),
            (2, vec![(Standby, false), (Standby, false)], Health::Down),
            (2, vec![(Unsteady, false), (Pending, true)], Health::Down),
            (1, vec![], Health::Down),
        ] {
            let assess = |(condition, is_starting): &(_, _)| Assessment {
                condition: *condition,
                is_starting: *is_starting,
                ..Assessment::unplaced()
            };
            let found = verdict(wanted, &instances.iter().map(assess).collect::<Vec<_>>());
            assert_eq!((found.health, found.reason.is_empty()), (expected, expected == Health::Up), "{wanted} {instances:?}");
        }
    }
}
