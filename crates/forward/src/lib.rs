//! Forwards task logs, as they are written, to journald, a file, Loki or an OTLP endpoint.
//!
//! | part | input | output |
//! |---|---|---|
//! | [`forwarder`], one async task per configured forwarder | task log files, polled every half second | batches of lines, each retried until the sink accepts or rejects it |
//! | a forwarder's log [`table`] | the current log files | new lines; the number of lost bytes; a checkpoint file with the positions reached |
//! | a forwarder's [`sink`] | a batch | whether the batch was accepted, was rejected or must be retried |
//!
//! A forwarder only reads files that are already on disk, so it never blocks a task. While its sink is unavailable it falls behind; output
//! that rotation removes in the meantime is lost and counted.
#![forbid(unsafe_code)]

mod config;
mod forwarder;
mod forwarders;
mod history;
mod lines;
mod log;
mod log_dir;
mod sink;
mod table;

pub use config::{Config, Credentials, Http, Sink};
pub use forwarders::{Allocations, Forwarders, Outputs, Status, TaskOutput};
pub use lines::MAX_LINE_BYTES;
pub use log_dir::LogDir;

use floe_model::{AllocId, Timestamp};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// Identifies the task that wrote a log line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSource {
    /// Node name.
    pub node: String,
    /// Job namespace.
    pub namespace: String,
    /// Job name.
    pub job: String,
    /// Task group name.
    pub group: String,
    /// Task name.
    pub task: String,
    /// Allocation ID.
    pub alloc: AllocId,
    /// Labels of the task's container.
    pub labels: BTreeMap<String, String>,
}

impl LogSource {
    /// The field names and values that identify the task. The file, journald and Loki sinks use these names.
    fn fields(&self) -> [(&'static str, &str); 6] {
        [
            ("node", &self.node),
            ("namespace", &self.namespace),
            ("job", &self.job),
            ("group", &self.group),
            ("task", &self.task),
            ("alloc", self.alloc.as_str()),
        ]
    }

    /// Container labels for sinks that allow only letters, digits and `_` in names. Each name gets the prefix `label_`, and other
    /// characters become `_`.
    fn sanitized_labels(&self) -> impl Iterator<Item = (String, &str)> {
        let sanitize = |name: &str| name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect::<String>();
        self.labels.iter().map(move |(name, value)| (format!("label_{}", sanitize(name)), value.as_str()))
    }
}

/// Field names that are attached to every line, and so cannot be used as label names.
pub const RESERVED_LABELS: [&str; 10] = ["node", "namespace", "job", "group", "task", "alloc", "stream", "time", "message", "labels"];

/// A task's output stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// A log line without its terminator.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    /// Estimated time at which the line was written.
    time: Timestamp,
    text: Vec<u8>,
}

/// The lines of a batch that come from one stream of one task.
#[derive(Clone, Debug)]
struct Part {
    source: Arc<LogSource>,
    stream: Stream,
    lines: Vec<Line>,
}

/// Lines that are sent together.
type Batch = Vec<Part>;

fn line_count(batch: &Batch) -> u64 {
    batch.iter().map(|part| part.lines.len() as u64).sum()
}

fn timestamp(time: SystemTime) -> Timestamp {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}
