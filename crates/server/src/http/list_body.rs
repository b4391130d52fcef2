//! Carries a list from the task that writes it to the response body, a few chunks at a time.
//!
//! A list that stops before its last chunk ends the body with an error, which aborts the connection or the HTTP/2 stream.

use super::reply::{Failure, Format};
use axum::{
    body::{Body, Bytes},
    http::StatusCode,
};
use futures::{StreamExt, stream};
use std::time::Duration;
use tokio::{sync::mpsc, task::yield_now, time::Instant};

/// A chunk ends with the row that reaches this size.
pub(super) const CHUNK_BYTES: usize = 128 << 10;
const QUEUED_CHUNKS: usize = 2;
/// How long a list waits for its reader in total. It keeps an old version of the state in memory meanwhile.
const MAX_READER_WAIT: Duration = Duration::from_secs(10 * 60);

/// Consecutive rows of a list.
pub(super) struct Chunk {
    /// A JSON array. It is empty only if the whole list is.
    pub(super) rows: Vec<u8>,
    pub(super) is_last: bool,
    /// Set in the first chunk, if there is a next page.
    pub(super) next_token: Option<String>,
}

pub(super) struct Sender {
    chunks: mpsc::Sender<Result<Chunk, Failure>>,
    wait_left: Duration,
}

pub(crate) struct Receiver(mpsc::Receiver<Result<Chunk, Failure>>);

pub(super) fn channel() -> (Sender, Receiver) {
    let (chunks, receiver) = mpsc::channel(QUEUED_CHUNKS);
    (Sender { chunks, wait_left: MAX_READER_WAIT }, Receiver(receiver))
}

impl Sender {
    /// Waits until there is space for the chunk. Fails if the reader is gone or too slow.
    pub(super) async fn send(&mut self, chunk: Result<Chunk, Failure>) -> Result<(), Failure> {
        let start = Instant::now();
        let sent = tokio::time::timeout(self.wait_left, self.chunks.send(chunk)).await;
        self.wait_left = self.wait_left.saturating_sub(start.elapsed());
        let reason = match sent {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(_)) => "the caller is gone",
            Err(_) => "the caller reads too slowly, and should use per_page",
        };
        Err(Failure::text(StatusCode::REQUEST_TIMEOUT, reason))
    }

    /// Completes when the reader is gone.
    pub(super) fn closed(&self) -> impl Future<Output = ()> + use<> {
        let chunks = self.chunks.clone();
        async move { chunks.closed().await }
    }
}

impl Receiver {
    pub(super) async fn next(&mut self) -> Result<Chunk, Failure> {
        self.0.recv().await.unwrap_or_else(|| Err(Failure::internal("the list is incomplete")))
    }

    /// Joins the first chunk's rows and those of all later chunks into one array.
    pub(super) fn into_body(self, first: Vec<u8>, format: Format) -> Body {
        let first = Ok(unclosed(format.apply(first), format).into());
        let rest = stream::try_unfold(Some(self), move |receiver| async move {
            let Some(mut receiver) = receiver else { return Ok(None) };
            // Formatting and compression run on this task, and a fast reader never makes it wait.
            yield_now().await;
            let Chunk { rows, is_last, .. } = receiver.next().await.map_err(|failure| {
                tracing::info!(error = %failure, "aborted a list after its first rows");
                axum::Error::new(failure.into_message())
            })?;
            let mut json = format.apply(rows);
            if let Some(opening) = json.first_mut() {
                *opening = b',';
            }
            Ok::<_, axum::Error>(Some(if is_last { (Bytes::from(json), None) } else { (unclosed(json, format).into(), Some(receiver)) }))
        });
        Body::from_stream(stream::iter([first]).chain(rest))
    }
}

fn unclosed(mut array: Vec<u8>, format: Format) -> Vec<u8> {
    array.truncate(array.len().saturating_sub(if format.is_pretty { "\n]\n" } else { "]" }.len()));
    array
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{super::nulls::Nulls, *};

    fn chunk(rows: &str, is_last: bool) -> Result<Chunk, Failure> {
        Ok(Chunk { rows: rows.into(), is_last, next_token: None })
    }

    async fn read(receiver: Receiver, format: Format) -> Result<Bytes, axum::Error> {
        axum::body::to_bytes(receiver.into_body(br#"[{"Meta":{}},1]"#.to_vec(), format), usize::MAX).await
    }

    #[tokio::test]
    async fn chunks_add_up_to_the_formatted_list() {
        for is_pretty in [false, true] {
            let (format, (mut sender, receiver)) = (Format { nulls: Nulls::All, is_pretty }, channel());
            sender.send(chunk("[[2]]", false)).await.unwrap();
            sender.send(chunk(r#"[3,{"Env":{}}]"#, true)).await.unwrap();
            assert_eq!(read(receiver, format).await.unwrap(), format.apply(br#"[{"Meta":{}},1,[2],3,{"Env":{}}]"#.to_vec()));
        }
    }

    #[tokio::test]
    async fn a_failure_or_a_slow_reader_aborts_the_body() {
        let format = Format { nulls: Nulls::None, is_pretty: false };
        let (mut sender, receiver) = channel();
        sender.send(Err(Failure::bad("late"))).await.unwrap();
        assert!(read(receiver, format).await.unwrap_err().to_string().contains("late"));

        let (mut sender, receiver) = channel();
        for _ in 0..QUEUED_CHUNKS {
            sender.send(chunk("[2]", false)).await.unwrap();
        }
        sender.wait_left = Duration::from_millis(1);
        assert!(sender.send(chunk("[3]", true)).await.unwrap_err().to_string().contains("too slowly"));
        drop(sender);
        assert!(read(receiver, format).await.unwrap_err().to_string().contains("incomplete"));
    }
}
