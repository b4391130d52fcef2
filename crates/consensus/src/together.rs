//! Coalesces concurrent requests.
//!
//! All callers that arrive before a request starts may share its response. While one request is in flight, new callers wait together and
//! start the next one when the first completes or takes too long. Under load most callers send no request of their own; a lone caller sends
//! one immediately.

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use std::{
    future::Future,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;

/// Maximum time to wait for the previous request. Requests slower than this do not benefit from coalescing.
const ALONE: Duration = Duration::from_millis(5);

/// A pending or in-flight request. Its waiters drive it, and it is cancelled when none are left.
type Question<T> = Shared<BoxFuture<'static, T>>;

/// Tracks the latest request of one kind.
pub(crate) struct Together<T>(Mutex<Option<Newest<T>>>);

struct Newest<T> {
    question: WeakShared<BoxFuture<'static, T>>,
    is_asked: Arc<AtomicBool>,
}

impl<T> Default for Together<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone + Send + Sync + 'static> Together<T> {
    /// Returns the response to a request that starts after this call. `send` is used only if no other request is pending.
    pub(crate) fn ask<F>(&self, ask: impl FnOnce() -> F + Send + 'static) -> Question<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let mut newest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let present = newest.as_ref().and_then(|newest| Some((newest.question.upgrade()?, newest.is_asked.load(Ordering::SeqCst))));
        let before = match present {
            Some((question, false)) => return question,
            Some((question, true)) => Some(question),
            None => None,
        };
        let is_asked = Arc::new(AtomicBool::new(false));
        let begins = Arc::clone(&is_asked);
        let asking = async move {
            if let Some(before) = before {
                // Start now, whether or not the previous request has completed.
                let _ = timeout(ALONE, before).await;
            }
            begins.store(true, Ordering::SeqCst);
            ask().await
        };
        let question = asking.boxed().shared();
        *newest = question.downgrade().map(|question| Newest { question, is_asked });
        question
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{future::join_all, poll};
    use std::sync::atomic::AtomicU32;
    use tokio::time::{Instant, sleep};

    const SLOW: Duration = Duration::from_millis(1);

    /// A request that returns its sequence number after a delay.
    fn asks(asked: &Arc<AtomicU32>, takes: Duration) -> impl FnOnce() -> BoxFuture<'static, u32> + Send + 'static {
        let asked = Arc::clone(asked);
        move || {
            let question = asked.fetch_add(1, Ordering::SeqCst);
            sleep(takes).map(move |()| question).boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_comes_before_a_question_is_asked_shares_it_and_who_comes_later_does_not() {
        let (together, asked) = (Together::default(), Arc::default());
        let mut first = together.ask(asks(&asked, SLOW));
        let with_the_first = together.ask(asks(&asked, SLOW));
        assert!(poll!(&mut first).is_pending(), "now it is asked");
        let later: Vec<_> = (0..64).map(|_| together.ask(asks(&asked, SLOW))).collect();
        assert_eq!((first.await, with_the_first.await), (0, 0));
        assert_eq!(join_all(later).await, [1; 64]);
        assert_eq!(together.ask(asks(&asked, SLOW)).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_question_holds_up_the_next_one_for_a_moment_only() {
        let (together, asked) = (Together::default(), Arc::default());
        let mut slow = together.ask(asks(&asked, Duration::from_secs(10)));
        assert!(poll!(&mut slow).is_pending());
        let begun = Instant::now();
        assert_eq!(together.ask(asks(&asked, SLOW)).await, 1);
        assert!(begun.elapsed() < 3 * ALONE, "{:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_question_goes_on_when_who_asked_it_leaves() {
        let (together, asked) = (Together::default(), Arc::default());
        let mut asker = together.ask(asks(&asked, SLOW));
        assert!(poll!(&mut asker).is_pending());
        let mut waiting = together.ask(asks(&asked, SLOW));
        let with_it = together.ask(asks(&asked, SLOW));
        assert!(poll!(&mut waiting).is_pending());
        drop((asker, waiting));
        assert_eq!(with_it.await, 1, "the first question was given up by nobody but its asker, for whom this one waited");
        drop(together.ask(asks(&asked, SLOW)));
        assert_eq!(together.ask(asks(&asked, SLOW)).await, 2, "one that nobody waited for was never asked");
    }
}
