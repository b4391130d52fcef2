//! The health of checks, and of the service instances that they belong to.

use super::{Service, ServiceCheck, ServiceRegistration};
use crate::role::CheckRole;
use std::collections::BTreeMap;

string_enum! {
    /// The status of a check or of a service instance, from worst to best.
    pub enum CheckStatus { Critical = "critical", Warning = "warning", Passing = "passing" }
}

wire! {
    /// A check's state as reported by the client. Updated only when the status changes, not with every result.
    pub struct CheckState {
        "Name" name: String,
        "Service" service: String,
        "Status" status: CheckStatus,
        /// The truncated output of the result that caused a status other than `passing`. Empty before the first result.
        "Output" output: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Role" role: Option<CheckRole>,
    }
}

/// An allocation's checks, by [`Service::check_id`].
pub type CheckStates = BTreeMap<String, CheckState>;

impl Service {
    /// Identifies a check within its allocation. `owner` is the task's name, or `group-` and the group's name.
    pub fn check_id(&self, owner: &str, position: usize) -> String {
        format!("{owner}/{}/{}/{position}", self.name, self.port_label)
    }

    /// The worst status among the service's checks. A check that has not been reported yet counts as `previous`, the existing instance's
    /// status, or else as its initial status.
    pub fn status(&self, owner: &str, reported: &CheckStates, previous: Option<CheckStatus>) -> CheckStatus {
        let check_status = |(position, check): (usize, &ServiceCheck)| {
            reported.get(&self.check_id(owner, position)).map(|state| state.status).or(previous).unwrap_or_else(|| check.initial())
        };
        // The primary need not pass the checks that are meant for its standbys.
        let counts = |(_, check): &(usize, &ServiceCheck)| check.role != Some(CheckRole::Standby) || !self.follows_primary();
        self.checks.iter().enumerate().filter(counts).map(check_status).min().unwrap_or(CheckStatus::Passing)
    }
}

impl ServiceCheck {
    /// The check's status before its first result.
    pub fn initial(&self) -> CheckStatus {
        self.initial_status.parse().unwrap_or_default()
    }
}

impl ServiceRegistration {
    /// The instance's status. Registrations from before cluster version 13 have none, and count as passing.
    pub fn health(&self) -> CheckStatus {
        self.status.unwrap_or(CheckStatus::Passing)
    }
}
