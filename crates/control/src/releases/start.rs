//! Builds new releases, and decides whether one may take the place of the running one.

use super::{change, data, end, end_jobs, history, order, outcome, running_migration};
use crate::apps::{self, migrations::is_due_again};
use floe_model::{
    Job, JobId, JobStatus, Namespace,
    change::{clear_server_fields, spec_changed},
    data_step::DataStep,
    declared::owner_of,
    deployment::DeploymentStatus,
    release::{Release, ReleaseAction, ReleaseBackup, ReleaseJob, ReleaseStatus, StepStatus},
    service::{ingress::is_wildcard, routes},
};
use floe_state::{
    State,
    apps::App,
    releases::{ReleaseChange, ReleaseStep},
};
use std::collections::BTreeSet;

/// A request to deploy an app.
#[derive(Clone, Debug, Default)]
pub struct Deploy {
    /// The namespace of the jobs.
    pub namespace: Namespace,
    /// The app.
    pub app: String,
    /// The admitted jobs, dependencies first.
    pub jobs: Vec<Job>,
    /// Those of them that are migrations.
    pub migrations: BTreeSet<JobId>,
    /// The jobs to stop.
    pub removed: Vec<JobId>,
    /// Runs the migrations even if they are unchanged, or their last result is unknown.
    pub forces_migration: bool,
}

impl Deploy {
    /// The live jobs of the app that the request leaves out, and that have the same owner as its own.
    pub fn left_out<'s>(&'s self, state: &'s State) -> impl Iterator<Item = &'s Job> {
        let owner = self.jobs.first().and_then(|job| owner_of(&job.meta));
        let live = state.jobs_of_app(&self.namespace, &self.app).map(|job| &**job).filter(|job| !job.stop && job.status != JobStatus::Dead);
        live.filter(move |job| owner_of(&job.meta) == owner && self.jobs.iter().all(|own| own.id != job.id))
    }
}

pub(super) fn entry(spec: &Job, action: ReleaseAction, status: StepStatus) -> ReleaseJob {
    let mut spec = spec.clone();
    let token = std::mem::take(&mut spec.nomad_token_id);
    clear_server_fields(&mut spec);
    spec.nomad_token_id = token;
    ReleaseJob { id: spec.id.clone(), action, status, spec: Some(spec), ..ReleaseJob::default() }
}

pub(super) fn stop(id: &JobId) -> ReleaseJob {
    ReleaseJob { id: id.clone(), action: ReleaseAction::Stop, ..ReleaseJob::default() }
}

/// Where ingress serves the jobs.
pub fn urls<'j>(jobs: impl Iterator<Item = &'j Job>) -> BTreeSet<String> {
    let services = jobs.flat_map(routes::services);
    let public = services.flat_map(|service| service.routes().filter(|(host, _)| service.hostnames.iter().any(|own| own == host)));
    public.filter(|(host, _)| !is_wildcard(host)).map(|(host, path)| format!("https://{host}{}", path.trim_end_matches('/'))).collect()
}

pub(super) fn next_release(state: &State, namespace: &Namespace, app: &str, jobs: Vec<ReleaseJob>) -> Release {
    let urls = urls(jobs.iter().filter_map(|job| job.spec.as_ref())).into_iter().collect();
    let number = state.latest_release(namespace, app).map_or(1, |latest| latest.number + 1);
    Release { namespace: namespace.clone(), app: app.to_owned(), number, urls, jobs, ..Release::default() }
}

/// The release that a deploy makes.
///
/// # Errors
/// If it would repeat a migration whose result is unknown, or start a job without its migration.
pub fn deploy(state: &State, request: &Deploy) -> Result<Release, String> {
    let last_good = state
        .releases_of(&request.namespace, &request.app)
        .find(|release| release.status == ReleaseStatus::Successful && !release.is_removal());
    let released = |id: &JobId| last_good.and_then(|release| release.job(id.as_str())?.spec.as_ref());
    let mut jobs: Vec<_> = request.removed.iter().map(stop).collect();
    for job in request.left_out(state).filter(|job| !request.removed.contains(&job.id)) {
        jobs.push(entry(
            released(&job.id).filter(|_| !job.stable && !job.is_template()).unwrap_or(job),
            ReleaseAction::Keep,
            StepStatus::Skipped,
        ));
    }
    for job in &request.jobs {
        let mut outside =
            state.migrations_of(job).filter(|other| other.is_migration() && request.jobs.iter().all(|own| own.id != other.id));
        if let Some(other) = outside.find(|other| !state.has_completed(other)) {
            return Err(format!(
                "job {:?} needs the migration {:?}, whose last run has not succeeded: deploy them together",
                job.id, other.id
            ));
        }
        let is_undone = |other: &&Job| other.is_migration() && !request.migrations.contains(&other.id) && is_due_again(state, other);
        if let Some(other) = state.migrations_of(job).find(is_undone) {
            return Err(format!("job {:?} needs the migration {:?}, which a restore has undone: deploy them together", job.id, other.id));
        }
        if !request.migrations.contains(&job.id) {
            jobs.push(entry(job, ReleaseAction::Run, StepStatus::Waiting));
            continue;
        }
        let has_followed_data = apps::migrations::has_moved_data(state, &request.app, job);
        let is_same = |old: &Job| if has_followed_data { does_same_work(&anywhere(old), &anywhere(job)) } else { does_same_work(old, job) };
        // After a rollback the data may have been restored too, so the run of an undone release does not count.
        let is_undone = |stored: &Job| {
            let mut later = state.releases_of(&request.namespace, &request.app).filter(|r| r.create_index > stored.job_modify_index);
            later.any(|release| release.restores != 0) && !released(&job.id).is_some_and(is_same)
        };
        let has_run = state
            .job(&job.key())
            .is_some_and(|old| is_same(old) && state.has_completed(old) && !is_undone(old) && !is_due_again(state, old));
        if !request.forces_migration {
            check_result_is_known(state, request, job)?;
        }
        let is_asked = request.forces_migration || apps::migrations::has_new_volume(state, &request.app, job, &request.jobs);
        let status = if has_run && !is_asked { StepStatus::Skipped } else { StepStatus::Waiting };
        jobs.push(entry(job, ReleaseAction::Migrate, status));
    }
    Ok(next_release(state, &request.namespace, &request.app, jobs))
}

