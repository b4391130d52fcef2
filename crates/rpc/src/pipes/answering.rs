//! The serving end of a pipe.

use super::{
    Verdict,
    frames::{Frames, GOODBYE, Outgoing, encode},
};
use bytes::Bytes;
use hyper::body::Body;
use std::{future::Future, pin::pin, sync::Arc};
use tokio::sync::{Semaphore, mpsc};

/// Maximum number of concurrent calls per pipe; further calls wait. Equal to a server's limit on forwarded requests.
const UNDER_WAY: usize = 8192;
/// Capacity of the queue of outgoing responses.
const QUEUED: usize = 1024;

/// Serves a pipe: `calls` is the body of the request that opened it, and the return value is the response body. Each call runs in its own
/// task, with the call's name and body passed to `handle`. Once `shutdown` completes, the peer is asked to stop sending; calls that still
/// arrive are served.
pub fn answer_calls<B, H, F>(calls: B, leaving: impl Future<Output = ()> + Send + 'static, handle: H) -> Outgoing
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + Unpin + 'static,
    H: Fn(Bytes, Bytes) -> F + Send + 'static,
    F: Future<Output = (Verdict, Vec<u8>)> + Send + 'static,
{
    let (answers, queue) = mpsc::channel(QUEUED);
    tokio::spawn(async move {
        let (mut calls, room) = (Frames::of(calls), Arc::new(Semaphore::new(UNDER_WAY)));
        let mut leaving = pin!(leaving);
        let mut is_leaving = false;
        loop {
            let Ok(turn) = Arc::clone(&room).acquire_owned().await else { return };
            let call = tokio::select! {
                call = calls.next() => call,
                () = &mut leaving, if !is_leaving => {
                    is_leaving = true;
                    // The peer may already be gone.
                    drop(answers.send(encode(GOODBYE, "", &[])).await);
                    continue;
                }
            };
            let call = match call {
                Ok(Some(call)) => call,
                Ok(None) => return,
                Err(error) => return tracing::debug!(%error, "an RPC pipe closed with an error"),
            };
            let (answered, answers) = (handle(call.word, call.body), answers.clone());
            tokio::spawn(async move {
                let (verdict, body) = answered.await;
                drop(answers.send(encode(call.number, verdict.word(), &body)).await);
                drop(turn);
            });
        }
    });
    Outgoing::new(queue)
}
