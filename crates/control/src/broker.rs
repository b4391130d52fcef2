//! The evaluation broker, which queues evaluations for scheduler workers.
//!
//! | state | left by |
//! |---|---|
//! | ready (by priority, then age) | `dequeue` |
//! | pending behind another evaluation of the same job | that evaluation's `ack` |
//! | waiting for its `wait_until`, or backing off after a failure | `tick` |
//! | delivered, with a token | `ack` (done), or `nack` or the nack timeout (ready again after a delay) |
//! | over the delivery limit | `tick`, which returns it as failed for the server to record |
//!
//! At most one evaluation per job is delivered at a time, so two workers never plan for the same job. Of those pending behind it, only the
//! newest runs. The older ones would find nothing to do, and are returned as canceled.
//!
//! There are two clocks. `now` is wall-clock time, used for `wait_until`. `monotonic` times workers and backoff; otherwise, setting the
//! wall clock back by an hour would delay the retry of a failed evaluation by an hour.

use floe_model::{EvalId, EvalStatus, Evaluation, JobKey, JobType, Nanos, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How long a worker may hold an evaluation before it is redelivered.
pub const NACK_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Maximum number of deliveries before an evaluation counts as failed.
pub const DELIVERY_LIMIT: u32 = 3;
/// Delay before the first redelivery.
pub const FIRST_NACK_DELAY: Nanos = Nanos::from_secs(1);
/// Delay before each later redelivery.
pub const NACK_DELAY: Nanos = Nanos::from_secs(20);
/// Maximum number of evaluations in the broker. Beyond it, those that would be delivered last are dropped and counted. They stay in the
/// state, and the leader enqueues them again when [`Broker::take_dropped`] tells it to.
pub const MAX_EVALS: usize = 100_000;

/// An evaluation delivered to a worker.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// The evaluation.
    pub eval: Arc<Evaluation>,
    /// Proof that the worker still holds it.
    pub token: u64,
}

/// An evaluation that the broker will not deliver. The server must record this in the state.
#[derive(Clone, Debug, PartialEq)]
pub enum Abandoned {
    /// It reached the delivery limit.
    Failed(Arc<Evaluation>),
    /// A newer evaluation of the same job replaces it.
    Superseded {
        /// The older evaluation.
        eval: Arc<Evaluation>,
        /// The newer evaluation.
        by: EvalId,
    },
}

/// Sort key of ready evaluations: highest priority first, then oldest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    negated_priority: i64,
    /// Sorts dispatched child jobs last within a priority, so that a burst of dispatches does not delay other jobs.
    is_dispatched: bool,
    create_index: u64,
    id: EvalId,
}

impl Rank {
    fn of(eval: &Evaluation) -> Self {
        Rank {
            negated_priority: -eval.priority,
            is_dispatched: eval.job_id.as_str().contains(floe_model::child_job::DISPATCH_INFIX),
            create_index: eval.create_index,
            id: eval.id.clone(),
        }
    }
}

#[derive(Debug)]
struct Tracked {
    eval: Arc<Evaluation>,
    deliveries: u32,
}

#[derive(Debug)]
struct Unacked {
    token: u64,
    deadline: Timestamp,
    job: JobKey,
}

/// The evaluation broker; see the module documentation.
#[derive(Debug, Default)]
pub struct Broker {
    tracked: BTreeMap<EvalId, Tracked>,
    /// The evaluations that were never delivered. Only these may be dropped, because that resets the count of deliveries.
    undelivered: BTreeSet<Rank>,
    ready: BTreeSet<Rank>,
    pending: BTreeMap<JobKey, BTreeSet<Rank>>,
    waiting: BTreeSet<(Timestamp, EvalId)>,
    /// Evaluations backing off after a failure, by monotonic time.
    backoff: BTreeSet<(Timestamp, EvalId)>,
    unacked: BTreeMap<EvalId, Unacked>,
    /// The evaluation of each job that is ready or delivered.
    active: BTreeMap<JobKey, EvalId>,
    abandoned: Vec<Abandoned>,
    next_token: u64,
    /// The number of evaluations dropped because of [`MAX_EVALS`].
    pub dropped: u64,
}

/// Counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerCounts {
    /// Ready for a worker.
    pub ready: usize,
    /// Held by workers.
    pub delivered: usize,
    /// Pending behind another evaluation of the same job.
    pub pending: usize,
    /// Waiting for their `wait_until`, or backing off after a failure.
    pub waiting: usize,
}

