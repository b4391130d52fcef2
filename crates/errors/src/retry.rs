//! Exponential backoff and retries. The caller does the waiting, so they work with any clock.

use std::time::Duration;

/// A delay that doubles after each use, up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// A backoff that starts at `first`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    /// The next delay.
    pub fn peek(&self) -> Duration {
        self.next
    }

    /// Returns the next delay, and doubles the one after it.
    pub fn advance(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }

    /// Overrides the next delay, as for `Retry-After`. It may exceed the maximum.
    pub fn set(&mut self, delay: Duration) {
        self.next = delay;
    }

    /// Starts over, as after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    /// The first delay doubled this many times, up to the maximum. For callers that store a failure count.
    pub fn after(&self, doublings: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }
}

/// Repeats `attempt` until it succeeds. `pause` gets each error and the number of attempts so far. It returns what to wait for before the
/// next attempt, or `None` to give up with that error.
pub async fn retry<T, E, A, P>(mut attempt: impl FnMut() -> A, mut pause: impl FnMut(&E, u32) -> Option<P>) -> Result<T, E>
where
    A: Future<Output = Result<T, E>>,
    P: Future<Output = ()>,
{
    let mut attempts = 0_u32;
    loop {
        attempts = attempts.saturating_add(1);
        let wait = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => pause(&error, attempts).ok_or(error)?,
        };
        wait.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        future::ready,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.advance().as_secs()), [1, 2, 4, 5, 5]);
        assert_eq!([0, 2, 3, u32::MAX].map(|doublings| backoff.after(doublings).as_secs()), [1, 4, 5, 5]);
        backoff.set(Duration::MAX);
        assert_eq!([(); 2].map(|()| backoff.advance().as_secs()), [u64::MAX, 5]);
        backoff.reset();
        assert_eq!(backoff.peek().as_secs(), 1);
    }

    #[test]
    fn retry_ends_with_success_or_the_last_error() {
        for (limit, expected) in [(1, Err("a")), (2, Err("b")), (3, Ok(()))] {
            let mut errors = ["a", "b"].into_iter();
            let run = retry(|| ready(errors.next().map_or(Ok(()), Err)), |_, attempts| (attempts < limit).then(|| ready(())));
            assert_eq!(pin!(run).poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(expected));
        }
    }
}
