//! Adds the likely cause to a job's symptom: a dependency that is down, or a variable that has just changed.

use super::availability;
use crate::{
    Finding,
    text::{command_in, job_command, time},
};
use floe_model::{Job, Nanos, Timestamp, VariableKey, service::routes::services};
use floe_state::State;

/// An older change is no suspect.
const RECENT: Nanos = Nanos::from_hours(1);
/// How many dependencies of a job are examined.
const MAX_DEPENDENCIES: usize = 32;

pub(super) fn add(state: &State, job: &Job, mut finding: Finding, now: Timestamp) -> Finding {
    let began = state.problem(&finding.problem.id).map_or(now, |problem| problem.start_time);
    if let Some((subject, path, at)) = changed_variable(state, job, began) {
        let next = "Set the earlier value again with floe var set, or make the other side accept the new one. A rollback keeps variables.";
        finding = finding.cause(format!("{subject} changed at {}.", time(at))).next(next, command_in("var get", &job.namespace, &path));
    }
    if let Some(down) = dependencies(state, job).into_iter().find(|other| availability::is_down(state, other)) {
        finding = finding
            .cause(format!("Its dependency, job {:?}, was found without a healthy instance.", down.id))
            .next(&format!("Check job {:?} first.", down.id), job_command("job status", down));
    }
    finding
}

/// Names the dependencies that would pass their checks while they hang.
pub(super) fn unchecked(state: &State, job: &Job) -> Option<String> {
    let is_unchecked = |other: &&Job| services(other).flat_map(|service| &service.checks).all(|check| check.check_type == "tcp");
    let names: Vec<_> = dependencies(state, job).into_iter().filter(is_unchecked).map(|other| other.id.as_str()).collect();
    (!names.is_empty()).then(|| format!("See whether a dependency hangs. These have at most a TCP check: {}.", names.join(", ")))
}

/// The services that the job reaches through `depends_on`, and for a site also the private services of its app.
fn dependencies<'a>(state: &'a State, job: &'a Job) -> Vec<&'a Job> {
    let is_site = |job: &Job| services(job).any(|service| !service.hostnames.is_empty());
    let mut pending = Vec::new();
    if let Some(app) = job.app()
        && is_site(job)
    {
        let members = state.jobs_of_app(&job.namespace, app).map(|other| &**other);
        pending.extend(members.filter(|other| !other.stop && !is_site(other) && services(other).next().is_some()));
    }
    pending.push(job);
    let mut found: Vec<&Job> = Vec::new();
    while let Some(next) = pending.pop()
        && found.len() < MAX_DEPENDENCIES
    {
        if found.iter().all(|other| other.id != next.id) {
            found.push(next);
            let stated = next.task_groups.iter().flat_map(|group| &group.depends_on);
            pending.extend(stated.filter_map(|dependency| state.dependency_target(next, dependency)));
        }
    }
    found.retain(|other| other.id != job.id && !other.job_type.is_batch());
    found
}

/// What changed since the job's deploy and shortly before `began`, with the variable's path and the time.
fn changed_variable(state: &State, job: &Job, began: Timestamp) -> Option<(String, String, Timestamp)> {
    let is_recent = |at: Timestamp| at <= began && began < at.plus(RECENT);
    if let Some(change) = job.secret_change.as_ref().filter(|change| is_recent(change.time)) {
        return Some((format!("{} in variable {}", change.keys.join(", "), change.path), change.path.clone(), change.time));
    }
    // A template follows its variable without a new version.
    let templates = || job.task_groups.iter().flat_map(|group| &group.tasks).flat_map(|task| &task.templates);
    templates().next()?;
    let all = state.variables_with_prefix(VariableKey { namespace: job.namespace.clone(), path: String::new() });
    let variable = all
        .filter(|variable| variable.modify_time > job.submit_time.max(variable.create_time) && is_recent(Timestamp(variable.modify_time)))
        .find(|variable| templates().any(|template| template.embedded_tmpl.contains(&format!("{:?}", variable.key.path))))?;
    Some((format!("Variable {}", variable.key.path), variable.key.path.clone(), Timestamp(variable.modify_time)))
}
