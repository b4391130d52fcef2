//! The responses of the routes for usage history and request logs.

use floe_model::{
    Nanos, Timestamp,
    history::{Figures, SeriesKey},
    traffic::LoggedRequest,
    wire,
};

/// Maximum number of requests in a [`RequestLog`].
pub const MAX_LOGGED_REQUESTS: usize = 10_000;

wire! {
    /// The usage in a range of time, merged from the nodes.
    pub struct History {
        "Start" start: Timestamp,
        "End" end: Timestamp,
        /// The time between points. Zero for the current usage.
        "Step" step: Nanos,
        "Series" series: Vec<Series>,
        /// The series lack a node's share at these times.
        "Gaps" gaps: Vec<HistoryGap>,
        /// Nodes that do not respond, or whose history is impaired.
        "Warnings" warnings: Vec<String>,
    }

    /// The usage of one task, site, node or disk.
    pub struct Series {
        "Key" key: SeriesKey,
        /// The whole range. A task's reservations are those of its job's current version.
        "Total" total: Figures,
        /// Oldest first. An interval without measurements has no point.
        "Points" points: Vec<SeriesPoint>,
    }

    /// One interval of a series.
    pub struct SeriesPoint {
        /// Its start.
        "Time" time: Timestamp,
        "Figures" figures: Figures,
    }

    /// A time for which a node has no history.
    pub struct HistoryGap {
        "NodeName" node_name: String,
        "Start" start: Timestamp,
        "End" end: Timestamp,
    }

    /// The newest requests of a job, merged from the ingress nodes.
    pub struct RequestLog {
        /// Oldest first.
        "Requests" requests: Vec<LoggedRequest>,
        /// Whether the limit left out older ones.
        "Truncated" is_truncated: bool,
        /// As the parameter `cursor`, selects the requests that follow these.
        "Cursor" cursor: String,
        /// Ingress nodes that do not respond, or whose request log is off.
        "Warnings" warnings: Vec<String>,
    }
}
