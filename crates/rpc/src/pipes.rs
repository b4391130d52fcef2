//! Pipes: many small calls multiplexed over one long-lived HTTP request, instead of one request each.
//!
//! Servers call each other several times per write, and the HTTP overhead of such a call exceeds the work that it requests. In a pipe, each
//! call and each response is a frame in a body ([`frames`]), and queued frames are batched:
//!
//! ```text
//! call -> frames of one request body   -> serve_pipe -> one task per call
//! call <- frames of its response body  <-------------------'
//! ```
//!
//! Callers never wait for a pipe to open. Without one, the caller sends an ordinary request, which also reports any connection error. An
//! agent that shuts down sends a goodbye frame and receives no more calls on the pipe; it still responds to the calls in flight.

mod frames;
mod serve;

use crate::{CallError, Channels, StreamedBody};
use bytes::Bytes;
use frames::{Frames, GOODBYE};
pub use frames::{MAX_PIPED_BYTES, Outgoing};
use hyper::{Request, body::Incoming};
use parking_lot::Mutex;
pub use serve::serve_pipe;
use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

/// Capacity of the queue of outgoing calls.
const QUEUE_CAPACITY: usize = 1024;
/// Timeout for the peer to accept a pipe.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before retrying a pipe that failed to open.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The call was executed.
    Done,
    /// The call was rejected without any effect.
    Refused,
    /// The call failed, and may have had an effect.
    Failed,
}

/// The response to a call.
#[derive(Debug)]
pub struct Response {
    /// The outcome.
    pub outcome: Outcome,
    /// The result, or the error.
    pub body: Bytes,
}

/// Pipes to other agents, by agent ID. Clones share them.
#[derive(Clone)]
pub struct Pipes {
    channels: Channels,
    path: &'static str,
    target_header: &'static str,
    peers: Arc<Mutex<Peers>>,
}

type Peers = HashMap<String, PeerPipe>;

/// The address of an agent and the state of its pipe.
struct PeerPipe {
    address: String,
    state: State,
}

enum State {
    Opening,
    Open(Arc<Pipe>),
    /// Opening failed at this time.
    Failed(Instant),
}

struct Pipe {
    /// Dropping the last sender ends the request body, which tells the peer that no more calls will come.
    calls: mpsc::Sender<Bytes>,
    pending: Arc<PendingCalls>,
}

/// The callers that await a response, by call ID. `None` once the pipe has closed.
struct PendingCalls(Mutex<Option<Callers>>);

#[derive(Default)]
struct Callers {
    last_id: u64,
    by_id: HashMap<u64, oneshot::Sender<Response>>,
}

impl Pipes {
    /// Creates pipes that are opened at `path`, with the target agent's ID in `target_header`.
    pub fn new(channels: Channels, path: &'static str, target_header: &'static str) -> Self {
        Self { channels, path, target_header, peers: Arc::default() }
    }

    /// Makes a call over the pipe to an agent. Returns `None`, without sending, if there is no pipe yet or the body is too large; the
    /// caller must then use an ordinary request.
    pub async fn call(
        &self,
        address: &str,
        target: &str,
        name: &str,
        body: &[u8],
        deadline: Duration,
    ) -> Option<Result<Response, CallError>> {
        if body.len() > MAX_PIPED_BYTES {
            return None;
        }
        self.pipe(address, target)?.call(address, name, body, deadline).await
    }

    /// Returns the open pipe to an agent. Otherwise starts opening one, unless an attempt is running or failed recently.
    fn pipe(&self, address: &str, target: &str) -> Option<Arc<Pipe>> {
        let mut peers = self.peers.lock();
        match peers.get(target).filter(|peer| peer.address == address).map(|peer| &peer.state) {
            Some(State::Open(pipe)) => return Some(Arc::clone(pipe)),
            Some(State::Opening) => return None,
            Some(State::Failed(since)) if since.elapsed() < RETRY_INTERVAL => return None,
            _ => {}
        }
        peers.insert(target.to_owned(), PeerPipe { address: address.to_owned(), state: State::Opening });
        self.channels.runtime().spawn(self.clone().open(address.to_owned(), target.to_owned()));
        None
    }

