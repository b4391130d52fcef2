//! Failed batch jobs, and failed, stuck or missed runs of periodic and parameterized jobs.

use super::{
    availability::{address_wait, explain_address_wait},
    conditions, crashes, placement,
};
use crate::{
    Finding, Kind,
    finding::Object,
    runs::{describe, failed_alloc},
    text::{job_command, time},
};
use floe_control::{cron, periodic::next_launch};
use floe_model::{
    Job, JobStatus, Nanos, TaskState, Timestamp,
    alloc::TaskPhase,
    problem::{RunStatus, Severity},
    release::ReleaseStatus,
};
use floe_state::State;

/// A launch that is this late has been missed. The leader retries every few seconds.
const LAUNCH_TOLERANCE: Nanos = Nanos::from_mins(1);
/// A short job with `prohibit_overlap` may skip a launch or two by design. It has missed its schedule after this many, or once the run in
/// the way is `LONG_RUN` old.
const SKIPPED_LAUNCHES: usize = 3;
const LONG_RUN: Nanos = Nanos::from_mins(15);
/// How long a placed run may take to start before it is listed, and then before it is notified. Large images take minutes.
const START_TIME: Nanos = Nanos::from_mins(5);
/// This many overdue runs of a periodic job are a pile.
const PILED_RUNS: usize = 3;
/// How long a run is taken to last while none has succeeded.
const ASSUMED_RUN: Nanos = Nanos::from_mins(5);

/// Checks a batch job that has no parent.
pub(super) fn of_job(state: &State, job: &Job, now: Timestamp) -> Vec<Finding> {
    if job.status != JobStatus::Dead {
        return [unfinished(state, job, job, now), conditions::check(job, conditions::of_live_tasks(state, job))].concat();
    }
    if is_rolled_back(state, job) {
        return Vec::new();
    }
    let finding = Finding::new(Object::job(job), Kind::RunFailed, Severity::Warning, &format!("Job {:?} failed", job.id));
    Vec::from_iter(explain_failure(state, job, finding))
}

/// Whether the job is a migration that a later release has done without. After an automatic one, the failure is still news.
fn is_rolled_back(state: &State, job: &Job) -> bool {
    let Some(latest) = job.app().and_then(|app| state.latest_release(&job.namespace, app)) else { return false };
    job.is_migration()
        && latest.status == ReleaseStatus::Successful
        && latest.create_time > Timestamp(job.submit_time)
        && latest.person != floe_control::releases::AUTOMATIC
}

/// Checks a periodic or parameterized job by its newest finished run and its oldest unfinished one.
pub(super) fn of_parent(state: &State, parent: &Job, now: Timestamp) -> Vec<Finding> {
    let object = Object::job(parent);
    let runs = || state.children_of(parent).filter(|child| !child.is_template() && !child.stop && child.create_index > parent.create_index);
    let finished = runs().filter(|run| run.status == JobStatus::Dead).max_by_key(|run| run.create_index);
    let failed = match finished {
        Some(run) => {
            let finding = Finding::new(object, Kind::RunFailed, severity(parent), &format!("The last run of job {:?} failed", parent.id));
            let start = format!("Run {:?} was launched at {}.", run.id, time(Timestamp(run.submit_time)));
            explain_failure(state, run, finding.cause(start))
        }
        None => object.open_problem(state, Kind::RunFailed).map(Finding::repeat),
    };
    let active = runs().filter(|run| run.status != JobStatus::Dead).min_by_key(|run| run.create_index).map(|run| &**run);
    let mut found = active.map(|run| unfinished(state, parent, run, now)).unwrap_or_default();
    let mut open = active.map(|run| conditions::of_live_tasks(state, run)).unwrap_or_default();
    open.extend(finished.into_iter().flat_map(|run| conditions::of_finished_run(state, run)));
    found.extend(conditions::check(parent, open));
    found.extend(failed.into_iter().chain(missed(state, parent, active, now)));
    found.extend(parent.periodic.as_ref().and_then(|_| piling_up(state, parent, runs().map(|run| &**run).collect(), now)));
    found
}

/// Runs may overlap by design, so only those count that have taken twice as long as any successful one.
fn piling_up(state: &State, parent: &Job, mut runs: Vec<&Job>, now: Timestamp) -> Option<Finding> {
    runs.sort_by_key(|run| run.create_index);
    let unfinished: Vec<_> = runs.iter().filter(|run| run.status != JobStatus::Dead).collect();
    let (oldest, last_counted) = (unfinished.first()?, unfinished.get(PILED_RUNS - 1)?);
    let successful = runs.iter().map(|run| describe(state, run)).filter(|run| run.status == RunStatus::Succeeded);
    let longest = successful.filter_map(|run| Some(run.end_time?.since(run.start_time))).max().unwrap_or(ASSUMED_RUN);
    (now.since(Timestamp(last_counted.submit_time)) > longest.saturating_add(longest)).then(|| {
        Finding::new(Object::job(parent), Kind::RunsPilingUp, Severity::Warning, &format!("The runs of job {:?} pile up", parent.id))
            .cause(format!("{} runs are unfinished. The oldest was launched at {}.", unfinished.len(), time(Timestamp(oldest.submit_time))))
            .next(
                "See what the oldest waits for. max_run_duration and prohibit_overlap limit future runs.",
                job_command("job status", oldest),
            )
    })
}

