//! Delivers each receiver's queue in order, and sends heartbeats.
//!
//! A message leaves its queue only after the receiver has confirmed it. If the leader fails in between, the next one sends it again.

use super::{Monitor, NotificationConfig, Receiver, probe};
use crate::{Server, http::read_items};
use floe_api::{client::escape, problems::ReceiverResult};
use floe_model::{
    Nanos,
    problem::{Notification, NotificationStatus, ObjectType, Problem},
    service::ingress::certificate_host,
};
use floe_notify::{Endpoint, SendError};
use floe_problems::message::{Message, Outputs, Secrets};
use floe_state::{State, Table, Topic, problems::ProblemChange};
use futures::future::{join, join_all};
use std::time::Duration;
use tokio::time::sleep;

/// Minimum and maximum of the exponential backoff after an error.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The longest `Retry-After` that is honoured.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// The name under which a failing heartbeat is reported.
pub const HEARTBEAT: &str = "heartbeat";
/// Heartbeats stop when the leader has been unable to store problems for this long.
const MAX_CHECK_AGE: Duration = Duration::from_secs(30);
/// How many problems of a message get task output, and how much of it is read.
const MAX_OUTPUTS: usize = 3;
const OUTPUT_BYTES: usize = 4_096;

/// Sends a test message to the receivers of this server, and a heartbeat, or only to the one that is named.
pub(crate) async fn send_test(server: &Server, only: Option<&str>) -> Vec<ReceiverResult> {
    let config = server.notification_config();
    let id = uuid::Uuid::new_v4().to_string();
    let notification = Notification { id, status: NotificationStatus::Test, time: server.now(), ..Notification::default() };
    let message = Message::new(&notification, config.title_prefix(), &Secrets::unknown(), &None);
    let is_selected = |name: &str| only.is_none_or(|only| only == name);
    let result = |name: &str, sent: Result<(), SendError>| ReceiverResult {
        receiver: name.to_owned(),
        error: sent.err().map(|error| error.message).unwrap_or_default(),
    };
    let receivers: Vec<_> = config.receivers.iter().filter(|receiver| is_selected(&receiver.route.receiver)).collect();
    let sends = join_all(receivers.iter().map(|receiver| receiver.transport.send(&message)).collect::<Vec<_>>());
    let ping = async { Some(config.heartbeat.as_ref().filter(|_| is_selected(HEARTBEAT))?.0.ping().await) };
    let (sent, pinged) = join(sends, ping).await;
    let state = server.view();
    let results = receivers.iter().zip(sent).map(|(Receiver { route, .. }, sent)| {
        let mut result = result(&route.receiver, sent);
        if let Some(unknown) = route.namespaces.iter().find(|name| result.error.is_empty() && state.namespace(name).is_none()) {
            result.error = format!("the message was sent, but namespace {:?} does not exist", unknown.as_str());
        }
        result
    });
    results.chain(pinged.map(|pinged| result(HEARTBEAT, pinged))).collect()
}

impl NotificationConfig {
    fn title_prefix(&self) -> &str {
        if self.cluster_name.is_empty() { "floe" } else { &self.cluster_name }
    }
}

