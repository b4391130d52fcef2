//! The task group autoscaler: selects the scaling policies that are due, and derives a count from their check results.
//!
//! | check result | desired count |
//! |---|---|
//! | above its target | higher, immediately |
//! | below its target | lower once its window is full, but at least the highest count that any sample in the window needs |
//! | no value | unchanged |
//! | partial value | as for a complete value, but never lower |
//!
//! The highest desired count wins, so no check takes away capacity that another needs. Samples are only kept in memory, so a new leader
//! starts without any. The time of the last scaling is in the replicated state, so cooldowns survive a leader change.

pub mod machines;
pub mod pools;
pub mod schedule;

use floe_model::{
    AllocClientStatus, Allocation, Job, JobKey, Nanos, TaskGroup, Timestamp,
    scaling::{Check, Policy, PoolMetric, Query, Step, Strategy},
    validate::MAX_JOB_COUNT,
};
use floe_state::State;
use std::{collections::BTreeMap, sync::Arc};

/// The task group autoscaler. It holds the sample history of each autoscaled group.
#[derive(Debug, Default)]
pub struct Autoscaler {
    histories: BTreeMap<(JobKey, String), SampleHistory>,
}

#[derive(Debug)]
struct SampleHistory {
    last_evaluated: Timestamp,
    /// The group count at which the samples were taken.
    count: i64,
    /// When sampling at that count started.
    since: Timestamp,
    /// Samples by check, oldest first.
    samples: BTreeMap<String, Vec<(Timestamp, f64)>>,
    /// The number of consecutive evaluations in which a check failed.
    failure_streak: u32,
    /// The first error of a Prometheus query in the last evaluation.
    query_error: Option<String>,
}

/// A group whose policy is due for evaluation.
#[derive(Clone, Debug)]
pub struct DuePolicy {
    /// The job.
    pub job: Arc<Job>,
    /// The group's name.
    pub group: String,
    /// The scaling policy.
    pub policy: Policy,
}

/// The result of a check's query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CheckResult {
    /// The value, if there is one.
    pub value: Option<f64>,
    /// The query error. If there is also a value, it is partial and only good enough for scaling out.
    pub error: Option<String>,
}

impl From<Result<f64, String>> for CheckResult {
    fn from(result: Result<f64, String>) -> Self {
        match result {
            Ok(value) => CheckResult { value: Some(value), error: None },
            Err(error) => CheckResult { value: None, error: Some(error) },
        }
    }
}

/// The outcome of a policy evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Keep the count.
    Keep,
    /// Change the count.
    Scale {
        /// The new count.
        count: i64,
        /// A human-readable reason.
        reason: String,
    },
    /// The errors of checks that failed twice in a row. Reported once per streak.
    ChecksFailed(String),
}

impl Autoscaler {
    /// Returns the groups whose policies are due for evaluation.
    pub fn due(&mut self, view: &State, now: Timestamp) -> Vec<DuePolicy> {
        let mut previous = std::mem::take(&mut self.histories);
        let mut due = Vec::new();
        for job in view.jobs().filter(|job| !job.stop && !job.job_type.is_system()) {
            for group in job.task_groups.iter().filter(|group| group.is_scaled()) {
                let policy = group.scaling.as_ref().and_then(|scaling| Policy::parse(&scaling.policy).ok().flatten());
                let Some(policy) = policy else { continue };
                let key = (job.key(), group.name.clone());
                let entry = previous.remove(&key);
                let is_waiting = entry.as_ref().is_some_and(|w| (w.last_evaluated..w.last_evaluated.plus(policy.interval)).contains(&now));
                let mut entry = entry.unwrap_or_else(|| SampleHistory::new(now));
                let policy = if is_waiting { policy } else { schedule::in_effect(policy, now) };
                if !is_waiting && is_measurable(view, job, group, &policy) {
                    entry.last_evaluated = now;
                    due.push(DuePolicy { job: job.clone(), group: group.name.clone(), policy });
                } else if !is_waiting {
                    entry.query_error = None;
                }
                self.histories.insert(key, entry);
            }
        }
        due
    }

    /// The jobs whose Prometheus queries fail, with one error for each group.
    pub fn query_errors(&self) -> BTreeMap<JobKey, Vec<String>> {
        let mut errors = BTreeMap::<_, Vec<_>>::new();
        for ((job, group), history) in &self.histories {
            if let Some(error) = &history.query_error {
                errors.entry(job.clone()).or_default().push(format!("Group {group:?}, {error}"));
            }
        }
        errors
    }

