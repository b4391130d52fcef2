//! Allocations that the scheduler cannot place, or that wait for a dependency.

use super::availability::blame_node;
use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_model::{EvalStatus, Evaluation, Job, Nanos, phrase::Phrase, problem::Severity};
use floe_state::State;

/// How long a wait is normal when it ends by itself: for a dependency, a stopping allocation, a new machine or a batch job's turn.
const WAIT_GRACE: Nanos = Nanos::from_mins(15);

/// Checks the evaluations of `job`, and reports on `owner`, which is the job or its parent.
pub(super) fn check(state: &State, owner: &Job, job: &Job) -> Option<Finding> {
    let (key, object) = (job.key(), Object::job(owner));
    let evals = || state.evals_of_job(&key).map(|eval| &**eval);
    // A system job has no blocked evaluation. Its failures are in the latest one, until that is garbage-collected.
    let eval = match evals().find(|eval| eval.status == EvalStatus::Blocked) {
        Some(blocked) => blocked,
        None if !job.job_type.is_system() => return None,
        None => match evals().filter(|eval| eval.status == EvalStatus::Complete).max_by_key(|eval| eval.modify_index) {
            Some(latest) => latest,
            None => return object.open_problem(state, Kind::PlacementBlocked).map(Finding::repeat),
        },
    };
    let finding = |symptom: &str| Finding::new(object, Kind::PlacementBlocked, Severity::Warning, &format!("Job {:?} {symptom}", owner.id));
    let Some(unplaced) = unplaced(state, job, eval, finding("cannot be placed"), owner) else {
        let waiting: Vec<_> = state.dependencies(job).into_iter().filter(|dependency| dependency.blocking).collect();
        let causes = waiting.iter().map(|found| {
            let target = if found.depends_on.job.is_empty() { job.id.as_str() } else { &found.depends_on.job };
            format!("Group {:?} waits for job {target:?}: {}", found.task_group, found.description)
        });
        let waits = finding("waits for a dependency").causes(causes).grace(WAIT_GRACE);
        return (!waiting.is_empty()).then(|| waits.next("Start or repair the dependency.", job_command("job status", owner)));
    };
    let ends_by_itself = (job.job_type.is_batch() && eval.failed_tg_allocs.values().any(|metric| metric.nodes_exhausted > 0))
        || state.pool_scaling(&job.node_pool).is_some()
        || state.allocs_of_job(&key).any(|alloc| alloc.is_server_terminal() && alloc.holds_resources());
    let unplaced = super::pinned::check(state, owner, job, eval).unwrap_or_else(|| blame_node(state, job, unplaced));
    Some(unplaced.grace(if ends_by_itself { WAIT_GRACE } else { Nanos::ZERO }))
}

fn unplaced(state: &State, job: &Job, eval: &Evaluation, mut finding: Finding, owner: &Job) -> Option<Finding> {
    let (mut is_exhausted, mut has_writer, mut has_canary) = (false, false, false);
    for (group, metric) in &eval.failed_tg_allocs {
        // A system job skips the nodes that its constraints exclude. That is a problem only if it runs nowhere.
        let runs_somewhere = || state.allocs_of_job(&job.key()).any(|alloc| alloc.task_group == *group && !alloc.is_terminal());
        if job.job_type.is_system() && metric.nodes_exhausted == 0 && runs_somewhere() {
            continue;
        }
        is_exhausted |= metric.nodes_exhausted > 0;
        let reasons = floe_scheduler::explain(metric, group);
        if reasons.iter().any(|line| Phrase::OtherWriter.is_in(line)) {
            has_writer = true;
            has_canary |= job.group(group).is_some_and(|spec| spec.canaries() > 0) && runs_somewhere();
        }
        finding = finding.cause(format!("No node fits group {group:?}.")).causes(reasons.iter().map(|line| line.trim_start_matches("* ")));
    }
    let next = if has_canary {
        "Remove canary from the update block: a canary cannot share a single-writer volume with the old allocation."
    } else if has_writer && !is_exhausted {
        "Stop the single-writer volume's other writer, or give each writer its own volume."
    } else if is_exhausted {
        "Request less, stop other jobs, or add a node."
    } else {
        "Bring back or add a node that meets the job's requirements, or relax them."
    };
    (!finding.problem.cause.is_empty()).then(|| finding.next(next, job_command("job status", owner)))
}
