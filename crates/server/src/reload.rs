//! The way to whoever can read the agent's configuration again. Nothing here knows what stands in one.

use floe_api::types::AgentReloaded;
use tokio::sync::{mpsc, oneshot};

/// How many requests may wait; at the bound the next one does.
const WAITING: usize = 16;

/// A request to read the configuration again. Whoever takes it answers: what came of it, or why the agent goes on with what it had.
#[derive(Debug)]
pub struct ReloadRequest(oneshot::Sender<Result<AgentReloaded, String>>);

impl ReloadRequest {
    /// Tells whoever asked.
    pub fn answer(self, answer: Result<AgentReloaded, String>) {
        // Who has gone meanwhile finds it in the log.
        let _ = self.0.send(answer);
    }
}

/// Asks for it. Clones ask the same agent; the default asks nobody.
#[derive(Clone, Debug, Default)]
pub struct Reloads(Option<mpsc::Sender<ReloadRequest>>);

impl Reloads {
    /// A way, and its other end.
    pub fn channel() -> (Self, mpsc::Receiver<ReloadRequest>) {
        let (requests, taken) = mpsc::channel(WAITING);
        (Self(Some(requests)), taken)
    }

    /// Has the configuration read again, and waits for what comes of it.
    ///
    /// # Errors
    /// In words, when the agent refuses what stands there, or does not answer.
    pub async fn ask(&self) -> Result<AgentReloaded, String> {
        const NOBODY: &str = "this agent cannot reload its configuration: it is stopping, or was started without one";
        let requests = self.0.as_ref().ok_or(NOBODY)?;
        let (answer, answered) = oneshot::channel();
        requests.send(ReloadRequest(answer)).await.map_err(|_| NOBODY)?;
        answered.await.map_err(|_| NOBODY)?
    }
}
