//! Jobs that differ from what the servers' NixOS generations declare.

use super::deployments::ROLLBACK_SHOWN;
use crate::{Finding, Kind, Observations, finding::Object};
use floe_control::declarations::{SUBMIT_COMMAND, UnappliedJob, reverted_job};
use floe_model::{
    Nanos, Timestamp,
    declared::owner_of,
    problem::{ObjectType, Severity},
};
use floe_state::State;
use std::collections::BTreeMap;

/// How long the operator may take to switch the other hosts.
const SWITCH_GRACE: Nanos = Nanos::from_mins(10);

pub(super) fn check(state: &State, observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let mut found = BTreeMap::new();
    for (owner, record) in &observed.declarations {
        let notes = &record.notes;
        let reverted = reverted_since(state, owner, record.deploy_time, now);
        for job in notes.refused.iter().filter(|job| still_differs(state, owner, job)).chain(&reverted) {
            found.insert(job.key(), finding(job).next("Fix the cause, and submit the jobs on a server.", SUBMIT_COMMAND));
        }
        for (server, jobs) in notes.withheld.iter().filter(|(name, _)| observed.servers.iter().any(|server| server.name == **name)) {
            let next = format!("Deploy your flake to all hosts. To submit the jobs of {server} now, run this there.");
            for job in jobs.iter().filter(|job| still_differs(state, owner, job)) {
                let advised = if job.is_older {
                    finding(job).next(&next, SUBMIT_COMMAND)
                } else {
                    finding(job).next("Finish the deployment: switch the other hosts, or apply.", "floe cluster apply")
                };
                found.entry(job.key()).or_insert(advised.grace(SWITCH_GRACE));
            }
        }
    }
    found.into_values().collect()
}

/// The owner's jobs that `auto_revert` has taken back since the last deployment, once `deployment-failed` no longer reports them.
fn reverted_since(state: &State, owner: &str, deploy_time: Timestamp, now: Timestamp) -> Vec<UnappliedJob> {
    let is_due = |failed: Timestamp| failed > deploy_time && failed.plus(ROLLBACK_SHOWN) <= now;
    let due = state.deployments().filter(|deployment| is_due(Timestamp(deployment.modify_time)));
    due.filter_map(|deployment| {
        let job = reverted_job(state, deployment).filter(|job| owner_of(&job.meta) == Some(owner))?;
        // `release-failed` reports the jobs of an app.
        job.app().is_none().then(|| UnappliedJob {
            namespace: job.namespace.clone(),
            id: job.id.clone(),
            reason: deployment.status_description.clone(),
            ..UnappliedJob::default()
        })
    })
    .collect()
}

/// A later change of the owner's job is the operator's decision.
fn still_differs(state: &State, owner: &str, noted: &UnappliedJob) -> bool {
    match state.job(&noted.key()) {
        Some(job) if job.job_modify_index == noted.index => true,
        Some(job) => !noted.is_removed && owner_of(&job.meta) != Some(owner),
        None => !noted.is_removed,
    }
}

fn finding(job: &UnappliedJob) -> Finding {
    let object = Object { namespace: job.namespace.as_str(), ..Object::named(ObjectType::Job, job.id.as_str()) };
    Finding::new(object, Kind::DeclarationNotApplied, Severity::Warning, &format!("Job {:?} differs from its declaration", job.id))
        .cause(&job.reason)
}
