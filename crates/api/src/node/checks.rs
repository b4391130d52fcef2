//! The latest results of an allocation's checks.

use floe_model::{service::CheckStatus, wire};
use std::collections::BTreeMap;

/// Check results by check ID.
pub type AllocChecks = BTreeMap<String, AllocCheck>;

wire! {
    /// The latest result of one check.
    pub struct AllocCheck {
        "ID" id: String,
        /// `readiness` if deployments ignore the check, otherwise `healthiness`.
        "Mode" mode: String,
        /// The latest result: `success`, `failure` or `pending`.
        "Status" status: String,
        /// floe extension: the status after applying the check's success and failure thresholds, as shown in the service catalog.
        "Health" health: Option<CheckStatus>,
        /// The HTTP status; zero for other checks.
        "StatusCode" status_code: u16,
        "Output" output: String,
        /// Seconds since 1970; zero without a result.
        "Timestamp" timestamp: i64,
        "Group" group: String,
        "Task" task: String,
        "Service" service: String,
        "Check" check: String,
    }
}