impl Broker {
    /// The broker of a server's `round`th time as the leader. Workers outlive it, so the tokens of two rounds differ.
    pub fn of_round(round: u64) -> Self {
        Broker { next_token: round << 40, ..Broker::default() }
    }

    /// Returns an empty broker that accepts none of the tokens that this one issued.
    #[must_use]
    pub fn cleared(&self) -> Self {
        Broker { next_token: self.next_token, ..Broker::default() }
    }

    /// Enqueues an evaluation. Duplicates are ignored.
    pub fn enqueue(&mut self, eval: Arc<Evaluation>, now: Timestamp) {
        if self.tracked.contains_key(&eval.id) || eval.is_terminal() {
            return;
        }
        let rank = Rank::of(&eval);
        if self.tracked.len() >= MAX_EVALS {
            self.dropped += 1;
            let Some(last) = self.undelivered.last().filter(|last| rank < **last).cloned() else { return };
            self.remove(&last.id);
        }
        self.undelivered.insert(rank);
        self.tracked.insert(eval.id.clone(), Tracked { eval: eval.clone(), deliveries: 0 });
        if eval.wait_until > now {
            self.waiting.insert((eval.wait_until, eval.id.clone()));
        } else {
            self.admit(&eval);
        }
    }

    /// Whether the evaluation is in the broker, in any state.
    pub fn contains(&self, id: &EvalId) -> bool {
        self.tracked.contains_key(id)
    }

    /// Whether evaluations were dropped, and the broker has capacity for them again. If so, it resets their count.
    pub fn take_dropped(&mut self) -> bool {
        self.tracked.len() <= MAX_EVALS / 2 && std::mem::take(&mut self.dropped) > 0
    }

    /// Drops a waiting evaluation whose `wait_until` has changed, so that it can be enqueued again.
    pub fn remove_if_rescheduled(&mut self, eval: &Evaluation) {
        let before = self.tracked.get(&eval.id).map(|tracked| tracked.eval.wait_until).filter(|before| *before != eval.wait_until);
        if before.is_some_and(|before| self.waiting.contains(&(before, eval.id.clone()))) {
            self.remove(&eval.id);
        }
    }

    /// Marks an evaluation ready, or queues it behind its job's active evaluation.
    fn admit(&mut self, eval: &Arc<Evaluation>) {
        let key = eval.job_key();
        match self.active.get(&key) {
            None => {
                self.active.insert(key, eval.id.clone());
                self.ready.insert(Rank::of(eval));
            }
            Some(active) if *active == eval.id => {
                self.ready.insert(Rank::of(eval));
            }
            Some(_) => {
                self.pending.entry(key).or_default().insert(Rank::of(eval));
            }
        }
    }

    /// Delivers the next ready evaluation of one of the given job types.
    pub fn dequeue(&mut self, types: &[JobType], monotonic: Timestamp) -> Option<Delivery> {
        let rank = self.ready.iter().find(|r| self.tracked.get(&r.id).is_some_and(|h| types.contains(&h.eval.job_type)))?.clone();
        self.ready.remove(&rank);
        self.undelivered.remove(&rank);
        let tracked = self.tracked.get_mut(&rank.id)?;
        tracked.deliveries += 1;
        self.next_token += 1;
        let token = self.next_token;
        let unacked = Unacked { token, deadline: monotonic.plus(NACK_TIMEOUT), job: tracked.eval.job_key() };
        let eval = tracked.eval.clone();
        self.unacked.insert(rank.id, unacked);
        Some(Delivery { eval, token })
    }

    /// Whether the worker with `token` still holds the evaluation. Checked before a plan is proposed.
    pub fn is_outstanding(&self, id: &EvalId, token: u64) -> bool {
        self.unacked.get(id).is_some_and(|o| o.token == token)
    }

    /// Acknowledges a finished evaluation. Returns false if the worker no longer holds it.
    pub fn ack(&mut self, id: &EvalId, token: u64) -> bool {
        if !self.is_outstanding(id, token) {
            return false;
        }
        let Some(unacked) = self.unacked.remove(id) else { return false };
        self.tracked.remove(id);
        self.release(&unacked.job);
        true
    }

