//! The RPC with which a server reads what a node has recorded.

use crate::history::{History, RequestLog};
use floe_model::{JobId, Namespace, Nanos, Timestamp, history::SeriesKind, traffic::TrafficReport, wire};
use serde::{Deserialize, Serialize};

/// Takes a [`ReadRecords`], and returns a `Result` of [`Records`] or a message.
pub const RECORDS: &str = "/rpc/v1/node/records";

/// See [`RECORDS`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReadRecords {
    /// Reads the usage history.
    History(HistoryQuery),
    /// Reads the request counts after a cursor.
    Traffic(Timestamp),
    /// Reads the request log.
    RequestLog(RequestLogQuery),
    /// Reads what an image declares.
    Image(String),
}

wire! {
    /// Selects series. An empty selector matches all.
    pub struct HistoryQuery {
        "since" since: Timestamp,
        /// Exclusive.
        "until" until: Timestamp,
        /// Zero selects the current usage.
        "step" step: Nanos,
        "kinds" kinds: Vec<SeriesKind>,
        "namespace" namespace: Namespace,
        "job" job: JobId,
        /// The job's services, which select its sites.
        "services" services: Vec<String>,
        "points" has_points: bool,
    }

    /// Selects the newest requests of some services.
    pub struct RequestLogQuery {
        "namespace" namespace: Namespace,
        "services" services: Vec<String>,
        "since" since: Timestamp,
        "limit" limit: usize,
        /// From this node's previous response, or empty.
        "cursor" cursor: String,
    }

    /// The response to [`ReadRecords`]. Only the requested field is filled.
    pub struct Records {
        "image" image: Option<floe_model::container::image_details::ImageDetails>,
        "history" history: History,
        "traffic" traffic: TrafficReport,
        "log" log: RequestLog,
    }
}