    /// Evaluates a group's policy. `measured` has the results of its checks, in order.
    pub fn evaluate(&mut self, view: &State, due: &DuePolicy, measured: &[CheckResult], now: Timestamp) -> Decision {
        let key = due.job.key();
        // Skip the evaluation if the job was updated in the meantime, because its count may have changed.
        let job = view.job(&key).filter(|job| job.job_modify_index == due.job.job_modify_index);
        let history = self.histories.get_mut(&(key.clone(), due.group.clone()));
        let (Some(group), Some(history)) = (job.and_then(|job| job.group(&due.group)), history) else { return Decision::Keep };
        let count = i64::from(group.count());
        let Recommendation { count: desired, reason, errors } = history.recommend(&due.policy, count, measured, now);
        history.failure_streak = if errors.is_empty() { 0 } else { history.failure_streak.saturating_add(1) };
        let mut queries = due.policy.checks.iter().zip(measured).filter(|(check, _)| matches!(check.query, Query::Prometheus(_)));
        history.query_error = queries.find_map(|(check, result)| Some(format!("check {:?}: {}", check.name, result.error.as_ref()?)));
        // An error that clears by the next evaluation is not worth reporting.
        let should_report = history.failure_streak == 2;
        let keep = || if should_report { Decision::ChecksFailed(errors.join("; ")) } else { Decision::Keep };
        if due.policy.needs_all_checks && !errors.is_empty() || is_paused(view, &key, group, &due.policy, now) {
            return keep();
        }
        let (min, max) = group.scaling_bounds();
        let allowed = desired.clamp(min, max.max(min));
        if allowed == count {
            return keep();
        }
        let limit_note =
            if allowed == desired { String::new() } else { format!("; the desired count {desired} is outside the policy's limits") };
        Decision::Scale { count: allowed, reason: format!("{reason}{limit_note}") }
    }
}

/// Whether the policy can be evaluated: a usage check needs running allocations to measure. A group with a count of zero is evaluated
/// anyway, so that the check's error is reported.
fn is_measurable(view: &State, job: &Job, group: &TaskGroup, policy: &Policy) -> bool {
    let needs_usage = policy.checks.iter().any(|check| matches!(check.query, Query::Usage(..)));
    let is_running = |a: &Arc<Allocation>| a.task_group == group.name && a.client_status == AllocClientStatus::Running && !a.is_terminal();
    !needs_usage || group.count() == 0 || view.allocs_of_job(&job.key()).any(is_running)
}

/// Whether the group is in its cooldown, or its job has an active deployment.
fn is_paused(view: &State, key: &JobKey, group: &TaskGroup, policy: &Policy, now: Timestamp) -> bool {
    let in_cooldown = view.last_scaled(key, &group.name).is_some_and(|at| (at..at.plus(policy.cooldown)).contains(&now));
    in_cooldown || view.deployments_of_job(key).any(|deployment| deployment.is_active())
}

/// The desired count that results from all of a policy's checks.
struct Recommendation {
    count: i64,
    reason: String,
    /// The errors of the failed checks.
    errors: Vec<String>,
}

impl SampleHistory {
    fn new(now: Timestamp) -> Self {
        SampleHistory { last_evaluated: now, count: 0, since: now, samples: BTreeMap::new(), failure_streak: 0, query_error: None }
    }

    /// Records the check results in `measured`, which are in check order and were taken at `count`, and returns the recommended count.
    fn recommend(&mut self, policy: &Policy, count: i64, measured: &[CheckResult], now: Timestamp) -> Recommendation {
        if self.count != count || self.since > now {
            (self.count, self.since, self.samples) = (count, now, BTreeMap::new());
        }
        let mut counts = DesiredCounts::default();
        let mut errors = Vec::new();
        for (check, measured) in policy.checks.iter().zip(measured) {
            let mut desired = if check.query == Query::None { desired_count(&check.strategy, count, &[0.0]) } else { None };
            if let Some(value) = measured.value {
                let samples = self.record(check, value, now);
                // Do not scale in until the window is full, because the missing samples might have required a higher count.
                let is_full = now.since(self.since) >= Nanos(check.window.0 - policy.interval.0);
                desired = desired_count(&check.strategy, count, &samples)
                    .filter(|desired| *desired > count || is_full || !check.strategy.follows_target());
                // Keep any node that was needed within the window.
                if check.query == Query::Pool(PoolMetric::NodesNeeded) && check.strategy == Strategy::PassThrough {
                    let highest = if is_full { samples.iter().map(|value| ceil_count(*value)).max().unwrap_or(count) } else { count };
                    desired = desired.map(|desired| desired.max(highest.min(count)));
                }
            }
            if let Some(reason) = &measured.error {
                desired = Some(desired.unwrap_or(count).max(count));
                errors.push(format!("check {:?}: {reason}", check.name));
            }
            let measurement = measured.value.map(|value| format!("check {:?} measured {}", check.name, format_value(value)));
            counts.add(check, desired, measurement.unwrap_or_else(|| format!("check {:?} applies", check.name)));
        }
        let (count, reason) = counts.highest(count);
        Recommendation { count, reason, errors }
    }