    /// Reports a failed evaluation. Returns false if the worker no longer holds it.
    pub fn nack(&mut self, id: &EvalId, token: u64, monotonic: Timestamp) -> bool {
        if !self.is_outstanding(id, token) {
            return false;
        }
        self.retry_or_fail(id, monotonic);
        true
    }

    fn retry_or_fail(&mut self, id: &EvalId, monotonic: Timestamp) {
        let Some(unacked) = self.unacked.remove(id) else { return };
        let Some(tracked) = self.tracked.get(id) else { return };
        if tracked.deliveries >= DELIVERY_LIMIT {
            if let Some(tracked) = self.tracked.remove(id) {
                self.abandoned.push(Abandoned::Failed(tracked.eval));
            }
            self.release(&unacked.job);
        } else {
            let delay = if tracked.deliveries <= 1 { FIRST_NACK_DELAY } else { NACK_DELAY };
            self.backoff.insert((monotonic.plus(delay), id.clone()));
        }
    }

    /// Releases the job: its newest pending evaluation becomes ready, and older ones are superseded.
    fn release(&mut self, job: &JobKey) {
        self.active.remove(job);
        let Some(mut ranks) = self.pending.remove(job) else { return };
        let newest = ranks.iter().max_by_key(|r| r.create_index).cloned();
        let Some(newest) = newest else { return };
        ranks.remove(&newest);
        for rank in ranks {
            self.undelivered.remove(&rank);
            if let Some(tracked) = self.tracked.remove(&rank.id) {
                self.abandoned.push(Abandoned::Superseded { eval: tracked.eval, by: newest.id.clone() });
            }
        }
        if let Some(eval) = self.tracked.get(&newest.id).map(|h| h.eval.clone()) {
            self.admit(&eval);
        }
    }

    /// Removes an evaluation that ended outside the broker, for example because a user canceled it.
    pub fn remove(&mut self, id: &EvalId) {
        let Some(tracked) = self.tracked.remove(id) else { return };
        let key = tracked.eval.job_key();
        self.ready.remove(&Rank::of(&tracked.eval));
        self.undelivered.remove(&Rank::of(&tracked.eval));
        self.waiting.remove(&(tracked.eval.wait_until, id.clone()));
        self.backoff.retain(|(_, r)| r != id);
        if let Some(ranks) = self.pending.get_mut(&key) {
            ranks.remove(&Rank::of(&tracked.eval));
        }
        self.unacked.remove(id);
        if self.active.get(&key) == Some(id) {
            self.release(&key);
        }
    }

    /// Advances time: nacks timed-out deliveries, admits evaluations whose delay has passed, and returns the abandoned ones.
    pub fn tick(&mut self, now: Timestamp, monotonic: Timestamp) -> Vec<Abandoned> {
        let timed_out: Vec<EvalId> = self.unacked.iter().filter(|(_, o)| o.deadline <= monotonic).map(|(id, _)| id.clone()).collect();
        for id in timed_out {
            self.retry_or_fail(&id, monotonic);
        }
        let due: Vec<EvalId> = pop_due(&mut self.waiting, now).chain(pop_due(&mut self.backoff, monotonic)).collect();
        for id in due {
            if let Some(eval) = self.tracked.get(&id).map(|h| h.eval.clone()) {
                self.admit(&eval);
            }
        }
        std::mem::take(&mut self.abandoned)
    }

    /// Counts for metrics.
    pub fn counts(&self) -> BrokerCounts {
        BrokerCounts {
            ready: self.ready.len(),
            delivered: self.unacked.len(),
            pending: self.pending.values().map(BTreeSet::len).sum(),
            waiting: self.waiting.len() + self.backoff.len(),
        }
    }
}

/// Pops the timers that are due at or before `now`.
fn pop_due(timers: &mut BTreeSet<(Timestamp, EvalId)>, now: Timestamp) -> impl Iterator<Item = EvalId> {
    std::iter::from_fn(move || if timers.first()?.0 <= now { timers.pop_first() } else { None }).map(|(_, id)| id)
}

