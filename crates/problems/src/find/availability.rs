//! Services without a passing instance, and groups with missing or failing instances.

use super::{crashes, machines::is_out_of_service};
use crate::{
    Finding, Kind,
    finding::Object,
    runs::latest_allocs,
    text::{job_command, one_line},
};
use floe_control::databases::cannot_commit;
use floe_model::{
    AllocClientStatus, Allocation, Job, Nanos, TaskGroup, Timestamp,
    alloc::{TaskPhase, event},
    health::{Asker, Condition},
    phrase::Phrase,
    problem::Severity,
    role::MemberRole,
    service::{CheckState, CheckStatus},
};
use floe_state::State;
use floe_tasks::events::{USER_RESTART, WAITING_FOR_ADDRESS};
use std::collections::BTreeSet;

/// How long a new version may take to start if its group sets no `healthy_deadline`.
const DEFAULT_START_TIME: Nanos = Nanos::from_mins(5);
/// Missing instances are usually replaced within this time.
const DEGRADED_GRACE: Nanos = Nanos::from_mins(5);

/// The condition of an allocation that is meant to run.
fn condition(state: &State, alloc: &Allocation) -> Condition {
    if alloc.is_server_terminal() && !state.awaits_successor(alloc) { Condition::Ended } else { alloc.assess().condition }
}

/// Whether the allocation is meant to run, and all its main tasks do.
fn is_running(state: &State, alloc: &Allocation) -> bool {
    condition(state, alloc) < Condition::TaskDown
}

fn is_passing(state: &State, alloc: &Allocation) -> bool {
    Asker::Traffic.accepts(condition(state, alloc))
}

pub(super) fn failing_check(alloc: &Allocation) -> Option<&CheckState> {
    floe_model::role::health_checks(&alloc.checks).map(|(_, check)| check).find(|check| check.status == CheckStatus::Critical)
}

fn start_time(group: &TaskGroup) -> Nanos {
    group.update.as_ref().and_then(|update| update.healthy_deadline).unwrap_or(DEFAULT_START_TIME)
}

/// Whether a user has restarted the allocation, and it has not failed since and still has time to become healthy.
fn is_restarting(group: &TaskGroup, alloc: &Allocation, now: Timestamp) -> bool {
    let states = alloc.task_states.unpack();
    let requests = states.values().flat_map(|task| &task.events).filter(|e| e.restart_reason == USER_RESTART);
    let Some(since) = requests.map(|e| Timestamp(e.time)).max() else { return false };
    alloc.client_status != AllocClientStatus::Unknown
        && now < since.plus(start_time(group))
        && crashes::failures(alloc).iter().all(|failure| failure.time < since)
}

/// Whether the allocation belongs to a new job version, has not failed, and still has time to become healthy.
fn is_starting(state: &State, job: &Job, group: &TaskGroup, alloc: &Allocation, now: Timestamp) -> bool {
    let limit = start_time(group);
    let since = if alloc.deployment_id.is_empty() { job.submit_time } else { job.submit_time.max(alloc.create_time) };
    !alloc.is_terminal()
        && alloc.client_status != AllocClientStatus::Unknown
        && alloc.job_version() == job.version
        && !alloc.is_healthy()
        && !alloc.is_unhealthy()
        && now < Timestamp(since).plus(limit)
        && (!alloc.deployment_id.is_empty() || state.latest_deployment(&job.key()).is_none_or(|last| last.job_version != job.version))
        && crashes::history(state, alloc).is_empty()
}

/// The instances of one group.
pub(super) struct GroupHealth<'a> {
    group: &'a TaskGroup,
    /// The group's allocations that are not terminal, or that still run.
    live: Vec<&'a Allocation>,
    has_allocs: bool,
    running: usize,
    passing: usize,
}

