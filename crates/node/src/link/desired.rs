//! The stream of the node's desired allocations.

use super::{FIRST_RETRY, IDLE_TIMEOUT, Link, LinkError, Subscription, next_backoff};
use crate::clock;
use floe_api::rpc::{self, Desired, WatchDesired};
use floe_model::AllocId;
use std::collections::BTreeMap;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

impl Link {
    /// The allocation watcher: opens the stream of desired allocations, reopens it whenever it breaks, and forwards each frame. `known`
    /// holds the indexes in the allocation table. `on_refused` is called each time the stream cannot be opened.
    pub async fn watch_desired(
        self,
        frames: mpsc::Sender<Desired>,
        known: watch::Receiver<BTreeMap<AllocId, u64>>,
        mut registered: watch::Receiver<bool>,
        on_refused: impl Fn(),
        stop: CancellationToken,
    ) {
        let mut retry = FIRST_RETRY;
        // The highest index seen, so that a lagging server cannot send older state than another already has.
        let mut index = 0;
        loop {
            let ready = stop.run_until_cancelled(registered.wait_for(|r| *r)).await.is_some_and(|r| r.is_ok());
            if !ready {
                return;
            }
            let started = clock::now();
            let watch = WatchDesired { node_id: self.node_id.clone(), index, known: known.borrow().clone() };
            let opened = stop.run_until_cancelled(self.subscribe("watch desired allocations", rpc::DESIRED, &watch)).await;
            let Some(opened) = opened.map(|opened| opened.inspect_err(|_| on_refused())) else { return };
            match stop.run_until_cancelled(async { forward(opened?, &frames, &mut index).await }).await {
                None => return,
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::warn!(%error, "the stream of desired allocations broke"),
            }
            if frames.is_closed() {
                return;
            }
            if clock::now().since(started).to_std() > IDLE_TIMEOUT {
                retry = FIRST_RETRY;
            }
            if stop.run_until_cancelled(tokio::time::sleep(next_backoff(&mut retry))).await.is_none() {
                return;
            }
        }
    }
}

/// Reads one stream to its end.
async fn forward(mut stream: Subscription, frames: &mpsc::Sender<Desired>, index: &mut u64) -> Result<(), LinkError> {
    while let Some(desired) = stream.next::<Desired>().await? {
        *index = desired.index.max(*index);
        if frames.send(desired).await.is_err() {
            break;
        }
    }
    Ok(())
}
