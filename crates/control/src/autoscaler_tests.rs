//! Task group autoscaler tests.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use super::*;
use floe_model::{JobType, Nanos, job::ScalingPolicy};
use floe_state::{Command, Entry, Outcome, Stamp, command::RegisterJob, scaling::ScaleJob};
use serde_json::{Value, json};

/// A cluster with one job, whose group has a scaling policy.
struct Fixture {
    state: State,
    now: Timestamp,
    scaler: Autoscaler,
}

fn target(value: f64) -> Value {
    json!({"source": "prometheus", "query": "x", "strategy": {"target-value": {"target": value}}})
}

impl Fixture {
    fn new(count: i64, bounds: (i64, i64), policy: Value) -> Self {
        let policy = serde_json::from_value(policy).unwrap();
        let scaling = ScalingPolicy { min: Some(bounds.0), max: Some(bounds.1), policy, enabled: Some(true), ..ScalingPolicy::default() };
        let group = TaskGroup { name: "web".to_owned(), count: Some(count), scaling: Some(scaling), ..TaskGroup::default() };
        let job =
            Job { id: "a".into(), namespace: "default".into(), job_type: JobType::Service, task_groups: vec![group], ..Job::default() };
        let mut fixture = Fixture { state: State::default(), now: Timestamp(1_000_000_000_000), scaler: Autoscaler::default() };
        fixture.run(Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None }));
        fixture
    }

    fn run(&mut self, command: Command) {
        let entry = Entry { stamp: Stamp { now: self.now, seed: (self.state.log_index(), 1) }, command };
        let outcome = self.state.apply(self.state.log_index() + 1, &entry).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    /// Advances ten seconds and evaluates the policy once.
    fn evaluate(&mut self, measured: &[Result<f64, String>]) -> Decision {
        self.now = self.now.plus(Nanos::from_secs(10));
        let due = self.scaler.due(&self.state, self.now).pop().expect("the policy is due");
        let measured: Vec<CheckResult> = measured.iter().cloned().map(CheckResult::from).collect();
        self.scaler.evaluate(&self.state, &due, &measured, self.now)
    }

    fn count(&mut self, value: f64) -> Option<i64> {
        match self.evaluate(&[Ok(value)]) {
            Decision::Keep => None,
            Decision::Scale { count, .. } => Some(count),
            Decision::ChecksFailed(reason) => panic!("{reason}"),
        }
    }

    fn scale(&mut self, count: i64) {
        let (key, group) = (JobKey::new("default", "a"), "web".to_owned());
        let (message, meta) = (String::new(), BTreeMap::new());
        self.run(Command::ScaleJob(Box::new(ScaleJob {
            key,
            group,
            count: Some(count),
            message,
            error: false,
            meta,
            enforce_index: None,
        })));
    }
}

#[test]
fn target_value_scales_out_at_once_and_in_after_window() {
    let mut f = Fixture::new(4, (1, 10), json!({"query": "", "check": {"a": target(50.0)}}));
    assert!(f.scaler.due(&f.state, f.now).is_empty(), "a policy with an unknown field is ignored");
    f = Fixture::new(4, (1, 10), json!({"cooldown": "1m", "check": {"a": target(50.0)}}));
    assert_eq!(f.count(50.4), None, "within the threshold");
    assert_eq!(f.evaluate(&[Ok(75.0)]), Decision::Scale { count: 6, reason: "check \"a\" measured 75".to_owned() });
    // The sample of 75 is still within the one-minute window.
    for _ in 0..5 {
        assert_eq!(f.count(10.0), None);
    }
    assert_eq!(f.count(10.0), Some(1));
    f.scale(1);
    for _ in 0..5 {
        assert_eq!(f.count(100.0), None, "the cooldown lasts a minute");
    }
    assert_eq!(f.count(100.0), Some(2));
    let Decision::Scale { count: 10, reason } = f.evaluate(&[Ok(5000.0)]) else { panic!("the count must be clamped to the maximum") };
    assert_eq!(reason, "check \"a\" measured 5000; the desired count 100 is outside the policy's limits");
}

