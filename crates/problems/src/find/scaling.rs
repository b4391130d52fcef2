//! Autoscaling policies whose Prometheus queries or targets fail.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_model::{
    JobKey, Nanos,
    problem::{ObjectType, Severity},
};
use floe_state::State;
use std::collections::BTreeMap;

/// Longer than the longest pause after a target's error, so that one failed request is not notified.
const GRACE: Nanos = Nanos::from_mins(10);

/// The autoscaler's current errors.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScalingErrors {
    /// The errors of the jobs that have any.
    pub jobs: BTreeMap<JobKey, Vec<String>>,
    /// The errors of each node pool, if any.
    pub pools: BTreeMap<String, Vec<String>>,
}

pub(super) fn check(state: &State, errors: &ScalingErrors) -> Vec<Finding> {
    let jobs = errors.jobs.iter().filter_map(|(key, errors)| {
        let job = state.job(key)?;
        let finding =
            Finding::new(Object::job(job), Kind::ScalingFailed, Severity::Warning, &format!("Autoscaling of job {:?} fails", job.id));
        Some(finding.causes(errors).next("Correct the query, or repair Prometheus.", job_command("job scaling-events", job)))
    });
    let pools = errors.pools.iter().filter(|(_, errors)| !errors.is_empty()).map(|(pool, errors)| {
        let summary = format!("Autoscaling of node pool {pool:?} fails");
        Finding::new(Object::named(ObjectType::Cluster, pool), Kind::ScalingFailed, Severity::Warning, &summary)
            .causes(errors)
            .next("Repair the target or Prometheus, or correct the autoscaler block of the servers.", format!("floe scaling pool {pool}"))
    });
    jobs.chain(pools).map(|finding| finding.grace(GRACE)).collect()
}

/// A group of a named app that was scaled to 0 by hand, and may have been forgotten.
pub(super) fn left_at_zero(state: &State, job: &floe_model::Job) -> Option<Finding> {
    const GRACE: Nanos = Nanos::from_mins(15);
    let group = job.task_groups.iter().find(|group| {
        group.count() == 0
            && group.scaling.is_none()
            && state.scaling_events(&job.key()).is_some_and(|events| events.last_scaled.contains_key(&group.name))
    })?;
    state.named_app(&job.namespace).filter(|app| app.stage.is_empty())?;
    let summary = format!("Group {:?} of job {:?} was scaled to 0", group.name, job.id);
    let command = format!("{} {} 1", crate::text::job_command("job scale", job), crate::text::shell_word(&group.name));
    let finding = Finding::new(Object::job(job), Kind::ScaledToZero, Severity::Warning, &summary);
    Some(finding.next("Scale it up again. If it is no longer needed, remove it from the app's file.", command).grace(GRACE))
}
