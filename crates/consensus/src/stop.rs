//! Records the first reason this server stopped and shares it with all waiters.

use crate::StopReason;
use std::{error::Error, io, sync::Arc};
use tokio::sync::watch;

/// A write-once stop reason. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct StopCell {
    reason: Arc<watch::Sender<Option<StopReason>>>,
}

impl StopCell {
    pub(crate) fn new() -> Self {
        Self { reason: Arc::new(watch::Sender::new(None)) }
    }

    /// Stores and logs the reason, unless one is already set.
    pub(crate) fn set(&self, reason: StopReason) {
        let is_first = self.reason.send_if_modified(|current| {
            let is_first = current.is_none();
            if is_first {
                tracing::error!("stopping Raft on this server: {reason}");
                *current = Some(reason);
            }
            is_first
        });
        if !is_first {
            tracing::debug!("a later reason to stop was dropped");
        }
    }

    /// Records a requested shutdown, unless a reason is already set.
    pub(crate) fn close(&self) {
        self.reason.send_if_modified(|current| {
            let is_first = current.is_none();
            *current = current.take().or(Some(StopReason::Closed));
            is_first
        });
    }

    /// Stops the server because of `error` and converts it to the `io::Error` that openraft requires.
    pub(crate) fn fail(&self, error: &(dyn Error + 'static)) -> io::Error {
        let text = floe_errors::chain(error);
        self.set(StopReason::Failed(text.clone()));
        io::Error::other(text)
    }

    pub(crate) fn get(&self) -> Option<StopReason> {
        self.reason.borrow().clone()
    }

    /// Waits until a reason is set.
    pub(crate) async fn wait(&self) -> StopReason {
        let mut receiver = self.reason.subscribe();
        match receiver.wait_for(Option::is_some).await.map(|found| found.clone()) {
            Ok(Some(reason)) => reason,
            // Unreachable: `self` owns the sender, and the predicate guarantees a reason.
            _ => StopReason::Closed,
        }
    }
}
