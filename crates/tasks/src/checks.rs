//! The checks of an allocation's services: which are made at present, and what they came to.
//!
//! | a check | is made while | counts for |
//! |---|---|---|
//! | of a task's service, or of a group's that names a task | that task runs | that task, and the allocation |
//! | of another service of the group | every main task runs | all main tasks, and the allocation |
//!
//! One that is not made at present has no result: whatever it said was said of a process that is gone.

use floe_model::{
    Nanos, TaskGroup, Timestamp,
    service::{CheckRestart, Service, ServiceCheck},
};
use std::sync::Arc;

/// A check, as a driver makes it.
#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    /// What tells it from the other checks of its allocation.
    pub id: String,
    /// The task whose service it checks; `None` for one of the whole group.
    pub task: Option<String>,
    /// The service.
    pub service: Service,
    /// How it is checked.
    pub check: ServiceCheck,
}

/// What a check came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// Whether the service is well.
    pub is_passing: bool,
    /// What was answered, or why nothing was.
    pub output: String,
    /// The HTTP status; zero where there is none.
    pub status_code: u16,
    /// When.
    pub at: Timestamp,
}

#[derive(Clone, Debug)]
struct Watched {
    check: Arc<Check>,
    last: Option<CheckResult>,
    /// Since when it passes without a break.
    passing_since: Option<Timestamp>,
    /// How often it failed in a row, as far as that counts for a restart.
    failures: i64,
}

/// All checks of an allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checks(Vec<Watched>);

impl Checks {
    pub(crate) fn of(group: Option<&TaskGroup>) -> Checks {
        let Some(group) = group else { return Checks::default() };
        let mut all = Vec::new();
        let mut add = |owner: &str, task: Option<&str>, service: &Service| {
            for (n, check) in service.checks.iter().enumerate() {
                let id = format!("{owner}/{}/{}/{n}", service.name, service.port_label);
                let named = [&check.task_name, &service.task_name].into_iter().find(|t| !t.is_empty()).map(String::as_str);
                let task = task.or(named).map(str::to_owned);
                let check = Arc::new(Check { id, task, service: Service { checks: vec![], ..service.clone() }, check: check.clone() });
                all.push(Watched { check, last: None, passing_since: None, failures: 0 });
            }
        };
        group.services.iter().for_each(|s| add(&format!("group-{}", group.name), None, s));
        group.tasks.iter().for_each(|t| t.services.iter().for_each(|s| add(&t.name, Some(&t.name), s)));
        Checks(all)
    }

    /// Those of a newer version of the job. What did not change keeps its results.
    pub(crate) fn retuned(&self, group: &TaskGroup) -> Checks {
        let mut new = Checks::of(Some(group));
        for watched in &mut new.0 {
            if let Some(old) = self.0.iter().find(|old| old.check == watched.check) {
                *watched = old.clone();
            }
        }
        new
    }

    /// Forgets the results of those that are not made at present.
    pub(crate) fn look(&mut self, is_made: impl Fn(&Check) -> bool) {
        for watched in self.0.iter_mut().filter(|w| !is_made(&w.check)) {
            *watched = Watched { check: watched.check.clone(), last: None, passing_since: None, failures: 0 };
        }
    }

    /// Takes a result. `runs_since` is since when what is checked runs. Returns why that has to start anew, if so.
    pub(crate) fn take(&mut self, id: &str, result: CheckResult, runs_since: Option<Timestamp>) -> Option<String> {
        let watched = self.0.iter_mut().find(|w| w.check.id == id)?;
        let at = result.at;
        watched.passing_since = if result.is_passing { watched.passing_since.or(Some(at)) } else { None };
        let is_counted = |r: &CheckRestart| r.limit > 0 && runs_since.is_some_and(|s| s.plus(r.grace.unwrap_or(Nanos::ZERO)) <= at);
        let rule = watched.check.check.check_restart.as_ref().filter(|r| is_counted(r));
        watched.failures = if result.is_passing || rule.is_none() { 0 } else { watched.failures + 1 };
        let output = watched.last.insert(result).output.clone();
        if watched.failures < rule?.limit {
            return None;
        }
        let times = std::mem::take(&mut watched.failures);
        Some(format!("check {:?} failed {times} times in a row: {output}", watched.check.check.name))
    }

    /// All checks with their results, in the order of the job.
    pub(crate) fn results(&self) -> impl Iterator<Item = (&Arc<Check>, Option<&CheckResult>)> {
        self.0.iter().map(|w| (&w.check, w.last.as_ref()))
    }

    /// The first that does not pass, in words.
    pub(crate) fn failing(&self) -> Option<String> {
        let watched = self.0.iter().find(|w| w.passing_since.is_none())?;
        let name = format!("check {:?} of service {:?}", watched.check.check.name, watched.check.service.name);
        Some(match &watched.last {
            Some(last) => format!("{name} fails: {}", last.output),
            None => format!("{name} has no result yet"),
        })
    }

    pub(crate) fn all_pass(&self) -> bool {
        self.0.iter().all(|w| w.passing_since.is_some())
    }

    /// Since when all checks of a task pass, at least `since`; `None` when one does not.
    pub(crate) fn pass_since(&self, task: &str, since: Timestamp) -> Option<Timestamp> {
        let of_task = self.0.iter().filter(|w| w.check.task.as_deref() == Some(task));
        of_task.map(|w| w.passing_since).try_fold(since, |all, one| Some(all.max(one?)))
    }
}
