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

/// Sample history of the autoscaled task groups.
#[derive(Debug, Default)]
pub struct Autoscaler {
    watched: BTreeMap<(JobKey, String), Watched>,
}

#[derive(Debug)]
struct Watched {
    last_look: Timestamp,
    /// The group count at which the samples were taken.
    count: i64,
    /// When sampling at that count started.
    since: Timestamp,
    /// Samples by check, oldest first.
    seen: BTreeMap<String, Vec<(Timestamp, f64)>>,
    /// The number of consecutive evaluations in which a check failed.
    troubled: u32,
}

/// A group whose policy is due for evaluation.
#[derive(Clone, Debug)]
pub struct Due {
    /// The job.
    pub job: Arc<Job>,
    /// The group's name.
    pub group: String,
    /// The scaling policy.
    pub policy: Policy,
}

/// The result of a check's query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Found {
    /// The value, if there is one.
    pub value: Option<f64>,
    /// The query error. If there is also a value, it is partial and only good enough for scaling out.
    pub trouble: Option<String>,
}

impl From<Result<f64, String>> for Found {
    fn from(found: Result<f64, String>) -> Self {
        match found {
            Ok(value) => Found { value: Some(value), trouble: None },
            Err(why) => Found { value: None, trouble: Some(why) },
        }
    }
}

/// The outcome of a policy evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Keep the count.
    Stay,
    /// Change the count.
    Scale {
        /// The new count.
        count: i64,
        /// A human-readable reason.
        why: String,
    },
    /// The errors of checks that failed twice in a row. Reported once per streak.
    Trouble(String),
}

impl Autoscaler {
    /// Returns the groups whose policies are due for evaluation.
    pub fn due(&mut self, view: &State, now: Timestamp) -> Vec<Due> {
        let mut watched = std::mem::take(&mut self.watched);
        let mut due = Vec::new();
        for job in view.jobs().filter(|job| !job.stop && !job.job_type.is_system()) {
            for group in job.task_groups.iter().filter(|group| group.is_scaled()) {
                let policy = group.scaling.as_ref().and_then(|scaling| Policy::read(&scaling.policy).ok().flatten());
                let Some(policy) = policy else { continue };
                let key = (job.key(), group.name.clone());
                let known = watched.remove(&key);
                let rests = known.as_ref().is_some_and(|w| (w.last_look..w.last_look.plus(policy.interval)).contains(&now));
                let mut known = known.unwrap_or_else(|| Watched::new(now));
                let policy = if rests { policy } else { schedule::in_effect(policy, now) };
                if !rests && has_begun(view, job, group, &policy) {
                    known.last_look = now;
                    due.push(Due { job: job.clone(), group: group.name.clone(), policy });
                }
                self.watched.insert(key, known);
            }
        }
        due
    }

    /// Evaluates a group's policy. `measured` has the results of its checks, in order.
    pub fn judge(&mut self, view: &State, due: &Due, found: &[Found], now: Timestamp) -> Verdict {
        let key = due.job.key();
        // A concurrent job update may have changed the count.
        let job = view.job(&key).filter(|job| job.job_modify_index == due.job.job_modify_index);
        let watched = self.watched.get_mut(&(key.clone(), due.group.clone()));
        let (Some(group), Some(watched)) = (job.and_then(|job| job.group(&due.group)), watched) else { return Verdict::Stay };
        let count = i64::from(group.count());
        let Vote { count: wanted, why, troubles } = watched.vote(&due.policy, count, found, now);
        watched.troubled = if troubles.is_empty() { 0 } else { watched.troubled.saturating_add(1) };
        // An error that clears by the next evaluation is not worth reporting.
        let news = watched.troubled == 2;
        let stays = || if news { Verdict::Trouble(troubles.join("; ")) } else { Verdict::Stay };
        if due.policy.needs_all_checks && !troubles.is_empty() || rests(view, &key, group, &due.policy, now) {
            return stays();
        }
        let (min, max) = group.scaling_bounds();
        let allowed = wanted.clamp(min, max.max(min));
        if allowed == count {
            return stays();
        }
        let bound = if allowed == wanted { String::new() } else { format!("; the desired count {wanted} is outside the policy's limits") };
        Verdict::Scale { count: allowed, why: format!("{why}{bound}") }
    }
}

/// Whether the group has running allocations to measure, if a usage check needs them. A group at zero is evaluated anyway, so that the
/// error is reported.
fn has_begun(view: &State, job: &Job, group: &TaskGroup, policy: &Policy) -> bool {
    let measures = policy.checks.iter().any(|check| matches!(check.query, Query::Usage(..)));
    let runs = |a: &Arc<Allocation>| a.task_group == group.name && a.client_status == AllocClientStatus::Running && !a.is_terminal();
    !measures || group.count() == 0 || view.allocs_of_job(&job.key()).any(runs)
}

/// Whether the group is in its cooldown, or its job has an active deployment.
fn rests(view: &State, key: &JobKey, group: &TaskGroup, policy: &Policy, now: Timestamp) -> bool {
    let cools = view.last_scaled(key, &group.name).is_some_and(|at| (at..at.plus(policy.cooldown)).contains(&now));
    cools || view.deployments_of_job(key).any(|deployment| deployment.is_active())
}

/// The count that a policy's checks agree on.
struct Vote {
    count: i64,
    why: String,
    /// The errors of checks.
    troubles: Vec<String>,
}

