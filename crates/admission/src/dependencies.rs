//! Checks `depends_on` between jobs.

use floe_model::{Job, dependency::Dependency};
use floe_state::State;
use std::collections::BTreeSet;

/// The job's dependencies on other jobs.
pub(crate) fn external(job: &Job) -> impl Iterator<Item = &Dependency> {
    job.task_groups.iter().flat_map(|group| &group.depends_on).filter(|dependency| !dependency.job.is_empty())
}

/// Rejects dependencies that the registered target job cannot meet. An unknown target only produces a warning, because jobs may be
/// submitted in any order.
pub(crate) fn check(job: &Job, state: &State) -> Result<Vec<String>, String> {
    let mut warnings = BTreeSet::new();
    for dependency in external(job) {
        match state.dependency_target(job, dependency).filter(|target| !target.stop).map(|target| dependency.unsatisfiable_reason(target)) {
            None => _ = warnings.insert(format!("depends_on {dependency}: the job is not registered, or is stopped; waiting for it")),
            Some(Some(problem)) => return Err(format!("depends_on {dependency}: {problem}")),
            Some(None) => {}
        }
    }
    Ok(warnings.into_iter().collect())
}
