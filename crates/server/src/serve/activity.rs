//! Detects stalled connections. Time in which the caller waits for the agent, as in a blocking query or a followed log, is not a stall.

use super::slots::Slot;
use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// Seconds in which a new connection can authenticate before the limit per address applies, so that a burst of valid callers gets through.
const AUTH_GRACE_SECS: u32 = 3;
/// Seconds without progress after which a connection takes no more requests.
const IDLE_SECS: u32 = 10;
/// Seconds without progress after which an unfinished request or response is abandoned.
const STALLED_SECS: u32 = 60;

/// The state of one connection. Every request carries it as an extension.
pub(crate) struct Activity {
    pub(super) slot: Slot,
    /// Cancelled when the connection should finish its requests and close.
    pub(super) draining: CancellationToken,
    /// Whether the last request was refused, and the caller may still be sending its body.
    pub(super) has_unread_body: AtomicBool,
    has_requested: AtomicBool,
    quiet_secs: AtomicU32,
    /// The number of requests that are waiting for the agent. The stall timer is paused while there are any.
    active_requests: AtomicU32,
}

impl Activity {
    pub(super) fn new(slot: Slot, draining: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            slot,
            draining,
            has_unread_body: false.into(),
            has_requested: false.into(),
            quiet_secs: 0.into(),
            active_requests: 0.into(),
        })
    }

    /// Records that the caller has presented a valid certificate or ACL token.
    pub(crate) fn authenticate(&self) {
        self.slot.authenticate();
    }

    /// Closes the connection without finishing its requests.
    pub(crate) fn close(&self) {
        self.slot.closed.cancel();
    }

    pub(super) fn note_request(&self) {
        self.has_requested.store(true, Relaxed);
        self.note_progress();
    }

    pub(super) fn note_progress(&self) {
        self.quiet_secs.store(0, Relaxed);
    }

    /// Pauses the stall timer until the guard is dropped.
    pub(super) fn pause_timer(self: &Arc<Self>) -> TimerPause {
        self.active_requests.fetch_add(1, Relaxed);
        TimerPause(self.clone())
    }

    /// Returns when the connection must close. Counts ticks instead of elapsed time, so that a pause of the agent itself does not count as
    /// a stall.
    pub(super) async fn watch(&self) {
        let mut age_secs = 0u32;
        while self.slot.closed.run_until_cancelled(tokio::time::sleep(Duration::from_secs(1))).await.is_some() {
            let has_requested = self.has_requested.load(Relaxed);
            if has_requested && self.slot.is_authenticated() {
                // Stop watching an authenticated connection. The HTTP/1 header timeout and HTTP/2 keepalives still apply.
                return self.slot.closed.cancelled().await;
            }
            age_secs = age_secs.saturating_add(1);
            if age_secs == AUTH_GRACE_SECS {
                self.slot.enforce_address_limit();
            }
            let quiet_secs = if self.active_requests.load(Relaxed) == 0 { self.quiet_secs.fetch_add(1, Relaxed) } else { 0 };
            if quiet_secs >= if has_requested { STALLED_SECS } else { IDLE_SECS } {
                return;
            }
            if quiet_secs >= IDLE_SECS {
                self.draining.cancel();
            }
        }
    }
}

/// The guard that [`Activity::pause_timer`] returns.
pub(super) struct TimerPause(Arc<Activity>);

impl Drop for TimerPause {
    fn drop(&mut self) {
        self.0.note_progress();
        self.0.active_requests.fetch_sub(1, Relaxed);
    }
}

/// A response body that pauses the stall timer while it has nothing to send. The timer runs while the caller does not read.
pub(super) struct WatchedBody {
    body: Body,
    activity: Arc<Activity>,
    pause: Option<TimerPause>,
}

impl WatchedBody {
    pub(super) fn wrap(body: Body, activity: Arc<Activity>) -> Body {
        Body::new(Self { body, activity, pause: None })
    }
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let pause = self.pause.take().unwrap_or_else(|| self.activity.pause_timer());
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        self.pause = polled.is_pending().then_some(pause);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
