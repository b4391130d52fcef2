//! Idempotent writes: applied once, retained up to a time and count limit, and identical on every server.

use crate::support::{StateMachine, job, key};
use floe_model::{JobType, Timestamp};
use floe_state::{
    Command, Digest, Entry, Outcome, Stamp, State,
    command::{Refusal, RegisterJob},
    requests::{MAX_REQUESTS, REQUEST_TTL, RequestId},
};

fn once(id: &str, body: &str, command: Command) -> Command {
    Command::Once { request: RequestId { id: id.to_owned(), digest: Digest::of_bytes(body.as_bytes()) }, command: Box::new(command) }
}

fn evaluate(id: &str) -> Command {
    once(id, "evaluate a", Command::EvaluateJob { key: key("a") })
}

fn with_job() -> StateMachine {
    let mut m = StateMachine::default();
    m.register(job("a", JobType::Service));
    m
}

#[test]
fn retried_write_is_applied_once_and_returns_the_same_outcome() {
    let mut m = with_job();
    let evals = m.state.evals().count();
    let first = m.run(evaluate("x")).outcome;
    let first_index = m.state.index();
    assert!(matches!(first, Outcome::Job { .. }), "{first:?}");
    for _ in 0..2 {
        let retry = m.run(evaluate("x"));
        assert_eq!(retry.outcome, Outcome::Repeated { index: first_index, outcome: Box::new(first.clone()) });
        assert!(retry.effects.changes.is_empty());
    }
    assert_eq!(m.state.evals().count(), evals + 1);
    assert!(matches!(m.run(evaluate("y")).outcome, Outcome::Job { .. }), "another id is another write");
    assert_eq!(m.state.evals().count(), evals + 2);
    // Recorded requests survive a snapshot, and are part of the digest.
    let mut decoded = State::decode(&m.state.encode()).unwrap();
    assert_eq!(decoded.digest(), m.state.digest());
    let (index, entry) = (m.state.index() + 1, Entry { stamp: m.log.last().unwrap().1.stamp, command: evaluate("x") });
    assert_eq!(decoded.apply(index, &entry), m.state.apply(index, &entry));
    assert_eq!(decoded.encode(), m.state.encode());
}

#[test]
fn refusal_is_recorded_and_id_reuse_is_refused() {
    let mut m = with_job();
    let missing = once("x", "evaluate b", Command::EvaluateJob { key: key("b") });
    let Outcome::Refused(refusal) = m.run(missing.clone()).outcome else { panic!("the request was not refused") };
    m.run(Command::RegisterJob(RegisterJob {
        job: Box::new(job("b", JobType::Service)),
        submission: None,
        enforce_index: None,
        eval_priority: None,
    }));
    let Outcome::Repeated { outcome, .. } = m.run(missing).outcome else { panic!("the request was applied again") };
    assert_eq!(*outcome, Outcome::Refused(refusal));
    assert_eq!(m.run(evaluate("x")).outcome, Outcome::Refused(Refusal::RequestIdReused("x".to_owned())));
    let nested = once("n", "n", evaluate("inner"));
    assert_eq!(m.run(nested).outcome, Outcome::Refused(Refusal::RequestIdReused("inner".to_owned())));
    assert!(m.state.request("inner").is_none());
}

fn apply_at(state: &mut State, now: i64, command: Command) -> Outcome {
    let index = state.index() + 1;
    state.apply(index, &Entry { stamp: Stamp { now: Timestamp(now), seed: (index, 1) }, command }).outcome
}

#[test]
fn request_expires_after_its_ttl() {
    let mut m = with_job();
    apply_at(&mut m.state, 1_000, evaluate("x"));
    let just_before = apply_at(&mut m.state, 1_000 + REQUEST_TTL.0 - 1, evaluate("x"));
    assert!(matches!(just_before, Outcome::Repeated { .. }));
    let expired = apply_at(&mut m.state, 1_000 + REQUEST_TTL.0, evaluate("x"));
    assert!(matches!(expired, Outcome::Job { .. }), "{expired:?}");
}

#[test]
fn oldest_request_is_evicted_at_the_limit() {
    let mut m = with_job();
    let write = |n: usize| once(&n.to_string(), "", Command::EvaluateJob { key: key("none") });
    for n in 0..MAX_REQUESTS {
        apply_at(&mut m.state, 1_000, write(n));
    }
    assert!(m.state.request("0").is_some(), "nothing is evicted at the limit");
    apply_at(&mut m.state, 1_000, write(MAX_REQUESTS));
    assert!(m.state.request("0").is_none() && m.state.request("1").is_some(), "one more request evicts the oldest");
}
