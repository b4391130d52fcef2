//! Where lines go. Each sink turns a batch into what its reader understands, and says what became of it.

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

/// What became of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// All of it was taken.
    Taken,
    /// So many lines will never be taken, however often they are sent.
    Refused(u64, String),
    /// Nothing is known to be taken; it may go better in a while.
    Away(String),
}

/// A sink that is in use.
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

    /// How many bytes of lines it takes at once, and how long they may wait for others.
    pub(crate) fn pace(&self) -> (usize, Duration) {
        match self {
            Self::Http(http) => http.pace(),
            _ => (1 << 20, Duration::ZERO),
        }
    }

    /// The pause that the last failed attempt calls for in place of the usual backoff.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Http(http) => http.retry_after,
            _ => None,
        }
    }

    /// Sends a batch. When it is away, the same batch comes again.
    pub(crate) async fn send(&mut self, batch: &Batch, labels: &BTreeMap<String, String>) -> Answer {
        match self {
            Self::Journald(journald) => journald.send(batch, labels).await,
            Self::File(config) => file::send(config, batch, labels).await,
            Self::Http(http) => http.send(batch, labels).await,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::{About, Batch, Line, Part, Stream};
    use floe_model::Timestamp;
    use std::sync::Arc;

    /// The moment of the first line of each part.
    pub(crate) const NOON: i64 = 1_700_000_000_000_000_000;

    pub(crate) fn part(alloc: &str, stream: Stream, lines: &[&[u8]]) -> Part {
        let about = About {
            node: "n1".to_owned(),
            namespace: "default".to_owned(),
            job: "web".to_owned(),
            group: "front".to_owned(),
            task: "server".to_owned(),
            alloc: alloc.into(),
            labels: [("com.example/team".to_owned(), "web".to_owned())].into(),
        };
        let lines = lines.iter().zip(NOON..).map(|(text, time)| Line { time: Timestamp(time), text: text.to_vec() }).collect();
        Part { about: Arc::new(about), stream, lines }
    }

    pub(crate) fn batch() -> Batch {
        vec![part("a1", Stream::Stdout, &[b"one", b"tw\xffo"]), part("a1", Stream::Stderr, &[b"bad"])]
    }
}
