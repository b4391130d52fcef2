//! Crash loops and out-of-memory loops, which are followed across rescheduling.

use crate::{
    Finding, Kind,
    finding::Object,
    runs::latest_allocs,
    text::{job_command, plural},
};
use floe_model::{
    AllocClientStatus, Allocation, Job, Nanos, TaskState, Timestamp,
    alloc::{TaskPhase, event},
    crash_loop::{Observer, is_crash_loop},
    problem::Severity,
};
use floe_state::State;
use floe_tasks::{OomKills, events::is_node_shortage};

/// Two failures of one instance within this time are a loop.
const LOOP_WINDOW: Nanos = Nanos::from_mins(30);
/// A loop is over when the task has run for this long, and twice as long as before any of its recent failures.
const MIN_STABLE_TIME: Nanos = Nanos::from_secs(10);
/// How many failed predecessors are examined.
const MAX_PREDECESSORS: usize = 3;

/// The symptom of a job whose kills are not for its own limit.
const NODE_SHORTAGE: &str = "is killed because its node runs out of memory";

/// One failed run of a task.
pub(super) struct Failure<'a> {
    pub(super) alloc: &'a Allocation,
    pub(super) task: &'a str,
    pub(super) time: Timestamp,
    /// How long the task had run; `None` if it did not start.
    uptime: Option<Nanos>,
    pub(super) is_oom: bool,
    /// Whether it was killed for the node's memory, and not for its own limit.
    is_for_node: bool,
    message: &'a str,
}

impl Failure<'_> {
    fn describe(&self) -> String {
        let verb = if self.uptime.is_some() { "failed" } else { "could not start" };
        format!("Task {:?} {verb} on node {}: {}", self.task, self.alloc.node_name, self.message)
    }

    /// Adds the cause, the next step and the reference to the logs.
    pub(super) fn explain(&self, finding: Finding, job: &Job) -> Finding {
        self.advise(finding.cause(self.describe()), job)
    }

    fn advise(&self, mut finding: Finding, job: &Job) -> Finding {
        let memory = self.alloc.job.as_deref().and_then(|job| job.group(&self.alloc.task_group)?.task(self.task)?.resources.as_ref());
        let limit = memory.and_then(|resources| resources.memory_max_mb.filter(|max| *max > 0).or(resources.memory_mb)).unwrap_or(0);
        (finding.problem.alloc_id, finding.problem.task) = (self.alloc.id.clone(), self.task.to_owned());
        if self.is_for_node {
            let advice = "The node's tasks use more memory than it has. Limit those beyond their reservation, or reserve what they use.";
            finding.next(advice, format!("floe top -node {}", self.alloc.node_name))
        } else if self.is_oom {
            finding.next(&format!("Raise the task's memory above {limit} MB, or find out why it grew."), job_command("logs", job))
        } else if self.uptime.is_some() {
            finding.next("Look for the error in its logs.", job_command("logs", job))
        } else {
            finding.next("Its events show each step.", format!("floe alloc status {}", self.alloc.id.short()))
        }
    }
}

/// The failures in an allocation's task events. Exits that were requested do not count.
pub(super) fn failures(alloc: &Allocation) -> Vec<Failure<'_>> {
    let mut found = Vec::new();
    for (task, state) in &alloc.task_states {
        let (mut started, mut was_requested) = (None, false);
        for (position, e) in state.events.iter().enumerate() {
            let time = Timestamp(e.time);
            let uptime = Some(started.map_or(Nanos::ZERO, |started| time.since(started)));
            let failure = |uptime, message| Failure { alloc, task, time, uptime, is_oom: false, is_for_node: false, message };
            // A task that should keep running has failed even with exit code 0. The restart policy then acts on it.
            let is_restarted = || state.events.get(position + 1).is_some_and(|next| is_policy_event(&next.event_type));
            // Only the latest events are kept, so the request itself may be gone.
            was_requested |= state.events.get(position + 1).is_some_and(|next| next.restart_reason == floe_tasks::events::AS_REQUESTED);
            match e.event_type.as_str() {
                event::STARTED => (started, was_requested) = (Some(time), false),
                event::RESTART_SIGNALED | event::KILLING => {
                    was_requested = true;
                    // The event's own message quotes the check's output.
                    found.extend(floe_tasks::events::is_counted(e).then(|| failure(uptime, "check_restart stopped it")));
                }
                event::TERMINATED if !was_requested && (e.exit_code != 0 || e.signal != 0 || is_restarted()) => {
                    let is_oom = e.details.get("oom_killed").is_some_and(|killed| killed == "true");
                    found.push(Failure { is_oom, is_for_node: is_node_shortage(e), ..failure(uptime, &e.display_message) });
                }
                event::DISK_EXCEEDED => found.push(failure(uptime, &e.display_message)),
                event::DRIVER_FAILURE | event::SETUP_FAILURE | event::ARTIFACT_DOWNLOAD_FAILED => {
                    found.push(failure(None, &e.display_message));
                }
                _ => {}
            }
        }
    }
    found.sort_by_key(|failure| failure.time);
    found
}

