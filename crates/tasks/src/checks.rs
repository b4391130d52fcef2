//! The checks of an allocation's services: which are active, and their results.
//!
//! | a check | is active while | counts for |
//! |---|---|---|
//! | of a task service, or of a group service that names a task | that task runs | that task, and the allocation |
//! | of any other group service | every main task runs | all main tasks, and the allocation |
//!
//! An inactive check has no result, because its last result was for a process that no longer exists. Its status is critical.
//!
//! Results change the status only once a threshold is reached. Deployments, `check_restart` and the service catalog all use the status.

use floe_model::{
    Nanos, TaskGroup, Timestamp,
    role::{CheckRole, MemberRole},
    service::{CheckRestart, CheckState, CheckStates, CheckStatus, Service, ServiceCheck},
};
use std::sync::Arc;

/// How many characters of a result are reported to the servers.
pub const REPORTED_OUTPUT_CHARS: usize = 200;

/// A check for the runner to execute.
#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    /// An ID that is unique within the allocation.
    pub id: String,
    /// The task whose service it checks; `None` for a group-level check.
    pub task: Option<String>,
    /// The service.
    pub service: Service,
    /// The check's definition.
    pub check: ServiceCheck,
}

/// The result of one run of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// The status of this run, before thresholds.
    pub status: CheckStatus,
    /// The response, or the error.
    pub output: String,
    /// The HTTP status code, or zero.
    pub status_code: u16,
    /// When the check ran.
    pub at: Timestamp,
}

#[derive(Clone, Debug)]
struct TrackedCheck {
    check: Arc<Check>,
    last: Option<CheckResult>,
    /// `None` for a check that was added to a running task, until it has enough results.
    status: Option<CheckStatus>,
    /// A truncated summary of the result that led to the status.
    reason: String,
    /// Whether the check is inactive.
    is_inactive: bool,
    /// The length of the current streak of critical results, or of non-critical ones.
    streak: i64,
    /// The start of the current run of passing results.
    passing_since: Option<Timestamp>,
    /// The consecutive failures that count towards `check_restart`.
    failures: i64,
}

impl TrackedCheck {
    fn new(check: Arc<Check>) -> Self {
        Self { check, last: None, status: None, reason: String::new(), is_inactive: false, streak: 0, passing_since: None, failures: 0 }
    }

    /// Applies the thresholds to a result.
    fn apply_thresholds(&mut self, result: &CheckResult) {
        let is_failure = result.status == CheckStatus::Critical;
        let continues = self.last.as_ref().is_some_and(|last| (last.status == CheckStatus::Critical) == is_failure);
        self.streak = if continues { self.streak.saturating_add(1) } else { 1 };
        let check = &self.check.check;
        let threshold = if is_failure { check.failures_before_critical } else { check.success_before_passing };
        let warns = is_failure && (1..=self.streak).contains(&check.failures_before_warning);
        let status = match self.status {
            _ if self.streak >= threshold => Some(result.status),
            Some(CheckStatus::Passing) if warns => Some(CheckStatus::Warning),
            unchanged => unchanged,
        };
        if status == Some(CheckStatus::Passing) {
            self.reason.clear();
        } else if result.status != CheckStatus::Passing && (status != self.status || self.reason.is_empty()) {
            self.reason = summary(result);
        }
        self.status = status;
    }
}

/// Summarizes a result in one short line, which is never empty.
fn summary(result: &CheckResult) -> String {
    let code = (result.status_code > 0).then(|| format!("HTTP {}", result.status_code));
    let line = code.as_deref().into_iter().chain(result.output.split_whitespace()).collect::<Vec<_>>().join(" ");
    let line: String = line.chars().filter(|c| !c.is_control()).take(REPORTED_OUTPUT_CHARS).collect();
    if line.is_empty() { "no output".to_owned() } else { line }
}

/// All checks of an allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checks(Vec<TrackedCheck>);

impl Checks {
    pub(crate) fn of(group: Option<&TaskGroup>) -> Checks {
        let Some(group) = group else { return Checks::default() };
        let mut all = Vec::new();
        let mut add = |owner: &str, task: Option<&str>, service: &Service| {
            for (n, check) in service.checks.iter().enumerate() {
                let id = service.check_id(owner, n);
                let named = [&check.task_name, &service.task_name].into_iter().find(|t| !t.is_empty()).map(String::as_str);
                // A script check without a task name runs in the first task. Validation requires a name if the group has several tasks.
                let only = group.tasks.first().filter(|_| check.check_type == "script").map(|task| task.name.as_str());
                let task = task.or(named).or(only).map(str::to_owned);
                let check = Arc::new(Check { id, task, service: Service { checks: vec![], ..service.clone() }, check: check.clone() });
                all.push(TrackedCheck::new(check));
            }
        };
        group.services.iter().for_each(|s| add(&format!("group-{}", group.name), None, s));
        group.tasks.iter().for_each(|t| t.services.iter().for_each(|s| add(&t.name, Some(&t.name), s)));
        Checks(all)
    }

