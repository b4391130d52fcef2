//! Describes an app.

use floe_api::apps::{AppJob, AppStatus, AppVolume};
use floe_control::{
    apps::{self, health, migrations},
    releases::data::stopped_by,
};
use floe_model::{Job, JobKey, JobStatus, Timestamp, app::mounts, release::Release, service::ingress::claimed_hostnames};
use floe_state::{
    State,
    apps::{App, DataUse},
};
use std::collections::BTreeSet;

pub(super) fn of(state: &State, app: &App, now: Timestamp) -> AppStatus {
    let app = &apps::current(state, app);
    let members = state.members(app);
    let latest = state.latest_release(&app.namespace, &app.name).map(|release| &**release);
    let mut status = AppStatus::default();
    status.namespace = app.namespace.clone();
    status.name.clone_from(&app.name);
    status.stage.clone_from(&app.stage);
    status.is_named = app.is_named;
    status.source = app.source.to_string();
    status.urls = floe_control::releases::urls(members.iter().copied().filter(|job| !job.stop)).into_iter().collect();
    status.release = latest.map_or(0, |release| release.number);
    status.release_status = latest.map(|release| release.status);
    status.jobs = members.iter().map(|job| job_status(state, job, now)).collect();
    let is_released = |job: &Job| latest.is_some_and(|release| release.specs().any(|spec| spec.id == job.id && !spec.stop));
    let is_stopped_site =
        |job: &&&Job| job.stop && is_released(job) && claimed_hostnames(job).next().is_some() && stopped_by(state, job).is_none();
    status.stopped_sites = members.iter().filter(is_stopped_site).map(|job| job.id.clone()).collect();
    let is_idle = members.iter().all(|job| job.stop || (job.runs_once() && job.status == JobStatus::Dead));
    status.is_removed = is_idle && latest.is_some_and(Release::is_removal);
    let written = app.data.iter().filter(|used| apps::is_written(state, &app.namespace, &used.mount));
    status.volumes = written.map(|used| volume(state, app, used)).chain(super::csi::volumes(state, app, &members)).collect();
    let in_use = status.volumes.iter().filter(|volume| volume.is_in_use || is_idle);
    status.last_backup_time = oldest(in_use.map(|volume| volume.last_backup_time));
    let lacks_migration = members.iter().any(|job| job.is_migration() && migrations::is_due_again(state, job));
    let has_problem = state
        .problems()
        .any(|problem| problem.is_open() && problem.namespace == app.namespace && members.iter().any(|job| job.id == problem.job_id));
    let health = if status.is_removed {
        "removed"
    } else if latest.is_some_and(Release::is_running) {
        "deploying"
    } else if status.jobs.iter().any(AppJob::is_down) {
        "down"
    } else if has_problem || lacks_migration || status.jobs.iter().any(|job| job.up < job.wanted) {
        "degraded"
    } else if latest.is_none() && members.is_empty() {
        "new"
    } else if is_idle {
        "stopped"
    } else if members.iter().any(|job| job.stop && is_released(job)) {
        "degraded"
    } else {
        "healthy"
    };
    health.clone_into(&mut status.health);
    status
}

/// The backup time of the least protected volume. One without a backup decides.
fn oldest(times: impl Iterator<Item = Timestamp>) -> Timestamp {
    times.min_by_key(|time| (!time.is_never(), *time)).unwrap_or(Timestamp::NEVER)
}

fn job_status(state: &State, job: &Job, now: Timestamp) -> AppJob {
    let instances = health::verdict(state, job);
    let mut status = AppJob::default();
    status.id = job.id.clone();
    status.replicated = crate::http::failover::groups_at(state, job, now, false);
    status.up = instances.up;
    // A system job wants the instances that are up, and at least one.
    status.wanted = if job.job_type.is_system() { instances.up.max(instances.wanted.min(1)) } else { instances.wanted };
    let wants_none = instances.wanted == 0;
    status.verdict = instances;
    let health = if job.stop {
        "stopped"
    } else if job.job_type.is_batch() {
        batch_health(state, job)
    } else if status.is_down() {
        "down"
    } else if status.up < status.wanted {
        "degraded"
    } else if wants_none {
        "stopped"
    } else {
        "healthy"
    };
    health.clone_into(&mut status.health);
    status
}

fn batch_health(state: &State, job: &Job) -> &'static str {
    if job.periodic.as_ref().is_some_and(|periodic| periodic.enabled == Some(false)) {
        "suspended"
    } else if job.is_template() {
        "scheduled"
    } else if job.is_migration() && migrations::is_due_again(state, job) {
        "due"
    } else if state.has_completed(job) {
        "complete"
    } else if job.status == JobStatus::Dead {
        "failed"
    } else {
        "running"
    }
}

fn volume(state: &State, app: &App, DataUse { mount, first_release, last_release, .. }: &DataUse) -> AppVolume {
    let key = JobKey::new(app.namespace.clone(), mount.job.clone());
    let copies: Vec<_> = state.claims_of_job(&key).filter(|claim| mount.matches(claim)).map(|claim| state.claimed_volume(claim)).collect();
    let mut volume = AppVolume::default();
    volume.name.clone_from(&mount.volume);
    volume.is_named = mount.is_named;
    volume.job_id = mount.job.clone();
    volume.path.clone_from(&mount.path);
    volume.nodes = copies.iter().map(|copy| copy.node_name.clone()).collect::<BTreeSet<_>>().into_iter().collect();
    volume.first_release = *first_release;
    volume.last_release = *last_release;
    volume.is_in_use = state.job(&key).is_some_and(|job| !job.stop && mounts(job).iter().any(|own| own.is_same(mount)));
    let drills = copies.iter().filter_map(|copy| state.volume_status(&copy.key())?.drill.clone());
    volume.drill = drills.min_by_key(|drill| (drill.error.is_empty(), drill.last_success));
    // The error may quote the task's output, which a reader of jobs may not see.
    volume.drill.iter_mut().filter(|drill| !drill.error.is_empty()).for_each(|drill| drill.error = "see floe volume status".to_owned());
    let saved = |copy: &floe_model::volume_operation::VolumeRef| Some(state.volume_status(&copy.key())?.last_backup.as_ref()?.end_time);
    // A member that has just joined a replicated database has no history of its own.
    let originals = copies.iter().filter(|copy| !state.is_secondary_copy(copy));
    volume.last_backup_time = oldest(originals.map(|copy| saved(copy).unwrap_or(Timestamp::NEVER)));
    volume
}