fn is_policy_event(event_type: &str) -> bool {
    matches!(event_type, event::RESTARTING | event::NOT_RESTARTING)
}

/// The failures of an allocation and of the failed allocations of the same job version that it replaces, oldest first.
pub(super) fn history<'a>(state: &'a State, alloc: &'a Allocation) -> Vec<Failure<'a>> {
    let predecessor = |next: &&'a Allocation| {
        let previous = &**state.alloc(&next.previous_allocation)?;
        (previous.client_status == AllocClientStatus::Failed && previous.job_version() == alloc.job_version()).then_some(previous)
    };
    let mut all: Vec<_> = std::iter::successors(Some(alloc), predecessor).take(1 + MAX_PREDECESSORS).flat_map(failures).collect();
    all.sort_by_key(|failure| failure.time);
    all
}

/// Whether an allocation has failed, restarted, lost a process or been rescheduled. This is cheap, and false for most allocations.
fn has_history(alloc: &Allocation) -> bool {
    let is_affected = |task: &TaskState| task.restarts > 0 || OomKills::of(task).is_some();
    alloc.client_status == AllocClientStatus::Failed
        || (!alloc.is_terminal() && (alloc.reschedule_tracker.is_some() || alloc.task_states.unpack().values().any(is_affected)))
}

fn is_stable(task: &TaskState, recent: &[Failure<'_>], now: Timestamp) -> bool {
    let longest = recent.iter().filter_map(|failure| failure.uptime).max().unwrap_or_default();
    match task.state {
        TaskPhase::Running => now.since(task.started_at) > MIN_STABLE_TIME.max(longest.saturating_add(longest)),
        TaskPhase::Dead => !task.failed,
        TaskPhase::Pending => false,
    }
}

/// An instance that keeps failing, or that has failed and is not replaced.
struct Loop<'a> {
    alloc: &'a Allocation,
    last: Option<Failure<'a>>,
    is_repeated: bool,
    /// When it will be rescheduled.
    retry_at: Option<Timestamp>,
}

fn find_loop<'a>(state: &'a State, job: &Job, alloc: &'a Allocation, now: Timestamp) -> Option<Loop<'a>> {
    let group = job.group(&alloc.task_group)?;
    let mut recent = history(state, alloc);
    let window_start = recent.last().map_or(Timestamp::NEVER, |last| last.time.plus(Nanos(-LOOP_WINDOW.0)));
    recent.retain(|failure| failure.time >= window_start);
    let retry_at = state.eval(&alloc.followup_eval_id).filter(|eval| !eval.is_terminal()).map(|eval| eval.wait_until);
    let is_looping = if job.job_type.is_batch() {
        !alloc.is_terminal()
            && alloc
                .task_states
                .unpack()
                .values()
                .any(|task| is_crash_loop(Observer::BatchProblem, task.restarts) && !is_stable(task, &recent, now))
    } else if alloc.client_status == AllocClientStatus::Failed {
        let is_node_available = state.node(&alloc.node_id).is_some_and(|node| !super::machines::is_out_of_service(node));
        let is_wanted = if job.job_type.is_system() { is_node_available } else { alloc.index().is_none_or(|index| index < group.count()) };
        // An earlier version's failure, such as that of a canary, no longer matters once another allocation runs in its place.
        let is_covered = || state.allocs_of_job(&job.key()).any(|other| other.name == alloc.name && !other.is_terminal());
        is_wanted && (alloc.job_version() == job.version || retry_at.is_some() || (!alloc.is_server_terminal() && !is_covered()))
    } else {
        let has_recovered =
            |last: &Failure<'_>| alloc.task_states.unpack().get(last.task).is_some_and(|task| is_stable(task, &recent, now));
        is_crash_loop(Observer::ServiceProblem, recent.len() as u64) && !recent.last().is_some_and(has_recovered)
    };
    is_looping.then(|| Loop { alloc, is_repeated: recent.len() > 1, last: recent.pop(), retry_at })
}