impl Monitor<'_> {
    /// Runs one loop per receiver, and restarts them when the configuration changes.
    pub(super) async fn deliver(&self) {
        let mut configs = self.server.watch_notification_config();
        loop {
            let config = configs.borrow_and_update().clone();
            let is_configured = |name: &str| config.receivers.iter().any(|receiver| receiver.route.receiver == name);
            self.shared().receiver_errors.retain(|name, _| is_configured(name) || (name == HEARTBEAT && config.heartbeat.is_some()));
            let queues = join_all(config.receivers.iter().map(|receiver| self.drain_queue(&config, receiver)).collect::<Vec<_>>());
            let heartbeats = async {
                match &config.heartbeat {
                    Some((endpoint, interval)) => self.send_heartbeats(endpoint, *interval).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = join(queues, heartbeats) => {}
                changed = configs.changed() => if changed.is_err() { return },
            }
        }
    }

    fn record(&self, name: &str, result: &Result<(), SendError>) {
        let errors = &mut self.shared().receiver_errors;
        match result {
            Ok(()) => drop(errors.remove(name)),
            Err(SendError { message, .. }) if errors.get(name) != Some(message) => {
                tracing::warn!(receiver = name, error = message, "failed to deliver a notification; retrying");
                errors.insert(name.to_owned(), message.clone());
            }
            Err(_) => {}
        }
    }

    async fn drain_queue(&self, config: &NotificationConfig, receiver: &Receiver) {
        let name = receiver.route.receiver.as_str();
        let mut changes = self.server.consensus().subscribe(vec![Topic::Table(Table::Notifications)]);
        let mut backoff = Duration::ZERO;
        loop {
            let state = self.server.view();
            let Some(queued) = state.notifications_for(name).next().cloned() else {
                drop(state);
                self.record(name, &Ok(()));
                match changes.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            };
            let message = self.compose(state, config, receiver, &queued).await;
            let result = receiver.transport.send(&message).await;
            self.record(name, &result);
            if let Err(error) = result {
                backoff = (backoff * 2).clamp(RETRY_BACKOFF.0, RETRY_BACKOFF.1);
                sleep(backoff.max(error.retry_after.unwrap_or_default().min(MAX_RETRY_AFTER))).await;
                continue;
            }
            tracing::info!(receiver = name, "delivered a notification: {}", message.title);
            backoff = Duration::ZERO;
            while !self.propose(ProblemChange::Dequeue { receiver: name.to_owned(), id: queued.id.clone() }).await {
                sleep(RETRY_BACKOFF.0).await;
            }
        }
    }

    async fn compose(&self, state: State, config: &NotificationConfig, receiver: &Receiver, queued: &Notification) -> Message {
        let mut outputs: Outputs = receiver.includes_output.then(Default::default);
        if let Some(outputs) = outputs.as_mut().filter(|_| queued.status == NotificationStatus::Firing) {
            let mut seen = std::collections::BTreeSet::new();
            let with_logs = queued.problems.iter().filter(|problem| !problem.task.is_empty() && seen.insert(&problem.alloc_id));
            let problems: Vec<_> = with_logs.take(MAX_OUTPUTS).collect();
            let tails = join_all(problems.iter().map(|problem| self.last_output(&state, problem)).collect::<Vec<_>>()).await;
            outputs.extend(problems.iter().map(|problem| problem.id.clone()).zip(tails));
        }
        let has_task_text = queued.problems.iter().any(|problem| problem.object_type == ObjectType::Job);
        let secrets = if has_task_text { self.secrets(&state).await } else { Secrets::unknown() };
        Message::new(queued, config.title_prefix(), &secrets, &outputs)
    }

    /// The end of a task's standard output, followed by the end of its standard error.
    async fn last_output(&self, state: &State, problem: &Problem) -> String {
        let Some(node) = state.alloc(&problem.alloc_id).and_then(|alloc| state.node(&alloc.node_id)) else {
            return "(the logs have been deleted)".to_owned();
        };
        let path = format!("/v1/client/fs/logs/{}?task={}", escape(problem.alloc_id.as_str()), escape(&problem.task));
        let mut output = String::new();
        for stream in ["stdout", "stderr"] {
            let bytes =
                match probe::read(self.agent, node, &format!("{path}&type={stream}&plain=true&origin=end&offset={OUTPUT_BYTES}")).await {
                    Ok(bytes) => bytes,
                    Err(error) => return format!("(no output: {error})"),
                };
            let text = String::from_utf8_lossy(&bytes);
            // The first line of a long log is incomplete, and may start inside a secret.
            let lines = text.lines().skip(usize::from(bytes.len() >= OUTPUT_BYTES));
            output.extend(lines.flat_map(|line| [line, "\n"]));
        }
        output
    }

    async fn secrets(&self, state: &State) -> Secrets {
        let is_readable_by_tasks = |row: &&std::sync::Arc<floe_model::Variable>| {
            let key = &row.key;
            !key.namespace.is_empty() && certificate_host(&key.path).is_none()
        };
        let rows: Vec<_> = state.variables().filter(is_readable_by_tasks).cloned().collect();
        let mut variables = Vec::new();
        for row in rows {
            match read_items(self.server, &row).await {
                Ok(items) => variables.push((row.key.namespace.clone(), items)),
                Err(error) => {
                    tracing::warn!(error, "cannot read the variables to redact them; the notification omits the causes");
                    return Secrets::unknown();
                }
            }
            tokio::task::coop::consume_budget().await;
        }
        Secrets::new(variables.iter().flat_map(|(namespace, items)| items.values().map(move |value| (namespace, value.as_str()))))
    }

    /// A heartbeat means that a leader has a quorum and stores problems.
    async fn send_heartbeats(&self, endpoint: &Endpoint, interval: Nanos) {
        loop {
            let checked_at = self.shared().checked_at;
            if checked_at.is_some_and(|at| at.elapsed() < MAX_CHECK_AGE) && self.server.consensus().linearizable().await.is_ok() {
                let started = tokio::time::Instant::now();
                let result = endpoint.ping().await;
                self.record(HEARTBEAT, &result);
                // Retry sooner, so that one lost request neither alarms the monitor nor lasts long enough to be notified.
                tokio::time::sleep_until(
                    started + if result.is_ok() { interval.to_std() } else { floe_notify::TIMEOUT.min(interval.to_std()) },
                )
                .await;
            } else {
                sleep(RETRY_BACKOFF.0).await;
            }
        }
    }
}
