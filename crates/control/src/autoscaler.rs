//! Scales groups by the policies of their jobs: which is to be looked at, and what follows from what its checks see.
//!
//! | a check | wants |
//! |---|---|
//! | sees more than its target | more, at once |
//! | sees less | fewer once its window is full, and no fewer than any look within it would have |
//! | has no value | that the count stays |
//! | has a value of a part only | that, but no fewer |
//!
//! The check that wants most wins, so that no check takes away what another one needs. What was seen is kept here alone: a new leader begins to look anew. When
//! a count was changed is in the state, so a group rests for its cooldown also then.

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

/// What is known of the groups that scale by themselves.
#[derive(Debug, Default)]
pub struct Autoscaler {
    watched: BTreeMap<(JobKey, String), Watched>,
}

#[derive(Debug)]
struct Watched {
    last_look: Timestamp,
    /// The count that what was seen is about.
    count: i64,
    /// Since when that is seen.
    since: Timestamp,
    /// By check, the newest last.
    seen: BTreeMap<String, Vec<(Timestamp, f64)>>,
    /// How many looks in a row had a check without a value.
    troubled: u32,
}

/// A group that is to be looked at.
#[derive(Clone, Debug)]
pub struct Due {
    /// Its job.
    pub job: Arc<Job>,
    /// Its name.
    pub group: String,
    /// Its policy.
    pub policy: Policy,
}

/// What a check found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Found {
    /// The value, if there is one.
    pub value: Option<f64>,
    /// What is missing. With a value: it is made of what there was, and good enough to ask for more.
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

/// What follows from a look.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing.
    Stay,
    /// The group gets another count.
    Scale {
        /// How many.
        count: i64,
        /// Why, in words.
        why: String,
    },
    /// Some checks have had no value twice in a row; in words, once.
    Trouble(String),
}

impl Autoscaler {
    /// The groups whose policies are to be looked at now.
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

    /// What follows for a group from what its checks found, in their order.
    pub fn judge(&mut self, view: &State, due: &Due, found: &[Found], now: Timestamp) -> Verdict {
        let key = due.job.key();
        // Who changed the job meanwhile may have changed the count.
        let job = view.job(&key).filter(|job| job.job_modify_index == due.job.job_modify_index);
        let watched = self.watched.get_mut(&(key.clone(), due.group.clone()));
        let (Some(group), Some(watched)) = (job.and_then(|job| job.group(&due.group)), watched) else { return Verdict::Stay };
        let count = i64::from(group.count());
        let Vote { count: wanted, why, troubles } = watched.vote(&due.policy, count, found, now);
        watched.troubled = if troubles.is_empty() { 0 } else { watched.troubled.saturating_add(1) };
        // What is over at the next look is not worth a word.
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

/// Whether there is anything to measure, where a check wants that. A group at zero is told so instead.
fn has_begun(view: &State, job: &Job, group: &TaskGroup, policy: &Policy) -> bool {
    let measures = policy.checks.iter().any(|check| matches!(check.query, Query::Usage(..)));
    let runs = |a: &Arc<Allocation>| a.task_group == group.name && a.client_status == AllocClientStatus::Running && !a.is_terminal();
    !measures || group.count() == 0 || view.allocs_of_job(&job.key()).any(runs)
}

/// Whether the group is left alone for now.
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

    /// Adds the samples in `found`, which are in the order of the checks and were taken at `count`.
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
                // What was not seen for so long might have wanted more.
                let is_full = now.since(self.since) >= Nanos(check.window.0 - policy.interval.0);
                wish = wanted(&check.strategy, count, &seen).filter(|wish| *wish > count || is_full || !check.strategy.follows_target());
                // A node that was needed within the window is not given up.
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

    /// What the check has seen within its window, with this value as the newest. A policy is refused whose window holds too many.
    fn remember(&mut self, check: &Check, value: f64, now: Timestamp) -> Vec<f64> {
        let seen = self.seen.entry(check.name.clone()).or_default();
        // What is ahead was seen before the clock was set back.
        seen.retain(|(at, _)| *at <= now && now.since(*at) < check.window);
        seen.push((now, value));
        seen.iter().map(|(_, value)| *value).collect()
    }
}

/// What checks want, those of one group together.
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

    /// The most that any wants; those that want nothing want what there is.
    fn strongest(self, present: i64) -> (i64, String) {
        let wishes = self.0.into_values().map(|wish| wish.unwrap_or((present, String::new())));
        wishes.max_by_key(|(count, _)| *count).unwrap_or((present, String::new()))
    }
}

/// The count that a strategy wants after these looks, of which the last one is the newest; `None` when it has no wish.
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
                // At least one, in the direction that was meant.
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

/// The next whole number, within what a count can be.
#[allow(clippy::cast_possible_truncation, reason = "it is within what fits")]
fn rounded_up(value: f64) -> i64 {
    value.ceil().clamp(0.0, MAX_JOB_COUNT as f64) as i64
}

/// A value as people read it.
fn figure(value: f64) -> String {
    if value.fract() == 0.0 || value.abs() >= 1000.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

#[cfg(test)]
#[path = "autoscaler_tests.rs"]
mod tests;
