//! Whether an app's jobs work.

use floe_model::{
    AllocClientStatus, Allocation, Job, JobStatus,
    change::spec_changed,
    release::{Release, ReleaseStatus},
};
use floe_state::State;

/// The kinds of problem that a job's own version can cause.
pub const BREAKING_PROBLEMS: [&str; 3] = ["crash-loop", "out-of-memory", "requests-failing"];

/// How many instances of a job serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Instances {
    /// Those that run and pass their checks.
    pub up: u64,
    /// Those that should. A batch job or a stopped one needs none, and a system job at least one.
    pub wanted: u64,
}

/// Counts the job's instances.
pub fn instances(state: &State, job: &Job) -> Instances {
    // A Compose service may exit for good.
    let has_exited = job.status == JobStatus::Dead && state.current_allocs(job).any(|a| a.client_status == AllocClientStatus::Complete);
    if job.stop || job.job_type.is_batch() || has_exited {
        return Instances::default();
    }
    // A task that keeps crashing runs for a moment after each restart.
    let is_steady = |alloc: &Allocation| {
        alloc.is_healthy() || alloc.deployment_id.is_empty() || alloc.task_states.unpack().values().all(|task| task.restarts == 0)
    };
    let up = state.allocs_of_job(&job.key()).filter(|alloc| alloc.up_since().is_some() && is_steady(alloc)).count() as u64;
    let counted: u64 = job.task_groups.iter().map(|group| u64::from(group.count())).sum();
    Instances { up, wanted: if job.job_type.is_system() { up.max(counted.min(1)) } else { counted } }
}

/// Whether a successful release, which is the latest, has stopped working in a job that it changed.
pub(crate) fn has_broken(state: &State, release: &Release) -> bool {
    let is_earlier = |other: &Release| other.status == ReleaseStatus::Successful && !other.has_same_jobs(release);
    let Some(earlier) = state.releases_of(&release.namespace, &release.app).find(|other| is_earlier(other)) else { return false };
    let is_changed = |job: &&Job| !earlier.specs().any(|old| old.id == job.id && !spec_changed(old, job));
    let is_failing = |job: &Job| {
        let mut own =
            state.problems().filter(|problem| problem.is_open() && problem.namespace == job.namespace && problem.job_id == job.id);
        own.any(|problem| BREAKING_PROBLEMS.contains(&problem.kind.as_str()))
            && state.job(&job.key()).is_some_and(|stored| !spec_changed(stored, job))
    };
    release.status == ReleaseStatus::Successful && release.specs().filter(is_changed).any(is_failing)
}
