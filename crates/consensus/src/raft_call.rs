//! Makes calls into openraft safe to cancel.
//!
//! The first call that finds the Raft core stopped takes the core's join handle. If that call is dropped before the core's task has ended,
//! every later call panics with "RaftCore should have already quit", and a shutdown no longer waits for the core.

use crate::{executor, raft_types::Raft};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use std::future::Future;

/// Runs `request`. If the caller stops waiting after the core has stopped, the request is completed in the background.
pub(crate) async fn call<T: 'static, F: Future<Output = T> + Send + 'static>(raft: &Raft, request: impl FnOnce(Raft) -> F) -> T {
    complete_if(Box::pin(request(raft.clone())), || raft.metrics().borrow_watched().running_state.is_err()).await
}

async fn complete_if<T: 'static>(request: BoxFuture<'static, T>, must_complete: impl Fn() -> bool) -> T {
    let mut guard = Guard { request: None, must_complete };
    let output = guard.request.insert(request).await;
    guard.request = None;
    output
}

struct Guard<T: 'static, C: Fn() -> bool> {
    request: Option<BoxFuture<'static, T>>,
    must_complete: C,
}

impl<T, C: Fn() -> bool> Drop for Guard<T, C> {
    fn drop(&mut self) {
        // There is no runtime to complete the request on if the task is dropped because its runtime has ended.
        if let Some(request) = self.request.take()
            && (self.must_complete)()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            executor::spawn(async move { drop(request.await) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_cancelled_request_is_completed_only_after_a_stop() {
        for has_stopped in [false, true] {
            let (done, is_done) = oneshot::channel();
            let request = async move {
                tokio::task::yield_now().await;
                assert!(done.send(()).is_ok());
            };
            assert!(complete_if(request.boxed(), || has_stopped).now_or_never().is_none());
            assert_eq!(is_done.await.is_ok(), has_stopped);
        }
    }
}
