//! Group autoscaling: the `policy` of a `scaling` block, and the history of a group's count.
//!
//! A policy defines which metrics to query, how often, and how they determine the count. It uses the Nomad Autoscaler's syntax, so existing
//! policies work unchanged; the built-in autoscaler leaves a policy alone if it does not support a setting.

mod machines;
mod pool;
mod window;

pub use machines::{MAX_POOL_EVENTS, Machine, MachineState, PoolEvent, PoolScaling};
pub use pool::{HcloudTarget, MAX_MACHINES, PoolMetric, PoolPolicy, Selector, TOKEN_PLACEHOLDER, Target};
pub use window::{ScheduleWindow, WindowEnd};

use crate::{
    EvalId, JobId, JobKey, Namespace, Nanos, Timestamp, Value,
    report::quoted,
    support::PREFIX,
    validate::{MAX_JOB_COUNT, MAX_NAME_BYTES},
};
use std::collections::{BTreeMap, BTreeSet};

/// Default `cooldown`: how long a group is not scaled after its count has changed.
pub const DEFAULT_COOLDOWN: Nanos = Nanos::from_mins(5);
/// Default `evaluation_interval`.
pub const DEFAULT_INTERVAL: Nanos = Nanos::from_secs(10);
/// Default `query_window`: the period over which a check's samples are collected.
pub const DEFAULT_WINDOW: Nanos = Nanos::from_mins(1);
/// Minimum `evaluation_interval`.
pub const MIN_INTERVAL: Nanos = Nanos::from_secs(1);
/// Upper limit for durations in a policy.
pub const MAX_DURATION: Nanos = Nanos::from_hours(24);
/// Maximum number of checks per policy.
pub const MAX_CHECKS: usize = 16;
/// Maximum number of samples in a check's window.
pub const MAX_SAMPLES: i64 = 1_000;
/// Maximum length of a query, in bytes.
pub const MAX_QUERY_BYTES: usize = 4_096;
/// Maximum number of events kept per group.
pub const MAX_EVENTS: usize = 20;

/// Default `within_bounds_trigger`, capped at the number of samples in the window.
const DEFAULT_TRIGGER: i64 = 5;
/// Default `threshold`: the tolerated deviation from the target, as a fraction of the target.
const DEFAULT_THRESHOLD: f64 = 0.01;

wire! {
    /// A change of a group's count, or the reason that it was not changed.
    pub struct ScalingEvent {
        /// Nanoseconds since the Unix epoch.
        "Time" time: i64,
        /// The new count; `None` if it did not change.
        "Count" count: Option<i64>,
        "PreviousCount" previous_count: i64,
        "Error" error: bool,
        "Message" message: String,
        "Meta" meta: BTreeMap<String, Value>,
        "EvalID" eval_id: Option<EvalId>,
        "CreateIndex" create_index: u64,
    }

    /// The scaling history of a job's groups.
    pub struct JobScalingEvents {
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        /// By group, the newest first; at most [`MAX_EVENTS`] each.
        "ScalingEvents" groups: BTreeMap<String, Vec<ScalingEvent>>,
        /// When each group was last scaled. Lists only groups whose count does not come from the job file.
        "LastScaled" last_scaled: BTreeMap<String, Timestamp>,
        "ModifyIndex" modify_index: u64,
    }
}

impl JobScalingEvents {
    /// The job's key.
    pub fn key(&self) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: self.job_id.clone() }
    }
}

string_enum! {
    /// How the values of several allocations are aggregated.
    pub enum Aggregate { Avg = "avg", Min = "min", Max = "max", Sum = "sum" }
    /// An allocation's resource usage: CPU in percent of one core, memory in bytes, or either in percent of the allocated amount.
    pub enum Metric { Cpu = "cpu", Memory = "memory", CpuAllocated = "cpu-allocated", MemoryAllocated = "memory-allocated" }
}

/// The source of a check's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// The resource usage of the group's allocations.
    Usage(Aggregate, Metric),
    /// A Prometheus query.
    Prometheus(String),
    /// A measurement of the node pool.
    Pool(PoolMetric),
    /// No query: the strategy is `fixed-value`.
    None,
}

