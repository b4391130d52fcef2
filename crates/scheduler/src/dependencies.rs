//! Keeps groups with an unmet `depends_on` queued in a blocked evaluation, which the leader later unblocks.

use crate::{Request, draft::Draft};
use floe_model::{EvalStatus, Job};

/// Queues the groups of `job` whose dependencies are unmet.
pub(crate) fn queue(request: &Request<'_>, job: &Job, draft: &mut Draft) {
    let waiting: Vec<_> = job.task_groups.iter().filter_map(|g| Some((g, request.view.blocking_dependency(job, g)?))).collect();
    // Queue nothing for an idle batch job whose groups wait only for its own groups. Such a dependency has failed permanently, and the job
    // must end so that it does not block its next periodic launch.
    if waiting.is_empty() || (job.job_type.is_batch() && waiting.iter().all(|(_, d)| d.job.is_empty()) && is_idle(request, job, draft)) {
        return;
    }
    for (group, dependency) in waiting {
        *draft.queued.entry(group.name.clone()).or_default() += u64::from(group.count());
        draft.explanation.add_reason(&group.name, &format!("wait for {dependency}"), u64::from(group.count()));
    }
    draft.waits_for_dependencies = true;
}

fn is_idle(request: &Request<'_>, job: &Job, draft: &Draft) -> bool {
    let Request { view, eval, .. } = *request;
    draft.placements.is_empty()
        && draft.failed.is_empty()
        && draft.follow_ups.is_empty()
        && view.allocs_of_job(&job.key()).all(|alloc| alloc.is_terminal())
        && view.evals_of_job(&job.key()).all(|other| other.id == eval.id || other.status != EvalStatus::Pending)
}
