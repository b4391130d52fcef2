//! The start and stop order of a group's tasks. It reads task states and changes nothing.

use crate::{checks::Checks, task::TaskMachine};
use floe_model::{
    Nanos, Task, TaskGroup, Timestamp,
    service::{Service, ServiceCheck},
    task::{AfterState, LifecycleHook, TaskAfter},
};
use std::collections::BTreeMap;

/// The tasks of an allocation, by name.
pub(super) type Tasks = BTreeMap<String, TaskMachine>;

/// A task's lifecycle role in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Must succeed before any main task starts.
    Prestart,
    /// Runs before any main task starts, and as long as they do.
    PrestartSidecar,
    Main,
    /// Starts once all main tasks run, and exits by itself.
    Poststart,
    /// Starts once all main tasks run, and runs as long as they do.
    PoststartSidecar,
    /// Starts when all other tasks are dead.
    Poststop,
}

impl Role {
    fn of(task: &Task) -> Role {
        match (task.hook(), task.is_sidecar()) {
            (None, _) => Role::Main,
            (Some(LifecycleHook::Prestart), false) => Role::Prestart,
            (Some(LifecycleHook::Prestart), true) => Role::PrestartSidecar,
            (Some(LifecycleHook::Poststart), false) => Role::Poststart,
            (Some(LifecycleHook::Poststart), true) => Role::PoststartSidecar,
            (Some(LifecycleHook::Poststop), _) => Role::Poststop,
        }
    }
    fn is_sidecar(self) -> bool {
        matches!(self, Role::PrestartSidecar | Role::PoststartSidecar)
    }
}

/// A task's ordering rules.
#[derive(Clone, Debug)]
struct Rules {
    role: Role,
    leader: bool,
    may_exit: bool,
    after: Vec<TaskAfter>,
    backs_group_services: bool,
}

/// Whether a group service names the task, or has a check that is critical while the task is down.
fn needs(service: &Service, task: &Task) -> bool {
    let is_checked = |check: &ServiceCheck| match [&check.task_name, &service.task_name].into_iter().find(|name| !name.is_empty()) {
        Some(name) => *name == task.name,
        None => Role::of(task) == Role::Main,
    };
    service.task_name == task.name || service.checks.iter().any(is_checked)
}

/// Whether a task may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartCondition {
    Met,
    /// Unmet now, but met at this time if nothing changes.
    MetAt(Timestamp),
    Unmet,
}

impl StartCondition {
    fn when(is_met: bool) -> StartCondition {
        if is_met { StartCondition::Met } else { StartCondition::Unmet }
    }
    /// Open when both are.
    fn and(self, other: StartCondition) -> StartCondition {
        match (self, other) {
            (StartCondition::Met, condition) | (condition, StartCondition::Met) => condition,
            (StartCondition::MetAt(a), StartCondition::MetAt(b)) => StartCondition::MetAt(a.max(b)),
            _ => StartCondition::Unmet,
        }
    }
}

/// The ordering rules of a group's tasks.
#[derive(Clone, Debug)]
pub(super) struct Order {
    rules: BTreeMap<String, Rules>,
    /// How long a task must run without interruption to count as healthy.
    min_healthy: Nanos,
}

impl Order {
    pub(super) fn of(group: Option<&TaskGroup>) -> Order {
        let tasks = group.into_iter().flat_map(|g| &g.tasks);
        let backs = |t: &Task| group.is_some_and(|g| !g.services.is_empty() && g.services.iter().all(|service| needs(service, t)));
        let task_rules = |t: &Task| Rules {
            role: Role::of(t),
            leader: t.leader,
            may_exit: floe_model::container::compose::may_exit(t),
            after: t.after.clone(),
            backs_group_services: backs(t),
        };
        let update = group.and_then(|g| g.update.as_ref()).and_then(|u| u.min_healthy_time);
        // Fall back to the default for a job without an `update` block, such as a batch job.
        let min_healthy = update.or(floe_model::canonical::default_update().min_healthy_time).unwrap_or_default();
        Order { rules: tasks.map(|t| (t.name.clone(), task_rules(t))).collect(), min_healthy }
    }

    pub(super) fn role(&self, name: &str) -> Role {
        self.rules.get(name).map_or(Role::Main, |rules| rules.role)
    }
    pub(super) fn is_poststop(&self, name: &str) -> bool {
        self.role(name) == Role::Poststop
    }
    /// Whether the group has services, and none of them works without this task.
    pub(super) fn backs_group_services(&self, name: &str) -> bool {
        self.rules.get(name).is_some_and(|rules| rules.backs_group_services)
    }
    /// Whether the group shuts down when this task exits.
    pub(super) fn is_leader(&self, name: &str) -> bool {
        self.rules.get(name).is_some_and(|rules| rules.leader)
    }

