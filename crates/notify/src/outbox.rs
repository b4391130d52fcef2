//! Decides which queued message goes to which of a receiver's recipients next. It reads no clock and does no I/O.
//!
//! Each recipient gets its messages in order and has its own backoff, so one that fails delays no other.

use crate::{Fault, SendError};
use floe_errors::Backoff;
use floe_model::problem::Notification;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// The backoff doubles from one second up to this.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Bounds `Retry-After`, and the backoff of an address that is refused while others work: mail servers block senders that keep trying.
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// After this many failures, about five minutes, an internal error of the receiver counts as a refusal of the message.
const PERSISTENT_FAILURES: u32 = 10;

/// The retry state of one receiver.
#[derive(Debug)]
pub struct Outbox {
    recipients: Vec<String>,
    failing: BTreeMap<String, Failing>,
}

#[derive(Debug)]
struct Failing {
    count: u32,
    retry_at: Instant,
    error: SendError,
    /// The last error that may be specific to this recipient. It outlasts an outage of the whole receiver.
    refusal: Option<String>,
}

/// What to do next.
#[derive(Debug, PartialEq)]
pub enum Step {
    /// Deliver a message.
    Send(Attempt),
    /// Remove the message with this ID, because the recipients that lack it are no longer configured.
    Discard(String),
    /// Wait until the queue changes, but at most until this time.
    Wait(Option<Instant>),
}

/// One delivery.
#[derive(Debug, PartialEq)]
pub struct Attempt {
    /// The message.
    pub queued: Arc<Notification>,
    pub(crate) to: Vec<String>,
    pub(crate) keeps_failing: bool,
}

impl Outbox {
    /// Starts without failures. See [`crate::Transport::recipients`].
    pub fn new(recipients: Vec<String>) -> Self {
        Self { recipients, failing: BTreeMap::new() }
    }

    fn lacking(&self, queued: &Notification) -> Vec<String> {
        self.recipients.iter().filter(|to| queued.pending.is_empty() || queued.pending.contains(to)).cloned().collect()
    }

    /// The next step for `queue`, which starts with the oldest message.
    pub fn step(&mut self, queue: &[Arc<Notification>], now: Instant) -> Step {
        self.failing.retain(|to, _| queue.iter().any(|queued| queued.pending.is_empty() || queued.pending.contains(to)));
        for queued in queue {
            let mut to = self.lacking(queued);
            if to.is_empty() {
                return Step::Discard(queued.id.clone());
            }
            to.retain(|to| self.failing.get(to).is_none_or(|failing| failing.retry_at <= now));
            // Some mail servers hang up, or refuse the whole message, because of one address. So a refused one is tried alone.
            if let Some(refused) = to.iter().find(|to| self.failing.get(*to).is_some_and(|failing| failing.refusal.is_some())) {
                to = vec![refused.clone()];
            }
            if let Some(first) = to.first() {
                let keeps_failing = self.failing.get(first).is_some_and(|failing| failing.count >= PERSISTENT_FAILURES);
                return Step::Send(Attempt { queued: queued.clone(), to, keeps_failing });
            }
        }
        Step::Wait(self.failing.values().map(|failing| failing.retry_at).min())
    }

    /// Records the recipients that an attempt failed for. If any other got the message, returns those that still lack it.
    pub fn record(&mut self, attempt: &Attempt, failures: &BTreeMap<String, SendError>, now: Instant) -> Option<Vec<String>> {
        for to in &attempt.to {
            let (count, earlier) = self.failing.remove(to).map_or((0, None), |failing| (failing.count, failing.refusal));
            let Some(error) = failures.get(to) else { continue };
            let is_refusal = self.is_specific(error);
            let limit = if is_refusal && !attempt.queued.pending.is_empty() { MAX_PAUSE } else { MAX_BACKOFF };
            let backoff = Backoff::new(Duration::from_secs(1), limit).after(count);
            let retry_at = now + backoff.max(error.retry_after.unwrap_or_default().min(MAX_PAUSE));
            let refusal = is_refusal.then(|| error.message.clone()).or(earlier);
            self.failing.insert(to.clone(), Failing { count: count.saturating_add(1), retry_at, error: error.clone(), refusal });
        }
        let got_it = |to: &String| attempt.to.contains(to) && !failures.contains_key(to);
        attempt.to.iter().any(got_it).then(|| self.lacking(&attempt.queued).into_iter().filter(|to| !got_it(to)).collect())
    }

    fn is_specific(&self, error: &SendError) -> bool {
        self.recipients.len() > 1 && matches!(error.fault, Fault::Recipient | Fault::Message)
    }

