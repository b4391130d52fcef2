//! Lasting faults of a task that keeps running. One task event opens a condition and another closes it. The event of an open condition
//! stays in the task's bounded history, so servers and a restarted agent can both read the condition from there.

use crate::{TaskEvent, TaskState};

/// The event detail that names the condition which the event opens.
pub const OPENS_DETAIL: &str = "opens_condition";
/// The event detail that names the condition which the event closes.
pub const CLOSES_DETAIL: &str = "closes_condition";

/// A lasting fault of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// A rendered template uses a key that does not exist.
    MissingKey,
    /// Rendered templates cannot be kept up to date.
    StaleTemplate,
    /// A token or lease cannot be renewed.
    RenewalFailed,
    /// A token or lease that could not be renewed has run out.
    Expired,
}

impl Condition {
    /// All conditions, the most serious first.
    pub const ALL: [Self; 4] = [Self::Expired, Self::RenewalFailed, Self::StaleTemplate, Self::MissingKey];

    /// The condition's name in event details.
    pub fn name(self) -> &'static str {
        match self {
            Self::MissingKey => "missing-key",
            Self::StaleTemplate => "stale-template",
            Self::RenewalFailed => "renewal-failed",
            Self::Expired => "expired",
        }
    }
}

impl TaskState {
    /// The message of the condition, if it is open.
    pub fn condition(&self, condition: Condition) -> Option<&str> {
        Some(&self.events.get(self.condition_position(condition)?)?.display_message)
    }

    pub(crate) fn condition_position(&self, condition: Condition) -> Option<usize> {
        let has = |event: &TaskEvent, detail: &str| event.details.get(detail).is_some_and(|name| name == condition.name());
        let (position, last) = self.events.iter().enumerate().rfind(|(_, event)| has(event, OPENS_DETAIL) || has(event, CLOSES_DETAIL))?;
        has(last, OPENS_DETAIL).then_some(position)
    }
}