#[test]
fn highest_check_wins_and_failed_check_blocks_scale_in() {
    let policy = json!({"cooldown": "0s", "check": {"a": target(50.0), "b": target(50.0)}});
    let mut f = Fixture::new(4, (0, 100), policy.clone());
    let unreachable = || Err("nobody answers".to_owned());
    assert!(matches!(f.evaluate(&[Ok(25.0), Ok(50.0)]), Decision::Keep));
    assert!(matches!(f.evaluate(&[Ok(100.0), Ok(200.0)]), Decision::Scale { count: 16, .. }));
    assert_eq!(f.evaluate(&[Ok(1.0), unreachable()]), Decision::Keep, "a single failure is not reported");
    assert_eq!(f.evaluate(&[Ok(1.0), unreachable()]), Decision::ChecksFailed("check \"b\": nobody answers".to_owned()));
    assert_eq!(f.evaluate(&[Ok(1.0), unreachable()]), Decision::Keep, "a failure is reported once");
    assert!(matches!(f.evaluate(&[Ok(100.0), unreachable()]), Decision::Scale { count: 8, .. }), "another check can still scale out");
    assert_eq!(f.evaluate(&[Ok(50.0), Ok(50.0)]), Decision::Keep);
    assert_eq!(f.evaluate(&[unreachable(), Ok(50.0)]), Decision::Keep);
    assert!(matches!(f.evaluate(&[unreachable(), Ok(50.0)]), Decision::ChecksFailed(_)), "a new failure is reported again");
    let mut strict = policy;
    strict["on_check_error"] = json!("fail");
    let mut f = Fixture::new(4, (0, 100), strict);
    assert_eq!(f.evaluate(&[Ok(100.0), unreachable()]), Decision::Keep);
    assert!(matches!(f.evaluate(&[Ok(100.0), unreachable()]), Decision::ChecksFailed(_)));
}

#[test]
fn grouped_thresholds_act_as_one_check() {
    let tier = |fields: Value| json!({"source": "prometheus", "query": "x", "group": "tiers", "strategy": {"threshold": fields}});
    let policy = json!({"cooldown": "0s", "check": {
        "high": tier(json!({"lower_bound": 70, "percentage": 10, "within_bounds_trigger": 1})),
        "low": tier(json!({"upper_bound": 30, "delta": -1, "within_bounds_trigger": 3})),
    }});
    let mut f = Fixture::new(4, (0, 100), policy);
    let mut both = |value: f64| match f.evaluate(&[Ok(value), Ok(value)]) {
        Decision::Scale { count, .. } => Some(count),
        _ => None,
    };
    assert_eq!(both(70.0), Some(5), "a percentage step is at least one");
    assert_eq!([both(30.0), both(29.9), both(29.9), both(29.9)], [None, None, None, Some(3)]);
}

#[test]
fn fixed_value_pass_through_and_scaling_from_zero() {
    let policy_with =
        |strategy: Value| json!({"cooldown": "0s", "check": {"a": {"source": "prometheus", "query": "x", "strategy": strategy}}});
    let mut fixed = Fixture::new(4, (0, 10), policy_with(json!({"fixed-value": {"value": 7}})));
    assert_eq!(fixed.count(0.0), Some(7));
    let mut pass_through = Fixture::new(4, (2, 10), policy_with(json!({"pass-through": {}})));
    assert_eq!(
        [pass_through.count(3.2), pass_through.count(6.0), pass_through.count(-5.0), pass_through.count(f64::MAX)],
        [None, Some(6), Some(2), Some(10)]
    );
    let mut at_zero = Fixture::new(0, (0, 10), json!({"cooldown": "0s", "check": {"a": target(10.0)}}));
    assert_eq!([at_zero.count(0.0), at_zero.count(10.0), at_zero.count(25.0)], [None, Some(1), Some(3)]);
}

#[test]
fn policies_follow_their_evaluation_interval() {
    let mut f = Fixture::new(1, (1, 3), json!({"evaluation_interval": "30s", "check": {"a": target(50.0)}}));
    let start = f.now;
    let due_at = |f: &mut Fixture, at: i64| f.scaler.due(&f.state, start.plus(Nanos::from_secs(at))).len();
    assert_eq!([0, 29, 30, 31, 59, 60].map(|at| due_at(&mut f, at)), [1, 0, 1, 0, 0, 1]);
    assert_eq!([-100, -99].map(|at| due_at(&mut f, at)), [1, 0], "evaluation continues after a backward clock step");
    f.run(Command::DeregisterJob { key: JobKey::new("default", "a"), purge: false, no_shutdown_delay: false });
    assert_eq!(due_at(&mut f, 1000), 0);
}