    /// The current errors: that of the receiver under `name`, and that of a single address under `name/ADDRESS`. A receiver is not
    /// notified of a problem with its own name, so the other addresses hear only of the latter.
    pub fn errors(&self, name: &str) -> BTreeMap<String, String> {
        let general = self.failing.values().find(|failing| !self.is_specific(&failing.error));
        let refusals = self.failing.iter().filter_map(|(to, failing)| Some((format!("{name}/{to}"), failing.refusal.clone()?)));
        refusals.chain(general.map(|failing| (name.to_owned(), failing.error.message.clone()))).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    struct Leader {
        outbox: Outbox,
        queue: Vec<Arc<Notification>>,
        now: Instant,
    }

    fn outbox(recipients: &[&str]) -> Outbox {
        Outbox::new(recipients.iter().map(|to| (*to).to_owned()).collect())
    }

    impl Leader {
        fn new(recipients: &[&str]) -> Self {
            let queue = ["1", "2"].map(|id| Arc::new(Notification { id: id.to_owned(), ..Notification::default() })).to_vec();
            Self { outbox: outbox(recipients), queue, now: Instant::now() }
        }

        /// Sends until it has to wait, and lets that time pass. Returns the deliveries, and the seconds.
        fn run(&mut self, fault: impl Fn(&str, &Attempt) -> Option<Fault>) -> (String, u64) {
            let mut delivered = Vec::new();
            loop {
                let attempt = match self.outbox.step(&self.queue, self.now) {
                    Step::Send(attempt) => attempt,
                    Step::Discard(id) => {
                        self.queue.retain(|queued| queued.id != id);
                        continue;
                    }
                    Step::Wait(until) => {
                        let pause = until.map_or(Duration::ZERO, |until| until - self.now);
                        self.now += pause;
                        return (delivered.join(" "), pause.as_secs());
                    }
                };
                let failed = |to: &String| Some((to.clone(), SendError::new(fault(to, &attempt)?, "no".to_owned())));
                let failures: BTreeMap<_, _> = attempt.to.iter().filter_map(failed).collect();
                delivered.extend(attempt.to.iter().filter(|to| !failures.contains_key(*to)).map(|to| format!("{to}{}", attempt.queued.id)));
                let position = self.queue.iter().position(|queued| queued.id == attempt.queued.id).unwrap();
                match self.outbox.record(&attempt, &failures, self.now) {
                    Some(pending) if pending.is_empty() => drop(self.queue.remove(position)),
                    Some(pending) => Arc::make_mut(&mut self.queue[position]).pending = pending,
                    None => {}
                }
            }
        }

        fn errors(&self) -> Vec<String> {
            self.outbox.errors("ops").into_keys().collect()
        }
    }

    fn refuse_b(to: &str, _: &Attempt) -> Option<Fault> {
        (to == "b").then_some(Fault::Recipient)
    }

    #[test]
    fn a_refused_address_delays_no_other_and_catches_up_in_order_under_a_new_leader() {
        let mut leader = Leader::new(&["a", "b"]);
        assert_eq!(leader.run(refuse_b).0, "a1 a2");
        assert_eq!([(); 10].map(|()| leader.run(refuse_b).1), [2, 4, 8, 16, 32, 64, 128, 256, 512, 600]);
        assert_eq!(leader.errors(), ["ops/b"]);
        leader.run(|_, _| Some(Fault::Unavailable));
        assert_eq!(leader.errors(), ["ops", "ops/b"]);
        leader.outbox = outbox(&["a", "b"]);
        assert_eq!(leader.run(|_, _| None).0, "b1 b2");
        assert!(leader.queue.is_empty() && leader.errors().is_empty());
    }

    #[test]
    fn the_backlog_of_a_removed_address_goes_to_no_other() {
        let mut leader = Leader::new(&["a", "b"]);
        leader.run(refuse_b);
        leader.outbox = outbox(&["a", "c"]);
        assert_eq!((leader.run(refuse_b).0.as_str(), leader.queue.len()), ("", 0));
    }

    #[test]
    fn a_message_that_is_refused_because_of_one_address_reaches_the_others() {
        let mut leader = Leader::new(&["a", "b", "c"]);
        let refuse_all = |_: &str, attempt: &Attempt| attempt.to.iter().any(|to| to == "b").then_some(Fault::Message);
        assert_eq!([(); 2].map(|()| leader.run(refuse_all).0), ["", "a1 c1 a2 c2"]);
        assert_eq!(leader.errors(), ["ops/b"]);
    }

    #[test]
    fn a_webhook_keeps_its_order_and_a_lasting_internal_error_is_noticed() {
        let mut leader = Leader::new(&[""]);
        let crash = |_: &str, attempt: &Attempt| (attempt.queued.id == "1" && !attempt.keeps_failing).then_some(Fault::Internal);
        assert_eq!([(); 10].map(|()| leader.run(crash).1), [1, 2, 4, 8, 16, 32, 60, 60, 60, 60]);
        assert_eq!(leader.errors(), ["ops"]);
        assert_eq!(leader.run(crash).0, "1 2");
    }
}