/// Checks the allocations of `job`, and reports on `owner`, which is the job or its parent.
pub(super) fn check(state: &State, owner: &Job, job: &Job, now: Timestamp) -> Option<Finding> {
    if !state.stored_allocs_of_job(&job.key()).any(|alloc| has_history(alloc)) {
        return None;
    }
    let allocs: Vec<_> = latest_allocs(state, job).into_iter().filter(|alloc| has_history(alloc)).collect();
    let loops: Vec<_> = allocs.iter().filter_map(|alloc| find_loop(state, job, alloc, now)).collect();
    if loops.is_empty() {
        return allocs.iter().filter(|alloc| !alloc.is_terminal()).find_map(|alloc| killed_children(owner, alloc, now));
    }
    let Loop { alloc, last, is_repeated, retry_at } = loops.iter().max_by_key(|found| found.last.as_ref().map(|last| last.time))?;
    let (kind, symptom) = match last {
        Some(Failure { is_for_node: true, .. }) => (Kind::OutOfMemory, NODE_SHORTAGE),
        Some(Failure { is_oom: true, .. }) => {
            (Kind::OutOfMemory, if *is_repeated { "keeps running out of memory" } else { "ran out of memory" })
        }
        Some(Failure { uptime: Some(_), .. }) => (Kind::CrashLoop, if *is_repeated { "keeps crashing" } else { "has crashed" }),
        _ => (Kind::CrashLoop, "cannot start"),
    };
    let finding = Finding::new(Object::job(owner), kind, Severity::Warning, &format!("Job {:?} {symptom}", owner.id));
    let finding = match last {
        Some(last) => last.explain(finding, owner),
        None => without_events(finding, alloc),
    };
    let outlook = match retry_at {
        Some(at) => format!("The next attempt is at {}.", crate::text::time(*at)),
        None if alloc.client_status == AllocClientStatus::Failed => "No further attempt is scheduled.".to_owned(),
        None => String::new(),
    };
    Some(finding.causes((loops.len() > 1).then(|| format!("This affects {}.", plural(loops.len(), "instance")))).cause(outlook))
}

/// Describes a kill for memory from which an instance has not recovered. A single one is no problem of its own.
pub(super) fn unrecovered_kill(state: &State, job: &Job) -> Option<String> {
    let down = latest_allocs(state, job).into_iter().filter(|alloc| has_history(alloc) && !alloc.is_healthy_now());
    let kill = down.filter_map(|alloc| failures(alloc).pop()).find(|failure| failure.is_oom)?;
    let (task, node, time) = (kill.task, &kill.alloc.node_name, crate::text::time(kill.time));
    Some(if kill.is_for_node {
        format!("Task {task:?} was killed at {time}, because node {node} ran out of memory.")
    } else {
        format!("Task {task:?} ran out of memory on node {node} at {time}.")
    })
}

/// Finds a task that keeps running while its child processes are killed for lack of memory.
fn killed_children(owner: &Job, alloc: &Allocation, now: Timestamp) -> Option<Finding> {
    let is_loop = |kills: &OomKills| {
        now.since(kills.last) <= LOOP_WINDOW && kills.previous.is_some_and(|previous| kills.last.since(previous) <= LOOP_WINDOW)
    };
    let tasks = alloc.task_states.unpack();
    let (task, kills) = tasks.iter().find_map(|(name, task)| Some((name, OomKills::of(task).filter(is_loop)?)))?;
    let shortage = tasks.get(task)?.events.get(kills.position).filter(|event| is_node_shortage(event));
    let summary = format!("Job {:?} {}", owner.id, if shortage.is_some() { NODE_SHORTAGE } else { "keeps running out of memory" });
    let finding = Finding::new(Object::job(owner), Kind::OutOfMemory, Severity::Warning, &summary)
        .cause(format!("Task {task:?} still runs on node {}, but its child processes are being killed.", alloc.node_name))
        .causes(shortage.map(|event| format!("{}.", event.display_message)));
    Some(
        Failure { alloc, task, time: kills.last, uptime: None, is_oom: true, is_for_node: shortage.is_some(), message: "" }
            .advise(finding, owner),
    )
}

/// Explains an allocation that ended without a task failure of its own.
pub(super) fn without_events(finding: Finding, alloc: &Allocation) -> Finding {
    let reason = alloc.task_states.values().filter(|task| task.failed).find_map(TaskState::reason);
    let reason = reason.or_else(|| (alloc.client_status == AllocClientStatus::Lost).then(|| "its node was lost".to_owned()));
    let reason = reason.as_deref().unwrap_or(&alloc.client_description);
    finding
        .cause(format!("Allocation {} ended on node {}: {reason}", alloc.id.short(), alloc.node_name))
        .next("Its events show each step.", format!("floe alloc status {}", alloc.id.short()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::alloc::TaskEvent;
    use floe_tasks::events::{AS_REQUESTED, restarting};
    use std::collections::BTreeMap;

    #[test]
    fn a_requested_exit_is_no_failure_after_its_request_was_dropped() {
        for (reason, count) in [(AS_REQUESTED, 0), ("Restart within policy", 1)] {
            let exit = TaskEvent { event_type: event::TERMINATED.to_owned(), ..TaskEvent::default() };
            let task = TaskState { events: vec![exit, restarting(Timestamp(1), Nanos::ZERO, reason)], ..TaskState::default() };
            let alloc = Allocation { task_states: BTreeMap::from([("t".to_owned(), task)]).into(), ..Allocation::default() };
            assert_eq!(failures(&alloc).len(), count, "{reason}");
        }
    }
}
