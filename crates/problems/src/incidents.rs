//! Decides which problems share a notification, and which receivers get it.
//!
//! A message lists the problems that are due, the others of the same job or machine, and those that would be due soon. Together they are an
//! incident, which gets one recovery message when all have ended. Every receiver's share of a message is queued separately.

use crate::Kind;
use floe_model::{
    Namespace, Nanos, Timestamp,
    problem::{Notification, NotificationStatus, Notified, ObjectType, Problem, Severity},
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of problems that a message describes. It counts the rest.
pub const MAX_LISTED_PROBLEMS: usize = 25;
/// For this long after a message, a further symptom of the same job or machine gets no message of its own, unless it is more severe.
const FOLLOW_UP_WINDOW: Nanos = Nanos::from_mins(15);
/// How long a recovery waits for the rest of its incident.
const RECOVERY_WAIT: Nanos = Nanos::from_mins(2);

/// When to notify, and whom.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// How long a problem must last before its message, and be gone before its recovery.
    pub delay: Nanos,
    /// One route per receiver.
    pub routes: Vec<Route>,
}

impl Default for Policy {
    fn default() -> Self {
        Self { delay: Nanos::from_secs(30), routes: Vec::new() }
    }
}

/// The problems that a receiver gets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Route {
    /// The receiver's name.
    pub receiver: String,
    /// The lowest severity.
    pub min_severity: Severity,
    /// If not empty, only the problems of these namespaces, and none of nodes or servers.
    pub namespaces: Vec<Namespace>,
}

impl Route {
    fn accepts(&self, problem: &Problem) -> bool {
        problem.notified.as_ref().is_some_and(|notified| notified.severity >= self.min_severity)
            && (self.namespaces.is_empty() || self.namespaces.contains(&problem.namespace))
            && (problem.object_type != ObjectType::Receiver || problem.object_id != self.receiver)
    }
}

/// A problem with its timers.
pub(crate) struct Tracked {
    pub(crate) problem: Problem,
    /// The time until it has lasted long enough; `None` if it is silenced or not found now.
    pub(crate) due_in: Option<Nanos>,
    /// How long ago it ended.
    pub(crate) absent: Option<Nanos>,
    pub(crate) is_rollback: bool,
}

impl Tracked {
    /// Like `due_in`, but `None` if a message already covers the problem at its severity.
    fn pending(&self) -> Option<Nanos> {
        self.due_in.filter(|_| self.problem.notified.as_ref().is_none_or(|notified| notified.severity < self.problem.severity))
    }

    fn is_due(&self) -> bool {
        self.pending().is_some_and(|due_in| due_in <= Nanos::ZERO)
    }

    fn incident(&self) -> Option<&String> {
        self.problem.notified.as_ref().map(|notified| &notified.incident)
    }
}

/// Problems with the same subject are symptoms of one fault.
fn subject(problem: &Problem) -> (&str, &str) {
    let is_any = |kinds: &[Kind]| kinds.iter().any(|kind| kind.name() == problem.kind);
    match problem.object_type {
        ObjectType::Job => (problem.namespace.as_str(), &problem.object_id),
        _ if is_any(&[Kind::RequestsFailing, Kind::ErrorsElevated, Kind::RequestsSlow]) => {
            (problem.namespace.as_str(), problem.job_id.as_str())
        }
        _ if is_any(&[Kind::NodeDown, Kind::DiskFailing, Kind::ServerUnhealthy, Kind::QuorumMargin]) => ("/machine", &problem.node_name),
        _ => ("/problem", &problem.id),
    }
}

/// Marks the problems that are notified now, removes those that have recovered, and returns the notifications.
pub(crate) fn notify(tracked: &mut Vec<Tracked>, policy: &Policy, now: Timestamp) -> Vec<Notification> {
    let (ended, still_open) = take_recoveries(tracked, policy);
    // Without receivers nothing is marked, so that the first receiver hears of the problems that are open by then.
    if policy.routes.is_empty() {
        return Vec::new();
    }
    fold_follow_ups(tracked, now);
    let firing = mark_due(tracked, policy, now);
    let mut notifications = Vec::new();
    for route in &policy.routes {
        notifications.extend(address(route, NotificationStatus::Resolved, [&ended, &still_open], now));
        notifications.extend(address(route, NotificationStatus::Firing, [&firing, &[]], now));
    }
    notifications
}