    async fn open(self, address: String, target: String) {
        let (calls, queue) = mpsc::channel(QUEUE_CAPACITY);
        let request = Request::post(self.channels.uri(&address, self.path)).header(self.target_header, &target);
        let responses = match request.body(StreamedBody::new(Outgoing::new(queue))) {
            Ok(request) => {
                self.channels.stream(&address, request, OPEN_TIMEOUT).await.ok().filter(|response| response.status().is_success())
            }
            Err(_) => None,
        };
        let mut peers = self.peers.lock();
        // The agent's address may have changed in the meantime.
        let Some(peer) = peers.get_mut(&target).filter(|peer| peer.address == address) else { return };
        peer.state = State::Failed(Instant::now());
        if let Some(responses) = responses {
            let pending = Arc::new(PendingCalls(Mutex::new(Some(Callers::default()))));
            peer.state = State::Open(Arc::new(Pipe { calls, pending: Arc::clone(&pending) }));
            tokio::spawn(dispatch_responses(responses.into_body(), pending, Arc::downgrade(&self.peers), target));
        }
    }
}

/// Dispatches a pipe's responses to the waiting callers until the pipe closes.
async fn dispatch_responses(responses: Incoming, pending: Arc<PendingCalls>, peers: Weak<Mutex<Peers>>, target: String) {
    let remove_pipe = || {
        let Some(peers) = peers.upgrade() else { return };
        let mut peers = peers.lock();
        if matches!(peers.get(&target), Some(PeerPipe { state: State::Open(pipe), .. }) if Arc::ptr_eq(&pipe.pending, &pending)) {
            peers.remove(&target);
        }
    };
    let mut responses = Frames::new(responses);
    while let Ok(Some(frame)) = responses.next().await {
        if frame.id == GOODBYE {
            remove_pipe();
            continue;
        }
        let caller = pending.0.lock().as_mut().and_then(|callers| callers.by_id.remove(&frame.id));
        if let Some(caller) = caller {
            // The caller may have been cancelled.
            drop(caller.send(Response { outcome: Outcome::from_tag(&frame.tag), body: frame.body }));
        }
    }
    remove_pipe();
    pending.0.lock().take();
}

impl PendingCalls {
    fn register(&self) -> Option<(u64, oneshot::Receiver<Response>)> {
        let mut callers = self.0.lock();
        let callers = callers.as_mut()?;
        callers.last_id += 1;
        let (sender, receiver) = oneshot::channel();
        callers.by_id.insert(callers.last_id, sender);
        Some((callers.last_id, receiver))
    }
}

/// Guard for a call in flight. Unregisters it on drop, for example when the caller is cancelled.
struct InFlight<'a>(&'a PendingCalls, u64);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(callers) = self.0.0.lock().as_mut() {
            callers.by_id.remove(&self.1);
        }
    }
}

impl Pipe {
    async fn call(&self, address: &str, name: &str, body: &[u8], deadline: Duration) -> Option<Result<Response, CallError>> {
        let expires_at = Instant::now() + deadline;
        let timed_out = |unsent| CallError::Timeout { address: address.to_owned(), after: deadline, unsent };
        let (id, response) = self.pending.register()?;
        let _in_flight = InFlight(&self.pending, id);
        match timeout_at(expires_at, self.calls.send(frames::encode(id, name, body))).await {
            Ok(Ok(())) => {}
            Ok(Err(_closed)) => return None,
            Err(_) => return Some(Err(timed_out(true))),
        }
        let broken = |_| CallError::Broken { address: address.to_owned(), reason: "before a response arrived".to_owned(), unsent: false };
        Some(timeout_at(expires_at, response).await.map_err(|_| timed_out(false)).and_then(|response| response.map_err(broken)))
    }
}

impl Outcome {
    fn tag(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Refused => "refused",
            Outcome::Failed => "failed",
        }
    }

    fn from_tag(tag: &[u8]) -> Self {
        let all = [Outcome::Done, Outcome::Refused];
        all.into_iter().find(|outcome| outcome.tag().as_bytes() == tag).unwrap_or(Outcome::Failed)
    }
}
