//! The client side: one HTTP/2 connection per address, opened on demand, shared by all calls and reopened when it dies.

use crate::CallError;
use bytes::Bytes;
use floe_pki::{Credentials, Lag, PeerError};
use http_body_util::{BodyExt, Full, Limited, combinators::UnsyncBoxBody};
use hyper::{
    Request, Response,
    body::{Body, Frame, Incoming, SizeHint},
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::{Mutex as AsyncMutex, OwnedMutexGuard},
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::TlsConnector;

/// How long a connection may be idle before a keepalive ping is sent.
const PING_EVERY: Duration = Duration::from_secs(5);
/// Timeout for the keepalive ping. A silent connection is closed after the ping interval plus this timeout.
pub const SILENCE: Duration = Duration::from_secs(5);
/// Timeout for connecting, regardless of the call's deadline.
const CONNECT: Duration = Duration::from_secs(5);
/// Number of cached addresses at which those without a live connection are evicted.
const REMEMBERED: usize = 64;

/// Transport security between agents.
#[derive(Clone)]
pub enum Security {
    /// Plaintext: on loopback only, for development.
    Plain,
    /// Mutual TLS.
    Tls(Credentials),
}

impl Security {
    /// Evidence from peer certificates that the local clock is behind, if any. See [`Credentials::lag`].
    pub fn lag(&self) -> Option<Lag> {
        match self {
            Security::Plain => None,
            Security::Tls(credentials) => credentials.lag(),
        }
    }
}

/// Logs a warning if a handshake failed because the local clock is behind, at most once a minute.
pub(crate) fn tell_lag(credentials: &Credentials) {
    if let Some(lag) = credentials.lag_to_tell() {
        tracing::warn!("{lag}");
    }
}

/// A streaming request body.
pub type StreamedBody = UnsyncBoxBody<Bytes, io::Error>;

/// A buffered or streaming request body.
enum Sent {
    Whole(Full<Bytes>),
    Streamed(StreamedBody),
}

impl Body for Sent {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Sent::Whole(body) => Pin::new(body).poll_frame(context).map_err(|never| match never {}),
            Sent::Streamed(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Sent::Whole(body) => body.is_end_stream(),
            Sent::Streamed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Sent::Whole(body) => body.size_hint(),
            Sent::Streamed(body) => body.size_hint(),
        }
    }
}

type Sender = SendRequest<Sent>;

/// The connection state of one address. It is locked while connecting, so concurrent calls share one attempt.
type Slot = Arc<AsyncMutex<Line>>;

/// The latest connection to an address.
#[derive(Default)]
struct Line {
    sender: Option<Sender>,
    /// Incremented for each new connection.
    number: u64,
    /// When the last connection attempt timed out.
    unanswered: Option<Instant>,
}

impl Line {
    /// The connection, unless it is known to be closed.
    fn alive(&self) -> Option<&Sender> {
        self.sender.as_ref().filter(|sender| !sender.is_closed())
    }
}

/// Connections to other agents. Clones share them.
#[derive(Clone)]
pub struct Channels {
    dial: Dial,
    slots: Arc<Mutex<HashMap<String, Slot>>>,
}

#[derive(Clone)]
enum Dial {
    By(Security),
    /// A fixed configuration, for an agent that has no credentials yet.
    With(Arc<ClientConfig>),
}

impl Channels {
    /// Creates a pool with the given transport security.
    pub fn new(security: Security) -> Self {
        Self { dial: Dial::By(security), slots: Arc::default() }
    }

    /// Creates a pool that uses the caller's TLS configuration.
    pub fn with_config(config: Arc<ClientConfig>) -> Self {
        Self { dial: Dial::With(config), slots: Arc::default() }
    }