/// What a policy scales.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Group,
    Pool,
}

/// How a check's value determines the count.
#[derive(Clone, Debug, PartialEq)]
pub enum Strategy {
    /// The count that brings the value to its target, assuming that the load is shared among allocations.
    TargetValue {
        /// The target value.
        target: f64,
        /// The tolerated deviation, as a fraction of the target.
        threshold: f64,
    },
    /// Applies a step when the value is within bounds.
    Threshold {
        /// The inclusive lower bound.
        lower: Option<f64>,
        /// The exclusive upper bound.
        upper: Option<f64>,
        /// The change to apply.
        step: Step,
        /// How many samples in the window must be within bounds.
        trigger: usize,
    },
    /// A fixed count.
    FixedValue(i64),
    /// The value itself is the count.
    PassThrough,
}

impl Strategy {
    /// Whether the strategy tracks a target, and so scales down as soon as the load drops.
    pub fn follows_target(&self) -> bool {
        matches!(self, Strategy::TargetValue { .. })
    }
}

/// How a count changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    /// Add this amount, which may be negative.
    Delta(i64),
    /// Change by this percentage of the current count.
    Percentage(f64),
    /// Set to this count.
    Value(i64),
}

/// One `check` block: a query and a strategy.
#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    /// The check's name.
    pub name: String,
    /// The check group. Within a group, checks that want no change are ignored if another wants one. Empty if ungrouped.
    pub group: String,
    /// The source of the value.
    pub query: Query,
    /// The period over which samples are collected, ending now.
    pub window: Nanos,
    /// How the value determines the count.
    pub strategy: Strategy,
    /// When the check is active; always if absent.
    pub schedule: Option<ScheduleWindow>,
}

/// An autoscaling policy.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// How long a group is not scaled after its count has changed.
    pub cooldown: Nanos,
    /// How often the policy is evaluated.
    pub interval: Nanos,
    /// If true, nothing changes while any check has no value. Otherwise the remaining checks may still scale up.
    pub needs_all_checks: bool,
    /// The checks, sorted by name.
    pub checks: Vec<Check>,
    /// When the policy is active; always if absent.
    pub schedule: Option<ScheduleWindow>,
}

impl Policy {
    /// Parses the `policy` of a `scaling` block. Returns `None` if the policy has no settings for the built-in autoscaler, in which case
    /// operators or an external autoscaler change the count.
    ///
    /// # Errors
    /// Returns the first problem found, with its location.
    pub fn parse(policy: &BTreeMap<String, Value>) -> Result<Option<Policy>, String> {
        let is_external_setting = |(key, value): (&String, &Value)| {
            !value.is_array()
                && !value.is_object()
                && crate::wire::nearest(key, &["check", "cooldown", "evaluation_interval", "on_check_error"]).is_none()
        };
        if policy.iter().all(is_external_setting) {
            return Ok(None);
        }
        Self::from_block(Block { fields: policy.clone() }, Scope::Group).map(Some)
    }

    fn from_block(mut block: Block, scope: Scope) -> Result<Policy, String> {
        let schedule = ScheduleWindow::take(&mut block)?;
        let cooldown = block.duration("cooldown", DEFAULT_COOLDOWN, Nanos::ZERO)?;
        let interval = block.duration("evaluation_interval", DEFAULT_INTERVAL, MIN_INTERVAL)?;
        let needs_all_checks = match block.text("on_check_error")?.as_deref() {
            None | Some("" | "ignore") => false,
            Some("fail") => true,
            Some(other) => return Err(format!("on_check_error {}: write \"fail\" or \"ignore\"", quoted(other))),
        };
        let mut checks = Vec::new();
        for (name, fields) in block.labelled("check")? {
            let location = format!("check {}", quoted(&name));
            checks.push(parse_check(name, fields, interval, scope).map_err(|error| format!("{location} -> {error}"))?);
        }
        block.finish()?;
        match checks.len() {
            0 => Err("check is missing: add one with a query and a strategy".to_owned()),
            1..=MAX_CHECKS => Ok(Policy { cooldown, interval, needs_all_checks, checks, schedule }),
            count => Err(format!("there are {count} checks, and at most {MAX_CHECKS} are allowed")),
        }
    }
}

