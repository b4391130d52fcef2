//! Many small calls by one exchange that goes on, instead of one exchange each.
//!
//! Servers call each other several times for each write. As requests of HTTP these calls cost more than what they ask for. By a pipe each of them,
//! and each answer, is a frame of a body ([`frames`]), and what waits goes together:
//!
//! ```text
//! call -> frames of one request's body -> answer_calls -> a task for each call
//! call <- frames of its answer's body  <-------------------'
//! ```
//!
//! A pipe is never waited for. While there is none (yet), the caller sends a request of its own, which also says why there is no connection. An agent
//! that goes away says so, and gets no more calls by the pipe; those that it has are answered.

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

/// How many calls may wait to be sent.
const QUEUED: usize = 1024;
/// How long the other end may take to open its end.
const OPEN: Duration = Duration::from_secs(5);
/// How long after a pipe was not to be had another one is tried.
const AGAIN: Duration = Duration::from_secs(1);

/// What came of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It was carried out.
    Done,
    /// Nothing was done.
    Refused,
    /// It failed, and something may have been done.
    Failed,
}

/// The answer to a call.
#[derive(Debug)]
pub struct Answer {
    /// What came of it.
    pub verdict: Verdict,
    /// What was asked for, or why there is none.
    pub body: Bytes,
}

/// The pipes to other agents, by their ids. Clones share them.
#[derive(Clone)]
pub struct Pipes {
    channels: Channels,
    path: &'static str,
    target_header: &'static str,
    known: Arc<Mutex<Known>>,
}

type Known = HashMap<String, Way>;

/// What is known of the way to an agent.
struct Way {
    address: String,
    state: State,
}

enum State {
    Opening,
    Open(Arc<Pipe>),
    /// There was none to be had then.
    None(Instant),
}

struct Pipe {
    /// When nobody has this any more, the other end is told that no more calls will come.
    calls: mpsc::Sender<Bytes>,
    waiting: Arc<Waiting>,
}

/// Who waits for the answer to which call; nobody when the pipe is over.
struct Waiting(Mutex<Option<Callers>>);

#[derive(Default)]
struct Callers {
    last: u64,
    by_number: HashMap<u64, oneshot::Sender<Answer>>,
}

impl Pipes {
    /// Pipes that are opened at this path, with a header that says whom they are for.
    pub fn new(channels: Channels, path: &'static str, target_header: &'static str) -> Self {
        Self { channels, path, target_header, known: Arc::default() }
    }

    /// Makes a call by the pipe to an agent. Nothing when it must go another way, because there is no pipe (yet) or it is too large for one; then it
    /// was not sent.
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

    /// The pipe to an agent. If there is none, one is being opened when this returns.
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
        // Else the agent has moved meanwhile.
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

/// Hands the answers of a pipe to who waits for them, until it is over.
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
            // It may have given up.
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

/// A call under way. It is forgotten when its caller gives up.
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