    /// The URI scheme of requests.
    fn scheme(&self) -> &'static str {
        match self.dial {
            Dial::By(Security::Plain) => "http",
            _ => "https",
        }
    }

    /// The URI of `path_and_query` on `address`.
    pub fn uri(&self, address: &str, path_and_query: &str) -> String {
        format!("{}://{address}{path_and_query}", self.scheme())
    }

    /// Sends a request, whose URI comes from [`Channels::uri`], and waits at most `deadline` for the response headers.
    ///
    /// # Errors
    /// If connecting fails, the connection breaks, or the call times out.
    pub async fn call(&self, address: &str, request: Request<Full<Bytes>>, deadline: Duration) -> Result<Response<Incoming>, CallError> {
        self.send(address, request.map(Sent::Whole), deadline).await
    }

    /// As [`Channels::call`], with a request body that keeps streaming after the response has started.
    ///
    /// # Errors
    /// As [`Channels::call`].
    pub async fn stream(&self, address: &str, request: Request<StreamedBody>, deadline: Duration) -> Result<Response<Incoming>, CallError> {
        self.send(address, request.map(Sent::Streamed), deadline).await
    }

    async fn send(&self, address: &str, request: Request<Sent>, deadline: Duration) -> Result<Response<Incoming>, CallError> {
        let end = Instant::now() + deadline;
        let late = |unsent| CallError::Timeout { address: address.to_owned(), after: deadline, unsent };
        let mut request = request;
        let mut dead = None;
        loop {
            let connected = timeout_at(end, self.connection(address, dead)).await.map_err(|_| late(true))?;
            let (mut sender, number) = connected.map_err(|source| CallError::Connect { address: address.to_owned(), source })?;
            match timeout_at(end, sender.try_send_request(request)).await.map_err(|_| late(false))? {
                Ok(response) => return Ok(response),
                Err(mut failed) => match failed.take_message() {
                    // The connection had died unnoticed. The request was not sent, so retry it on a new connection.
                    Some(unsent) if dead.is_none() => (request, dead) = (unsent, Some(number)),
                    message => {
                        let reason = floe_errors::chain(failed.error());
                        return Err(CallError::Broken { address: address.to_owned(), reason, unsent: message.is_some() });
                    }
                },
            }
        }
    }

    /// Returns the live connection to `address` and its generation, or opens a new one. Never returns the generation `dead`.
    async fn connection(&self, address: &str, dead: Option<u64>) -> io::Result<(Sender, u64)> {
        let asked = Instant::now();
        let line = self.slot(address).lock_owned().await;
        if let Some(sender) = line.alive().filter(|_| dead != Some(line.number)) {
            return Ok((sender.clone(), line.number));
        }
        // Another call's attempt timed out while this one waited. Fail now instead of queueing for the same timeout, so the caller can try
        // another server.
        if line.unanswered.is_some_and(|at| at > asked) {
            return Err(unanswered());
        }
        // Connect in a separate task, so that the attempt outlives a call with a short deadline and serves the next one. Otherwise no call
        // could reach a server whose connect time exceeds the deadline.
        tokio::spawn(self.clone().make(line, address.to_owned())).await.map_err(io::Error::other)?
    }

    async fn make(self, mut line: OwnedMutexGuard<Line>, address: String) -> io::Result<(Sender, u64)> {
        line.sender = None;
        let Ok(made) = timeout(CONNECT, self.connect(&address)).await else {
            line.unanswered = Some(Instant::now());
            return Err(unanswered());
        };
        let sender = made?;
        line.number += 1;
        line.sender = Some(sender.clone());
        Ok((sender, line.number))
    }

    /// Evidence from peer certificates that the local clock is behind, if any.
    pub fn lag(&self) -> Option<Lag> {
        match &self.dial {
            Dial::By(security) => security.lag(),
            Dial::With(_) => None,
        }
    }

    fn slot(&self, address: &str) -> Slot {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len() >= REMEMBERED && !slots.contains_key(address) {
            // A slot with another reference is about to be used.
            slots.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|line| line.alive().is_some()));
        }
        Arc::clone(slots.entry(address.to_owned()).or_default())
    }

    async fn connect(&self, address: &str) -> io::Result<Sender> {
        let stream = TcpStream::connect(address).await?;
        // Disable Nagle's algorithm, so that small messages are not delayed.
        stream.set_nodelay(true)?;
        let (config, credentials) = match &self.dial {
            Dial::By(Security::Plain) => return speak(stream).await,
            Dial::By(Security::Tls(credentials)) => (credentials.client_config(), Some(credentials)),
            Dial::With(config) => (Arc::clone(config), None),
        };
        let connected = TlsConnector::from(config).connect(floe_pki::server_name(), stream).await;
        if let (Err(_), Some(credentials)) = (&connected, credentials) {
            tell_lag(credentials);
        }
        speak(connected.map_err(plainly)?).await
    }
}

fn unanswered() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("not connected in {CONNECT:?}"))
}

/// Replaces a TLS error with the peer verification error inside it, whose message is clearer.
fn plainly(error: io::Error) -> io::Error {
    match PeerError::beneath(&error) {
        Some(refusal) => io::Error::new(io::ErrorKind::InvalidData, refusal.clone()),
        None => error,
    }
}

/// Performs the HTTP/2 handshake, and spawns a task that drives the connection until it ends.
async fn speak<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(stream: S) -> io::Result<Sender> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(PING_EVERY).keep_alive_timeout(SILENCE).keep_alive_while_idle(true);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(error = floe_errors::chain(&error), "a connection to another agent ended");
        }
    });
    Ok(sender)
}

/// Reads a body of at most `limit` bytes.
///
/// # Errors
/// If the body is larger, the connection breaks, or reading takes longer than `within`.
pub async fn read_body(body: Incoming, limit: usize, within: Duration) -> io::Result<Bytes> {
    let collected = timeout(within, Limited::new(body, limit).collect()).await;
    let collected = collected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
    collected.map(http_body_util::Collected::to_bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