/// Whether the evaluation belongs in the broker rather than in [`crate::Blocked`].
pub fn should_enqueue(eval: &Evaluation) -> bool {
    eval.status == EvalStatus::Pending
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    const ALL: &[JobType] = JobType::ALL;

    fn eval(id: &str, job: &str, priority: i64, index: u64) -> Arc<Evaluation> {
        Arc::new(Evaluation { id: id.into(), job_id: job.into(), priority, create_index: index, ..Evaluation::default() })
    }
    fn at(s: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_secs(s))
    }
    fn next(b: &mut Broker, s: i64) -> Option<(String, u64)> {
        b.dequeue(ALL, at(s)).map(|d| (d.eval.id.to_string(), d.token))
    }

    #[test]
    fn dequeues_by_priority_then_age() {
        let mut b = Broker::default();
        for e in [eval("a", "1", 50, 3), eval("b", "2", 50, 2), eval("c", "3", 80, 9)] {
            b.enqueue(e, at(0));
        }
        let order: Vec<String> = std::iter::from_fn(|| next(&mut b, 0)).map(|(id, _)| id).collect();
        assert_eq!(order, ["c", "b", "a"]);
    }

    #[test]
    fn one_eval_per_job_and_newest_supersedes_older() {
        let mut b = Broker::default();
        for (id, index) in [("a", 1), ("b", 2), ("c", 3)] {
            b.enqueue(eval(id, "job", 50, index), at(0));
        }
        let (first, token) = next(&mut b, 0).unwrap();
        assert_eq!(first, "a");
        assert_eq!(next(&mut b, 0), None);
        assert!(b.ack(&"a".into(), token));
        assert_eq!(b.tick(at(0), at(0)), vec![Abandoned::Superseded { eval: eval("b", "job", 50, 2), by: "c".into() }]);
        assert_eq!(next(&mut b, 0).unwrap().0, "c");
    }

    #[test]
    fn nack_timeout_redelivers() {
        let mut b = Broker::default();
        b.enqueue(eval("a", "job", 50, 1), at(0));
        let (_, old) = next(&mut b, 0).unwrap();
        assert!(b.tick(at(59), at(59)).is_empty() && b.is_outstanding(&"a".into(), old));
        b.tick(at(60), at(60));
        assert!(!b.is_outstanding(&"a".into(), old));
        assert_eq!(next(&mut b, 60), None, "redelivered after a second");
        b.tick(at(61), at(61));
        let (_, new) = next(&mut b, 61).unwrap();
        assert!(!b.ack(&"a".into(), old) && b.ack(&"a".into(), new));
    }

    #[test]
    fn clearing_invalidates_old_tokens() {
        let mut b = Broker::default();
        b.enqueue(eval("a", "job", 50, 1), at(0));
        let (_, old) = next(&mut b, 0).unwrap();
        let mut b = b.cleared();
        assert_eq!((b.counts(), next(&mut b, 0)), (BrokerCounts::default(), None));
        b.enqueue(eval("a", "job", 50, 1), at(0));
        let (_, new) = next(&mut b, 0).unwrap();
        assert!(!b.is_outstanding(&"a".into(), old) && b.is_outstanding(&"a".into(), new));
    }

    #[test]
    fn delivery_limit_fails_eval_and_releases_job() {
        let mut b = Broker::default();
        b.enqueue(eval("a", "job", 50, 1), at(0));
        b.enqueue(eval("b", "job", 50, 2), at(0));
        let mut now = 0;
        for _ in 0..DELIVERY_LIMIT {
            b.tick(at(now), at(now));
            let (id, token) = next(&mut b, now).unwrap();
            assert_eq!(id, "a");
            assert!(b.nack(&"a".into(), token, at(now)));
            now += 20;
        }
        assert_eq!(b.tick(at(now), at(now)), vec![Abandoned::Failed(eval("a", "job", 50, 1))]);
        assert_eq!(next(&mut b, now).unwrap().0, "b");
    }

    #[test]
    fn wall_clock_steps_do_not_affect_timeouts_or_backoff() {
        let mut b = Broker::default();
        b.enqueue(eval("a", "job", 50, 1), at(7200));
        let (_, token) = next(&mut b, 0).unwrap();
        b.tick(at(10_800), at(1));
        assert!(b.nack(&"a".into(), token, at(1)), "the wall clock is an hour ahead, but the worker has only had a second");
        b.tick(at(3600), at(2));
        assert_eq!(next(&mut b, 2).unwrap().0, "a", "the wall clock is an hour back, but the backoff has passed");
    }

    #[test]
    fn wait_until_delays_delivery() {
        let mut b = Broker::default();
        let later = Evaluation { wait_until: at(30), ..(*eval("a", "job", 50, 1)).clone() };
        b.enqueue(Arc::new(later), at(0));
        assert_eq!(next(&mut b, 0), None);
        b.tick(at(29), at(99));
        assert_eq!(next(&mut b, 0), None, "wait_until is wall-clock time");
        b.tick(at(30), at(30));
        assert_eq!(next(&mut b, 30).unwrap().0, "a");
    }

    #[test]
    fn workers_get_only_the_types_they_serve() {
        let mut b = Broker::default();
        let system = Evaluation { job_type: JobType::System, ..(*eval("a", "job", 99, 1)).clone() };
        b.enqueue(Arc::new(system), at(0));
        assert_eq!(b.dequeue(&[JobType::Service, JobType::Batch], at(0)), None);
        assert!(b.dequeue(&[JobType::System], at(0)).is_some());
    }

    #[test]
    fn full_broker_drops_the_evals_that_would_run_last() {
        let mut b = Broker::default();
        for i in 0..=MAX_EVALS {
            b.enqueue(eval(&format!("{i}"), &format!("{i}"), 50, i as u64), at(0));
        }
        assert_eq!((b.counts().ready, b.dropped), (MAX_EVALS, 1));
        b.enqueue(eval("urgent", "urgent", 90, u64::MAX), at(0));
        assert_eq!((b.counts().ready, b.dropped), (MAX_EVALS, 2));
        assert_eq!([0, 0].map(|now| next(&mut b, now).unwrap().0), ["urgent", "0"]);
        assert_eq!([2, 1, 0].map(|back| b.contains(&(MAX_EVALS - back).to_string().into())), [true, false, false]);
        assert!(!b.take_dropped());
        (0..MAX_EVALS / 2).for_each(|i| b.remove(&i.to_string().into()));
        assert!(b.take_dropped() && !b.take_dropped());
    }

    proptest! {
        /// A job never has two outstanding evaluations, and every evaluation ends up acknowledged, failed or superseded.
        #[test]
        fn nothing_is_lost_and_nothing_runs_twice(steps in proptest::collection::vec((0u8..6, 0u8..4), 1..200)) {
            let mut b = Broker::default();
            let (mut now, mut index) = (0, 0);
            let mut unacked: Vec<(Arc<Evaluation>, u64)> = Vec::new();
            let (mut enqueued, mut finished) = (BTreeSet::new(), BTreeSet::new());
            for (step, job) in steps {
                match step {
                    0 | 1 => {
                        index += 1;
                        let e = eval(&format!("e{index}"), &format!("j{job}"), 50, index);
                        enqueued.insert(e.id.clone());
                        b.enqueue(e, at(now));
                    }
                    2 => if let Some(d) = b.dequeue(ALL, at(now)) { unacked.push((d.eval, d.token)); },
                    3 => if let Some((e, t)) = unacked.pop() && b.ack(&e.id, t) { prop_assert!(finished.insert(e.id.clone())); },
                    4 => if let Some((e, t)) = unacked.pop() { b.nack(&e.id, t, at(now)); },
                    _ => now += 7,
                }
                for g in b.tick(at(now), at(now)) {
                    let (Abandoned::Failed(e) | Abandoned::Superseded { eval: e, .. }) = g;
                    prop_assert!(finished.insert(e.id.clone()));
                }
                let jobs: Vec<_> = unacked.iter().filter(|(e, t)| b.is_outstanding(&e.id, *t)).map(|(e, _)| e.job_key()).collect();
                prop_assert_eq!(jobs.len(), jobs.iter().collect::<BTreeSet<_>>().len());
            }
            // Drain the broker with workers that ack everything.
            for _ in 0..2_000 {
                now += 7;
                for g in b.tick(at(now), at(now)) {
                    let (Abandoned::Failed(e) | Abandoned::Superseded { eval: e, .. }) = g;
                    finished.insert(e.id.clone());
                }
                while let Some(d) = b.dequeue(ALL, at(now)) {
                    b.ack(&d.eval.id, d.token);
                    finished.insert(d.eval.id.clone());
                }
            }
            prop_assert_eq!(enqueued, finished);
            prop_assert!(b.undelivered.is_empty());
            prop_assert_eq!(b.counts(), BrokerCounts::default());
        }
    }
}