/// A migration without the limits that a release gives it.
pub(crate) fn without_limits(migration: &Job) -> Job {
    let mut job = migration.clone();
    for group in &mut job.task_groups {
        (group.restart_policy, group.reschedule_policy, group.max_run_duration) = (None, None, None);
        group.tasks.iter_mut().for_each(|task| task.restart_policy = None);
    }
    job
}

fn anywhere(job: &Job) -> Job {
    let constraints = job.constraints.iter().filter(|constraint| !floe_model::app::is_pin(constraint)).cloned().collect();
    Job { constraints, node_pool: Default::default(), ..job.clone() }
}

fn does_same_work(old: &Job, new: &Job) -> bool {
    !spec_changed(&without_limits(old), &without_limits(new))
}

fn check_result_is_known(state: &State, request: &Deploy, job: &Job) -> Result<(), String> {
    let mut runs = state.releases_of(&request.namespace, &request.app).filter_map(|release| Some((release, release.job(job.id.as_str())?)));
    let last = runs.find(|(_, run)| !matches!(run.status, StepStatus::Waiting | StepStatus::Skipped));
    let Some((release, run)) = last.filter(|(_, run)| run.status == StepStatus::Unknown) else { return Ok(()) };
    // A node that was only cut off reports the result when it returns.
    let is_reported =
        state.job(&job.key()).filter(|stored| run.version.is_some_and(|version| version <= stored.version)).is_some_and(|stored| {
            let mut allocs = state.current_allocs(stored).peekable();
            allocs.peek().is_some() && allocs.all(|alloc| alloc.client_status.is_terminal() && !outcome::has_unknown_result(alloc))
        });
    is_reported.then_some(()).ok_or_else(|| {
        format!(
            "the result of migration {:?} in release {} is unknown: check the data, and then run it again with floe deploy -migrate or floe \
             releases retry",
            job.id, release.number
        )
    })
}

/// The release that stops all jobs of an app, with their runs. A migration that has ended stays registered, so that it is not repeated.
pub fn removal(state: &State, app: &App) -> Release {
    let members = state.members(app);
    let is_own = |job: &&Job| {
        members.iter().any(|member| member.id == job.id || member.id == *job.parent_id) || job.app() == Some(&app.name) || app.is_named
    };
    let live = state.jobs_in(&app.namespace).filter(is_own).filter(|job| !(job.stop || (job.runs_once() && job.status == JobStatus::Dead)));
    next_release(state, &app.namespace, &app.name, live.map(|job| stop(&job.id)).collect())
}

/// The release that repeats `failed`, with its backups and the migrations that have not succeeded.
pub fn retry(state: &State, failed: &Release) -> Release {
    let is_latest = state.latest_release(&failed.namespace, &failed.app).is_some_and(|latest| latest.number == failed.number);
    let has_run = |job: &ReleaseJob| {
        let stored = state.job(&failed.job_key(&job.id)).filter(|stored| Some(stored.version) == job.version);
        if job.is_migration() && state.job(&failed.job_key(&job.id)).is_some_and(|stored| is_due_again(state, stored)) {
            return false;
        }
        job.status == StepStatus::Skipped || (job.is_migration() && is_latest && stored.is_some_and(|stored| state.has_completed(stored)))
    };
    let again = |job: &ReleaseJob| match &job.spec {
        Some(spec) => entry(spec, job.action, if has_run(job) { StepStatus::Skipped } else { StepStatus::Waiting }),
        None => stop(&job.id),
    };
    Release {
        commit: failed.commit.clone(),
        submission: failed.submission.clone(),
        backups: failed.backups.iter().map(|old| ReleaseBackup { volume: old.volume.clone(), ..ReleaseBackup::default() }).collect(),
        ..next_release(state, &failed.namespace, &failed.app, failed.jobs.iter().map(again).collect())
    }
}

