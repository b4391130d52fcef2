//! Stops all of an app but its database, so that nothing is written after the dump, and starts it again.

use super::{run, run::Turn, set};
use crate::volumes::{
    facts::{Presence, presence},
    fetch,
};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobId, Nanos,
    app::mounts,
    data_step::{DataAction, DataStatus, DataStep},
    release::{Release, ReleaseAction, ReleaseJob, StepStatus},
    service::ingress::claimed_hostnames,
    stage::written_volumes,
    volume_operation::VolumeRef,
};
use floe_state::{Command, State, apps::App, command::RegisterJob, releases::ReleaseStep};

/// How long the writers may take to end, which includes the runs of periodic jobs.
const STOP_TIMEOUT: Nanos = Nanos::from_mins(5);

fn register(job: Job) -> Command {
    Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None })
}

fn is_database(step: &DataStep, id: &JobId) -> bool {
    step.job_ids.contains(id)
}

fn writes(job: &Job, volume: &VolumeRef) -> bool {
    written_volumes([job]).iter().any(|data| volume.is_named_by(data))
}

/// Records the app's jobs, and stops them in the same entry.
pub(super) fn stop(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, position, step, .. } = *turn;
    let app = state.app_or_new(&release.namespace, &release.app);
    let mut begun = step.with_status(DataStatus::Running, "");
    begun.jobs = state.members(&app).into_iter().filter(|job| !job.stop && !job.runs_once()).cloned().collect();
    if !begun.jobs.iter().any(|job| is_database(step, &job.id) && writes(job, &step.volume)) {
        return turn.becomes(DataStatus::Failed, "the database was changed or stopped outside the release");
    }
    let halt = |job: &Job| {
        if !is_database(step, &job.id) {
            return Some(Command::DeregisterJob { key: job.key(), purge: false, no_shutdown_delay: false });
        }
        let mut alone = job.clone();
        alone.task_groups.iter_mut().filter(|group| group.name != step.group).for_each(|group| group.count = Some(0));
        (job.task_groups.len() > 1).then(|| register(alone))
    };
    let halts: Vec<_> = begun.jobs.iter().filter_map(halt).map(|command| run(position, command)).collect();
    [vec![set(position, begun)], halts].concat()
}

/// Waits until no task but the database's runs.
pub(super) fn observe(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, step, now, .. } = *turn;
    let is_of_app = |alloc: &Allocation| {
        let job = alloc.job.as_deref().filter(|job| fetch::owner_of(job).is_none());
        job.is_some_and(|job| step.jobs.iter().any(|own| own.id == job.id || own.id == *job.parent_id))
    };
    let is_writer = |alloc: &&std::sync::Arc<Allocation>| {
        alloc.namespace == release.namespace
            && !alloc.client_status.is_terminal()
            && is_of_app(alloc)
            && !(is_database(step, &alloc.job_id) && alloc.task_group == step.group)
    };
    match state.allocs().find(is_writer) {
        None => turn.becomes(DataStatus::Complete, ""),
        Some(writer) if writer.client_status == AllocClientStatus::Unknown && presence(state, &writer.node_id) != Presence::Ready => {
            turn.becomes(DataStatus::Failed, format!("{} may still run on node {}, which is unreachable", writer.name, writer.node_name))
        }
        Some(writer) if now.since(step.modify_time) >= STOP_TIMEOUT => {
            turn.becomes(DataStatus::Failed, format!("{} is still running after {STOP_TIMEOUT}", writer.name))
        }
        Some(_) => Vec::new(),
    }
}

/// Whether the stored job is as the release's `stop-writers` has left it.
pub(in crate::releases) fn was_stopped_by(release: &Release, job: &Job) -> bool {
    release.step(DataAction::StopWriters).is_some_and(|step| step.start_index > 0 && job.job_modify_index == step.start_index)
}

