//! Garbage collection of finished child jobs, by age and by count.

use crate::garbage::BATCH_SIZE;
use floe_model::{JobKey, JobStatus, Nanos, Timestamp};
use floe_state::{Command, State};
use std::collections::BTreeMap;

/// The number of most recently finished children per parent that this module never collects. They expire like any other batch job.
pub const RECENT_CHILDREN: usize = 10;
/// Maximum number of finished children kept per parent, regardless of their age.
pub const MAX_FINISHED_CHILDREN: usize = 10_000;

/// Commands that remove finished children with their evaluations and allocations.
pub fn collect(view: &State, now: Timestamp, retention: Nanos) -> Vec<Command> {
    let mut by_parent: BTreeMap<JobKey, Vec<(i64, JobKey)>> = BTreeMap::new();
    for job in view.jobs().filter(|job| job.status == JobStatus::Dead) {
        let Some(parent) = job.parent_key() else { continue };
        let key = job.key();
        let finished = view.stored_allocs_of_job(&key).map(|alloc| alloc.modify_time).max().unwrap_or(job.submit_time);
        by_parent.entry(parent).or_default().push((finished, key));
    }
    let mut expired = Vec::new();
    for mut children in by_parent.into_values() {
        children.sort();
        for (newer_count, (finished, key)) in children.into_iter().rev().enumerate().skip(RECENT_CHILDREN) {
            if newer_count >= MAX_FINISHED_CHILDREN || Timestamp(finished).plus(retention) <= now {
                expired.push(key);
            }
        }
    }
    let command = |jobs: &[JobKey]| Command::Collect {
        evals: jobs.iter().flat_map(|key| view.evals_of_job(key)).map(|eval| eval.id.clone()).collect(),
        allocs: jobs.iter().flat_map(|key| view.allocs_of_job(key)).map(|alloc| alloc.id.clone()).collect(),
        jobs: jobs.to_vec(),
        deployments: Vec::new(),
    };
    expired.chunks(BATCH_SIZE).map(command).collect()
}
