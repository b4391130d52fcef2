//! Stops all of an app but its database server, so that nothing is written after the dump, and starts it again.
//!
//! | status of `stop-writers` | the app |
//! |---|---|
//! | `waiting` | serves. Its periodic and parameterized jobs are suspended, and its batch jobs run to their end. |
//! | `running` | stops |
//! | `complete` | is down. A task that starts all the same fails the release. |

use super::{run, run::Turn, set};
use crate::volumes::{
    facts::{Presence, presence},
    fetch,
};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobId, JobStatus, Nanos, TaskGroup, Timestamp,
    app::mounts,
    backup_policy::Database,
    data_step::{DataAction, DataStatus, DataStep},
    release::{Release, ReleaseAction, ReleaseJob, StepStatus},
    service::ingress::claimed_hostnames,
    stage::written_volumes,
    volume_operation::VolumeRef,
};
use floe_state::{Command, State, apps::App, command::RegisterJob, releases::ReleaseStep};
use std::collections::BTreeSet;

/// How long the batch jobs may take to end. The app serves meanwhile.
const BATCH_TIMEOUT: Nanos = Nanos::from_mins(30);
/// How long the writers may take to end.
const STOP_TIMEOUT: Nanos = Nanos::from_mins(5);
/// How many batch jobs a description names.
const MAX_NAMED_JOBS: usize = 8;

fn register(job: Job) -> Command {
    Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None })
}

fn deregister(job: &Job) -> Command {
    Command::DeregisterJob { key: job.key(), purge: false, no_shutdown_delay: false }
}

fn is_database(step: &DataStep, id: &JobId) -> bool {
    step.job_ids.contains(id)
}

fn writes(job: &Job, volume: &VolumeRef) -> bool {
    written_volumes([job]).iter().any(|data| volume.is_named_by(data))
}

/// The app's members, with their runs and consoles. A fetch or scratch job reaches no data of the app.
fn jobs_of_app<'s>(state: &'s State, release: &'s Release) -> impl Iterator<Item = &'s Job> {
    let is_named = state.app_or_new(&release.namespace, &release.app).is_named;
    let is_member = move |job: &Job| {
        // The run of a dispatched periodic job is a member's grandchild.
        let mut lineage = std::iter::successors(Some(job), |child| state.sibling_job(child, &child.parent_id));
        is_named || lineage.any(|own| own.app() == Some(release.app.as_str()))
    };
    state
        .jobs_in(&release.namespace)
        .filter(move |job| is_member(job) && fetch::owner_of(job).is_none() && job.scratch_operation().is_none())
}

/// The app's batch jobs that run or are queued. Stopping one would leave its work half done.
fn unfinished_batch_jobs<'s>(state: &'s State, release: &'s Release) -> Vec<&'s Job> {
    let is_unfinished = |job: &&Job| {
        (!job.stop && job.status != JobStatus::Dead) || state.allocs_of_job(&job.key()).any(|alloc| !alloc.client_status.is_terminal())
    };
    jobs_of_app(state, release).filter(|job| job.runs_once()).filter(is_unfinished).collect()
}

/// As in `the batch jobs "backfill", "import/periodic-1700000000"`.
fn name_all(jobs: &[&Job]) -> String {
    let mut names: Vec<_> = jobs.iter().take(MAX_NAMED_JOBS).map(|job| format!("{:?}", job.id.as_str())).collect();
    names.extend((jobs.len() > MAX_NAMED_JOBS).then(|| format!("and {} more", jobs.len() - MAX_NAMED_JOBS)));
    format!("the batch {} {}", if jobs.len() == 1 { "job" } else { "jobs" }, names.join(", "))
}

