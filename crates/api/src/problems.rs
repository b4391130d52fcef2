//! The requests and responses of the routes for silences and notifications.

use floe_model::{JobId, Namespace, Nanos, wire};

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

    /// The result for one receiver.
    pub struct ReceiverResult {
        "Receiver" receiver: String,
        /// Empty if the receiver confirmed the message.
        "Error" error: String,
    }
}