impl Watched {
    fn new(now: Timestamp) -> Self {
        Watched { last_look: now, count: 0, since: now, seen: BTreeMap::new(), troubled: 0 }
    }

    /// Adds the samples in `measured`, which are in the order of the checks and were taken at `count`.
    fn vote(&mut self, policy: &Policy, count: i64, found: &[Found], now: Timestamp) -> Vote {
        if self.count != count || self.since > now {
            (self.count, self.since, self.seen) = (count, now, BTreeMap::new());
        }
        let mut wishes = Wishes::default();
        let mut troubles = Vec::new();
        for (check, found) in policy.checks.iter().zip(found) {
            let mut wish = if check.query == Query::None { wanted(&check.strategy, count, &[0.0]) } else { None };
            if let Some(value) = found.value {
                let seen = self.remember(check, value, now);
                // Until the window is full, the missing samples might have required a higher count.
                let is_full = now.since(self.since) >= Nanos(check.window.0 - policy.interval.0);
                wish = wanted(&check.strategy, count, &seen).filter(|wish| *wish > count || is_full || !check.strategy.follows_target());
                // Keep any node that was needed within the window.
                if check.query == Query::Pool(PoolMetric::NodesNeeded) && check.strategy == Strategy::PassThrough {
                    let highest = if is_full { seen.iter().map(|value| rounded_up(*value)).max().unwrap_or(count) } else { count };
                    wish = wish.map(|wish| wish.max(highest.min(count)));
                }
            }
            if let Some(why) = &found.trouble {
                wish = Some(wish.unwrap_or(count).max(count));
                troubles.push(format!("check {:?}: {why}", check.name));
            }
            let sees = found.value.map(|value| format!("check {:?} measured {}", check.name, figure(value)));
            wishes.add(check, wish, sees.unwrap_or_else(|| format!("check {:?} applies", check.name)));
        }
        let (count, why) = wishes.strongest(count);
        Vote { count, why, troubles }
    }

    /// Records `value` and returns the check's samples within its window, oldest first. Policy validation limits their number.
    fn remember(&mut self, check: &Check, value: f64, now: Timestamp) -> Vec<f64> {
        let seen = self.seen.entry(check.name.clone()).or_default();
        // Drop future samples, which predate a backward clock step.
        seen.retain(|(at, _)| *at <= now && now.since(*at) < check.window);
        seen.push((now, value));
        seen.iter().map(|(_, value)| *value).collect()
    }
}

/// The desired count and its reason for each check, or for each group of checks.
#[derive(Default)]
struct Wishes(BTreeMap<(bool, String), Option<(i64, String)>>);

impl Wishes {
    fn add(&mut self, check: &Check, count: Option<i64>, why: String) {
        let alone = check.group.is_empty();
        let name = if alone { &check.name } else { &check.group };
        let known = self.0.entry((alone, name.clone())).or_default();
        let wish = count.map(|count| (count, why));
        if wish.as_ref().map(|(count, _)| *count) > known.as_ref().map(|(count, _)| *count) {
            *known = wish;
        }
    }

    /// The highest desired count. A check without a preference desires the current count.
    fn strongest(self, present: i64) -> (i64, String) {
        let wishes = self.0.into_values().map(|wish| wish.unwrap_or((present, String::new())));
        wishes.max_by_key(|(count, _)| *count).unwrap_or((present, String::new()))
    }
}

/// The count that a strategy desires for `samples`, oldest first. `None` means no preference.
fn wanted(strategy: &Strategy, count: i64, seen: &[f64]) -> Option<i64> {
    let newest = *seen.last()?;
    match strategy {
        Strategy::TargetValue { target, threshold } => {
            let present = count.max(1);
            let wish = |value: f64| {
                let factor = value / target;
                if (factor - 1.0).abs() <= *threshold { present } else { rounded_up(present as f64 * factor) }
            };
            let now = wish(newest);
            let wish = if now < count { seen.iter().map(|value| wish(*value)).max()?.min(count) } else { now };
            Some(wish).filter(|wish| *wish != count)
        }
        Strategy::Threshold { lower, upper, step, trigger } => {
            let is_within = |value: &&f64| lower.is_none_or(|l| **value >= l) && upper.is_none_or(|u| **value < u);
            if seen.iter().filter(is_within).count() < *trigger || !is_within(&&newest) {
                return None;
            }
            Some(match step {
                Step::Delta(by) => count + by,
                // Change by at least one, in the intended direction.
                Step::Percentage(part) => {
                    let by = count as f64 * part / 100.0;
                    count + if *part < 0.0 { -rounded_up(-by) } else { rounded_up(by).max(1) }
                }
                Step::Value(value) => *value,
            })
        }
        Strategy::FixedValue(value) => Some(*value),
        Strategy::PassThrough => Some(rounded_up(newest)),
    }
}

/// Rounds up and clamps to the valid range of counts.
#[allow(clippy::cast_possible_truncation, reason = "it is within what fits")]
fn rounded_up(value: f64) -> i64 {
    value.ceil().clamp(0.0, MAX_JOB_COUNT as f64) as i64
}

/// Formats a value for messages.
fn figure(value: f64) -> String {
    if value.fract() == 0.0 || value.abs() >= 1000.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

#[cfg(test)]
#[path = "autoscaler_tests.rs"]
mod tests;
