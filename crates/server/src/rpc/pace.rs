//! Limits the updates that streams send to nodes. A stream that has to wait collects further changes, so a busy cluster sends fewer and
//! larger updates, and its nodes respond with fewer requests.

use bytes::Bytes;
use floe_api::rpc::{self, KEEPALIVE_MS};
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use std::{io, pin::pin, time::Duration};
use tokio::{
    sync::{Semaphore, SemaphorePermit, mpsc},
    time::Instant,
};

/// How many updates are sent without a wait after a quiet period: one for each node of a large cluster.
const BURST: u32 = 5_000;
/// Waiting updates are released together at this interval, so that the responses share log entries.
const STEP: Duration = Duration::from_millis(50);
/// Longer than the interval of an idle stream's own keepalives.
const MAX_SILENCE: Duration = Duration::from_millis(KEEPALIVE_MS + 1_000);

/// The limits of one kind of stream.
pub(super) struct Pacer {
    spacing: Duration,
    started: Instant,
    /// When all updates so far would have been sent without bursts, since `started`.
    drained_at: Mutex<Duration>,
    turn: Semaphore,
}

impl Pacer {
    pub(super) fn new(updates_per_second: u32) -> Self {
        let spacing = Duration::from_secs(1) / updates_per_second;
        Self { spacing, started: Instant::now(), drained_at: Mutex::default(), turn: Semaphore::new(1) }
    }

    /// Waits until one more update may be sent. Callers are served in order.
    pub(super) async fn wait(&self) {
        if let Some(at) = self.reserve(self.started.elapsed()) {
            tokio::time::sleep_until(self.started + at).await;
        }
    }

    fn reserve(&self, now: Duration) -> Option<Duration> {
        let mut drained_at = self.drained_at.lock();
        *drained_at = now.max(*drained_at) + self.spacing;
        let at = drained_at.checked_sub(self.spacing * BURST).filter(|at| *at > now)?;
        Some(STEP.saturating_mul(u32::try_from(at.as_millis().div_ceil(STEP.as_millis())).ok()?).max(at))
    }

    /// Waits for a turn at expensive work. When thousands of streams wake together, they queue here instead of in the runtime, where they
    /// would be ahead of heartbeats and reports.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.turn.acquire().await.ok();
        tokio::task::yield_now().await;
        permit
    }
}

/// Adds keepalives while a stream waits for its turn. Otherwise its node would reconnect, and queue at the back again and again.
/// Each item must consist of whole frames.
pub(super) fn with_keepalives(items: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> impl Stream<Item = io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(1);
    // In its own task, so that a node that stops reading cannot keep the turn.
    tokio::spawn(async move {
        let forward = async {
            let mut items = pin!(items);
            while let Ok(slot) = sender.reserve().await
                && let Some(item) = items.next().await
            {
                slot.send(item);
            }
        };
        tokio::select! {
            () = forward => {}
            () = sender.closed() => {}
        }
    });
    futures::stream::unfold(receiver, |mut receiver| async move {
        let received = tokio::time::timeout(MAX_SILENCE, receiver.recv()).await;
        let item = received.unwrap_or_else(|_| Some(rpc::frame(&[]).map_err(io::Error::other)))?;
        Some((item, receiver))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waiting_stream_sends_keepalives_and_keeps_its_place() {
        let pacer = std::sync::Arc::new(Pacer::new(1_000));
        let turn = pacer.turn().await;
        let shared = pacer.clone();
        let mut stream = pin!(with_keepalives(futures::stream::once(async move {
            drop(shared.turn().await);
            Ok(Bytes::from("update"))
        })));
        assert_eq!(stream.next().await.and_then(Result::ok), rpc::frame(&[]).ok());
        drop(turn);
        // The stream has had its turn before this one, although nobody read from it.
        let _turn = pacer.turn().await;
        assert_eq!(stream.next().await.and_then(Result::ok), Some("update".into()));
        assert!(stream.next().await.is_none());
    }

    #[test]
    fn a_burst_is_free_and_later_updates_are_spread() {
        let pacer = Pacer::new(1_000);
        for now in [1, 100].map(Duration::from_secs) {
            assert!((0..BURST).all(|_| pacer.reserve(now).is_none()));
            assert_eq!(pacer.reserve(now), Some(now + STEP));
            assert_eq!((1..2_000).filter_map(|_| pacer.reserve(now)).max(), Some(now + Duration::from_secs(2)));
        }
    }
}
