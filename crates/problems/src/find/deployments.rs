//! Deployments that have failed, or that wait for an operator or make no progress.

use super::{availability, crashes};
use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_model::{
    Allocation, Deployment, Job, Nanos, Timestamp, alloc::event::ALLOC_UNHEALTHY, deployment::DeploymentStatus, problem::Severity,
};
use floe_state::State;

/// How long a rollback is reported. The job is healthy again, so nothing else would end the problem.
pub(super) const ROLLBACK_SHOWN: Nanos = Nanos::from_hours(1);
/// How long a deployment may wait for an operator.
const OPERATOR_GRACE: Nanos = Nanos::from_mins(30);
/// How long another region may hold a multiregion deployment, which covers a leader election there.
const REGION_GRACE: Nanos = Nanos::from_secs(30);
/// A deployment is stuck after this long without a change, or after its progress deadline if that is longer.
const STALL_TIME: Nanos = Nanos::from_mins(15);

pub(super) fn check(state: &State, job: &Job, now: Timestamp) -> Option<Finding> {
    let key = job.key();
    let deployments = || state.deployments_of_job(&key).filter(|deployment| deployment.job_create_index == job.create_index);
    let current = deployments().filter(|deployment| deployment.job_version == job.version).max_by_key(|deployment| deployment.create_index);
    match current {
        Some(deployment) if deployment.status == DeploymentStatus::Failed => {
            let summary = format!("The deployment of job {:?} version {} failed", job.id, job.version);
            let next = "Run a corrected version, or revert to an earlier one.";
            return Some(failed(state, job, deployment, &summary).next(next, job_command("job history", job)));
        }
        Some(deployment) if deployment.is_active() => {
            if let Some(finding) = stuck(job, deployment, now) {
                return Some(finding);
            }
        }
        _ => {}
    }
    let rolled_back = deployments().find(|deployment| {
        deployment.job_version + 1 == job.version
            && floe_control::declarations::has_reverted(deployment)
            && now < Timestamp(deployment.modify_time).plus(ROLLBACK_SHOWN)
    })?;
    let summary = format!("The deployment of job {:?} version {} failed and was rolled back", job.id, rolled_back.job_version);
    let finding = failed(state, job, rolled_back, &summary).next("Run a corrected version.", job_command("job status", job));
    Some(Finding { rollback_time: Some(Timestamp(job.submit_time)), ..finding })
}

fn failed(state: &State, job: &Job, deployment: &Deployment, summary: &str) -> Finding {
    let finding = Finding::new(Object::job(job), Kind::DeploymentFailed, Severity::Warning, summary).cause(&deployment.status_description);
    if deployment.status_description.starts_with(floe_model::deployment::FAILED_BY_REQUESTS) {
        return finding;
    }
    let key = job.key();
    let allocs: Vec<&Allocation> = state.stored_allocs_of_job(&key).filter(|a| a.deployment_id == deployment.id).map(|a| &**a).collect();
    if let Some(failure) = allocs.iter().find_map(|alloc| crashes::failures(alloc).pop()) {
        return failure.explain(finding, job);
    }
    let Some(alloc) = allocs.into_iter().find(|alloc| !alloc.is_healthy()) else { return finding };
    if let Some(check) = availability::failing_check(alloc) {
        return availability::explain_check(job, alloc, check, finding);
    }
    let mut finding = finding.cause(format!("Allocation {} did not become healthy on node {}.", alloc.id.short(), alloc.node_name));
    // A stopped allocation has no checks any more. Its event quotes the last output.
    let mut events = alloc.task_states.iter().flat_map(|(task, state)| state.events.iter().map(move |event| (task, event)));
    if let Some((task, unhealthy)) = events.find(|(_, event)| event.event_type == ALLOC_UNHEALTHY) {
        finding.problem.check_output = availability::check_text(&unhealthy.display_message);
        (finding.problem.alloc_id, finding.problem.task) = (alloc.id.clone(), task.clone());
    }
    finding
}

fn stuck(job: &Job, deployment: &Deployment, now: Timestamp) -> Option<Finding> {
    let finding = |symptom: &str| {
        let summary = format!("The deployment of job {:?} version {} {symptom}", job.id, job.version);
        Finding::new(Object::job(job), Kind::DeploymentStuck, Severity::Warning, &summary)
    };
    let command = |verb: &str| format!("floe deployment {verb} {}", floe_model::ids::short(deployment.id.as_str()));
    let groups = || deployment.task_groups.values();
    let are_canaries_healthy = groups().filter(|group| group.needs_promotion()).all(|group| group.healthy_allocs >= group.desired_canaries);
    let limit = groups().map(|group| group.progress_deadline).fold(STALL_TIME, Nanos::max);
    if let Some(reason) = deployment.hold_reason() {
        let (next, verb) = match deployment.status {
            DeploymentStatus::Blocked => ("Fix that region and run the job again, or unblock the deployment.", "unblock"),
            _ => ("Fix that region and run the job again, or fail the deployment.", "status"),
        };
        let held = finding("is held").cause(format!("The rollout cannot continue: {reason}."));
        Some(held.next(next, command(verb)).grace(REGION_GRACE))
    } else if deployment.awaits_regions() {
        // The region whose turn it is reports its own deployment.
        None
    } else if deployment.status == DeploymentStatus::Paused {
        Some(finding("is paused").cause("An operator paused it.").next("Resume it, or fail it.", command("resume")).grace(OPERATOR_GRACE))
    } else if deployment.needs_manual_promotion() && are_canaries_healthy {
        let waits = finding("waits for promotion").cause("Its canaries are healthy.");
        Some(waits.next("Promote them, or fail the deployment.", command("promote")).grace(OPERATOR_GRACE))
    } else if now > Timestamp(deployment.modify_time).plus(limit) {
        let cause = format!("Nothing has changed since {}.", crate::text::time(Timestamp(deployment.modify_time)));
        Some(finding("makes no progress").cause(cause).next("See what its allocations wait for, or fail it.", command("status")))
    } else {
        None
    }
}