/// Adds new symptoms to the incident of a recent message about their subject.
fn fold_follow_ups(tracked: &mut [Tracked], now: Timestamp) {
    if !tracked.iter().any(Tracked::is_due) {
        return;
    }
    let mut recent: BTreeMap<(String, String), Notified> = BTreeMap::new();
    let owned = |(scope, name): (&str, &str)| (scope.to_owned(), name.to_owned());
    for (problem, notified) in tracked.iter().filter_map(|entry| Some((&entry.problem, entry.problem.notified.as_ref()?))) {
        if now < notified.time.plus(FOLLOW_UP_WINDOW) {
            let entry = recent.entry(owned(subject(problem))).or_insert_with(|| notified.clone());
            entry.severity = entry.severity.max(notified.severity);
        }
    }
    // Ingress misses a node before the servers do. That the node is down is then news, with all that follows from it.
    let of_kind = |kind: Kind| tracked.iter().filter(move |entry| entry.problem.kind == kind.name());
    let was_missed =
        |name: &String| of_kind(Kind::InstanceUnreachable).any(|entry| entry.incident().is_some() && entry.problem.node_name == *name);
    let down = of_kind(Kind::NodeDown).filter(|entry| entry.pending().is_some());
    let explained: BTreeSet<String> = down.map(|entry| entry.problem.node_name.clone()).filter(was_missed).collect();
    // A rollback changes what runs, so it is news even if its cause was notified.
    for entry in tracked.iter_mut().filter(|entry| entry.is_due() && !entry.is_rollback) {
        if explained.contains(&entry.problem.node_name) {
            continue;
        }
        let severity = entry.problem.severity;
        if let Some(earlier) = recent.get(&owned(subject(&entry.problem))).filter(|earlier| earlier.severity >= severity) {
            entry.problem.notified = Some(Notified { severity, ..earlier.clone() });
        }
    }
}

/// Marks and returns the problems of the next message, if one is due.
fn mark_due(tracked: &mut [Tracked], policy: &Policy, now: Timestamp) -> Vec<Problem> {
    let Some(first) = tracked.iter().find(|entry| entry.is_due()) else { return Vec::new() };
    let soon = tracked.iter().filter(|entry| entry.pending().is_some_and(|due_in| due_in.0 <= policy.delay.0 / 2));
    let subjects: BTreeSet<_> = soon.map(|entry| subject(&entry.problem)).collect();
    let is_related = |problem: &Problem| subjects.contains(&subject(problem)) || subjects.contains(&("/machine", &problem.node_name));
    let related: Vec<bool> = tracked.iter().map(|entry| entry.pending().is_some() && is_related(&entry.problem)).collect();
    // A problem that got worse stays in its incident, and so do the new symptoms of its subject.
    let is_recent = |entry: &&Tracked| entry.problem.notified.as_ref().is_some_and(|notified| now < notified.time.plus(FOLLOW_UP_WINDOW));
    let existing = tracked.iter().filter(is_recent).find(|entry| subject(&entry.problem) == subject(&first.problem));
    let incident = existing.and_then(Tracked::incident).cloned().unwrap_or_else(|| now.0.to_string());
    let mut marked = Vec::new();
    for (entry, _) in tracked.iter_mut().zip(related).filter(|(_, is_related)| *is_related) {
        // A failed run lasts until the next one, so the other recoveries do not wait for it.
        let incident = if entry.problem.kind == Kind::RunFailed.name() { entry.problem.id.clone() } else { incident.clone() };
        entry.problem.notified = Some(Notified { time: now, severity: entry.problem.severity, incident });
        marked.push(entry.problem.clone());
    }
    marked
}

/// Removes and returns the problems whose recovery is due, with the problems of their incidents that are still open.
fn take_recoveries(tracked: &mut Vec<Tracked>, policy: &Policy) -> (Vec<Problem>, Vec<Problem>) {
    let has_recovered = |entry: &Tracked| entry.absent.is_some_and(|absent| absent >= policy.delay);
    let unfinished: BTreeSet<_> = tracked.iter().filter(|entry| !has_recovered(entry)).filter_map(Tracked::incident).collect();
    let has_waited = |entry: &Tracked| entry.absent.is_some_and(|absent| absent >= policy.delay.saturating_add(RECOVERY_WAIT));
    let is_due = |entry: &&Tracked| has_waited(entry) || entry.incident().is_some_and(|incident| !unfinished.contains(incident));
    let due: BTreeSet<String> = tracked.iter().filter(is_due).filter_map(Tracked::incident).cloned().collect();
    let is_in_due = |entry: &Tracked| entry.incident().is_some_and(|incident| due.contains(incident));
    let ended = tracked.extract_if(.., |entry| is_in_due(entry) && has_recovered(entry)).map(|entry| entry.problem).collect();
    (ended, tracked.iter().filter(|entry| is_in_due(entry) && entry.problem.is_open()).map(|entry| entry.problem.clone()).collect())
}

/// One receiver's notification about `news`, followed by `context`. `None` if none of the news is for this receiver.
fn address(route: &Route, status: NotificationStatus, [news, context]: [&[Problem]; 2], now: Timestamp) -> Option<Notification> {
    news.iter().find(|problem| route.accepts(problem))?;
    let mut listed: Vec<_> = news.iter().chain(context).filter(|problem| route.accepts(problem)).collect();
    // A machine comes before the jobs that it took with it.
    listed.sort_by_key(|problem| {
        let severity = problem.notified.as_ref().map(|notified| notified.severity);
        (problem.is_open(), std::cmp::Reverse(severity), !problem.is_machine_failure(), problem.start_time)
    });
    let omitted = listed.len().saturating_sub(MAX_LISTED_PROBLEMS) as u64;
    let problems = listed.into_iter().take(MAX_LISTED_PROBLEMS).cloned().collect();
    Some(Notification { receiver: route.receiver.clone(), status, time: now, problems, omitted, ..Notification::default() })
}
