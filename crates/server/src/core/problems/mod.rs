//! The settings of notifications, and what a server tells the problem monitor.

pub(crate) mod hostnames;
mod revoked;
mod self_test;
pub(crate) mod tags;
pub(crate) mod updates;

pub(crate) use self_test::send_test;

use floe_api::client::escape;
use floe_model::{Nanos, StringMap, problem::ObjectType};
use floe_notify::{Endpoint, Transport};
use floe_problems::{FloatingIpStatus, Machine, Policy, Route, find::ScalingErrors, message::Message};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The name under which a failing heartbeat is reported.
pub const HEARTBEAT: &str = "heartbeat";

/// The `notifications` block.
#[derive(Clone, Debug, PartialEq)]
pub struct NotificationConfig {
    /// The name of the cluster in messages and in the UI; empty if it has none.
    pub cluster_name: String,
    /// The origin of the web UI, for links; empty if it is not known.
    pub ui_url: String,
    /// How long a problem must last before its message, and be gone before its recovery.
    pub delay: Nanos,
    /// Where messages go.
    pub receivers: Vec<Receiver>,
    /// An outside monitor, and the interval of its heartbeats.
    pub heartbeat: Option<(Endpoint, Nanos)>,
}

impl Default for NotificationConfig {
    fn default() -> Self {
        Self { cluster_name: String::new(), ui_url: String::new(), delay: Policy::default().delay, receivers: Vec::new(), heartbeat: None }
    }
}

/// A destination of messages.
#[derive(Clone, Debug, PartialEq)]
pub struct Receiver {
    /// Its name, and the problems that it gets.
    pub route: Route,
    /// How it is reached.
    pub transport: Transport,
    /// Whether its messages have the output of tasks and checks.
    pub includes_output: bool,
}

/// What a server has seen that is not in the state.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) monitor: Mutex<Shared>,
    pub(crate) floating_ip: Mutex<FloatingIpStatus>,
    pub(crate) scaling_errors: Mutex<ScalingErrors>,
    /// The member tags that describe the health of the host.
    pub(crate) host_health: Mutex<StringMap>,
    pub(crate) revoked_callers: revoked::RevokedCallers,
    /// Why the leader cannot replicate from the authoritative region.
    pub(crate) replication_error: Mutex<Option<String>>,
}

/// What the monitor's controllers report to each other.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) machines: BTreeMap<String, Machine>,
    pub(crate) traffic: std::sync::Arc<floe_control::traffic::TrafficSummary>,
    pub(crate) receiver_errors: BTreeMap<String, String>,
    /// When the stored problems were last up to date.
    pub(crate) checked_at: Option<Instant>,
}

/// The receiver that a key of [`Outbox::errors`] belongs to.
pub(crate) fn receiver_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(receiver, _)| receiver)
}

impl NotificationConfig {
    /// Whether an error with this key belongs to a configured receiver.
    pub(crate) fn has_receiver_of(&self, key: &str) -> bool {
        self.receivers.iter().any(|receiver| receiver.route.receiver == receiver_of(key)) || (key == HEARTBEAT && self.heartbeat.is_some())
    }

    /// Links a message to the page of its first problem, which its title names.
    pub(crate) fn link(&self, message: Message) -> Message {
        let page = match message.problems.first() {
            _ if self.ui_url.is_empty() => return message,
            Some(problem) if !problem.job_id.is_empty() => format!("jobs/{}@{}", escape(problem.job_id.as_str()), problem.namespace),
            Some(problem) if problem.object_type == ObjectType::Node => format!("nodes/{}", escape(&problem.object_id)),
            _ => String::new(),
        };
        message.linked(format!("{}/ui/{page}", self.ui_url))
    }

    pub(crate) fn title_prefix(&self) -> &str {
        if self.cluster_name.is_empty() { "floe" } else { &self.cluster_name }
    }
}
