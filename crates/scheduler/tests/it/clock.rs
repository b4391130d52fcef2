//! Tests jumps of the leader's clock, with the real state, scheduler and leader logic.

use crate::support::{World, job, key, service};
use floe_control::{
    Broker,
    clock::{ClockChange, ClockWatch},
    deadline,
    periodic::{Launcher, next_launch},
};
use floe_model::{
    AllocClientStatus, Job, JobType, KeyId, Nanos, NodeStatus, Sealed, Timestamp, VariableKey, job::PeriodicConfig, keyring::Wrapped,
};
use floe_state::{
    Command, Outcome,
    clock::TOLERANCE,
    disconnect::downtime,
    drain::{DrainChange, is_past_deadline},
    keyring::{Activation, KeyringChange, NewKey},
    locks::{Lock, LockChange},
};

const HOUR: i64 = 3600;

/// Steps the clock, and applies the leader's timer adjustment.
fn step_clock(w: &mut World, seconds: i64) {
    let mut watch = ClockWatch::default();
    watch.tick(&w.state, w.now, Nanos::ZERO);
    w.advance_clock(seconds);
    let change = watch.tick(&w.state, w.now, Nanos::ZERO).unwrap();
    assert_eq!((change, watch.can_enforce_deadlines()), (ClockChange::Stepped(Nanos::from_secs(seconds)), seconds < 0));
    let command = change.command();
    assert_eq!(w.run(command), Outcome::Done);
    assert!(!w.state.has_future_timers(w.now));
}

fn root_key(w: &mut World) -> KeyId {
    let (id, wraps) = (KeyId::from("key"), vec![Wrapped { kek: "file:a".to_owned(), bytes: vec![7; 40] }]);
    w.run(Command::Keyring(KeyringChange::Put(NewKey { id: id.clone(), wraps, after: None, activation: Activation::Now }).into()));
    id
}

fn periodic(cron: &str) -> World {
    let mut w = World::default().upgraded();
    let periodic = Some(PeriodicConfig { enabled: Some(true), spec: cron.to_owned(), ..PeriodicConfig::default() });
    w.register(&Job { periodic, ..job("cron", JobType::Batch, 1) });
    w
}

/// Advances the clock by `seconds`, and returns whether the periodic job then launches a child.
fn launches_after(w: &mut World, seconds: i64) -> bool {
    w.advance_clock(seconds);
    let due = Launcher::new(&w.state).due(w.now, w.now);
    due.into_iter().any(|command| matches!(w.run(command), Outcome::Child { .. }))
}

fn next_launch_time(w: &World) -> Timestamp {
    next_launch(&w.state, w.state.job(&key("cron")).unwrap(), w.now).unwrap()
}

#[test]
fn periodic_job_resumes_when_the_clock_is_corrected() {
    let mut w = periodic("*/5 * * * * * *");
    step_clock(&mut w, HOUR);
    assert!((0..10).all(|_| launches_after(&mut w, 5)));
    step_clock(&mut w, -30);
    assert!(launches_after(&mut w, 5), "launches even though a child job with this timestamp exists");
    step_clock(&mut w, -HOUR);
    assert!(next_launch_time(&w) <= w.now.plus(Nanos::from_secs(5)));
    assert!(launches_after(&mut w, 5) && !launches_after(&mut w, 0) && launches_after(&mut w, 5));
}

#[test]
fn backward_clock_jump_causes_no_duplicate_launch() {
    for has_launched in [false, true] {
        let mut w = periodic("@daily");
        assert!(!has_launched || launches_after(&mut w, 24 * HOUR));
        let children: Vec<_> = w.state.jobs().filter(|job| !job.parent_id.is_empty()).map(|job| job.id.to_string()).collect();
        children.iter().for_each(|id| w.deregister(id, true));
        step_clock(&mut w, -1000 * HOUR);
        assert!(!launches_after(&mut w, 1));
        step_clock(&mut w, 1000 * HOUR);
        assert!(!launches_after(&mut w, 0) && launches_after(&mut w, 24 * HOUR));
    }
}

#[test]
fn next_launch_skips_a_time_already_launched_early() {
    let mut w = periodic("@daily");
    let early = next_launch_time(&w);
    step_clock(&mut w, 24 * HOUR);
    assert!(launches_after(&mut w, 0));
    step_clock(&mut w, -24 * HOUR);
    assert_eq!(next_launch_time(&w), early.plus(Nanos::from_hours(24)));
    assert!(!launches_after(&mut w, 24 * HOUR) && launches_after(&mut w, 24 * HOUR));
}

#[test]
fn timers_neither_expire_early_nor_outlast_their_duration() {
    for steps in [&[HOUR][..], &[-HOUR], &[HOUR, -HOUR], &[-HOUR, HOUR]] {
        let mut w = World::with_nodes(3).upgraded();
        w.register(&service(1));
        w.process_due_evals();
        w.set_node_status("n2", NodeStatus::Down);
        let (ttl, meta) = (Nanos::from_secs(10), floe_model::StringMap::new());
        w.run(Command::Drain(DrainChange::Begin { node: "n3".into(), deadline: ttl, ignore_system_jobs: false, meta }.into()));
        let variable = VariableKey { namespace: "default".into(), path: "a".to_owned() };
        let lock = Lock { key: variable.clone(), id: "l".to_owned(), ttl, delay: Nanos::ZERO, expires: Timestamp::NEVER };
        let items = Sealed { key: root_key(&mut w), nonce: vec![1; 24], bytes: vec![1] };
        w.run(Command::Lock(LockChange::Acquire { lock, items, keeps_items: false }.into()));
        steps.iter().for_each(|seconds| step_clock(&mut w, *seconds));
        let expired = |seconds| {
            let (now, node) = (w.now.plus(Nanos::from_secs(seconds)), |id: &str| w.state.node(&id.into()).unwrap());
            let drain = node("n3").drain_strategy.as_ref().unwrap();
            let is_lost = downtime(node("n2"), now) >= Nanos::from_secs(9);
            [w.state.lock(&variable, now).is_none(), is_past_deadline(drain, now), is_lost, !deadline::expired(&w.state, now).is_empty()]
        };
        assert_eq!([8, 10, 601].map(expired), [[false; 4], [true, true, true, false], [true; 4]], "{steps:?}");
    }
}

#[test]
fn reschedule_delay_follows_the_corrected_clock() {
    let mut w = World::with_nodes(2).upgraded();
    w.register(&service(1));
    w.process_due_evals();
    w.report("web.g[0]", AllocClientStatus::Failed);
    w.process_due_evals();
    let delayed = |w: &World| w.state.evals().find(|eval| !eval.is_terminal() && !eval.wait_until.is_never()).unwrap().clone();
    let mut broker = Broker::default();
    broker.enqueue(delayed(&w), w.now);
    step_clock(&mut w, -HOUR);
    broker.remove_if_rescheduled(&delayed(&w));
    broker.enqueue(delayed(&w), w.now);
    w.advance_clock(31);
    broker.tick(w.now, w.now);
    assert!(broker.dequeue(&[JobType::Service], w.now).is_some());
    w.process_due_evals();
    assert_eq!(w.live_allocs("web").len(), 1, "{}", w.log);
}

#[test]
fn new_leader_detects_timers_from_a_clock_that_was_ahead() {
    let w = periodic("@daily");
    let detect = |behind: i64| ClockWatch::default().tick(&w.state, w.now.plus(Nanos(-behind)), Nanos::ZERO);
    assert_eq!([TOLERANCE.0, TOLERANCE.0 + 1].map(detect), [None, Some(ClockChange::Behind)]);
}
