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

mod answering;
mod frames;

use crate::{CallError, Channels, StreamedBody};
pub use answering::answer_calls;
use bytes::Bytes;
use frames::{Frames, GOODBYE};
pub use frames::{MAX_PIPED_BYTES, Outgoing};
use hyper::{Request, body::Incoming};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

/// Capacity of the queue of outgoing calls.
const QUEUED: usize = 1024;
/// Timeout for the peer to accept a pipe.
const OPEN: Duration = Duration::from_secs(5);
/// Delay before retrying a pipe that failed to open.
const AGAIN: Duration = Duration::from_secs(1);

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The call was executed.
    Done,
    /// The call was rejected without any effect.
    Refused,
    /// The call failed, and may have had an effect.
    Failed,
}

/// The response to a call.
#[derive(Debug)]
pub struct Answer {
    /// The outcome.
    pub verdict: Verdict,
    /// The result, or the error.
    pub body: Bytes,
}

/// Pipes to other agents, by agent ID. Clones share them.
#[derive(Clone)]
pub struct Pipes {
    channels: Channels,
    path: &'static str,
    target_header: &'static str,
    known: Arc<Mutex<Known>>,
}

type Known = HashMap<String, Way>;

/// The address of an agent and the state of its pipe.
struct Way {
    address: String,
    state: State,
}

enum State {
    Opening,
    Open(Arc<Pipe>),
    /// Opening failed at this time.
    None(Instant),
}

struct Pipe {
    /// Dropping the last sender ends the request body, which tells the peer that no more calls will come.
    calls: mpsc::Sender<Bytes>,
    waiting: Arc<Waiting>,
}

/// The callers that await a response, by call ID. `None` once the pipe has closed.
struct Waiting(Mutex<Option<Callers>>);

#[derive(Default)]
struct Callers {
    last: u64,
    by_number: HashMap<u64, oneshot::Sender<Answer>>,
}

impl Pipes {
    /// Creates pipes that are opened at `path`, with the target agent's ID in `target_header`.
    pub fn new(channels: Channels, path: &'static str, target_header: &'static str) -> Self {
        Self { channels, path, target_header, known: Arc::default() }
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
    ) -> Option<Result<Answer, CallError>> {
        if body.len() > MAX_PIPED_BYTES {
            return None;
        }
        self.pipe(address, target)?.call(address, name, body, deadline).await
    }

    /// Returns the open pipe to an agent. Otherwise starts opening one, unless an attempt is running or failed recently.
    fn pipe(&self, address: &str, target: &str) -> Option<Arc<Pipe>> {
        let mut known = lock(&self.known);
        match known.get(target).filter(|way| way.address == address).map(|way| &way.state) {
            Some(State::Open(pipe)) => return Some(Arc::clone(pipe)),
            Some(State::Opening) => return None,
            Some(State::None(since)) if since.elapsed() < AGAIN => return None,
            _ => {}
        }
        known.insert(target.to_owned(), Way { address: address.to_owned(), state: State::Opening });
        tokio::spawn(self.clone().open(address.to_owned(), target.to_owned()));
        None
    }

    async fn open(self, address: String, target: String) {
        let (calls, queue) = mpsc::channel(QUEUED);
        let request = Request::post(self.channels.uri(&address, self.path)).header(self.target_header, &target);
        let answers = match request.body(StreamedBody::new(Outgoing::new(queue))) {
            Ok(request) => self.channels.stream(&address, request, OPEN).await.ok().filter(|answer| answer.status().is_success()),
            Err(_) => None,
        };
        let mut known = lock(&self.known);
        // The agent's address may have changed in the meantime.
        let Some(way) = known.get_mut(&target).filter(|way| way.address == address) else { return };
        way.state = State::None(Instant::now());
        if let Some(answers) = answers {
            let waiting = Arc::new(Waiting(Mutex::new(Some(Callers::default()))));
            way.state = State::Open(Arc::new(Pipe { calls, waiting: Arc::clone(&waiting) }));
            tokio::spawn(hear(answers.into_body(), waiting, Arc::downgrade(&self.known), target));
        }
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Dispatches a pipe's responses to the waiting callers until the pipe closes.
async fn hear(answers: Incoming, waiting: Arc<Waiting>, known: Weak<Mutex<Known>>, target: String) {
    let forget = || {
        let Some(known) = known.upgrade() else { return };
        let mut known = lock(&known);
        if matches!(known.get(&target), Some(Way { state: State::Open(pipe), .. }) if Arc::ptr_eq(&pipe.waiting, &waiting)) {
            known.remove(&target);
        }
    };
    let mut answers = Frames::of(answers);
    while let Ok(Some(frame)) = answers.next().await {
        if frame.number == GOODBYE {
            forget();
            continue;
        }
        let caller = lock(&waiting.0).as_mut().and_then(|callers| callers.by_number.remove(&frame.number));
        if let Some(caller) = caller {
            // The caller may have been cancelled.
            drop(caller.send(Answer { verdict: Verdict::of(&frame.word), body: frame.body }));
        }
    }
    forget();
    lock(&waiting.0).take();
}

impl Waiting {
    fn enter(&self) -> Option<(u64, oneshot::Receiver<Answer>)> {
        let mut callers = lock(&self.0);
        let callers = callers.as_mut()?;
        callers.last += 1;
        let (tell, told) = oneshot::channel();
        callers.by_number.insert(callers.last, tell);
        Some((callers.last, told))
    }
}

/// Guard for a call in flight. Unregisters it on drop, for example when the caller is cancelled.
struct UnderWay<'a>(&'a Waiting, u64);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        if let Some(callers) = lock(&self.0.0).as_mut() {
            callers.by_number.remove(&self.1);
        }
    }
}

impl Pipe {
    async fn call(&self, address: &str, name: &str, body: &[u8], deadline: Duration) -> Option<Result<Answer, CallError>> {
        let end = Instant::now() + deadline;
        let late = |unsent| CallError::Timeout { address: address.to_owned(), after: deadline, unsent };
        let (number, answer) = self.waiting.enter()?;
        let _under_way = UnderWay(&self.waiting, number);
        match timeout_at(end, self.calls.send(frames::encode(number, name, body))).await {
            Ok(Ok(())) => {}
            Ok(Err(_over)) => return None,
            Err(_) => return Some(Err(late(true))),
        }
        let broken = |_| CallError::Broken { address: address.to_owned(), reason: "before a response arrived".to_owned(), unsent: false };
        Some(timeout_at(end, answer).await.map_err(|_| late(false)).and_then(|answer| answer.map_err(broken)))
    }
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Verdict::Done => "done",
            Verdict::Refused => "refused",
            Verdict::Failed => "failed",
        }
    }

    fn of(word: &[u8]) -> Self {
        let all = [Verdict::Done, Verdict::Refused];
        all.into_iter().find(|verdict| verdict.word().as_bytes() == word).unwrap_or(Verdict::Failed)
    }
}
