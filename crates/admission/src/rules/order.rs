//! Validates the start order of a group's tasks: lifecycle hooks, the leader, and `after`. Every dependency must be satisfiable.

use floe_model::{
    JobType, Task, TaskGroup,
    report::{Report, labelled, quoted},
    task::{AfterState, LifecycleHook, TaskAfter},
    wire::nearest,
};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn order(report: &mut Report, job_type: JobType, group: &TaskGroup) {
    for (i, task) in group.tasks.iter().enumerate() {
        report.within(labelled("task", &task.name, i), |r| {
            hook(r, task);
            if r.check_len("after", task.after.len()) {
                task.after.iter().for_each(|a| after(r, job_type, group, task, a));
            }
        });
    }
    if let Some(cycle) = find_cycle(group) {
        report.error(format_args!("tasks wait for each other: {}; remove one of the after blocks", cycle.join(", ")));
    }
}

fn hook(report: &mut Report, task: &Task) {
    let Some(hook) = task.hook() else { return };
    if task.leader {
        report.error(format_args!("leader is for main tasks (this one has the hook {hook}); remove leader, or lifecycle"));
    }
    if hook == LifecycleHook::Poststop && task.is_sidecar() {
        report.error("a poststop task runs after all other tasks and cannot be a sidecar; remove sidecar");
    }
}

fn after(report: &mut Report, job_type: JobType, group: &TaskGroup, task: &Task, after: &TaskAfter) {
    let name = quoted(&after.task);
    if task.hook() == Some(LifecycleHook::Poststop) {
        report.error(format_args!("after {name} is redundant: poststop tasks run when all others have ended; remove it"));
        return;
    }
    let Some(other) = group.task(&after.task) else {
        let names: Vec<&str> = group.tasks.iter().map(|t| t.name.as_str()).filter(|n| *n != task.name).collect();
        let suggestion = nearest(&after.task, &names).map(|n| format!("did you mean {n:?}? ")).unwrap_or_default();
        report.error(format_args!("after {name}: the group has no such task; {suggestion}name another task of the same group"));
        return;
    };
    if other.name == task.name {
        report.error(format_args!("after {name}: a task cannot wait for itself; remove it"));
    } else if other.hook() == Some(LifecycleHook::Poststop) {
        report.error(format_args!("after {name}: poststop tasks run when all others have ended, so this would never start; remove it"));
    } else if after.state == AfterState::Exited && !other.runs_to_completion(job_type) {
        let reason = if other.is_sidecar() { "a sidecar".to_owned() } else { format!("a main task of a {job_type} job") };
        report.error(format_args!("after {name}: {reason} is restarted whenever it exits; wait for \"started\" or \"healthy\""));
    } else if after.state == AfterState::Exited && other.leader {
        report.error(format_args!(
            "after {name}: the group ends with its leader, so this would never start; use a poststop task, or remove leader"
        ));
    }
}

/// Describes each edge of a dependency cycle among the tasks; `None` if there is no cycle. Dependencies come from `after` and from
/// lifecycle hooks.
fn find_cycle(group: &TaskGroup) -> Option<Vec<String>> {
    let dependencies: BTreeMap<&str, Vec<(&str, &str)>> = group.tasks.iter().map(|t| (t.name.as_str(), dependencies(t, group))).collect();
    // Repeatedly remove the tasks that depend on no remaining task. Every cycle is among the tasks that are left.
    let mut remaining: BTreeSet<&str> = dependencies.keys().copied().collect();
    loop {
        let unblocked: Vec<&str> = remaining
            .iter()
            .filter(|n| !dependencies.get(*n).is_some_and(|w| w.iter().any(|(o, _)| remaining.contains(o))))
            .copied()
            .collect();
        if unblocked.is_empty() {
            break;
        }
        for name in unblocked {
            remaining.remove(name);
        }
    }
    // Each remaining task depends on another one, so following the first such dependency leads into a cycle.
    let mut path: Vec<(&str, &str)> = Vec::new();
    let mut name = *remaining.first()?;
    loop {
        if let Some(start) = path.iter().position(|(n, _)| *n == name) {
            let cycle_nodes = path.get(start..).unwrap_or_default().iter();
            let next = cycle_nodes.clone().skip(1).map(|(n, _)| *n).chain([name]);
            return Some(
                cycle_nodes.zip(next).map(|((n, reason), next)| format!("{} waits for {} ({reason})", quoted(n), quoted(next))).collect(),
            );
        }
        let (next, reason) = *dependencies.get(name)?.iter().find(|(other, _)| remaining.contains(other))?;
        path.push((name, reason));
        name = next;
    }
}

/// The tasks of the group that `task` waits for, each with the reason; `after` entries first.
fn dependencies<'a>(task: &'a Task, group: &'a TaskGroup) -> Vec<(&'a str, &'static str)> {
    let explicit = task.after.iter().filter(|a| a.task != task.name && group.task(&a.task).is_some()).map(|a| (a.task.as_str(), "after"));
    let implied = group.tasks.iter().filter_map(|other| match (task.hook(), other.hook()) {
        (None, Some(LifecycleHook::Prestart)) => Some((other.name.as_str(), "prestart tasks come first")),
        (Some(LifecycleHook::Poststart), None) => Some((other.name.as_str(), "poststart tasks come after the main tasks")),
        _ => None,
    });
    explicit.chain(implied).collect()
}
