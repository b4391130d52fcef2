//! The channel through which the API requests a configuration reload. Nothing here knows the configuration's content.

use floe_api::types::AgentReloaded;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the request queue. Callers wait while it is full.
const QUEUE_CAPACITY: usize = 16;

/// A request to reload the configuration. The receiver responds with the result, or with the reason why the agent keeps its old
/// configuration.
#[derive(Debug)]
pub struct ReloadRequest(oneshot::Sender<Result<AgentReloaded, String>>);

impl ReloadRequest {
    /// Sends the result to the requester.
    pub fn respond(self, result: Result<AgentReloaded, String>) {
        // If the requester is gone, the result is still in the log.
        let _ = self.0.send(result);
    }
}

/// Handle for requesting reloads. Clones reach the same agent; the default handle reaches none.
#[derive(Clone, Debug, Default)]
pub struct Reloads(Option<mpsc::Sender<ReloadRequest>>);

impl Reloads {
    /// Creates a handle and the receiver of its requests.
    pub fn channel() -> (Self, mpsc::Receiver<ReloadRequest>) {
        let (requests, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self(Some(requests)), receiver)
    }

    /// Requests a reload and waits for the result.
    ///
    /// # Errors
    /// A message, if the agent rejects the new configuration or does not respond.
    pub async fn request(&self) -> Result<AgentReloaded, String> {
        const UNAVAILABLE: &str = "this agent cannot reload its configuration: it is stopping, or was started without one";
        let requests = self.0.as_ref().ok_or(UNAVAILABLE)?;
        let (reply, reply_rx) = oneshot::channel();
        requests.send(ReloadRequest(reply)).await.map_err(|_| UNAVAILABLE)?;
        reply_rx.await.map_err(|_| UNAVAILABLE)?
    }
}