impl<'a> GroupHealth<'a> {
    fn of(state: &State, group: &'a TaskGroup, allocs: &[&'a Allocation]) -> Self {
        let mut health = Self { group, live: Vec::new(), has_allocs: false, running: 0, passing: 0 };
        for alloc in allocs.iter().filter(|alloc| alloc.task_group == group.name) {
            let condition = condition(state, alloc);
            let is_running = condition < Condition::TaskDown;
            health.has_allocs = true;
            health.running += usize::from(is_running);
            health.passing += usize::from(Asker::Traffic.accepts(condition));
            health.live.extend((is_running || !alloc.is_terminal()).then_some(*alloc));
        }
        // Standbys alone serve nothing.
        if health.live.iter().any(|alloc| alloc.role().is_some())
            && health.live.iter().all(|alloc| alloc.role().is_some_and(|role| role != MemberRole::Primary))
        {
            health.passing = 0;
        }
        if group.is_replicated_database() && health.live.first().is_some_and(|alloc| cannot_commit(state, &alloc.job_key(), &group.name)) {
            health.passing = 0;
        }
        health
    }

    fn desired(&self, job: &Job) -> usize {
        if job.job_type.is_system() { self.live.len() } else { self.group.count() as usize }
    }

    /// Whether requested restarts account for all the instances that do not pass.
    fn lacks_only_restarting(&self, state: &State, job: &Job, now: Timestamp) -> bool {
        let failing = self.live.iter().filter(|alloc| !is_passing(state, alloc));
        self.passing + failing.filter(|alloc| is_restarting(self.group, alloc, now)).count() >= self.desired(job)
    }

    /// The group's services that have no passing instance in any job.
    fn down_services(&self, state: &'a State, job: &Job) -> BTreeSet<&'a str> {
        let long_running = self.group.tasks.iter().filter(|task| task.lifecycle.as_ref().is_none_or(|lifecycle| lifecycle.sidecar));
        let declared = self.group.services.iter().chain(long_running.flat_map(|task| &task.services));
        let mut names: BTreeSet<&str> = declared.map(|service| service.name.as_str()).filter(|name| !name.contains("${")).collect();
        if self.passing < self.live.len() {
            // These names are interpolated, or belong to an earlier version.
            names.extend(self.live.iter().filter_map(|alloc| failing_check(alloc)).map(|check| check.service.as_str()));
        }
        let is_down = |name: &&str| {
            let mut instances = state.service(&job.namespace, name).peekable();
            // A service without instances is not down while the group runs: the running version may not declare it.
            (instances.peek().is_some() || self.running == 0) && instances.all(|instance| instance.health() == CheckStatus::Critical)
        };
        names.into_iter().filter(is_down).collect()
    }
}

