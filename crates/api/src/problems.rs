//! The requests and responses of the routes for silences and notifications.

use floe_model::{JobId, Namespace, Nanos, wire};

/// Member tag: the names of the server's notification receivers, separated by commas. Older servers omit it.
pub const RECEIVERS_TAG: &str = "notification_receivers";
/// Member tag: `true` if the server has a backup repository, else `false`. Older servers omit it.
pub const HAS_BACKUP_REPOSITORY_TAG: &str = "has_backup_repository";

/// The kinds of problem with which the cluster may be working as intended.
pub const ADVISORY_KINDS: &[&str] = &["listen-failed", "nixpkgs-outdated", "raid-rebuilding", "unit-failed"];

wire! {
    /// A new silence. Empty selectors match every problem.
    pub struct SilenceRequest {
        /// With a job, the default is the request's namespace.
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "NodeName" node_name: String,
        "Kind" kind: String,
        "Duration" duration: Nanos,
        "Comment" comment: String,
    }

    /// The results of a test notification.
    pub struct NotificationTest {
        /// The server that sent it.
        "Server" server: String,
        "Results" results: Vec<ReceiverResult>,
    }

    /// A [`NotificationTest`] with its warnings. Both decode the same response.
    pub struct NotificationTestDetails {
        /// The server that sent it.
        "Server" server: String,
        "Results" results: Vec<ReceiverResult>,
        /// Problems that the filters keep from all receivers, and other servers whose receivers differ.
        "Warnings" warnings: Vec<String>,
    }

    /// The result of an unattended update.
    #[non_exhaustive]
    pub struct UpdateReport {
        "Failed" has_failed: bool,
        "Text" text: String,
    }

    /// The result for one receiver.
    pub struct ReceiverResult {
        "Receiver" receiver: String,
        /// Empty if the receiver confirmed the message, and nothing is known to keep the leader's messages from it.
        "Error" error: String,
    }
}

impl UpdateReport {
    /// A report of an update that has succeeded, until `has_failed` is set.
    pub fn new(text: String) -> Self {
        Self { has_failed: false, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::{Endpoint, endpoint::TestNotifications};

    #[test]
    fn the_released_type_decodes_a_test_with_warnings() {
        let (server, results) = ("s1".to_owned(), vec![ReceiverResult::default()]);
        let sent = NotificationTestDetails { server: server.clone(), results: results.clone(), warnings: vec!["w".to_owned()] };
        let decoded = serde_json::to_value(sent).and_then(serde_json::from_value::<<TestNotifications as Endpoint>::Response>);
        assert_eq!(decoded.ok(), Some(NotificationTest { server, results }));
    }
}
