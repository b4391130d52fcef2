//! The end of a pipe that answers.

use super::{
    Verdict,
    frames::{Frames, GOODBYE, Outgoing, encode},
};
use bytes::Bytes;
use hyper::body::Body;
use std::{future::Future, pin::pin, sync::Arc};
use tokio::sync::{Semaphore, mpsc};

/// How many calls of a pipe are under way at once; at the bound the others wait. As many as a server lets others pass on to it.
const UNDER_WAY: usize = 8192;
/// How many answers may wait to be sent.
const QUEUED: usize = 1024;

/// Answers the calls of a pipe: `calls` is the body of the request that opened it, and this is the body of the answer. Each call is handled by a task
/// of its own, which gets the call's name and body. Once `leaving` is done, the other end is asked to send no more; what comes all the same is
/// answered.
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
                    // Nobody may be there any more.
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
