//! Log sinks. Each encodes a batch for its destination, sends it and reports the result.

mod file;
mod http;
mod journald;
mod loki;
mod otlp;
mod requests;

use crate::{Batch, config};
use http::{Http, Protocol};
use journald::Journald;
use std::{collections::BTreeMap, time::Duration};

/// Result of sending a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SendResult {
    /// All lines were accepted.
    Accepted,
    /// This many lines were permanently rejected, for the given reason.
    Rejected(u64, String),
    /// Delivery could not be confirmed; a later retry may succeed.
    Unavailable(String),
}

/// An active sink.
pub(crate) enum Sink {
    Journald(Journald),
    File(config::Sink),
    Http(Box<Http>),
}

impl Sink {
    pub(crate) fn new(config: &config::Sink) -> Self {
        match config {
            config::Sink::Journald { socket } => Self::Journald(Journald::new(socket)),
            config::Sink::File { .. } => Self::File(config.clone()),
            config::Sink::Loki(server) => Self::Http(Box::new(Http::new(server, Protocol::Loki))),
            config::Sink::Otlp(server) => Self::Http(Box::new(Http::new(server, Protocol::Otlp))),
        }
    }

    /// The maximum batch size in bytes, and how long to wait for more lines between batches.
    pub(crate) fn batch_limits(&self) -> (usize, Duration) {
        match self {
            Self::Http(http) => http.batch_limits(),
            _ => (1 << 20, Duration::ZERO),
        }
    }

    /// The delay to use instead of the usual backoff before retrying the last failed attempt, if the sink specifies one.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Http(http) => http.retry_after,
            _ => None,
        }
    }

    /// Sends a batch. After `SendResult::Unavailable` the caller retries with the same batch.
    pub(crate) async fn send(&mut self, batch: &Batch, labels: &BTreeMap<String, String>) -> SendResult {
        match self {
            Self::Journald(journald) => journald.send(batch, labels).await,
            Self::File(config) => file::send(config, batch, labels).await,
            Self::Http(http) => http.send(batch, labels).await,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    pub(crate) use super::http::tests::server;
    use crate::{Batch, Line, LogSource, Part, Stream};
    use floe_model::Timestamp;
    use std::sync::Arc;

    /// Timestamp of the first line of each part.
    pub(crate) const START_TIME: i64 = 1_700_000_000_000_000_000;

    pub(crate) fn part(alloc: &str, stream: Stream, lines: &[&[u8]]) -> Part {
        let source = LogSource {
            node: "n1".to_owned(),
            namespace: "default".to_owned(),
            job: "web".to_owned(),
            group: "front".to_owned(),
            task: "server".to_owned(),
            alloc: alloc.into(),
            labels: [("com.example/team".to_owned(), "web".to_owned())].into(),
        };
        let lines = lines.iter().zip(START_TIME..).map(|(text, time)| Line { time: Timestamp(time), text: text.to_vec() }).collect();
        Part { source: Arc::new(source), stream, lines }
    }

    pub(crate) fn batch() -> Batch {
        vec![part("a1", Stream::Stdout, &[b"one", b"tw\xffo"]), part("a1", Stream::Stderr, &[b"bad"])]
    }
}
