//! Notifies the result of an unattended update. It bypasses the queue, because a failed update may have left no leader.

use crate::core::Server;
use floe_api::problems::{ReceiverResult, UpdateReport};
use floe_model::problem::{Notification, NotificationStatus};
use floe_problems::message::Message;
use futures::future::join_all;

/// Sends to the cluster-wide receivers with the lowest `min_severity`. Fails if none has got it.
pub(crate) async fn send(server: &Server, report: &UpdateReport) -> Result<Vec<ReceiverResult>, String> {
    let config = server.notification_config();
    let mut receivers: Vec<_> = config.receivers.iter().filter(|receiver| receiver.route.namespaces.is_empty()).collect();
    let Some(lowest) = receivers.iter().map(|receiver| receiver.route.min_severity).min() else {
        return Err(format!("server {} has no receiver for the whole cluster; see its notifications block", server.config().name));
    };
    receivers.retain(|receiver| receiver.route.min_severity == lowest);
    let status = if report.has_failed { NotificationStatus::Firing } else { NotificationStatus::Resolved };
    let notification = Notification { id: uuid::Uuid::new_v4().to_string(), status, time: server.now(), ..Notification::default() };
    let message = Message::of_update(&notification, config.title_prefix(), &report.text);
    let sent = join_all(receivers.iter().map(|receiver| receiver.transport.test(&message)).collect::<Vec<_>>()).await;
    let mut results = Vec::new();
    for (receiver, sent) in receivers.iter().zip(sent) {
        results.push(ReceiverResult { receiver: receiver.route.receiver.clone(), error: sent.err().unwrap_or_default() });
    }
    if results.iter().any(|result| result.error.is_empty()) {
        return Ok(results);
    }
    Err(results.iter().map(|result| format!("receiver {}: {}", result.receiver, result.error)).collect::<Vec<_>>().join("; "))
}