fn parse_check(name: String, mut block: Block, interval: Nanos, scope: Scope) -> Result<Check, String> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        return Err(format!("its name must have 1 to {MAX_NAME_BYTES} bytes"));
    }
    let schedule = ScheduleWindow::take(&mut block)?;
    let group = block.text("group")?.unwrap_or_default();
    let window = block.duration("query_window", DEFAULT_WINDOW, interval)?;
    let samples = window.0 / interval.0;
    if samples > MAX_SAMPLES {
        return Err(format!(
            "query_window {window} spans {samples} samples, and at most {MAX_SAMPLES} are allowed: use a longer evaluation_interval"
        ));
    }
    let (source, text) = (block.text("source")?.unwrap_or_default(), block.text("query")?.unwrap_or_default());
    let mut strategies = block.labelled("strategy")?.into_iter();
    let (kind, fields) = strategies.next().ok_or("strategy is missing: write strategy \"target-value\" { target = ... }")?;
    if strategies.next().is_some() {
        return Err("there are several strategies: use a separate check for each".to_owned());
    }
    block.finish()?;
    let strategy = strategy(&kind, fields, samples).map_err(|error| format!("strategy {}: {error}", quoted(&kind)))?;
    let query = match source.as_str() {
        "" if text.is_empty() && matches!(strategy, Strategy::FixedValue(_)) => Query::None,
        "" | "nomad-apm" if scope == Scope::Pool => pool::parse_query(&text)?,
        _ => query(&source, text)?,
    };
    Ok(Check { name, group, query, window, strategy, schedule })
}

fn query(source: &str, text: String) -> Result<Query, String> {
    if text.len() > MAX_QUERY_BYTES {
        return Err(format!("query has {} bytes, and at most {MAX_QUERY_BYTES} are allowed", text.len()));
    }
    match source {
        "" | "nomad-apm" => {
            let parts = text.split_once('_').and_then(|(aggregate, metric)| Some((aggregate.parse().ok()?, metric.parse().ok()?)));
            let known = parts.filter(|_| !text.starts_with('_') && !text.ends_with('_'));
            known.map(|(aggregate, metric)| Query::Usage(aggregate, metric)).ok_or_else(|| {
                let (aggregate, metric) = (Aggregate::NAMES.join(", "), Metric::NAMES.join(", "));
                format!("query {}: write one of {aggregate}, then _, then one of {metric}, as in \"avg_cpu-allocated\"", quoted(&text))
            })
        }
        "prometheus" if text.trim().is_empty() => Err("query is missing: set a Prometheus query".to_owned()),
        "prometheus" => Ok(Query::Prometheus(text)),
        other => Err(format!("{PREFIX}source {}; use \"nomad-apm\" (allocation resource usage) or \"prometheus\"", quoted(other))),
    }
}

/// Parses a strategy block. `samples` is the number of samples in the check's window.
fn strategy(kind: &str, mut block: Block, samples: i64) -> Result<Strategy, String> {
    let strategy = match kind {
        "target-value" => {
            let target = block.number("target")?.ok_or("target is missing: set the desired metric value")?;
            let threshold = block.number("threshold")?.unwrap_or(DEFAULT_THRESHOLD);
            if target <= 0.0 || threshold < 0.0 {
                return Err("target must be above 0, and threshold must not be negative".to_owned());
            }
            Strategy::TargetValue { target, threshold }
        }
        "threshold" => threshold(&mut block, samples)?,
        "fixed-value" => Strategy::FixedValue(block.count("value")?.ok_or("value is missing: set the desired count")?),
        "pass-through" => Strategy::PassThrough,
        _ => return Err(format!("{PREFIX}this strategy; use \"target-value\", \"threshold\", \"fixed-value\" or \"pass-through\"")),
    };
    block.finish()?;
    Ok(strategy)
}