    /// The checks of a newer job version. Unchanged checks keep their results. Changed checks keep their status until they have new
    /// results, so that an in-place update takes no instance out of service.
    pub(crate) fn updated(&self, group: &TaskGroup) -> Checks {
        let mut new = Checks::of(Some(group));
        for tracked in &mut new.0 {
            match self.0.iter().find(|old| old.check.id == tracked.check.id) {
                Some(old) if old.check == tracked.check => *tracked = old.clone(),
                Some(old) => (tracked.status, tracked.reason, tracked.is_inactive) = (old.status, old.reason.clone(), old.is_inactive),
                None => {}
            }
        }
        new
    }

    /// Restores the statuses that the agent reported before it restarted.
    pub(crate) fn restore(&mut self, saved: &CheckStates) {
        for tracked in self.0.iter_mut().filter(|entry| entry.status.is_none()) {
            if let Some(state) = saved.get(&tracked.check.id) {
                (tracked.status, tracked.reason) = (Some(state.status), state.output.clone());
            }
        }
    }

    /// Clears the results of inactive checks. A check that becomes active again starts from its initial status.
    pub(crate) fn sync_active(&mut self, is_active: impl Fn(&Check) -> bool) {
        for tracked in &mut self.0 {
            if !is_active(&tracked.check) {
                *tracked =
                    TrackedCheck { status: Some(CheckStatus::Critical), is_inactive: true, ..TrackedCheck::new(tracked.check.clone()) };
            } else if std::mem::take(&mut tracked.is_inactive) {
                tracked.status = Some(tracked.check.check.initial());
            }
        }
    }

    /// The states that are reported to the servers.
    pub(crate) fn states(&self) -> CheckStates {
        let state = |entry: &TrackedCheck| {
            let (name, service) = (entry.check.check.name.clone(), entry.check.service.name.clone());
            Some((
                entry.check.id.clone(),
                CheckState { name, service, status: entry.status?, output: entry.reason.clone(), role: entry.check.check.role },
            ))
        };
        self.0.iter().filter_map(state).collect()
    }

    /// Records a result. `running_since` is when the checked tasks started. Returns the reason to restart them, if `check_restart`
    /// triggers.
    pub(crate) fn record(&mut self, id: &str, result: CheckResult, running_since: Option<Timestamp>) -> Option<String> {
        let tracked = self.0.iter_mut().find(|entry| entry.check.id == id)?;
        let at = result.at;
        tracked.apply_thresholds(&result);
        let min_status = |ignores_warnings| if ignores_warnings { CheckStatus::Warning } else { CheckStatus::Passing };
        let passes = tracked.status >= Some(min_status(tracked.check.check.on_update == "ignore_warnings"));
        tracked.passing_since = if passes { tracked.passing_since.or(Some(at)) } else { None };
        let is_counted = |r: &CheckRestart| r.limit > 0 && running_since.is_some_and(|s| s.plus(r.grace.unwrap_or(Nanos::ZERO)) <= at);
        let rule = tracked.check.check.check_restart.as_ref().filter(|r| is_counted(r));
        let fails = rule.is_some_and(|rule| tracked.status.unwrap_or_default().max(result.status) < min_status(rule.ignore_warnings));
        tracked.failures = if fails { tracked.failures + 1 } else { 0 };
        let output = tracked.last.insert(result).output.clone();
        if tracked.failures < rule?.limit {
            return None;
        }
        let times = std::mem::take(&mut tracked.failures);
        Some(format!("check {:?} failed {times} times in a row: {output}", tracked.check.check.name))
    }

    /// All checks with their results, in the order of the job.
    pub(crate) fn results(&self) -> impl Iterator<Item = (&Arc<Check>, Option<&CheckResult>)> {
        self.0.iter().map(|entry| (&entry.check, entry.last.as_ref()))
    }

    /// Describes the first check that is not passing.
    pub(crate) fn failing(&self) -> Option<String> {
        let tracked = self.deployment_checks().find(|entry| entry.passing_since.is_none())?;
        let name = format!("check {:?} of service {:?}", tracked.check.check.name, tracked.check.service.name);
        Some(match &tracked.last {
            Some(last) => format!("{name} fails: {}", last.output),
            None => format!("{name} has no result yet"),
        })
    }

    pub(crate) fn all_pass(&self) -> bool {
        self.deployment_checks().all(|entry| entry.passing_since.is_some())
    }

    /// The checks that deployments wait for.
    fn deployment_checks(&self) -> impl Iterator<Item = &TrackedCheck> {
        // A member waits for the checks of the role that it has, or lacks least.
        let role = self.0.iter().any(|entry| entry.check.check.role.is_some()).then(|| MemberRole::of(&self.states())).flatten();
        let awaited = if role == Some(MemberRole::Primary) { CheckRole::Primary } else { CheckRole::Standby };
        self.0.iter().filter(move |entry| entry.check.check.role.map_or(entry.check.check.on_update != "ignore", |role| role == awaited))
    }

    /// The time since which all of a task's checks have been passing, no earlier than `since`; `None` if one is not passing.
    pub(crate) fn passing_since_for(&self, task: &str, since: Timestamp) -> Option<Timestamp> {
        let task_checks = self.0.iter().filter(|entry| entry.check.task.as_deref() == Some(task) && entry.check.check.role.is_none());
        task_checks.map(|entry| entry.passing_since).try_fold(since, |all, one| Some(all.max(one?)))
    }
}
