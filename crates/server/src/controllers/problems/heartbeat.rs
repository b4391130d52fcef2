//! Sends heartbeats to an outside monitor.

use super::{Monitor, deliver::RETRY_PAUSE};
use crate::{
    controllers::{Controller, NEVER, Next, Pass, Term},
    core::{Server, problems::HEARTBEAT},
};
use floe_model::{Nanos, node::STORAGE_FAULT};
use floe_notify::Endpoint;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Heartbeats stop when the leader has been unable to store problems for this long.
const MAX_CHECK_AGE: Duration = Duration::from_secs(30);

/// Whether the leader knows that visitors reach no node, or that it cannot write, although it has found no other server to lead.
fn is_unable(server: &Server) -> bool {
    server.observed().floating_ip.lock().is_down || server.observed().host_health.lock().contains_key(STORAGE_FAULT)
}

/// A heartbeat means that a leader has a quorum and a working disk, stores problems, and keeps the floating IP on a node that serves it.
#[derive(Clone, PartialEq)]
pub(crate) struct Heartbeat(Endpoint, Nanos);

impl Heartbeat {
    pub(crate) fn configured(term: &Term) -> Vec<Self> {
        Vec::from_iter(term.server.notification_config().heartbeat.clone().map(|(endpoint, interval)| Self(endpoint, interval)))
    }
}

impl Controller for Heartbeat {
    type Context = Term;
    const NAME: &str = "monitor-heartbeat";
    const PERIOD: Duration = NEVER;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let checked_at = server.observed().monitor.lock().checked_at;
        if checked_at.is_none_or(|at| at.elapsed() >= MAX_CHECK_AGE)
            || is_unable(server)
            || server.consensus().linearizable().await.is_err()
        {
            return Ok(Next::After(RETRY_PAUSE));
        }
        let (started, interval) = (Instant::now(), self.1.to_std());
        let error = self.0.ping().await.err();
        // Retry sooner, so that one lost request neither alarms the monitor nor lasts long enough to be notified.
        let pause = if error.is_none() { interval } else { floe_notify::TIMEOUT.min(interval) };
        Monitor { server, env }.record(HEARTBEAT, BTreeMap::from_iter(error.map(|error| (HEARTBEAT.to_owned(), error.message))));
        Ok(Next::After(pause.saturating_sub(started.elapsed())))
    }
}
