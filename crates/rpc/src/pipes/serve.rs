//! The serving end of a pipe.

use super::{
    Outcome,
    frames::{Frames, GOODBYE, Outgoing, encode},
};
use bytes::Bytes;
use hyper::body::Body;
use std::{future::Future, pin::pin, sync::Arc};
use tokio::sync::{Semaphore, mpsc};

/// Maximum number of concurrent calls per pipe; further calls wait. Equal to a server's limit on forwarded requests.
const MAX_IN_FLIGHT: usize = 8192;
/// Capacity of the queue of outgoing responses.
const QUEUE_CAPACITY: usize = 1024;

/// Serves a pipe: `calls` is the body of the request that opened it, and the return value is the response body. Each call runs in its own
/// task, with the call's name and body passed to `handle`. Once `shutdown` completes, the peer is asked to stop sending; calls that still
/// arrive are served.
pub fn serve_pipe<B, H, F>(calls: B, shutdown: impl Future<Output = ()> + Send + 'static, handle: H) -> Outgoing
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + Unpin + 'static,
    H: Fn(Bytes, Bytes) -> F + Send + 'static,
    F: Future<Output = (Outcome, Vec<u8>)> + Send + 'static,
{
    let (responses, queue) = mpsc::channel(QUEUE_CAPACITY);
    tokio::spawn(async move {
        let (mut calls, permits) = (Frames::new(calls), Arc::new(Semaphore::new(MAX_IN_FLIGHT)));
        let mut shutdown = pin!(shutdown);
        let mut is_shutting_down = false;
        loop {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            let call = tokio::select! {
                call = calls.next() => call,
                () = &mut shutdown, if !is_shutting_down => {
                    is_shutting_down = true;
                    // The peer may already be gone.
                    drop(responses.send(encode(GOODBYE, "", &[])).await);
                    continue;
                }
            };
            let call = match call {
                Ok(Some(call)) => call,
                Ok(None) => return,
                Err(error) => return tracing::debug!(%error, "an RPC pipe closed with an error"),
            };
            let (handling, responses) = (handle(call.tag, call.body), responses.clone());
            tokio::spawn(async move {
                let (outcome, body) = handling.await;
                drop(responses.send(encode(call.id, outcome.tag(), &body)).await);
                drop(permit);
            });
        }
    });
    Outgoing::new(queue)
}
