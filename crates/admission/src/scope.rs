//! Admission checks for a job's region, namespace, node pool and schedule.

use floe_control::cron::{Schedule, next_launch};
use floe_model::{
    Job, Timestamp,
    ids::{DEFAULT_NODE_POOL, DEFAULT_REGION},
};
use floe_state::State;

/// Defaults the job's region to the cluster's, and its node pool to the namespace's. Runs before the job's other defaults.
pub(crate) fn fill_defaults(job: &mut Job, state: &State, region: &str) -> Result<(), String> {
    if !["", DEFAULT_REGION, region].contains(&job.region.as_str()) {
        return Err(format!(
            "No path to region: the job is for region {:?}, which is not in a federation with region {region:?}; see floe region list",
            job.region
        ));
    }
    // A job stored with region "global" keeps it, so that resubmitting the job unchanged creates no new version.
    let keeps_default = state.job(&job.key()).is_some_and(|stored| stored.region == DEFAULT_REGION);
    if !keeps_default {
        region.clone_into(&mut job.region);
    }
    if let Some(namespace) = state.namespace(&job.namespace).filter(|_| job.node_pool.is_empty()) {
        namespace.default_pool().clone_into(&mut job.node_pool);
    }
    Ok(())
}

/// Checks a canonical job against the cluster. Returns warnings.
pub(crate) fn check(job: &Job, state: &State, now: Timestamp) -> Result<Vec<String>, String> {
    state.require_namespace(&job.namespace).map_err(|refusal| refusal.to_string())?;
    state.namespace(&job.namespace).map_or(Ok(()), |namespace| namespace.check_job(job))?;
    let has_new_schedule = state.job(&job.key()).is_none_or(|stored| stored.periodic != job.periodic);
    if job.is_scheduled() && has_new_schedule && next_launch(job, now).is_none() {
        return Err("periodic: the schedule never fires again: check its year".to_owned());
    }
    let mut warnings = Vec::new();
    if job.node_pool != DEFAULT_NODE_POOL && !state.node_pools().contains_key(job.node_pool.as_str()) {
        warnings.push(format!("node pool {:?} does not exist: the job waits until a node joins it", job.node_pool));
    }
    let mut resources = job.task_groups.iter().flat_map(|group| &group.tasks).filter_map(|task| task.resources.as_ref());
    if !state.scheduler_config_for(job).memory_oversubscription && resources.any(|r| r.memory_max_mb.is_some_and(|mb| mb != 0)) {
        warnings.push("memory_max has no effect: the scheduler configuration disables memory oversubscription".to_owned());
    }
    Ok(warnings)
}

/// Returns the parse error of the job's periodic schedule, if any. Needs no cluster state.
pub(crate) fn schedule_problem(job: &Job) -> Option<String> {
    Schedule::parse(job.periodic.as_ref()?).err().map(|problem| format!("periodic: {problem}"))
}