/// The groups that have fewer passing instances than they should, among the job's `allocs`.
pub(super) fn lacking<'a>(state: &State, job: &'a Job, allocs: &[&'a Allocation]) -> Vec<GroupHealth<'a>> {
    let groups = job.task_groups.iter().filter(|group| group.count() > 0).map(|group| GroupHealth::of(state, group, allocs));
    groups.filter(|health| health.passing < health.desired(job).max(1)).collect()
}

/// Whether none of the job's groups has a passing instance.
pub(super) fn is_down(state: &State, job: &Job) -> bool {
    !state.allocs_of_job(&job.key()).any(|alloc| is_passing(state, alloc))
}

/// `is_explained` says that another problem of the job gives the reason for missing instances.
pub(super) fn check(state: &State, job: &Job, mut lacking: Vec<GroupHealth<'_>>, now: Timestamp, is_explained: bool) -> Option<Finding> {
    let (key, object) = (job.key(), Object::job(job));
    if lacking.is_empty() {
        return None;
    }
    // An outage ends only when an instance passes, so a new version does not get time to start during one.
    if object.open_problem(state, Kind::ServiceDown).is_none() {
        lacking.retain(|health| health.has_allocs && !health.live.iter().any(|alloc| is_starting(state, job, health.group, alloc, now)));
    }
    // A system job has nothing to run while all its nodes are out of service, and those are reported.
    let has_failed = |health: &GroupHealth<'_>| {
        latest_allocs(state, job)
            .iter()
            .any(|alloc| alloc.task_group == health.group.name && alloc.client_status == AllocClientStatus::Failed)
    };
    lacking.retain(|health| !job.job_type.is_system() || !health.live.is_empty() || has_failed(health));
    let services: BTreeSet<&str> = lacking.iter().flat_map(|health| health.down_services(state, job)).collect();
    let worst = lacking.iter().min_by_key(|health| (health.down_services(state, job).is_empty(), health.running, health.passing))?;
    let (name, desired) = (&worst.group.name, worst.desired(job));
    // A restart does not end a problem that is already open.
    let is_restart = || {
        object.open_problem(state, Kind::JobDegraded).is_none()
            && lacking.iter().all(|health| health.lacks_only_restarting(state, job, now))
    };
    let finding = if let Some(service) = services.first() {
        let summary = format!("Service {service:?} of job {:?} has no passing instance", job.id);
        let others = services.iter().skip(1).map(|other| format!("Service {other:?} has none either."));
        Finding::new(object, Kind::ServiceDown, Severity::Critical, &summary).causes(others.take(2))
    } else if worst.running == 0 {
        Finding::new(object, Kind::JobDown, Severity::Critical, &format!("Group {name:?} of job {:?} is not running", job.id))
    } else if cannot_commit(state, &key, name) {
        let summary = format!("The database of job {:?} takes no writes, because no standby acknowledges its commits", job.id);
        Finding::new(object, Kind::CommitsBlocked, Severity::Critical, &summary)
    } else if worst.group.has_roles() && !is_restart() && !state.latest_deployment(&key).is_some_and(|deployment| deployment.is_active()) {
        return Some(blame_node(state, job, super::databases::standby_behind(state, job, worst.group, now)));
    } else if is_explained || is_restart() || state.latest_deployment(&key).is_some_and(|deployment| deployment.is_active()) {
        return None;
    } else {
        let summary = format!("Job {:?} has {} of {desired} healthy instances in group {name:?}", job.id, worst.passing);
        Finding::new(object, Kind::JobDegraded, Severity::Warning, &summary).grace(DEGRADED_GRACE)
    };
    let finding = if worst.group.has_roles() && worst.running > 0 {
        super::databases::explain(state, job, worst.group, now, finding)
    } else {
        explain(state, job, worst, finding)
    };
    Some(blame_node(state, job, finding))
}

fn explain(state: &State, job: &Job, health: &GroupHealth<'_>, finding: Finding) -> Finding {
    let checked = health.live.iter().filter(|alloc| is_running(state, alloc)).find_map(|alloc| Some((*alloc, failing_check(alloc)?)));
    if let Some((alloc, check)) = checked {
        return explain_check(job, alloc, check, finding);
    }
    let is_missing = |alloc: &&Allocation| alloc.task_group == health.group.name && !is_running(state, alloc);
    let missing: Vec<_> = latest_allocs(state, job).into_iter().filter(is_missing).collect();
    if let Some(alloc) = missing.iter().find(|alloc| address_wait(alloc).is_some()) {
        return explain_address_wait(alloc, finding);
    }
    let is_current = |alloc: &&&Allocation| alloc.client_status == AllocClientStatus::Failed || !alloc.is_terminal();
    if let Some(failure) = missing.iter().filter(is_current).filter_map(|alloc| crashes::history(state, alloc).pop()).next() {
        return failure.explain(finding, job);
    }
    let finding = finding.cause(format!("Running instances in group {:?}: {}.", health.group.name, health.running));
    // After a task has run, its reason may quote a check's output.
    let mut tasks = missing.iter().filter(|alloc| !alloc.is_terminal()).flat_map(|alloc| &alloc.task_states);
    let reason =
        tasks.find_map(|(name, task)| Some(format!("Task {name:?} is waiting: {}", task.reason().filter(|_| task.started_at.is_never())?)));
    finding.causes(reason).next("The job's status shows what each instance is waiting for.", job_command("job status", job))
}

/// The event message of a task that waits for an address of its node.
pub(super) fn address_wait(alloc: &Allocation) -> Option<String> {
    let states = alloc.task_states.unpack();
    states.values().filter(|task| task.state == TaskPhase::Pending && !alloc.is_terminal()).find_map(|task| {
        let latest = task.events.iter().rfind(|e| [event::DRIVER, event::STARTED].contains(&e.event_type.as_str()))?;
        latest.driver_message.starts_with(WAITING_FOR_ADDRESS).then(|| latest.driver_message.clone())
    })
}

