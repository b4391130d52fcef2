//! Multiregion rollouts. Each leader decides about its own region's deployment, from the progress that the other regions report. It keeps
//! nothing in memory, so a new leader continues where the old one stopped.

mod health;

use floe_model::{
    Deployment, Job, JobKey, Timestamp,
    deployment::DeploymentStatus,
    job::Multiregion,
    multiregion::{BLOCKED, FAILED_BY_PEER, HELD, OnFailure, PENDING, Progress},
};
use floe_state::{
    Command, State,
    multiregion::RegionStep,
    rollout::{DeploymentAction, RolloutChange},
};
use std::sync::Arc;

/// An active multiregion deployment of a job's current version.
#[derive(Clone, Debug)]
pub struct Rollout {
    /// The job.
    pub job: Arc<Job>,
    /// This region's deployment.
    pub deployment: Arc<Deployment>,
}

/// The rollouts that this region is taking part in.
pub fn active(view: &State) -> Vec<Rollout> {
    let deployments = view.deployments().filter(|deployment| deployment.is_multiregion && deployment.is_active());
    let rollout = |deployment: &Arc<Deployment>| {
        let job = view.job(&deployment.job_key())?;
        (view.multiregion_deployment(job)?.id == deployment.id).then(|| Rollout { job: job.clone(), deployment: deployment.clone() })
    };
    deployments.filter_map(rollout).collect()
}

/// This region's progress in a rollout, as reported to region `caller`. A job that does not list the caller counts as missing.
pub fn progress(view: &State, key: &JobKey, rollout_id: &str, caller: &str, now: Timestamp) -> Progress {
    let is_wanted = |job: &Arc<Job>| job.rollout_id() == Some(rollout_id) && job.regions().any(|region| region == caller);
    let Some(job) = view.job_versions(key).into_iter().find(is_wanted) else { return Progress::Missing };
    match view.multiregion_deployment(&job) {
        Some(deployment) => match deployment.status {
            DeploymentStatus::Blocked if health::unhealthy_group(view, &job, deployment, now).is_some() => Progress::Unfinished,
            DeploymentStatus::Blocked | DeploymentStatus::Successful => Progress::Complete,
            DeploymentStatus::Failed if deployment.status_description.starts_with(FAILED_BY_PEER) => Progress::FailedByPeer,
            DeploymentStatus::Failed => Progress::Failed,
            DeploymentStatus::Cancelled => Progress::Cancelled,
            _ => Progress::Unfinished,
        },
        // The deployment was garbage-collected.
        None if job.stable => Progress::Complete,
        None => Progress::Cancelled,
    }
}

/// The job's latest multiregion deployment, which other regions may still have to read, however long a partition lasts.
pub(crate) fn last_deployment<'a>(view: &'a State, key: &JobKey) -> Option<&'a Arc<Deployment>> {
    view.job_versions(key).iter().filter_map(|job| view.multiregion_deployment(job)).max_by_key(|deployment| deployment.create_index)
}

impl Rollout {
    /// The command that advances the deployment of `region`, given each other region's progress. `None` if nothing changes.
    pub fn decide(&self, view: &State, now: Timestamp, region: &str, progress_of: impl Fn(&str) -> Progress) -> Option<Command> {
        let step = next_step(self.job.multiregion.as_ref()?, region, self.deployment.status, progress_of)?;
        let is_watched = self.deployment.status == DeploymentStatus::Blocked && !matches!(step, RegionStep::Fail(_));
        let step = match is_watched.then(|| health::unhealthy_group(view, &self.job, &self.deployment, now)).flatten() {
            // Unlike a missed deadline, this action rolls back a deployment whose health counts are complete.
            Some(group) if group.is_overdue => return Some(self.command(DeploymentAction::Fail)),
            Some(group) => RegionStep::Wait(group.description),
            None => step,
        };
        let is_current = matches!(&step, RegionStep::Wait(description) if *description == self.deployment.status_description);
        (!is_current).then(|| self.command(DeploymentAction::Region(step)))
    }

    fn command(&self, action: DeploymentAction) -> Command {
        Command::Rollout(Box::new(RolloutChange::Deployment(self.deployment.id.clone(), action)))
    }
}

fn next_step(block: &Multiregion, own: &str, status: DeploymentStatus, progress_of: impl Fn(&str) -> Progress) -> Option<RegionStep> {
    let peers: Vec<(&str, Progress)> = block.names().filter(|name| *name != own).map(|name| (name, progress_of(name))).collect();
    let earlier = peers.get(..block.names().position(|name| name == own)?)?;
    let fatal = match block.on_failure() {
        OnFailure::FailLater => earlier,
        OnFailure::FailAll => &peers,
        OnFailure::FailLocal => &[],
    };
    if let Some(region) = first_failed(fatal) {
        return Some(RegionStep::Fail(region.to_owned()));
    }
    let held = |reason: String| RegionStep::Wait(format!("{HELD}: {reason}"));
    let waiting = |prefix: &str, region: &str| RegionStep::Wait(format!("{prefix} {region:?}"));
    match status {
        DeploymentStatus::Pending => Some(obstacle(&peers).map_or_else(
            || {
                let ahead: Vec<&str> = having(earlier, Progress::Unfinished).collect();
                let is_full = block.max_parallel().is_some_and(|max| ahead.len() >= max);
                ahead.first().filter(|_| is_full).map_or(RegionStep::Start, |region| waiting(PENDING, region))
            },
            held,
        )),
        DeploymentStatus::Blocked => Some(if let Some(reason) = obstacle(&peers) {
            held(reason)
        } else if let Some(region) = first_failed(&peers) {
            held(format!("region {region:?} failed"))
        } else {
            having(&peers, Progress::Unfinished).next().map_or(RegionStep::Unblock, |region| waiting(BLOCKED, region))
        }),
        // A region that has started finishes its own part, whatever happens to the links.
        _ => None,
    }
}

fn having<'a>(peers: &'a [(&'a str, Progress)], wanted: Progress) -> impl Iterator<Item = &'a str> {
    peers.iter().filter(move |(_, progress)| *progress == wanted).map(|(name, _)| *name)
}

/// The first failed region, preferring the one in which the failure began.
fn first_failed<'a>(peers: &'a [(&'a str, Progress)]) -> Option<&'a str> {
    having(peers, Progress::Failed).chain(having(peers, Progress::FailedByPeer)).next()
}

/// Why no region may start or succeed: one is in an unknown state, or has left the rollout.
fn obstacle(peers: &[(&str, Progress)]) -> Option<String> {
    peers.iter().find_map(|(name, progress)| match progress {
        Progress::Unreachable => Some(format!("region {name:?} is unreachable")),
        Progress::Missing => Some(format!("region {name:?} does not have this version of the job")),
        Progress::Cancelled => Some(format!("the job was stopped or replaced in region {name:?}")),
        _ => None,
    })
}