fn unfinished(state: &State, owner: &Job, run: &Job, now: Timestamp) -> Vec<Finding> {
    let not_running = crashes::check(state, owner, run, now).or_else(|| stuck(state, owner, run, now));
    placement::check(state, owner, run).into_iter().chain(not_running).collect()
}

/// A periodic job runs unattended, so nobody else notices that it did not work.
fn severity(owner: &Job) -> Severity {
    if owner.periodic.is_some() { Severity::Critical } else { Severity::Warning }
}

/// Finds a placed allocation in which nothing runs, because a task waits for its first start, such as for a template's variable, or
/// for an address.
fn stuck(state: &State, owner: &Job, run: &Job, now: Timestamp) -> Option<Finding> {
    let is_waiting = |task: &TaskState| task.state == TaskPhase::Pending && task.started_at.is_never();
    let key = run.key();
    let alloc = state.allocs_of_job(&key).find(|alloc| {
        let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group));
        // A sidecar runs while the task that does the work waits.
        let mut tasks = group.into_iter().flat_map(|group| &group.tasks).filter(|task| task.lifecycle.as_ref().is_none_or(|l| !l.sidecar));
        if alloc.is_terminal() || now.since(Timestamp(alloc.create_time)) <= START_TIME {
            return false;
        }
        let states = alloc.task_states.unpack();
        (states.is_empty() || states.values().any(is_waiting) || address_wait(alloc).is_some())
            && tasks.all(|task| states.get(&task.name).is_none_or(|task| task.state != TaskPhase::Running))
    })?;
    let reasons = alloc.task_states.iter().filter(|(_, task)| is_waiting(task));
    let finding = Finding::new(Object::job(owner), Kind::RunStuck, severity(owner), &format!("Job {:?} does not start", owner.id))
        .cause(format!("Allocation {} was placed on node {} at {}.", alloc.id.short(), alloc.node_name, time(Timestamp(alloc.create_time))))
        .causes(reasons.filter_map(|(name, task)| Some(format!("Task {name:?} is waiting: {}", task.reason()?))));
    if address_wait(alloc).is_some() {
        return Some(explain_address_wait(alloc, finding).grace(START_TIME));
    }
    Some(finding.next("Its events show each step.", format!("floe alloc status {}", alloc.id.short())).grace(START_TIME))
}

fn explain_failure(state: &State, run: &Job, finding: Finding) -> Option<Finding> {
    let alloc = failed_alloc(state, run)?;
    Some(match crashes::failures(alloc).pop().filter(|_| alloc.batch_outcome().is_none()) {
        Some(failure) => failure.explain(finding, run),
        None => crashes::without_events(finding, alloc),
    })
}

fn missed(state: &State, job: &Job, active: Option<&Job>, now: Timestamp) -> Option<Finding> {
    if !job.is_scheduled() {
        return None;
    }
    let finding = Finding::new(Object::job(job), Kind::RunMissed, Severity::Critical, &format!("Job {:?} misses its schedule", job.id));
    let handled = state.last_launch_time(job);
    if let Some(due) = next_launch(state, job, handled).filter(|due| due.plus(LAUNCH_TOLERANCE) < now) {
        let next = "See the leader's log for the reason.";
        return Some(
            finding.cause(format!("The run that was due at {due} has not been launched.")).next(next, job_command("job status", job)),
        );
    }
    let run = active.filter(|_| job.periodic.as_ref().is_some_and(|periodic| periodic.prohibit_overlap))?;
    let launched = Timestamp(run.submit_time);
    let later_times = std::iter::successors(cron::next_launch(job, launched), |previous| cron::next_launch(job, *previous));
    let skipped = later_times.take(SKIPPED_LAUNCHES).take_while(|time| *time <= handled).count();
    let cause = format!("Run {:?} has not finished since {}, and prohibit_overlap skips the later ones.", run.id, time(launched));
    (skipped == SKIPPED_LAUNCHES || (skipped > 0 && now.since(launched) >= LONG_RUN)).then(|| {
        finding.cause(cause).next("Stop that run if it hangs. max_run_duration limits future runs.", job_command("job status", run))
    })
}
