//! The time of a task's first image pull, which counts against no deadline.

use super::{Allocation, TaskEvent};
use crate::{Nanos, Timestamp};

/// How often a node reports a slow download.
pub const REPORT_INTERVAL: Nanos = Nanos::from_secs(30);
/// The detail key of the event that says that the pull is still running.
pub const PULLING_DETAIL: &str = "pulling";

impl TaskEvent {
    /// For the report of a running pull, when the next one is due.
    pub fn pulls_until(&self) -> Option<Timestamp> {
        self.details.contains_key(PULLING_DETAIL).then(|| Timestamp(self.time).plus(REPORT_INTERVAL))
    }
}

impl Allocation {
    /// Until when it is known to pull. Its deadlines count from then. A node's clock may be ahead, so the time of its report is the limit.
    pub fn pulls_until(&self) -> Option<Timestamp> {
        let reported = self.task_states.unpack().values().flat_map(|task| &task.events).filter_map(TaskEvent::pulls_until).max()?;
        Some(reported.min(Timestamp(self.modify_time).plus(REPORT_INTERVAL)))
    }
}
