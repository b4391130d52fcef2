//! Tasks that run with a missing key, outdated templates, or credentials that cannot be renewed.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_model::{AllocClientStatus, Allocation, Job, alloc::TaskPhase, condition::Condition, problem::Severity};
use floe_state::State;
use std::collections::BTreeSet;

/// An open condition of one task.
pub(super) struct Open<'a> {
    condition: Condition,
    alloc: &'a Allocation,
    cause: String,
}

fn open(alloc: &Allocation, counts: impl Fn(Condition, TaskPhase) -> bool) -> Vec<Open<'_>> {
    let mut found = Vec::new();
    // Avoid unpacking the states of tasks that cannot have a condition.
    let mut tasks = floe_model::disconnect::group_of(alloc).into_iter().flat_map(|group| &group.tasks);
    if tasks.all(|task| task.templates.is_empty() && !task.needs_credentials()) {
        return found;
    }
    for (name, task) in alloc.task_states.unpack().iter() {
        for condition in Condition::ALL.into_iter().filter(|condition| counts(*condition, task.state)) {
            found.extend(task.condition(condition).map(|message| Open { condition, alloc, cause: format!("Task {name:?}: {message}") }));
        }
    }
    found
}

/// The conditions of the job's tasks that have not ended. Those of a disconnected node are unknown.
pub(super) fn of_live_tasks<'a>(state: &'a State, job: &Job) -> Vec<Open<'a>> {
    let is_live = |alloc: &Allocation| matches!(alloc.client_status, AllocClientStatus::Pending | AllocClientStatus::Running);
    let allocs = state.allocs_of_job(&job.key()).filter(|alloc| is_live(alloc));
    allocs.flat_map(|alloc| open(alloc, |_, phase| phase != TaskPhase::Dead)).collect()
}

/// The keys that a finished run lacked. A short run would otherwise end before it is noticed.
pub(super) fn of_finished_run<'a>(state: &'a State, run: &Job) -> Vec<Open<'a>> {
    state.allocs_of_job(&run.key()).flat_map(|alloc| open(alloc, |condition, _| condition == Condition::MissingKey)).collect()
}

pub(super) fn check(job: &Job, mut open: Vec<Open<'_>>) -> Vec<Finding> {
    open.sort_by_key(|one| Condition::ALL.iter().position(|condition| *condition == one.condition));
    let (keys, stale): (Vec<_>, Vec<_>) = open.into_iter().partition(|one| one.condition == Condition::MissingKey);
    [keys, stale].iter().filter_map(|open| finding(job, open)).collect()
}

/// One finding for related conditions, of which the first is the most serious.
fn finding(job: &Job, open: &[Open<'_>]) -> Option<Finding> {
    const RESTORE: &str = "Fix the cause; the node keeps retrying.";
    let first = open.first()?;
    let (kind, severity, symptom, next) = match first.condition {
        Condition::MissingKey => {
            (Kind::TemplateKeyMissing, Severity::Warning, "lacks a key in a template", "Add the key, or give it a default in the template.")
        }
        Condition::StaleTemplate => (Kind::TemplateStale, Severity::Warning, "cannot update its templates", RESTORE),
        Condition::RenewalFailed => (Kind::RenewalFailed, Severity::Warning, "cannot renew its credentials", RESTORE),
        Condition::Expired => (Kind::RenewalFailed, Severity::Critical, "runs with expired credentials", RESTORE),
    };
    let finding = Finding::new(Object::job(job), kind, severity, &format!("Job {:?} {symptom}", job.id));
    Some(finding.causes(open.iter().map(|one| &one.cause)).next(next, format!("floe alloc status {}", first.alloc.id.short())))
}

/// The problem of a job whose secrets would prevent its next start. The server supplies `causes`, because they need decrypted variables.
pub fn secret_unusable(job: &Job, causes: &BTreeSet<String>) -> Option<Finding> {
    const NEXT: &str = "Fix the variable or the job. Then restart any task that started without the value.";
    (!causes.is_empty()).then(|| {
        let summary = format!("Job {:?} lacks a secret for its next start", job.id);
        let finding = Finding::new(Object::job(job), Kind::SecretUnusable, Severity::Warning, &summary);
        finding.causes(causes).next(NEXT, job_command("job status", job))
    })
}
