//! Delivers each receiver's queue in order.
//!
//! A message leaves its queue only after each recipient has confirmed it. If the leader fails in between, the next one sends it again.

use super::{Monitor, probe};
use crate::{
    controllers::{Controller, NEVER, Next, Pass, Term},
    core::{
        problems::{NotificationConfig, Receiver, receiver_of},
        variables::read_items,
    },
};
use floe_api::client::escape;
use floe_consensus::fault_injection::{self, Bug};
use floe_model::{
    problem::{Notification, NotificationStatus, ObjectType, Problem},
    service::ingress::certificate_host,
};
use floe_notify::{Attempt, Outbox, Step};
use floe_problems::message::{Message, Outputs, Secrets};
use floe_state::{State, Table, problems::ProblemChange};
use futures::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause while the leader cannot commit.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How many problems of a message get task output, and how much of it is read.
const MAX_OUTPUTS: usize = 3;
const OUTPUT_BYTES: usize = 4_096;

/// Delivers one receiver's queue. A new configuration replaces it.
pub(crate) struct Queue {
    config: Arc<NotificationConfig>,
    receiver: Receiver,
    outbox: Outbox,
}

impl Queue {
    pub(crate) fn receivers(term: &Term) -> Vec<(Receiver, Arc<NotificationConfig>)> {
        let config = term.server.notification_config();
        config.receivers.iter().map(|receiver| (receiver.clone(), config.clone())).collect()
    }

    pub(crate) fn new(_: &Term, (receiver, config): (Receiver, Arc<NotificationConfig>)) -> Self {
        Self { outbox: Outbox::new(receiver.transport.recipients()), config, receiver }
    }
}

impl Controller for Queue {
    type Context = Term;
    const NAME: &str = "notifications";
    const PERIOD: Duration = NEVER;
    const TOPICS: &[Table] = &[Table::Notifications];

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let (monitor, name, now) = (Monitor { server, env }, self.receiver.route.receiver.as_str(), Instant::now().into_std());
        let queue: Vec<_> = server.view().notifications_for(name).cloned().collect();
        match self.outbox.step(&queue, now) {
            Step::Send(attempt) => monitor.send(&self.config, &self.receiver, &mut self.outbox, &attempt).await,
            Step::Discard(id) => monitor.keep_for(name, id, Vec::new()).await,
            Step::Wait(until) => {
                monitor.record(name, self.outbox.errors(name));
                return Ok(until.map_or(Next::Idle, |until| Next::Within(until.saturating_duration_since(now))));
            }
        }
        Ok(Next::Now)
    }

    async fn end(term: &Term) {
        term.server.observed().monitor.lock().receiver_errors.clear();
    }
}

impl Monitor<'_> {
    /// Replaces the errors of a receiver.
    pub(crate) fn record(&self, name: &str, current: BTreeMap<String, String>) {
        let errors = &mut self.shared().receiver_errors;
        for (receiver, error) in current.iter().filter(|(key, error)| errors.get(*key) != Some(*error)) {
            tracing::warn!(receiver, error, "failed to deliver a notification; retrying");
        }
        errors.retain(|key, _| receiver_of(key) != name);
        errors.extend(current);
    }

    async fn send(&self, config: &NotificationConfig, receiver: &Receiver, outbox: &mut Outbox, attempt: &Attempt) {
        let name = receiver.route.receiver.as_str();
        let message = self.compose(self.server.view(), config, receiver, &attempt.queued).await;
        let mut delivery = self.env.deliver(&receiver.transport, &message, attempt).await;
        if fault_injection::is_on(Bug::FailedDeliveryIgnored) {
            delivery.failures.clear();
        }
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
    async fn keep_for(&self, name: &str, id: String, pending: Vec<String>) {
        let receiver = name.to_owned();
        let change =
            if pending.is_empty() { ProblemChange::Dequeue { receiver, id } } else { ProblemChange::KeepFor { receiver, id, pending } };
        // Retry within the pass: the next one would send the message again.
        while let Err(error) = self.propose(change.clone()).await {
            tracing::warn!("{error}");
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
        config.link(Message::new(queued, config.title_prefix(), &secrets, &outputs))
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
                match probe::read(&**self.env, node, &format!("{path}&type={stream}&plain=true&origin=end&offset={OUTPUT_BYTES}")).await {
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
        let is_readable_by_tasks = |row: &&Arc<floe_model::Variable>| {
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
}