    /// Records `value` and returns the check's samples within its window, oldest first. Policy validation limits their number.
    fn record(&mut self, check: &Check, value: f64, now: Timestamp) -> Vec<f64> {
        let samples = self.samples.entry(check.name.clone()).or_default();
        // Drop future samples, which predate a backward clock step.
        samples.retain(|(at, _)| *at <= now && now.since(*at) < check.window);
        samples.push((now, value));
        samples.iter().map(|(_, value)| *value).collect()
    }
}

/// The desired count and its reason for each check, or for each group of checks.
#[derive(Default)]
struct DesiredCounts(BTreeMap<(bool, String), Option<(i64, String)>>);

impl DesiredCounts {
    fn add(&mut self, check: &Check, count: Option<i64>, reason: String) {
        let is_ungrouped = check.group.is_empty();
        let name = if is_ungrouped { &check.name } else { &check.group };
        let entry = self.0.entry((is_ungrouped, name.clone())).or_default();
        let candidate = count.map(|count| (count, reason));
        if candidate.as_ref().map(|(count, _)| *count) > entry.as_ref().map(|(count, _)| *count) {
            *entry = candidate;
        }
    }

    /// Returns the highest desired count and its reason. A check without a preference counts as desiring the current count.
    fn highest(self, current: i64) -> (i64, String) {
        let counts = self.0.into_values().map(|desired| desired.unwrap_or((current, String::new())));
        counts.max_by_key(|(count, _)| *count).unwrap_or((current, String::new()))
    }
}

/// The count that a strategy desires for `samples`, oldest first. `None` means no preference.
fn desired_count(strategy: &Strategy, count: i64, samples: &[f64]) -> Option<i64> {
    let newest = *samples.last()?;
    match strategy {
        Strategy::TargetValue { target, threshold } => {
            let current = count.max(1);
            let desired = |value: f64| {
                let factor = value / target;
                if (factor - 1.0).abs() <= *threshold { current } else { ceil_count(current as f64 * factor) }
            };
            let latest = desired(newest);
            let desired = if latest < count { samples.iter().map(|value| desired(*value)).max()?.min(count) } else { latest };
            Some(desired).filter(|desired| *desired != count)
        }
        Strategy::Threshold { lower, upper, step, trigger } => {
            let is_within = |value: &&f64| lower.is_none_or(|l| **value >= l) && upper.is_none_or(|u| **value < u);
            if samples.iter().filter(is_within).count() < *trigger || !is_within(&&newest) {
                return None;
            }
            Some(match step {
                Step::Delta(by) => count + by,
                // Change by at least one, in the intended direction.
                Step::Percentage(percent) => {
                    let by = count as f64 * percent / 100.0;
                    count + if *percent < 0.0 { -ceil_count(-by) } else { ceil_count(by).max(1) }
                }
                Step::Value(value) => *value,
            })
        }
        Strategy::FixedValue(value) => Some(*value),
        Strategy::PassThrough => Some(ceil_count(newest)),
    }
}

/// Rounds up and clamps to the valid range of counts.
#[allow(clippy::cast_possible_truncation, reason = "the value is clamped")]
fn ceil_count(value: f64) -> i64 {
    value.ceil().clamp(0.0, MAX_JOB_COUNT as f64) as i64
}

/// Formats a value for messages.
fn format_value(value: f64) -> String {
    if value.fract() == 0.0 || value.abs() >= 1000.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

#[cfg(test)]
#[path = "autoscaler_tests.rs"]
mod tests;
