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
pub struct Around {
    pub(crate) supervisor: Supervisor,
    /// Requests a configuration reload.
    pub(crate) reloads: Reloads,
    /// Whether the agent is waiting for other machines, in which case no component is running yet.
    waits: watch::Sender<bool>,
    /// Cancelled to abort the wait and restart the agent.
    pub(super) anew: CancellationToken,
}

impl Around {
    pub(super) fn new(supervisor: Supervisor, reloads: Reloads) -> Self {
        Self { supervisor, reloads, ..Self::default() }
    }

    /// Returns the result of `next`, polling it only while the agent is waiting for other machines. `next` must be cancel-safe.
    pub(super) async fn while_waiting<T>(&self, mut next: impl AsyncFnMut() -> T) -> T {
        let mut waits = self.waits.subscribe();
        loop {
            // Cannot fail, because `self` holds the sender.
            let _ = waits.wait_for(|waits| *waits).await;
            tokio::select! {
                biased;
                _ = waits.wait_for(|waits| !*waits) => {}
                next = next() => return next,
            }
        }
    }
}

/// The listeners of an agent that has not joined a cluster yet, which report that state to callers.
pub(super) struct Meanwhile<'a> {
    pub(super) rpc: &'a Listener,
    http: &'a Listener,
    around: &'a Around,
    /// The status message and the HTTP server that returns it, once the agent is waiting.
    api: OnceLock<(watch::Sender<String>, Serving)>,
}

impl<'a> Meanwhile<'a> {
    pub(super) fn new(rpc: &'a Listener, http: &'a Listener, around: &'a Around) -> Self {
        Self { rpc, http, around, api: OnceLock::new() }
    }

    /// Marks the agent as waiting for other machines. Also reports readiness, so that dependent units do not wait for those machines too.
    pub(super) fn wait_for(&self, status: &str) -> anyhow::Result<()> {
        if self.api.get().is_none() {
            let (say, said) = watch::channel(format!("this machine has not joined a cluster yet: {status}"));
            let http = self.http.share().context("share the HTTP port")?;
            let serving = serve(http, http::waiting_router(said, self.around.reloads.clone()), Acceptor::for_users(None, false));
            let _ = self.api.set((say, serving));
        }
        self.around.supervisor.ready(status);
        self.around.waits.send_replace(true);
        Ok(())
    }

    /// Sets the message that API callers receive.
    pub(super) fn say(&self, words: String) {
        if let Some((say, _)) = self.api.get() {
            say.send_replace(words);
        }
    }

    /// Ends the wait, after responding to requests in flight.
    pub(super) async fn end(&self) {
        if let Some((_, serving)) = self.api.get() {
            serving.stop().await;
        }
        self.around.waits.send_replace(false);
    }
}
