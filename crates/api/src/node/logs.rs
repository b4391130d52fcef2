//! Reading a log by time or by line count, with the times at which it was written.

use super::LogPiece;
use floe_model::Timestamp;

/// The response header by which a node confirms that it applied `timestamps`, `tail_lines` and `since`. Older nodes ignore them.
pub const LOG_TIMES_HEADER: &str = "x-floe-log-times";

/// Where reading starts. If both fields are set, the later position wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStart {
    /// Start this many lines before the end.
    pub tail_lines: Option<u64>,
    /// Start at the first line that was completed at or after this time.
    pub since: Option<Timestamp>,
}

/// A chunk of a log that was written at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimedLogChunk {
    /// The chunk and its position.
    pub chunk: LogPiece,
    /// When it was written, by the node's clock. `None` if no time was recorded.
    pub time: Option<Timestamp>,
}

/// An item of a log stream with times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// Consecutive chunks.
    Output(Vec<TimedLogChunk>),
    /// All output that existed at the time of the request has been sent.
    CaughtUp,
}
