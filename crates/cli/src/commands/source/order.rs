//! Orders the jobs of one file by `depends_on`.

use floe_model::Job;

/// Whether a group of `job` waits for `other`.
pub(crate) fn depends_on(job: &Job, other: &Job) -> bool {
    let may_share_namespace = job.namespace == other.namespace || job.namespace.is_empty() || other.namespace.is_empty();
    let mut dependencies = job.task_groups.iter().flat_map(|group| &group.depends_on);
    job.id != other.id && may_share_namespace && dependencies.any(|dependency| dependency.job == other.id.as_str())
}

/// Puts each job after those that it depends on. Submitted earlier, it would see their old versions as healthy and not wait.
pub(super) fn dependencies_first(mut jobs: Vec<Job>) -> Vec<Job> {
    let mut ordered = Vec::with_capacity(jobs.len());
    while !jobs.is_empty() {
        // In a cycle no job is ready. The servers decide whether its groups can start.
        let ready = jobs.iter().position(|job| !jobs.iter().any(|other| depends_on(job, other)));
        ordered.push(jobs.remove(ready.unwrap_or(0)));
    }
    ordered
}