pub(super) fn explain_address_wait(alloc: &Allocation, finding: Finding) -> Finding {
    let next = format!("Check the interface, DHCP or VPN on node {}. The task starts when the address is there.", alloc.node_name);
    finding.causes(address_wait(alloc)).next(&next, format!("floe node status {}", floe_model::ids::short(alloc.node_id.as_str())))
}

/// Describes a failing check. Its output may come from the task, so the cause has only the part that the node wrote.
pub(super) fn explain_check(job: &Job, alloc: &Allocation, check: &CheckState, finding: Finding) -> Finding {
    let output = check.output.as_str();
    let number = |prefix: &str| output.strip_prefix(prefix)?.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u16>().ok();
    let (symptom, next) = match (number("HTTP "), number("exit code ")) {
        (Some(status @ 500..), _) => {
            (format!("gets HTTP status {status}"), "The task responds, but reports an error. Look for it in its logs.")
        }
        (Some(status), _) => (format!("gets HTTP status {status}"), "Verify the check's path, method and headers."),
        (_, Some(code)) => (format!("exits with code {code}"), "Look for the reason in the check's output and the task's logs."),
        _ if output.contains("Connection refused") => ("cannot connect".to_owned(), "Verify that the task listens on the check's port."),
        _ if Phrase::NoResponse.starts(output) => ("times out".to_owned(), "Find out why the task is slow, or raise the check's timeout."),
        _ => ("fails".to_owned(), "Look for the reason in the check's output and the task's logs."),
    };
    // A check without a name gets one that only repeats the service's.
    let name = if check.name.starts_with("service: ") { "The check".to_owned() } else { format!("Check {:?}", check.name) };
    let mut finding = finding
        .cause(format!("{name} of service {:?} {symptom} on node {}.", check.service, alloc.node_name))
        .next(next, job_command("logs", job));
    let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group));
    let main_task = group.and_then(|group| group.tasks.iter().find(|task| task.lifecycle.is_none()));
    (finding.problem.alloc_id, finding.problem.task) = (alloc.id.clone(), main_task.map(|task| task.name.clone()).unwrap_or_default());
    finding.problem.check_output = check_text(output);
    finding
}

/// Reduces a check's output to one line, and an HTML error page to its text.
pub(super) fn check_text(output: &str) -> String {
    if !["<html", "<!doctype", "<body"].iter().any(|tag| output.to_ascii_lowercase().contains(tag)) {
        return one_line(output);
    }
    let mut parts = output.split('<');
    let start = parts.next();
    let texts =
        parts.filter(|part| !part.starts_with("style") && !part.starts_with("script")).filter_map(|part| Some(part.split_once('>')?.1));
    one_line(&start.into_iter().chain(texts).collect::<Vec<_>>().join(" "))
}

/// Names the node that is down or drained, if one of the job's missing instances ran there.
pub(super) fn blame_node(state: &State, job: &Job, mut finding: Finding) -> Finding {
    let missing = latest_allocs(state, job).into_iter().filter(|alloc| !is_passing(state, alloc));
    let displaced = |alloc: &Allocation| {
        let previous = state.alloc(&alloc.previous_allocation).filter(|_| !alloc.is_healthy()).map(|previous| &previous.node_id);
        [Some(&alloc.node_id), previous].into_iter().flatten().filter_map(|id| state.node(id)).find(|node| is_out_of_service(node))
    };
    let Some(node) = missing.filter_map(displaced).next() else { return finding };
    let status = if node.status.is_unreachable() { node.status.as_str() } else { "drained" };
    finding.problem.node_name.clone_from(&node.name);
    let rejoined = state.rejoined_as(&node.id, &node.name).filter(|_| !state.is_agent_revoked(node.id.as_str()));
    finding
        .cause(format!("It ran on node {}, which is {status}.", node.name))
        .causes(rejoined.map(|_| format!("A node of that name is ready. If it is the same machine, run floe node revoke {}", node.id)))
}