/// The app's running release, if `new` neither repeats it nor changes its jobs, and it can end without an operator.
pub fn unrelated_running<'s>(state: &'s State, new: &Release) -> Option<&'s Release> {
    let running = state.latest_release(&new.namespace, &new.app).filter(|latest| latest.is_running() && !latest.has_same_jobs(new))?;
    let is_changed = |old: &ReleaseJob| {
        let Some(job) = new.job(old.id.as_str()).filter(|job| job.status != StepStatus::Skipped) else { return false };
        !(job.is_migration() && old.spec.iter().zip(&job.spec).any(|(old, new)| does_same_work(old, new)))
    };
    let needs_operator = |old: &ReleaseJob| {
        let deployment = state.latest_deployment(&running.job_key(&old.id)).filter(|deployment| deployment.is_active());
        let mut groups = deployment.into_iter().flat_map(|deployment| deployment.task_groups.values());
        old.status == StepStatus::Unplaced
            || deployment.is_some_and(|deployment| deployment.status == DeploymentStatus::Paused)
            || groups.any(|group| group.desired_canaries > 0 && !group.promoted && !group.auto_promote)
    };
    let mut own = running.jobs.iter().filter(|old| old.status != StepStatus::Skipped);
    (!own.any(|old| is_changed(old) || needs_operator(old))).then_some(&**running)
}

/// Starts `new`, which supersedes the app's running release.
///
/// # Errors
/// While a migration or a data step of that release runs.
pub fn begin(state: &State, new: Release) -> Result<ReleaseChange, String> {
    let app = apps::current(state, &state.app_or_new(&new.namespace, &new.app));
    begin_reviewed(state, new, app)
}

/// Like [`begin`], with the app's row from [`apps::review`].
///
/// # Errors
/// As [`begin`].
pub fn begin_reviewed(state: &State, new: Release, mut app: App) -> Result<ReleaseChange, String> {
    let latest = state.latest_release(&new.namespace, &new.app);
    let mut started = change(latest.map_or(&new, |latest| latest), Vec::new());
    let is_deletion = new.steps.iter().any(DataStep::is_deletion);
    let replaces = |old: &Release| is_deletion || (new.is_removal() && !old.steps.iter().any(DataStep::is_deletion));
    let busy = latest.filter(|latest| data::is_busy(state, latest));
    if let Some(busy) = busy {
        if !replaces(busy) {
            return Err(busy_reason(busy));
        }
        started.steps = data::abandon(state, busy, "the app was removed");
        app = data::returned_data(busy, app);
    }
    if let Some(running) = latest.filter(|latest| latest.is_running()) {
        // A result that the leader has yet to act on must not be lost either.
        let unknown = || running.jobs.iter().find(|job| job.status == StepStatus::Unknown);
        if let Some(migration) = running_migration(state, running).or_else(unknown).filter(|_| !is_deletion) {
            let (number, app, id) = (running.number, &running.app, &migration.id);
            return Err(format!(
                "release {number} of app {app:?} is running its migration {id:?}: wait for it, or stop it with floe releases cancel"
            ));
        }
        started.steps.extend(end_jobs(running, ReleaseStatus::Superseded, format!("release {} took its place", new.number)));
    }
    app.broken.retain(|number| state.release(&new.namespace, &new.app, *number).is_some());
    app.broken.extend(latest.filter(|latest| apps::health::has_broken(state, latest)).map(|latest| latest.number));
    started.steps.extend(create(state, new, app));
    Ok(started)
}

/// Why no release can follow one that [is busy](data::is_busy).
pub fn busy_reason(busy: &Release) -> String {
    let (number, app) = (busy.number, &busy.app);
    if busy.is_running() {
        format!("release {number} of app {app:?} is changing its data: wait for it, or stop it with floe releases cancel")
    } else {
        format!("release {number} of app {app:?} is still being undone")
    }
}

/// Adds a release, and takes its first steps.
pub(super) fn create(state: &State, new: Release, app: App) -> Vec<ReleaseStep> {
    let unchanged = new.jobs.iter().filter(|job| job.is_migration() && job.status.is_done() && new.restores == 0);
    let adoptions = unchanged.map(|job| ReleaseStep::Adopt(job.id.clone()));
    let mut steps: Vec<_> = adoptions.chain(history::trim(state, &new)).chain(order::due_steps(state, &new)).collect();
    steps.insert(0, ReleaseStep::Describe(Box::new(app)));
    steps.insert(0, ReleaseStep::Create(Box::new(new)));
    steps
}

/// Ends a running release: stops its migrations, fails its deployments, and undoes its data steps.
pub fn cancel(state: &State, release: &Release) -> ReleaseChange {
    let rolling = release.jobs.iter().filter(|job| job.status.is_active() && !job.is_migration());
    let halts = rolling.map(|job| ReleaseStep::FailDeployment(job.id.clone(), "Failed because its release was cancelled".to_owned()));
    change(release, halts.chain(end(state, release, ReleaseStatus::Cancelled, String::new())).collect())
}
