//! An agent's behaviour before it has joined a cluster. It reports what it is waiting for to systemd and on its HTTP port, and accepts
//! reloads, because the configuration may be what prevents joining.

use super::notify::Supervisor;
use anyhow::Context;
use floe_rpc::Acceptor;
use floe_server::{Listener, Reloads, Serving, http, serve};
use std::sync::OnceLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The agent's links to systemd and to reload requests, and its startup state.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle {
    pub(crate) supervisor: Supervisor,
    /// Requests a configuration reload.
    pub(crate) reloads: Reloads,
    /// Whether the agent is waiting for other machines, in which case no component is running yet.
    waiting: watch::Sender<bool>,
    /// Cancelled to abort the wait and restart the agent.
    pub(super) restart: CancellationToken,
}

impl Lifecycle {
    pub(super) fn new(supervisor: Supervisor, reloads: Reloads) -> Self {
        Self { supervisor, reloads, ..Self::default() }
    }

    /// Returns the result of `next`, polling it only while the agent is waiting for other machines. `next` must be cancel-safe.
    pub(super) async fn while_waiting<T>(&self, mut next: impl AsyncFnMut() -> T) -> T {
        let mut waiting = self.waiting.subscribe();
        loop {
            // Cannot fail, because `self` holds the sender.
            let _ = waiting.wait_for(|waiting| *waiting).await;
            tokio::select! {
                biased;
                _ = waiting.wait_for(|waiting| !*waiting) => {}
                next = next() => return next,
            }
        }
    }
}

/// The listeners of an agent that has not joined a cluster yet, which report that state to callers.
pub(super) struct PendingJoin<'a> {
    pub(super) rpc: &'a Listener,
    http: &'a Listener,
    lifecycle: &'a Lifecycle,
    /// The status message and the HTTP server that returns it, once the agent is waiting.
    api: OnceLock<(watch::Sender<String>, Serving)>,
}

impl<'a> PendingJoin<'a> {
    pub(super) fn new(rpc: &'a Listener, http: &'a Listener, lifecycle: &'a Lifecycle) -> Self {
        Self { rpc, http, lifecycle, api: OnceLock::new() }
    }

    /// Marks the agent as waiting for other machines. Also reports readiness, so that dependent units do not wait for those machines too.
    pub(super) fn wait_for(&self, status: &str) -> anyhow::Result<()> {
        if self.api.get().is_none() {
            let (sender, receiver) = watch::channel(format!("this machine has not joined a cluster yet: {status}"));
            let http = self.http.share().context("share the HTTP port")?;
            let serving = serve(http, http::waiting_router(receiver, self.lifecycle.reloads.clone()), Acceptor::for_users(None, false));
            let _ = self.api.set((sender, serving));
        }
        self.lifecycle.supervisor.ready(status);
        self.lifecycle.waiting.send_replace(true);
        Ok(())
    }

    /// Sets the message that API callers receive.
    pub(super) fn report(&self, message: String) {
        if let Some((report, _)) = self.api.get() {
            report.send_replace(message);
        }
    }

    /// Ends the wait, after responding to requests in flight.
    pub(super) async fn finish(&self) {
        if let Some((_, serving)) = self.api.get() {
            serving.stop().await;
        }
        self.lifecycle.waiting.send_replace(false);
    }
}
