//! The channel through which the API requests a configuration reload. Nothing here knows the configuration's content.

use floe_api::types::AgentReloaded;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the request queue. Callers wait while it is full.
const WAITING: usize = 16;

/// A request to reload the configuration. The receiver responds with the result, or with the reason why the agent keeps its old
/// configuration.
#[derive(Debug)]
pub struct ReloadRequest(oneshot::Sender<Result<AgentReloaded, String>>);

impl ReloadRequest {
    /// Sends the result to the requester.
    pub fn answer(self, answer: Result<AgentReloaded, String>) {
        // If the requester is gone, the result is still in the log.
        let _ = self.0.send(answer);
    }
}

/// Handle for requesting reloads. Clones reach the same agent; the default handle reaches none.
#[derive(Clone, Debug, Default)]
pub struct Reloads(Option<mpsc::Sender<ReloadRequest>>);

impl Reloads {
    /// Creates a handle and the receiver of its requests.
    pub fn channel() -> (Self, mpsc::Receiver<ReloadRequest>) {
        let (requests, taken) = mpsc::channel(WAITING);
        (Self(Some(requests)), taken)
    }

    /// Requests a reload and waits for the result.
    ///
    /// # Errors
    /// A message, if the agent rejects the new configuration or does not respond.
    pub async fn ask(&self) -> Result<AgentReloaded, String> {
        const NOBODY: &str = "this agent cannot reload its configuration: it is stopping, or was started without one";
        let requests = self.0.as_ref().ok_or(NOBODY)?;
        let (answer, answered) = oneshot::channel();
        requests.send(ReloadRequest(answer)).await.map_err(|_| NOBODY)?;
        answered.await.map_err(|_| NOBODY)?
    }
}
