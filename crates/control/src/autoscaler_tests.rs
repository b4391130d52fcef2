//! Task group autoscaler tests.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use super::*;
use floe_model::{JobType, Nanos, job::ScalingPolicy};
use floe_state::{Command, Entry, Outcome, Stamp, command::RegisterJob, scaling::ScaleJob};
use serde_json::{Value, json};

/// A cluster with one job, whose group has a scaling policy.
struct World {
    state: State,
    now: Timestamp,
    scaler: Autoscaler,
}

fn target(value: f64) -> Value {
    json!({"source": "prometheus", "query": "x", "strategy": {"target-value": {"target": value}}})
}

impl World {
    fn new(count: i64, bounds: (i64, i64), policy: Value) -> Self {
        let policy = serde_json::from_value(policy).unwrap();
        let scaling = ScalingPolicy { min: Some(bounds.0), max: Some(bounds.1), policy, enabled: Some(true), ..ScalingPolicy::default() };
        let group = TaskGroup { name: "web".to_owned(), count: Some(count), scaling: Some(scaling), ..TaskGroup::default() };
        let job =
            Job { id: "a".into(), namespace: "default".into(), job_type: JobType::Service, task_groups: vec![group], ..Job::default() };
        let mut world = World { state: State::default(), now: Timestamp(1_000_000_000_000), scaler: Autoscaler::default() };
        world.run(Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None }));
        world
    }

    fn run(&mut self, command: Command) {
        let entry = Entry { stamp: Stamp { now: self.now, seed: (self.state.log_index(), 1) }, command };
        let outcome = self.state.apply(self.state.log_index() + 1, &entry).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    /// Advances ten seconds and evaluates the policy once.
    fn look(&mut self, found: &[Result<f64, String>]) -> Verdict {
        self.now = self.now.plus(Nanos::from_secs(10));
        let due = self.scaler.due(&self.state, self.now).pop().expect("the policy is due");
        let found: Vec<Found> = found.iter().cloned().map(Found::from).collect();
        self.scaler.judge(&self.state, &due, &found, self.now)
    }

    fn count(&mut self, value: f64) -> Option<i64> {
        match self.look(&[Ok(value)]) {
            Verdict::Stay => None,
            Verdict::Scale { count, .. } => Some(count),
            Verdict::Trouble(why) => panic!("{why}"),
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
fn a_target_is_kept_by_more_at_once_and_by_fewer_when_the_whole_window_agrees() {
    let mut w = World::new(4, (1, 10), json!({"query": "", "check": {"a": target(50.0)}}));
    assert!(w.scaler.due(&w.state, w.now).is_empty(), "a policy with something unknown is not carried out");
    w = World::new(4, (1, 10), json!({"cooldown": "1m", "check": {"a": target(50.0)}}));
    assert_eq!(w.count(50.4), None, "so near is near enough");
    assert_eq!(w.look(&[Ok(75.0)]), Verdict::Scale { count: 6, why: "check \"a\" measured 75".to_owned() });
    // The sample of 75 is still within the one-minute window.
    for _ in 0..5 {
        assert_eq!(w.count(10.0), None);
    }
    assert_eq!(w.count(10.0), Some(1));
    w.scale(1);
    for _ in 0..5 {
        assert_eq!(w.count(100.0), None, "it rests for a minute after a change");
    }
    assert_eq!(w.count(100.0), Some(2));
    let Verdict::Scale { count: 10, why } = w.look(&[Ok(5000.0)]) else { panic!("bounds hold") };
    assert_eq!(why, "check \"a\" measured 5000; the desired count 100 is outside the policy's limits");
}

#[test]
fn the_check_that_wants_most_wins_and_one_without_a_value_keeps_what_there_is() {
    let policy = json!({"cooldown": "0s", "check": {"a": target(50.0), "b": target(50.0)}});
    let mut w = World::new(4, (0, 100), policy.clone());
    let away = || Err("nobody answers".to_owned());
    assert!(matches!(w.look(&[Ok(25.0), Ok(50.0)]), Verdict::Stay));
    assert!(matches!(w.look(&[Ok(100.0), Ok(200.0)]), Verdict::Scale { count: 16, .. }));
    assert_eq!(w.look(&[Ok(1.0), away()]), Verdict::Stay, "it may be over soon");
    assert_eq!(w.look(&[Ok(1.0), away()]), Verdict::Trouble("check \"b\": nobody answers".to_owned()));
    assert_eq!(w.look(&[Ok(1.0), away()]), Verdict::Stay, "trouble is told once");
    assert!(matches!(w.look(&[Ok(100.0), away()]), Verdict::Scale { count: 8, .. }), "another may still want more");
    assert_eq!(w.look(&[Ok(50.0), Ok(50.0)]), Verdict::Stay);
    assert_eq!(w.look(&[away(), Ok(50.0)]), Verdict::Stay);
    assert!(matches!(w.look(&[away(), Ok(50.0)]), Verdict::Trouble(_)), "trouble that is new is told again");
    let mut strict = policy;
    strict["on_check_error"] = json!("fail");
    let mut w = World::new(4, (0, 100), strict);
    assert_eq!(w.look(&[Ok(100.0), away()]), Verdict::Stay);
    assert!(matches!(w.look(&[Ok(100.0), away()]), Verdict::Trouble(_)));
}

#[test]
fn thresholds_of_one_group_stand_for_each_other() {
    let tier = |fields: Value| json!({"source": "prometheus", "query": "x", "group": "tiers", "strategy": {"threshold": fields}});
    let policy = json!({"cooldown": "0s", "check": {
        "high": tier(json!({"lower_bound": 70, "percentage": 10, "within_bounds_trigger": 1})),
        "low": tier(json!({"upper_bound": 30, "delta": -1, "within_bounds_trigger": 3})),
    }});
    let mut w = World::new(4, (0, 100), policy);
    let mut both = |value: f64| match w.look(&[Ok(value), Ok(value)]) {
        Verdict::Scale { count, .. } => Some(count),
        _ => None,
    };
    assert_eq!(both(70.0), Some(5), "a part of a count is at least one");
    assert_eq!([both(30.0), both(29.9), both(29.9), both(29.9)], [None, None, None, Some(3)]);
}

#[test]
fn counts_may_be_said_outright() {
    let of = |strategy: Value| json!({"cooldown": "0s", "check": {"a": {"source": "prometheus", "query": "x", "strategy": strategy}}});
    let mut fixed = World::new(4, (0, 10), of(json!({"fixed-value": {"value": 7}})));
    assert_eq!(fixed.count(0.0), Some(7));
    let mut through = World::new(4, (2, 10), of(json!({"pass-through": {}})));
    assert_eq!([through.count(3.2), through.count(6.0), through.count(-5.0), through.count(f64::MAX)], [None, Some(6), Some(2), Some(10)]);
    let mut none = World::new(0, (0, 10), json!({"cooldown": "0s", "check": {"a": target(10.0)}}));
    assert_eq!([none.count(0.0), none.count(10.0), none.count(25.0)], [None, Some(1), Some(3)]);
}

#[test]
fn policies_are_looked_at_when_they_say_so() {
    let mut w = World::new(1, (1, 3), json!({"evaluation_interval": "30s", "check": {"a": target(50.0)}}));
    let start = w.now;
    let due_at = |w: &mut World, at: i64| w.scaler.due(&w.state, start.plus(Nanos::from_secs(at))).len();
    assert_eq!([0, 29, 30, 31, 59, 60].map(|at| due_at(&mut w, at)), [1, 0, 1, 0, 0, 1]);
    assert_eq!([-100, -99].map(|at| due_at(&mut w, at)), [1, 0], "a clock that is set back stops nothing");
    w.run(Command::DeregisterJob { key: JobKey::new("default", "a"), purge: false, no_shutdown_delay: false });
    assert_eq!(due_at(&mut w, 1000), 0);
}

#[test]
fn what_allocations_use_is_asked_once_some_run() {
    let check = json!({"query": "avg_cpu", "strategy": {"target-value": {"target": 50}}});
    let mut w = World::new(1, (0, 3), json!({"cooldown": "0s", "check": {"a": check}}));
    assert!(w.scaler.due(&w.state, w.now).is_empty());
    let alloc = Allocation {
        id: "x".into(),
        namespace: "default".into(),
        job_id: "a".into(),
        task_group: "web".to_owned(),
        ..Allocation::default()
    };
    let job = w.state.job(&JobKey::new("default", "a")).map(|job| Box::new((**job).clone()));
    w.run(Command::RegisterNode { node: Box::new(floe_model::Node { id: "n".into(), ..floe_model::Node::default() }) });
    let alloc = Allocation { node_id: "n".into(), client_status: AllocClientStatus::Running, ..alloc };
    w.run(Command::Plan(Box::new(floe_state::Plan { job, placements: vec![alloc], ..floe_state::Plan::default() })));
    assert_eq!(w.count(100.0), Some(2));
    // A group at zero has no allocations to wait for, and the operator should learn why it stays there.
    w.scale(0);
    assert_eq!(w.scaler.due(&w.state, w.now.plus(Nanos::from_secs(60))).len(), 1);
}

#[test]
fn nobody_is_sent_away_at_first_sight() {
    let mut w = World::new(4, (1, 10), json!({"cooldown": "0s", "check": {"a": target(50.0)}}));
    let looks: Vec<_> = (0..6).map(|_| w.count(1.0)).collect();
    assert_eq!(looks, [None, None, None, None, None, Some(1)], "the window has to be full, also of a new leader");
    w.scaler = Autoscaler::default();
    assert_eq!([w.count(1.0), w.count(100.0)], [None, Some(8)]);
}

#[test]
fn a_value_of_a_part_is_enough_for_more_and_not_for_fewer() {
    let mut w = World::new(4, (1, 10), json!({"cooldown": "0s", "evaluation_interval": "10s", "check": {"a": target(50.0)}}));
    let mut part = |value: f64| {
        w.now = w.now.plus(Nanos::from_secs(10));
        let due = w.scaler.due(&w.state, w.now).pop().unwrap();
        w.scaler.judge(&w.state, &due, &[Found { value: Some(value), trouble: Some("one is away".to_owned()) }], w.now)
    };
    assert!((0..10).all(|_| !matches!(part(1.0), Verdict::Scale { .. })));
    assert!(matches!(part(100.0), Verdict::Scale { count: 8, .. }));
}

#[test]
fn checks_and_policies_have_effect_within_their_schedules() {
    let fixed = |value: i64| json!({"fixed-value": {"value": value}});
    let day = json!({"start": "0 8 * * *", "end": "0 18 * * *", "time_zone": "Europe/Berlin"});
    let checks = json!({"base": {"strategy": fixed(1)}, "day": {"strategy": fixed(5), "schedule": day}});
    let mut world = World::new(3, (0, 9), json!({"check": checks, "schedule": {"start": "0 6 * * *", "duration": "12h"}}));
    // Minutes after midnight UTC on 1970-01-02. Berlin is one hour ahead.
    for (minute, expected) in [(359, None), (360, Some(1)), (419, Some(1)), (420, Some(5)), (1019, Some(5)), (1020, Some(1)), (1080, None)]
    {
        world.now = Timestamp(Nanos::from_mins(24 * 60 + minute).0);
        let due = world.scaler.due(&world.state, world.now).pop().unwrap();
        let verdict = world.scaler.judge(&world.state, &due, &vec![Found::default(); due.policy.checks.len()], world.now);
        assert_eq!(if let Verdict::Scale { count, .. } = verdict { Some(count) } else { None }, expected, "{minute}");
    }
    let problem = |schedule: Value| {
        let policy = serde_json::from_value(json!({"check": {"a": {"strategy": fixed(1), "schedule": schedule}}})).unwrap();
        schedule::problem(&Policy::read(&policy).unwrap().unwrap()).unwrap()
    };
    assert!(problem(json!({"start": "0 8 * * *", "end": "late"})).starts_with("check \"a\" -> schedule: "));
    assert!(problem(json!({"start": "0 8 * * *", "duration": "1h", "time_zone": "Mars"})).contains("unknown time_zone"));
}
