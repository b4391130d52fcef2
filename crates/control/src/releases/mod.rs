//! Decides the steps of releases.
//!
//! ```text
//! backups --> data steps --> the jobs that migrations depend on --> migrations --> all other jobs, in one entry --> last data steps
//! ```
//!
//! A job is registered only when its turn has come, so a failed migration leaves nothing that waits to be started. Until the app has
//! worked, a new service that needs no migration starts at once.

pub mod data;
mod history;
mod locked_data;
mod order;
mod outcome;
pub mod placement;
mod rollback;
mod secrets;
mod start;

pub(crate) use data::waits_stopped_for;
pub use history::{KEPT_RECORDS, KEPT_SPECS, rollback_target};
pub use outcome::{START_DEADLINE, failed_before_migrating};
pub use rollback::rollback;
pub use secrets::{changed_secrets, keep_secrets};
pub(crate) use start::without_limits;
pub use start::{Deploy, begin, begin_reviewed, busy_reason, cancel, deploy, removal, retry, unrelated_running, urls};

use floe_model::{
    Job, JobKey, JobStatus, Timestamp,
    data_step::{DataStatus, DataStep},
    release::{Release, ReleaseJob, ReleaseStatus, StepStatus},
    volume_operation::{DataOperation, OperationKind, OperationStatus, VolumeRef},
};
use floe_state::{
    State,
    releases::{ReleaseChange, ReleaseStep},
};

/// The person of a rollback that `auto_revert` caused.
pub const AUTOMATIC: &str = "auto_revert";

/// Steps for an app whose latest release is `latest`.
fn change(latest: &Release, steps: Vec<ReleaseStep>) -> ReleaseChange {
    ReleaseChange { namespace: latest.namespace.clone(), app: latest.app.clone(), check_index: latest.modify_index, steps }
}

/// The next steps of a running release; `None` while it waits.
pub fn advance(state: &State, release: &Release, now: Timestamp) -> Option<ReleaseChange> {
    if release.modify_index < state.restored().index {
        return Some(after_restore(state, release));
    }
    let mut steps = Vec::new();
    for backup in release.backups.iter().filter(|backup| backup.snapshot_id.is_empty()) {
        let volume = &backup.volume;
        match backup_operation(state, release, volume).filter(|operation| operation.status != OperationStatus::Running) {
            Some(done) if done.status == OperationStatus::Complete => {
                steps.push(ReleaseStep::BackedUp(volume.clone(), done.snapshot_id.clone()))
            }
            Some(ended) => {
                let error = crate::volumes::error_without_output(&ended.error, ended.failed_phase);
                let status = if ended.status == OperationStatus::Failed { String::new() } else { format!("{} ", ended.status) };
                return Some(fail_backup(state, release, volume, &format!("{status}{error}{}", ended.outage)));
            }
            None => {}
        }
    }
    steps.extend(release.jobs.iter().filter(|job| job.status.is_active()).flat_map(|job| outcome::observe(state, release, job, now)));
    steps.extend(release.jobs.iter().filter_map(|job| outcome::observe_waiting(state, release, job)));
    if steps.is_empty() && order::is_backed_up(release) {
        steps = data::progress(state, release, now);
    }
    if let Some(failed) = release.steps.iter().find(|step| step.status == DataStatus::Failed).filter(|_| steps.is_empty()) {
        steps = end(state, release, ReleaseStatus::Failed, format!("failed to {}: {}", failed.purpose(), failed.description));
    }
    if steps.is_empty() {
        steps = match release.jobs.iter().find(|job| job.status.is_failure()) {
            // Another migration is left to finish.
            Some(_) if running_migration(state, release).is_some() => Vec::new(),
            Some(failed) => fail(state, release, failed),
            None if release.jobs.iter().all(|job| job.status.is_done())
                && order::is_backed_up(release)
                && release.steps.iter().all(DataStep::is_done) =>
            {
                end(state, release, ReleaseStatus::Successful, String::new())
            }
            None => order::due_steps(state, release),
        };
    }
    (!steps.is_empty()).then(|| change(release, steps))
}

/// The version of a job that a running release has yet to register, unless it equals the registered one.
pub fn waiting_version(state: &State, key: &JobKey) -> Option<Job> {
    let stored = state.job(key);
    state.releases().filter(|release| release.is_running() && release.namespace == key.namespace).find_map(|release| {
        let spec = release.job(key.id.as_str()).filter(|job| job.status == StepStatus::Waiting)?.spec.as_ref()?;
        stored.is_none_or(|stored| floe_model::change::spec_changed(stored, spec)).then(|| Job {
            status: JobStatus::Pending,
            status_description: format!("waits for its turn in release {} of app {:?}", release.number, release.app),
            version: stored.map_or(0, |stored| stored.version + 1),
            submit_time: release.create_time.0,
            modify_index: release.modify_index,
            ..spec.clone()
        })
    })
}