    /// Whether a waiting task may start. A poststop task never may: the shutdown starts it.
    pub(super) fn start_condition(&self, name: &str, tasks: &Tasks, checks: &Checks, now: Timestamp) -> StartCondition {
        let Some(task_rules) = self.rules.get(name) else { return StartCondition::Unmet };
        let all = |roles: &[Role], predicate: fn(&TaskMachine) -> bool| {
            tasks.iter().filter(|(n, _)| roles.contains(&self.role(n))).all(|(_, t)| predicate(t))
        };
        let hook = match task_rules.role {
            Role::Prestart | Role::PrestartSidecar => true,
            Role::Main => all(&[Role::Prestart], TaskMachine::has_succeeded) && all(&[Role::PrestartSidecar], TaskMachine::is_running),
            Role::Poststart | Role::PoststartSidecar => all(&[Role::Main], |t| t.is_running() || t.has_succeeded()),
            Role::Poststop => false,
        };
        task_rules.after.iter().fold(StartCondition::when(hook), |condition, a| condition.and(self.after_condition(a, tasks, checks, now)))
    }

    fn after_condition(&self, after: &TaskAfter, tasks: &Tasks, checks: &Checks, now: Timestamp) -> StartCondition {
        let Some(task) = tasks.get(&after.task) else { return StartCondition::Unmet };
        match after.state {
            AfterState::Started => StartCondition::when(task.is_running() || task.has_succeeded()),
            AfterState::Exited => StartCondition::when(task.has_succeeded()),
            // A task that succeeded counts as healthy, even if it exited before `min_healthy_time` elapsed.
            AfterState::Healthy if task.has_succeeded() => StartCondition::Met,
            AfterState::Healthy if !task.is_running() => StartCondition::Unmet,
            AfterState::Healthy => {
                match checks.passing_since_for(&after.task, task.state().started_at).map(|since| since.plus(self.min_healthy)) {
                    None => StartCondition::Unmet,
                    Some(at) if at <= now => StartCondition::Met,
                    Some(at) => StartCondition::MetAt(at),
                }
            }
        }
    }

    /// Describes what a task waits for before it starts; `None` if it starts at once.
    pub(super) fn waits_for(&self, name: &str) -> Option<String> {
        let task_rules = self.rules.get(name)?;
        let has = |roles: &[Role]| self.rules.values().any(|rules| roles.contains(&rules.role));
        let hook = match task_rules.role {
            Role::Main if has(&[Role::Prestart, Role::PrestartSidecar]) => Some("the prestart tasks".to_owned()),
            Role::Poststart | Role::PoststartSidecar => Some("the main tasks".to_owned()),
            Role::Poststop => Some("the end of all other tasks".to_owned()),
            _ => None,
        };
        let named = task_rules.after.iter().map(|a| format!("task {:?} to be {}", a.task, a.state));
        let parts: Vec<String> = hook.into_iter().chain(named).collect();
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    /// The live tasks of the current shutdown stage: first the leader, then the other non-sidecar tasks, then the sidecars. Empty when only
    /// poststop tasks are left.
    pub(super) fn next_to_stop(&self, tasks: &Tasks) -> Vec<String> {
        let live = || tasks.iter().filter(|(n, t)| !t.is_dead() && !self.is_poststop(n)).map(|(n, _)| n);
        let first = live().map(|n| self.stage(n)).min();
        live().filter(|n| Some(self.stage(n)) == first).cloned().collect()
    }

    /// The stage of a shutdown or pause in which a task stops.
    pub(super) fn stage(&self, name: &str) -> u8 {
        if self.is_leader(name) { 0 } else { 1 + u8::from(self.role(name).is_sidecar()) }
    }

    /// Whether all tasks except sidecars and poststop tasks are dead.
    pub(super) fn is_work_done(&self, tasks: &Tasks) -> bool {
        let mut work = tasks.iter().filter(|(n, _)| !self.role(n).is_sidecar() && !self.is_poststop(n));
        work.all(|(_, t)| t.is_dead())
    }

    /// The main tasks.
    pub(super) fn main_tasks<'a>(&'a self, tasks: &'a Tasks) -> impl Iterator<Item = (&'a String, &'a TaskMachine)> {
        tasks.iter().filter(|(n, _)| self.role(n) == Role::Main)
    }

    /// Whether every main task is running.
    pub(super) fn all_main_running(&self, tasks: &Tasks) -> bool {
        let mut main = self.main_tasks(tasks).peekable();
        main.peek().is_some() && main.all(|(_, t)| t.is_running())
    }

    /// Whether a main task may have a process, and so may be serving clients.
    pub(super) fn any_main_running(&self, tasks: &Tasks) -> bool {
        self.main_tasks(tasks).any(|(_, t)| t.may_have_process())
    }

    /// Whether every task is in the state that its role requires of a healthy group.
    pub(super) fn is_healthy(&self, tasks: &Tasks) -> bool {
        !tasks.is_empty()
            && tasks.iter().all(|(name, t)| match self.role(name) {
                Role::Prestart => t.has_succeeded(),
                Role::Main if t.has_succeeded() => self.rules.get(name).is_some_and(|rules| rules.may_exit),
                Role::Main | Role::PrestartSidecar | Role::PoststartSidecar => t.is_running(),
                Role::Poststart => t.is_running() || t.has_succeeded(),
                Role::Poststop => true,
            })
    }
}