/// Suspends the jobs that launch runs, waits for the batch jobs, and then stops the app.
pub(super) fn start(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, step, now, .. } = *turn;
    let live: Vec<_> = jobs_of_app(state, release).filter(|job| !job.stop && !job.runs_once()).collect();
    if !live.iter().any(|job| is_database(step, &job.id) && writes(job, &step.volume)) {
        return turn.becomes(DataStatus::Failed, "the database was changed or stopped outside the release");
    }
    let templates: Vec<_> = live.iter().copied().filter(|job| job.is_template()).collect();
    if !templates.is_empty() {
        // A step gets its start index when it begins to run, and only a step with one is undone.
        return [halt(turn, &templates), vec![set(turn.position, with_halted(turn, &templates, DataStatus::Waiting))]].concat();
    }
    let awaited = unfinished_batch_jobs(state, release);
    if awaited.is_empty() {
        // The site would be down while a scheduled backup ends.
        return if state.operation_on(&step.volume.key()).is_some() { Vec::new() } else { halt(turn, &live) };
    }
    if now.since(turn.due_time()) >= BATCH_TIMEOUT {
        let advice = "repeat the command later, or use floe job stop";
        return turn.becomes(DataStatus::Failed, format!("{} did not end within {BATCH_TIMEOUT}: {advice}", name_all(&awaited)));
    }
    let description = format!("waiting for {} to end; the app still serves, and launches no further runs", name_all(&awaited));
    if description == step.description { Vec::new() } else { turn.becomes(DataStatus::Waiting, description) }
}

/// The step with the versions that its undo registers again: those that it has suspended, and `jobs`.
fn with_halted(turn: &Turn<'_>, jobs: &[&Job], status: DataStatus) -> DataStep {
    let mut step = turn.step.with_status(status, "");
    step.jobs = left_stopped(turn.state, turn.release).into_iter().chain(jobs.iter().copied()).cloned().collect();
    step
}

/// Records `jobs`, and stops them in the same entry. The suspended jobs are stopped again, because [`was_stopped_by`] knows one index.
fn halt(turn: &Turn<'_>, jobs: &[&Job]) -> Vec<ReleaseStep> {
    let Turn { state, position, step, .. } = *turn;
    let begun = with_halted(turn, jobs, DataStatus::Running);
    let command = |job: &Job| {
        if !is_database(step, &job.id) || step.group.is_empty() {
            // A suspended job may have been garbage-collected.
            return state.job(&job.key()).map(|_| deregister(job));
        }
        let mut alone = job.clone();
        alone.task_groups.iter_mut().filter(|group| group.name != step.group).for_each(|group| group.count = Some(0));
        (job.task_groups.len() > 1).then(|| register(alone))
    };
    let halts: Vec<_> = begun.jobs.iter().filter_map(command).map(|command| run(position, command)).collect();
    [vec![set(position, begun)], halts].concat()
}

/// The app's allocations, other than those of the database server.
fn allocs_of_writers<'s>(state: &'s State, release: &'s Release, step: &'s DataStep) -> impl Iterator<Item = &'s Allocation> {
    // A job that is purged leaves its allocations, which take a moment to end.
    let mut keys: BTreeSet<_> = jobs_of_app(state, release).map(Job::key).collect();
    keys.extend(step.jobs.iter().map(Job::key));
    let all = keys.into_iter().flat_map(move |key| state.allocs_of_job(&key)).map(|alloc| &**alloc);
    all.filter(move |alloc| !(is_database(step, &alloc.job_id) && alloc.task_group == step.group))
}

/// Waits until no task but the database server's runs.
pub(super) fn observe(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, step, now, .. } = *turn;
    match allocs_of_writers(state, release, step).find(|alloc| !alloc.client_status.is_terminal()) {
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

/// Fails the step if a task has started since the writers were stopped, as after `floe job run`. The dump would lack its writes.
pub(super) fn guard(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, step, .. } = *turn;
    if release.jobs.iter().any(|job| job.submit_index > 0) {
        return Vec::new();
    }
    let is_late = |alloc: &&Allocation| !alloc.client_status.is_terminal() || Timestamp(alloc.create_time) > step.modify_time;
    let late = allocs_of_writers(state, release, step).find(is_late);
    let reason =
        |alloc: &Allocation| format!("job {:?} was started during the upgrade, and the new volume would lack its writes", alloc.job_id);
    late.map(|alloc| turn.becomes(DataStatus::Failed, reason(alloc))).unwrap_or_default()
}

/// Whether the group's database has no server. The task that has the volume is then the writer.
pub(super) fn is_own_writer(group: &TaskGroup) -> bool {
    group.backup.as_ref().is_some_and(|block| block.database == Some(Database::Sqlite))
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
    matches!(job.task_groups.as_slice(), [only] if !is_own_writer(only)) && claimed_hostnames(job).next().is_none()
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
