//! Coalesces concurrent requests.
//!
//! All callers that arrive before a request starts may share its response. While one request is in flight, new callers wait together and
//! start the next one when the first completes or takes too long. Under load most callers send no request of their own; a lone caller sends
//! one immediately.

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;

/// Maximum time to wait for the previous request. Requests slower than this do not benefit from coalescing.
const MAX_DELAY: Duration = Duration::from_millis(5);

/// A pending or in-flight request. Its waiters drive it, and it is cancelled when none are left.
type Request<T> = Shared<BoxFuture<'static, T>>;

/// Tracks the latest request of one kind.
pub(crate) struct Coalescer<T>(Mutex<Option<Latest<T>>>);

struct Latest<T> {
    request: WeakShared<BoxFuture<'static, T>>,
    is_started: Arc<AtomicBool>,
}

impl<T> Default for Coalescer<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone + Send + Sync + 'static> Coalescer<T> {
    /// Returns the response to a request that starts after this call. `send` is used only if no other request is pending.
    pub(crate) fn send<F>(&self, send: impl FnOnce() -> F + Send + 'static) -> Request<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let mut latest = self.0.lock();
        let current = latest.as_ref().and_then(|latest| Some((latest.request.upgrade()?, latest.is_started.load(Ordering::SeqCst))));
        let previous = match current {
            Some((request, false)) => return request,
            Some((request, true)) => Some(request),
            None => None,
        };
        let is_started = Arc::new(AtomicBool::new(false));
        let started = Arc::clone(&is_started);
        let future = async move {
            if let Some(previous) = previous {
                // Wait briefly for the previous request, then start even if it is still in flight.
                let _ = timeout(MAX_DELAY, previous).await;
            }
            started.store(true, Ordering::SeqCst);
            send().await
        };
        let request = future.boxed().shared();
        *latest = request.downgrade().map(|request| Latest { request, is_started });
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{future::join_all, poll};
    use std::sync::atomic::AtomicU32;
    use tokio::time::{Instant, sleep};

    const LATENCY: Duration = Duration::from_millis(1);

    /// Builds a request that returns its sequence number after a delay.
    fn numbered_request(counter: &Arc<AtomicU32>, delay: Duration) -> impl FnOnce() -> BoxFuture<'static, u32> + Send + 'static {
        let counter = Arc::clone(counter);
        move || {
            let request = counter.fetch_add(1, Ordering::SeqCst);
            sleep(delay).map(move |()| request).boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_request_only_until_it_starts() {
        let (coalescer, counter) = (Coalescer::default(), Arc::default());
        let mut first = coalescer.send(numbered_request(&counter, LATENCY));
        let joins_first = coalescer.send(numbered_request(&counter, LATENCY));
        assert!(poll!(&mut first).is_pending(), "the request has started");
        let later: Vec<_> = (0..64).map(|_| coalescer.send(numbered_request(&counter, LATENCY))).collect();
        assert_eq!((first.await, joins_first.await), (0, 0));
        assert_eq!(join_all(later).await, [1; 64]);
        assert_eq!(coalescer.send(numbered_request(&counter, LATENCY)).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_request_delays_the_next_only_briefly() {
        let (coalescer, counter) = (Coalescer::default(), Arc::default());
        let mut slow = coalescer.send(numbered_request(&counter, Duration::from_secs(10)));
        assert!(poll!(&mut slow).is_pending());
        let start = Instant::now();
        assert_eq!(coalescer.send(numbered_request(&counter, LATENCY)).await, 1);
        assert!(start.elapsed() < 3 * MAX_DELAY, "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn request_survives_its_initiator() {
        let (coalescer, counter) = (Coalescer::default(), Arc::default());
        let mut initiator = coalescer.send(numbered_request(&counter, LATENCY));
        assert!(poll!(&mut initiator).is_pending());
        let mut waiting = coalescer.send(numbered_request(&counter, LATENCY));
        let joins_waiting = coalescer.send(numbered_request(&counter, LATENCY));
        assert!(poll!(&mut waiting).is_pending());
        drop((initiator, waiting));
        assert_eq!(joins_waiting.await, 1, "the second request completes after both initiators were dropped");
        drop(coalescer.send(numbered_request(&counter, LATENCY)));
        assert_eq!(coalescer.send(numbered_request(&counter, LATENCY)).await, 2, "a request without waiters never starts");
    }
}
