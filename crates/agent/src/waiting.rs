//! What an agent does while it is in no cluster yet: it says what it waits for, to systemd and on its HTTP port, and its configuration can be read
//! again, for it may be that which keeps it out.

use super::notify::Supervisor;
use anyhow::Context;
use floe_rpc::Acceptor;
use floe_server::{Listener, Reloads, Serving, http, serve};
use std::sync::OnceLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Whom an agent speaks with about itself.
#[derive(Clone, Debug, Default)]
pub struct Around {
    /// Who started it.
    pub(crate) supervisor: Supervisor,
    /// Has its configuration read again.
    pub(crate) reloads: Reloads,
    /// Whether it waits for what only others can do; then nothing of it runs yet.
    waits: watch::Sender<bool>,
    /// Ends the waiting: the agent begins anew.
    pub(super) anew: CancellationToken,
}

impl Around {
    /// An agent that `supervisor` started and that reads its configuration again.
    pub(super) fn new(supervisor: Supervisor, reloads: Reloads) -> Self {
        Self { supervisor, reloads, ..Self::default() }
    }

    /// What comes of `next` while this agent waits for others. `next` is asked only then, and must lose nothing when it is dropped.
    pub(super) async fn while_waiting<T>(&self, mut next: impl AsyncFnMut() -> T) -> T {
        let mut waits = self.waits.subscribe();
        loop {
            // This has a sender, so there is always one.
            let _ = waits.wait_for(|waits| *waits).await;
            tokio::select! {
                biased;
                _ = waits.wait_for(|waits| !*waits) => {}
                next = next() => return next,
            }
        }
    }
}

/// What an agent has until it is in a cluster: its ports, which say that it is in none.
pub(super) struct Meanwhile<'a> {
    pub(super) rpc: &'a Listener,
    http: &'a Listener,
    around: &'a Around,
    /// What its HTTP port answers, once it waits.
    api: OnceLock<(watch::Sender<String>, Serving)>,
}

impl<'a> Meanwhile<'a> {
    pub(super) fn new(rpc: &'a Listener, http: &'a Listener, around: &'a Around) -> Self {
        Self { rpc, http, around, api: OnceLock::new() }
    }

    /// The agent waits for what only others can do, as `status` says: whoever waits for this agent to be ready must not wait for them.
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

    /// What whoever asks is told from now on.
    pub(super) fn say(&self, words: String) {
        if let Some((say, _)) = self.api.get() {
            say.send_replace(words);
        }
    }

    /// It waits no more. Who asked before is answered first.
    pub(super) async fn end(&self) {
        if let Some((_, serving)) = self.api.get() {
            serving.stop().await;
        }
        self.around.waits.send_replace(false);
    }
}