fn threshold(block: &mut Block, samples: i64) -> Result<Strategy, String> {
    let (lower, upper) = (block.number("lower_bound")?, block.number("upper_bound")?);
    if lower.is_none() && upper.is_none() {
        return Err("lower_bound and upper_bound are missing: write at least one of them".to_owned());
    }
    if lower.zip(upper).is_some_and(|(lower, upper)| lower >= upper) {
        return Err("lower_bound must be below upper_bound".to_owned());
    }
    let steps = [
        block.integer("delta")?.map(Step::Delta),
        block.number("percentage")?.map(Step::Percentage),
        block.count("value")?.map(Step::Value),
    ];
    let mut steps = steps.into_iter().flatten();
    let (Some(step), None) = (steps.next(), steps.next()) else {
        return Err("write one of delta, percentage and value: how the count changes".to_owned());
    };
    let trigger = block.integer("within_bounds_trigger")?.unwrap_or_else(|| DEFAULT_TRIGGER.min(samples));
    if !(1..=samples).contains(&trigger) {
        return Err(format!("within_bounds_trigger must be from 1 to {samples}, the number of samples in query_window"));
    }
    Ok(Strategy::Threshold { lower, upper, step, trigger: usize::try_from(trigger).unwrap_or(1) })
}

/// A block from HCL or JSON. Reading a field removes it, so that only unknown fields remain at the end.
struct Block {
    fields: BTreeMap<String, Value>,
}

impl Block {
    /// Merges a block's JSON form: a map, or a list of maps with one map per labelled block.
    fn from_value(value: Value) -> Result<Self, String> {
        let mut fields = BTreeMap::new();
        let maps = if let Value::Array(list) = value { list } else { vec![value] };
        for map in maps {
            let Value::Object(map) = map else { return Err("expected a block".to_owned()) };
            for (key, value) in map {
                if fields.contains_key(&key) {
                    return Err(format!("{} is defined twice: merge or rename one", quoted(&key)));
                }
                fields.insert(key, value);
            }
        }
        Ok(Self { fields })
    }

    /// Removes and returns the blocks of this kind, with their labels.
    fn labelled(&mut self, kind: &str) -> Result<Vec<(String, Block)>, String> {
        let Some(value) = self.fields.remove(kind).filter(|v| !v.is_null()) else { return Ok(Vec::new()) };
        let blocks = Self::from_value(value).map_err(|error| format!("{kind}: {error}"))?.fields;
        let inner = |(label, value)| Self::from_value(value).map(|block| (label, block)).map_err(|error| format!("{kind}: {error}"));
        blocks.into_iter().map(inner).collect()
    }

