//! What an operator can ask of a replicated database.

use floe_model::wire;

wire! {
    /// A change to a replicated database.
    #[non_exhaustive]
    pub struct FailoverRequest {
        /// `switchover`, `rebuild` or `force`.
        "Action" action: String,
        /// May be empty if the job has one such database.
        "TaskGroup" task_group: String,
        /// For `rebuild` and `force`, the member's node: its name, or a prefix of its ID.
        "Node" node: String,
    }
}

/// The values of [`FailoverRequest::action`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailoverAction {
    /// The primary hands over to a standby.
    Switchover,
    /// A standby's data is deleted, and copied from the primary.
    Rebuild,
    /// A database without a primary goes on from one member's data, which may lack commits.
    Force,
}

impl FailoverAction {
    /// Its name in a request.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Switchover => "switchover",
            Self::Rebuild => "rebuild",
            Self::Force => "force",
        }
    }
}

impl std::str::FromStr for FailoverAction {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = [Self::Switchover, Self::Rebuild, Self::Force].into_iter().find(|action| action.as_str() == name);
        found.ok_or_else(|| format!("expected switchover, rebuild or force, not {name:?}"))
    }
}