#[test]
fn usage_checks_wait_for_running_allocations() {
    let check = json!({"query": "avg_cpu", "strategy": {"target-value": {"target": 50}}});
    let mut f = Fixture::new(1, (0, 3), json!({"cooldown": "0s", "check": {"a": check}}));
    assert!(f.scaler.due(&f.state, f.now).is_empty());
    let alloc = Allocation {
        id: "x".into(),
        namespace: "default".into(),
        job_id: "a".into(),
        task_group: "web".to_owned(),
        ..Allocation::default()
    };
    let job = f.state.job(&JobKey::new("default", "a")).map(|job| Box::new((**job).clone()));
    f.run(Command::RegisterNode { node: Box::new(floe_model::Node { id: "n".into(), ..floe_model::Node::default() }) });
    let alloc = Allocation { node_id: "n".into(), client_status: AllocClientStatus::Running, ..alloc };
    f.run(Command::Plan(Box::new(floe_state::Plan { job, placements: vec![alloc], ..floe_state::Plan::default() })));
    assert_eq!(f.count(100.0), Some(2));
    // A group at zero is due although nothing runs, so that the operator sees why it does not scale out.
    f.scale(0);
    assert_eq!(f.scaler.due(&f.state, f.now.plus(Nanos::from_secs(60))).len(), 1);
}

#[test]
fn scale_in_waits_for_full_window() {
    let mut f = Fixture::new(4, (1, 10), json!({"cooldown": "0s", "check": {"a": target(50.0)}}));
    let counts: Vec<_> = (0..6).map(|_| f.count(1.0)).collect();
    assert_eq!(counts, [None, None, None, None, None, Some(1)], "the window must be full, even on a new leader");
    f.scaler = Autoscaler::default();
    assert_eq!([f.count(1.0), f.count(100.0)], [None, Some(8)]);
}

#[test]
fn partial_value_scales_out_but_not_in() {
    let mut f = Fixture::new(4, (1, 10), json!({"cooldown": "0s", "evaluation_interval": "10s", "check": {"a": target(50.0)}}));
    let mut partial = |value: f64| {
        f.now = f.now.plus(Nanos::from_secs(10));
        let due = f.scaler.due(&f.state, f.now).pop().unwrap();
        f.scaler.evaluate(&f.state, &due, &[CheckResult { value: Some(value), error: Some("one is away".to_owned()) }], f.now)
    };
    assert!((0..10).all(|_| !matches!(partial(1.0), Decision::Scale { .. })));
    assert!(matches!(partial(100.0), Decision::Scale { count: 8, .. }));
}

#[test]
fn checks_and_policies_apply_only_within_their_schedules() {
    let fixed = |value: i64| json!({"fixed-value": {"value": value}});
    let day = json!({"start": "0 8 * * *", "end": "0 18 * * *", "time_zone": "Europe/Berlin"});
    let checks = json!({"base": {"strategy": fixed(1)}, "day": {"strategy": fixed(5), "schedule": day}});
    let mut fixture = Fixture::new(3, (0, 9), json!({"check": checks, "schedule": {"start": "0 6 * * *", "duration": "12h"}}));
    // Minutes after midnight UTC on 1970-01-02. Berlin is one hour ahead.
    for (minute, expected) in [(359, None), (360, Some(1)), (419, Some(1)), (420, Some(5)), (1019, Some(5)), (1020, Some(1)), (1080, None)]
    {
        fixture.now = Timestamp(Nanos::from_mins(24 * 60 + minute).0);
        let due = fixture.scaler.due(&fixture.state, fixture.now).pop().unwrap();
        let decision = fixture.scaler.evaluate(&fixture.state, &due, &vec![CheckResult::default(); due.policy.checks.len()], fixture.now);
        assert_eq!(if let Decision::Scale { count, .. } = decision { Some(count) } else { None }, expected, "{minute}");
    }
    let problem = |schedule: Value| {
        let policy = serde_json::from_value(json!({"check": {"a": {"strategy": fixed(1), "schedule": schedule}}})).unwrap();
        schedule::validation_error(&Policy::parse(&policy).unwrap().unwrap()).unwrap()
    };
    assert!(problem(json!({"start": "0 8 * * *", "end": "late"})).starts_with("check \"a\" -> schedule: "));
    assert!(problem(json!({"start": "0 8 * * *", "duration": "1h", "time_zone": "Mars"})).contains("unknown time_zone"));
}
