//! Delivers each receiver's queue in order, and sends heartbeats.
//!
//! A message leaves its queue only after each recipient has confirmed it. If the leader fails in between, the next one sends it again.

use super::{Monitor, NotificationConfig, Receiver, probe};
use crate::http::read_items;
use floe_api::client::escape;
use floe_model::{
    Nanos,
    problem::{Notification, NotificationStatus, ObjectType, PENDING_RECIPIENTS_SINCE, Problem},
    service::ingress::certificate_host,
};
use floe_notify::{Attempt, Endpoint, Outbox, Step};
use floe_problems::message::{Message, Outputs, Secrets};
use floe_state::{State, Table, Topic, problems::ProblemChange};
use futures::future::{join, join_all};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

/// The pause while the leader cannot commit.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The name under which a failing heartbeat is reported.
pub const HEARTBEAT: &str = "heartbeat";
/// Heartbeats stop when the leader has been unable to store problems for this long.
const MAX_CHECK_AGE: Duration = Duration::from_secs(30);
/// How many problems of a message get task output, and how much of it is read.
const MAX_OUTPUTS: usize = 3;
const OUTPUT_BYTES: usize = 4_096;

/// The receiver that a key of [`Outbox::errors`] belongs to.
fn receiver_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(receiver, _)| receiver)
}

impl NotificationConfig {
    pub(super) fn title_prefix(&self) -> &str {
        if self.cluster_name.is_empty() { "floe" } else { &self.cluster_name }
    }
}

impl Monitor<'_> {
    /// Runs one loop per receiver, and restarts them when the configuration changes.
    pub(super) async fn deliver(&self) {
        let mut configs = self.server.watch_notification_config();
        loop {
            let config = configs.borrow_and_update().clone();
            let is_configured = |key: &str| config.receivers.iter().any(|receiver| receiver.route.receiver == receiver_of(key));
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

    /// Replaces the errors of a receiver.
    fn record(&self, name: &str, current: BTreeMap<String, String>) {
        let errors = &mut self.shared().receiver_errors;
        for (receiver, error) in current.iter().filter(|(key, error)| errors.get(*key) != Some(*error)) {
            tracing::warn!(receiver, error, "failed to deliver a notification; retrying");
        }
        errors.retain(|key, _| receiver_of(key) != name);
        errors.extend(current);
    }

    async fn drain_queue(&self, config: &NotificationConfig, receiver: &Receiver) {
        let name = receiver.route.receiver.as_str();
        let mut changes = self.server.consensus().subscribe(vec![Topic::Table(Table::Notifications)]);
        let mut outbox = Outbox::new(receiver.transport.recipients());
        loop {
            let queue: Vec<_> = self.server.view().notifications_for(name).cloned().collect();
            match outbox.step(&queue, Instant::now().into_std()) {
                Step::Send(attempt) => self.send(config, receiver, &mut outbox, &attempt).await,
                Step::Discard(id) => self.keep_for(name, id, Vec::new()).await,
                Step::Wait(until) => {
                    self.record(name, outbox.errors(name));
                    tokio::select! {
                        () = sleep_until(until.map_or_else(Instant::now, Instant::from_std)), if until.is_some() => {}
                        changed = changes.changed() => if changed.is_err() { return },
                    }
                }
            }
        }
    }

    async fn send(&self, config: &NotificationConfig, receiver: &Receiver, outbox: &mut Outbox, attempt: &Attempt) {
        let name = receiver.route.receiver.as_str();
        let message = self.compose(self.server.view(), config, receiver, &attempt.queued).await;
        let delivery = receiver.transport.deliver(&message, attempt).await;
        let pending = outbox.record(attempt, &delivery.failures, Instant::now().into_std());
        self.record(name, outbox.errors(name));
        let Some(pending) = pending else { return };
        match delivery.refusal {
            Some(error) => tracing::warn!(receiver = name, error, "delivered a notification without its details: {}", message.title),
            None => tracing::info!(receiver = name, "delivered a notification: {}", message.title),
        }
        self.keep_for(name, attempt.queued.id.clone(), pending).await;
    }

    /// Keeps a message for the `pending` recipients, or removes it if there are none.
    async fn keep_for(&self, name: &str, id: String, mut pending: Vec<String>) {
        if !pending.is_empty() && self.server.view().cluster_version() < PENDING_RECIPIENTS_SINCE {
            tracing::warn!(receiver = name, ?pending, "dropping a notification for some addresses, because not all servers are upgraded");
            pending.clear();
        }
        let receiver = name.to_owned();
        let change =
            if pending.is_empty() { ProblemChange::Dequeue { receiver, id } } else { ProblemChange::KeepFor { receiver, id, pending } };
        while !self.propose(change.clone()).await {
            sleep(RETRY_PAUSE).await;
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
                let started = Instant::now();
                let result = endpoint.ping().await;
                self.record(HEARTBEAT, BTreeMap::from_iter(result.clone().err().map(|error| (HEARTBEAT.to_owned(), error.message))));
                // Retry sooner, so that one lost request neither alarms the monitor nor lasts long enough to be notified.
                sleep_until(started + if result.is_ok() { interval.to_std() } else { floe_notify::TIMEOUT.min(interval.to_std()) }).await;
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}
