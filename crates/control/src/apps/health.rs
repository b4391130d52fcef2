//! Whether an app's jobs work.

use floe_model::{
    AllocClientStatus, Allocation, Job, JobStatus, TaskGroup,
    change::spec_changed,
    health::{self, Assessment, Condition, Health, Verdict},
    release::{Release, ReleaseStatus},
};
use floe_state::State;

/// The kinds of problem that a job's own version can cause.
pub const BREAKING_PROBLEMS: [&str; 3] = ["crash-loop", "out-of-memory", "requests-failing"];

/// Whether a job works. A batch job or a stopped one wants no instance, and a system job at least one.
pub fn verdict(state: &State, job: &Job) -> Verdict {
    // A Compose service may exit for good.
    let has_exited = job.status == JobStatus::Dead && state.current_allocs(job).any(|a| a.client_status == AllocClientStatus::Complete);
    if job.stop || job.job_type.is_batch() || has_exited {
        return Verdict::default();
    }
    let key = job.key();
    let is_current = |alloc: &Allocation| {
        alloc.client_status == AllocClientStatus::Running || (!alloc.is_server_terminal() && alloc.next_allocation.is_empty())
    };
    let mut instances: Vec<_> = state.allocs_of_job(&key).filter(|alloc| is_current(alloc)).map(|alloc| alloc.assess()).collect();
    let counted: u64 = job.task_groups.iter().map(|group| u64::from(group.count())).sum();
    let live = instances.iter().filter(|own| own.condition != Condition::Ended).count() as u64;
    let wanted = if job.job_type.is_system() { live.max(counted.min(1)) } else { counted };
    // An instance waits for the scheduler, or for the jobs that it depends on. One that lacks room is not starting.
    let evals: Vec<_> = state.open_evals_of_job(&key).collect();
    let is_rolling = state.latest_deployment(&key).is_some_and(|deployment| deployment.is_active());
    if (is_rolling || instances.is_empty() && !evals.is_empty()) && evals.iter().all(|eval| eval.failed_tg_allocs.is_empty()) {
        instances.extend((instances.len() as u64..wanted).map(|_| Assessment::unplaced()));
    }
    let mut verdict = health::verdict(wanted, &instances);
    let is_blocked = |group: &TaskGroup| group.is_replicated_database() && crate::databases::cannot_commit(state, &key, &group.name);
    if matches!(verdict.health, Health::Up | Health::Degraded) && job.task_groups.iter().any(is_blocked) {
        (verdict.health, verdict.reason) = (Health::Down, "no commit returns, because no standby gets the primary's log".to_owned());
    }
    verdict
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