    fn text(&mut self, name: &str) -> Result<Option<String>, String> {
        match self.fields.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(format!("{name}: expected text")),
        }
    }

    fn duration(&mut self, name: &str, default: Nanos, min: Nanos) -> Result<Nanos, String> {
        let Some(text) = self.text(name)? else { return Ok(default.max(min)) };
        let duration = Nanos::parse(&text).map_err(|error| format!("{name}: {error}"))?;
        if (min..=MAX_DURATION).contains(&duration) { Ok(duration) } else { Err(format!("{name} {duration}: use {min} to {MAX_DURATION}")) }
    }

    fn number(&mut self, name: &str) -> Result<Option<f64>, String> {
        let number = match self.fields.remove(name) {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::Number(number)) => number.as_f64(),
            Some(Value::String(text)) => text.trim().parse().ok(),
            Some(_) => None,
        };
        number.filter(|n: &f64| n.is_finite()).map(Some).ok_or_else(|| format!("{name}: expected a number"))
    }

    #[allow(clippy::cast_possible_truncation, reason = "out-of-range values are rejected first")]
    fn integer(&mut self, name: &str) -> Result<Option<i64>, String> {
        let number = self.number(name)?;
        let fits = |n: &f64| n.fract() == 0.0 && n.abs() <= MAX_JOB_COUNT as f64;
        match number {
            Some(number) if !fits(&number) => Err(format!("{name}: expected a whole number, at most {MAX_JOB_COUNT}")),
            number => Ok(number.map(|n| n as i64)),
        }
    }

    fn count(&mut self, name: &str) -> Result<Option<i64>, String> {
        match self.integer(name)? {
            Some(count) if count < 0 => Err(format!("{name} must not be below 0")),
            count => Ok(count),
        }
    }

    fn finish(self) -> Result<(), String> {
        let unknown: BTreeSet<String> = self.fields.into_keys().collect();
        unknown.first().map_or(Ok(()), |name| Err(format!("{PREFIX}{}", quoted(name))))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn parse_policy(policy: Value) -> Result<Option<Policy>, String> {
        Policy::parse(&serde_json::from_value(policy).unwrap())
    }

    /// Parses a strategy from the JSON form that HCL blocks produce.
    fn with_strategy(kind: &str, fields: Value) -> Result<Strategy, String> {
        let check = json!([{"a": [{"query": "avg_cpu", "strategy": [{kind: [fields]}]}]}]);
        parse_policy(json!({"check": check})).map(|policy| policy.unwrap().checks.remove(0).strategy)
    }

    #[test]
    fn policies_are_read_as_blocks_and_as_maps() {
        assert_eq!(parse_policy(json!({})), Ok(None));
        let blocks = json!({"cooldown": "2m", "evaluation_interval": "5s", "on_check_error": "fail", "check": [
            {"cpu": [{"source": "nomad-apm", "query": "max_memory-allocated", "group": "g", "strategy": [{"target-value": [{"target": 70}]}]}]},
            {"queue": [{"source": "prometheus", "query": "up", "query_window": "30s", "strategy": [{"pass-through": [{}]}]}]},
        ]});
        let maps = json!({"cooldown": "2m", "evaluation_interval": "5s", "on_check_error": "fail", "check": {
            "queue": {"source": "prometheus", "query": "up", "query_window": "30s", "strategy": {"pass-through": {}}},
            "cpu": {"query": "max_memory-allocated", "group": "g", "strategy": {"target-value": {"target": "70"}}},
        }});
        let expected = Policy {
            cooldown: Nanos::from_mins(2),
            interval: Nanos::from_secs(5),
            needs_all_checks: true,
            schedule: None,
            checks: vec![
                Check {
                    name: "cpu".to_owned(),
                    group: "g".to_owned(),
                    query: Query::Usage(Aggregate::Max, Metric::MemoryAllocated),
                    window: DEFAULT_WINDOW,
                    schedule: None,
                    strategy: Strategy::TargetValue { target: 70.0, threshold: DEFAULT_THRESHOLD },
                },
                Check {
                    name: "queue".to_owned(),
                    group: String::new(),
                    query: Query::Prometheus("up".to_owned()),
                    window: Nanos::from_secs(30),
                    schedule: None,
                    strategy: Strategy::PassThrough,
                },
            ],
        };
        assert_eq!(parse_policy(blocks).unwrap(), Some(expected.clone()));
        assert_eq!(parse_policy(maps).unwrap(), Some(expected));
    }

    #[test]
    fn strategies_have_their_defaults() {
        let step = |fields| with_strategy("threshold", fields).unwrap();
        let threshold = |lower, upper, step, trigger| Strategy::Threshold { lower, upper, step, trigger };
        assert_eq!(step(json!({"upper_bound": 9.5, "delta": -2})), threshold(None, Some(9.5), Step::Delta(-2), 5));
        let some = json!({"lower_bound": 0, "upper_bound": 1, "percentage": 12.5, "within_bounds_trigger": 6});
        assert_eq!(step(some), threshold(Some(0.0), Some(1.0), Step::Percentage(12.5), 6));
        assert_eq!(with_strategy("fixed-value", json!({"value": 0})), Ok(Strategy::FixedValue(0)));
        // The default trigger is capped at the number of samples in the window.
        let infrequent = json!({"evaluation_interval": "30s", "check": {"a": {"query": "avg_cpu", "strategy": {"threshold": {"upper_bound": 1, "value": 3}}}}});
        assert_eq!(parse_policy(infrequent).unwrap().unwrap().checks.remove(0).strategy, threshold(None, Some(1.0), Step::Value(3), 2));
    }

    #[test]
    fn errors_give_location_and_fix() {
        let strategy = |kind, fields| with_strategy(kind, fields).unwrap_err();
        assert_eq!(
            strategy("target-value", json!({})),
            "check \"a\" -> strategy \"target-value\": target is missing: set the desired metric value"
        );
        for (kind, fields, expected) in [
            ("target-value", json!({"target": 0}), "must be above 0"),
            ("target-value", json!({"target": "x"}), "target: expected a number"),
            ("target-value", json!({"target": 1, "max_scale_up": 2}), "not supported yet: \"max_scale_up\""),
            ("threshold", json!({"delta": 1}), "lower_bound and upper_bound are missing"),
            ("threshold", json!({"upper_bound": 1, "lower_bound": 1, "delta": 1}), "must be below upper_bound"),
            ("threshold", json!({"upper_bound": 1}), "write one of delta"),
            ("threshold", json!({"upper_bound": 1, "delta": 1, "value": 1}), "write one of delta"),
            ("threshold", json!({"upper_bound": 1, "delta": 1.5}), "delta: expected a whole number"),
            ("threshold", json!({"upper_bound": 1, "delta": 1, "within_bounds_trigger": 7}), "must be from 1 to 6"),
            ("fixed-value", json!({"value": -1}), "must not be below 0"),
            ("app-sizing-avg", json!({}), "not supported yet: this strategy"),
        ] {
            let message = strategy(kind, fields);
            assert!(message.contains(expected), "{message}");
        }
        let check_error = |fields: Value| parse_policy(json!({"check": {"a": fields}})).unwrap_err();
        let fixed = json!({"fixed-value": {"value": 1}});
        for (fields, expected) in [
            (json!({"query": "avg_cpu"}), "strategy is missing"),
            (json!({"query": "avg_cpu", "strategy": {"fixed-value": {"value": 1}, "pass-through": {}}}), "several strategies"),
            (json!({"query": "cpu", "strategy": fixed}), "write one of avg"),
            (json!({"query": "_cpu", "strategy": fixed}), "write one of avg"),
            (json!({"query": "avg_", "strategy": fixed}), "write one of avg"),
            (json!({"source": "prometheus", "strategy": fixed}), "query is missing"),
            (json!({"source": "datadog", "query": "x", "strategy": fixed}), "not supported yet: source \"datadog\""),
            (json!({"query": "avg_cpu", "query_window": "1s", "strategy": fixed}), "query_window 1s: use 10s to"),
            (json!({"query": "avg_cpu", "query_window": "24h", "strategy": fixed}), "at most 1000"),
            (json!([{"query": "avg_cpu"}, {"query": "avg_cpu"}]), "\"query\" is defined twice"),
            (json!(3), "expected a block"),
            (json!({"strategy": fixed, "schedule": {"end": "0 8 * * *"}}), "schedule: start is missing"),
            (json!({"strategy": fixed, "schedule": {"start": "0 8 * * *"}}), "set either end or duration"),
            (json!({"strategy": fixed, "schedule": {"start": "0 8 * * *", "duration": "745h"}}), "at most 744h"),
            (json!({"strategy": {"pass-through": {}}}), "write one of avg"),
        ] {
            let message = check_error(fields);
            assert!(message.contains(expected), "{message}");
        }
        for (policy, expected) in [
            (json!({"cooldown": "1m"}), "check is missing"),
            (json!({"coldown": "1m"}), "coldown"),
            (json!({"cooldown": 60}), "cooldown: expected text"),
            (json!({"evaluation_interval": "10ms"}), "use 1s to 24h"),
            (json!({"on_check_error": "x"}), "write \"fail\" or \"ignore\""),
            (
                json!({"target": [{"aws-asg": [{}]}], "check": {"a": {"query": "avg_cpu", "strategy": fixed}}}),
                "not supported yet: \"target\"",
            ),
        ] {
            let message = parse_policy(policy).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
        let many: BTreeMap<String, Value> =
            (0..=MAX_CHECKS).map(|i| (i.to_string(), json!({"query": "avg_cpu", "strategy": fixed}))).collect();
        assert!(parse_policy(json!({"check": many})).unwrap_err().contains("at most 16"));
    }
}