/// The earlier versions of the jobs that the release has stopped, and that nothing has registered since.
pub fn left_stopped<'r>(state: &State, release: &'r Release) -> Vec<&'r Job> {
    let is_waiting = |old: &&Job| release.job(old.id.as_str()).is_none_or(|own| own.submit_index == 0 && !is_pruned(own));
    // A stopped job may be garbage-collected.
    let is_untouched = |old: &&Job| state.job(&old.key()).is_none_or(|stored| was_stopped_by(release, stored));
    release.step(DataAction::StopWriters).into_iter().flat_map(|step| &step.jobs).filter(is_waiting).filter(is_untouched).collect()
}

/// The release of its app that has stopped a job, if no person has changed that job since.
pub fn stopped_by<'s>(state: &'s State, job: &Job) -> Option<&'s Release> {
    state.releases_of(&job.namespace, job.app()?).map(|release| &**release).find(|release| job.stop && was_stopped_by(release, job))
}

fn is_pruned(own: &ReleaseJob) -> bool {
    own.action == ReleaseAction::Stop && own.status.is_done()
}

/// Whether a database's job only serves others. With SQLite, or with the site in another group, it is its own writer.
pub(in crate::releases) fn is_server(job: &Job) -> bool {
    job.task_groups.len() == 1 && claimed_hostnames(job).next().is_none()
}

/// Whether the database goes back to its old volume if the release ends now. It does unless a writer may have reached the new one.
pub(super) fn database_returns(release: &Release, step: &DataStep) -> bool {
    let Some(database) = release.jobs.iter().find(|job| is_database(step, &job.id) && job.submit_index > 0) else { return true };
    // Before a migration, only the jobs that it needs are registered.
    let awaits_migration = release.jobs.iter().any(|job| job.is_migration() && job.status == StepStatus::Waiting);
    let is_alone = release.jobs.iter().all(|job| job.id == database.id || job.submit_index == 0);
    database.status != StepStatus::Complete && database.spec.as_ref().is_some_and(is_server) && (awaits_migration || is_alone)
}

/// Registers the earlier version of each job that the release has stopped, and has not replaced by one that works.
pub(super) fn start_again(state: &State, release: &Release) -> Vec<ReleaseStep> {
    let Some((position, step)) = release.steps.iter().enumerate().find(|(_, step)| step.action == DataAction::StopWriters) else {
        return Vec::new();
    };
    let (returns, stopped) = (database_returns(release, step), left_stopped(state, release));
    let is_replaced = |old: &Job| {
        let own = release.job(old.id.as_str()).filter(|own| own.submit_index > 0 && (returns || own.status.is_failure()));
        // A person who has changed or stopped the job since knows better.
        own.is_some_and(|own| state.job(&old.key()).is_some_and(|stored| stored.job_modify_index == own.submit_index))
    };
    // Once the database has moved on, the old volume is out of date.
    let is_due = |old: &&Job| (stopped.iter().any(|job| job.id == old.id) || is_replaced(old)) && (returns || !writes(old, &step.volume));
    let mut steps: Vec<_> = step.jobs.iter().filter(is_due).map(|old| run(position, register(old.clone()))).collect();
    if returns {
        steps.push(ReleaseStep::Describe(Box::new(returned_data(release, state.app_or_new(&release.namespace, &release.app)))));
    }
    steps
}

/// The app as it was before an upgrade that has not taken effect. A later deploy of the new file must be refused again, because its
/// volume would be empty.
pub(in crate::releases) fn returned_data(release: &Release, mut app: App) -> App {
    let Some(step) = release.step(DataAction::StopWriters).filter(|step| database_returns(release, step)) else { return app };
    let new: Vec<_> = release.specs().filter(|job| is_database(step, &job.id)).flat_map(mounts).collect();
    app.data.retain(|used| used.first_release != release.number || !new.iter().any(|mount| mount.is_same(&used.mount)));
    let is_old = |name: &str, is_named: bool| (name, is_named) == (step.volume.name.as_str(), step.volume.is_named());
    let latest = app.data.iter().filter(|used| is_old(&used.mount.volume, used.mount.is_named) && is_database(step, &used.mount.job));
    let since = latest.map(|used| used.last_release).max().unwrap_or(0);
    for used in app.data.iter_mut().filter(|used| is_old(&used.mount.volume, used.mount.is_named) && used.last_release >= since) {
        used.is_left = false;
    }
    app
}
