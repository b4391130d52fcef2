//! The defaults of a migration: it runs once, and has a time limit, unless its file says otherwise.

use floe_model::{
    Job, JobType, TaskGroup,
    canonical::{default_reschedule, default_restart},
    release::MIGRATION_TIME_LIMIT,
};

/// Gives a job that is not canonical yet the defaults of a migration. A group that was first registered as an ordinary batch job keeps
/// the default retries of one, and gets no time limit.
pub fn apply_defaults(job: &mut Job, stored: Option<&Job>) {
    let had_defaults = |old: &TaskGroup| stored.is_some_and(Job::is_migration) && old.max_run_duration == Some(MIGRATION_TIME_LIMIT);
    fill(job, |name| {
        let old = stored.and_then(|job| job.group(name)).filter(|old| !had_defaults(old));
        Defaults {
            no_restart: old.is_none_or(|old| old.restart_policy != Some(default_restart(JobType::Batch))),
            no_reschedule: old.is_none_or(|old| old.reschedule_policy != default_reschedule(JobType::Batch)),
            time_limit: old.is_none_or(|old| old.max_run_duration.is_some()),
        }
    });
}

/// Keeps the defaults that a release gave the stored job, so that `job plan` and `job run` find the same file unchanged.
pub(crate) fn keep_defaults(job: &mut Job, stored: Option<&Job>) -> Vec<String> {
    if let Some(stored) = stored.filter(|stored| stored.is_migration() && job.runs_once()) {
        let of = |old: &TaskGroup| Defaults {
            no_restart: old.restart_policy.as_ref().is_some_and(|policy| policy.attempts == Some(0)),
            no_reschedule: old.reschedule_policy.as_ref().is_some_and(|policy| policy.attempts == Some(0)),
            time_limit: old.max_run_duration == Some(MIGRATION_TIME_LIMIT),
        };
        fill(job, |name| stored.group(name).map(of).unwrap_or_default());
    }
    Vec::new()
}

#[derive(Default)]
struct Defaults {
    no_restart: bool,
    no_reschedule: bool,
    time_limit: bool,
}

/// Any `restart` or `reschedule` block counts as the file's own decision about that kind of retry.
fn fill(job: &mut Job, of_group: impl Fn(&str) -> Defaults) {
    for group in &mut job.task_groups {
        let Defaults { no_restart, no_reschedule, time_limit } = of_group(&group.name);
        if no_restart && group.restart_policy.is_none() && group.tasks.iter().all(|task| task.restart_policy.is_none()) {
            group.restart_policy.get_or_insert_default().attempts = Some(0);
        }
        if no_reschedule && group.reschedule_policy.is_none() && job.reschedule.is_none() {
            group.reschedule_policy.get_or_insert_default().attempts = Some(0);
        }
        if time_limit {
            group.max_run_duration.get_or_insert(MIGRATION_TIME_LIMIT);
        }
    }
}