/// Warns if the first step of an update, which replaces `replaced` instances of a site, leaves none.
pub fn interruption(state: &State, job: &Job, group: &str, replaced: u64) -> Option<String> {
    let new = job.group(group)?;
    let old = state.job(&job.key())?.group(group)?;
    let host = floe_model::service::requirements::group_services(old).flat_map(|service| &service.hostnames).next()?;
    let reason = new.singleton_reason().or(old.singleton_reason()).unwrap_or("a fixed port");
    (replaced >= u64::from(new.count().min(old.count()).max(1)) && !new.may_overlap_with(old, false))
        .then(|| format!("job {:?}: {host} is down until the new version is up: the old one stops first, because of {reason}", job.id))
}

/// A volume whose backup the release needs now.
pub fn due_backup<'r>(state: &State, release: &'r Release) -> Option<&'r VolumeRef> {
    let mut missing = release.backups.iter().filter(|backup| backup.snapshot_id.is_empty()).map(|backup| &backup.volume);
    missing.find(|volume| backup_operation(state, release, volume).is_none() && state.operation_on(&volume.key()).is_none())
}

/// Ends a release whose backup failed, or cannot start.
pub fn fail_backup(state: &State, release: &Release, volume: &VolumeRef, reason: &str) -> ReleaseChange {
    change(release, end(state, release, ReleaseStatus::Failed, format!("no backup of {volume}: {}", reason.trim_end())))
}

/// The first backup of the volume that began after the release.
fn backup_operation<'s>(state: &'s State, release: &Release, volume: &VolumeRef) -> Option<&'s DataOperation> {
    let later = state.data_operations().filter(|op| op.kind == OperationKind::Backup && op.create_index > release.create_index);
    later.filter(|op| op.volume.key() == volume.key()).min_by_key(|op| op.create_index).map(|op| &**op)
}

/// A migration of the release that has been placed, and has no result yet.
fn running_migration<'r>(state: &State, release: &'r Release) -> Option<&'r ReleaseJob> {
    let is_placed = |job: &ReleaseJob| state.job(&release.job_key(&job.id)).is_some_and(|job| state.current_allocs(job).next().is_some());
    release.jobs.iter().find(|job| job.is_migration() && job.status.is_active() && is_placed(job))
}

/// Ends a release, and undoes the data steps that no job has built on.
fn end(state: &State, release: &Release, status: ReleaseStatus, description: String) -> Vec<ReleaseStep> {
    [data::unwind(state, release, status), end_jobs(release, status, description)].concat()
}

/// Ends a release. Its migrations are stopped, so that none starts later.
fn end_jobs(release: &Release, status: ReleaseStatus, description: String) -> Vec<ReleaseStep> {
    let migrations = release.jobs.iter().filter(|job| job.is_migration() && job.status.is_active());
    let stops = migrations.flat_map(|job| {
        [ReleaseStep::Stop(job.id.clone()), ReleaseStep::Progress(job.id.clone(), StepStatus::Failed, "it was stopped".to_owned())]
    });
    stops.chain([ReleaseStep::End(status, description)]).collect()
}

/// Fails the release. If `auto_revert` has taken a job back, the others follow.
fn fail(state: &State, release: &Release, failed: &ReleaseJob) -> Vec<ReleaseStep> {
    let description = format!("{} {:?}: {}", if failed.is_migration() { "migration" } else { "job" }, failed.id, failed.description);
    let mut steps = end(state, release, ReleaseStatus::Failed, description);
    // An undo of the data steps takes all jobs back by itself, and needs its release to stay the latest.
    let is_undone = !release.steps.is_empty() && !data::has_taken_effect(release);
    let is_reverted = release.restores == 0 && !is_undone && release.jobs.iter().any(|job| outcome::was_reverted(state, release, job));
    if let Some(target) = rollback_target(state, &release.namespace, &release.app).filter(|_| is_reverted) {
        let app = crate::apps::current(state, &state.app_or_new(&release.namespace, &release.app));
        steps.extend(start::create(state, rollback::automatic(state, release, target), app));
    }
    steps
}

/// A snapshot does not tell what the release did after it was taken.
fn after_restore(state: &State, release: &Release) -> ReleaseChange {
    let reason = "a snapshot from the middle of the release was restored";
    let mut steps = [data::abandon(state, release, reason), end_jobs(release, ReleaseStatus::Failed, reason.to_owned())].concat();
    let unfinished = release.jobs.iter().filter(|job| job.is_migration() && !job.status.is_done());
    steps.extend(unfinished.map(|job| ReleaseStep::Progress(job.id.clone(), StepStatus::Unknown, reason.to_owned())));
    change(release, steps)
}
