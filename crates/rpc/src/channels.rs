//! The client side: one HTTP/2 connection per address, opened on demand, shared by all calls and reopened when it dies.

use crate::CallError;
use bytes::Bytes;
use floe_pki::{ClockLag, Credentials, PeerError};
use http_body_util::{BodyExt, Full, Limited, combinators::UnsyncBoxBody};
use hyper::{
    Request, Response,
    body::{Body, Frame, Incoming, SizeHint},
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::ClientConfig;
use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    runtime::Handle,
    sync::{Mutex as AsyncMutex, OwnedMutexGuard, watch},
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::TlsConnector;

/// How long a connection may be idle before a keepalive ping is sent.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for the keepalive ping. A silent connection is closed after the ping interval plus this timeout.
pub const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for connecting, regardless of the call's deadline.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Cache size at which addresses without a live connection are evicted.
const MAX_CACHED_ADDRESSES: usize = 64;
/// The HTTP/2 receive window of each stream between regions.
pub const REGION_STREAM_WINDOW: u32 = 1 << 20;
/// The HTTP/2 receive window of a connection between regions. It is the protocol's maximum, so that unread streams cannot stall the others.
pub const REGION_CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// Transport security between agents.
#[derive(Clone)]
pub enum Security {
    /// Plaintext: on loopback only, for development.
    Plain,
    /// Mutual TLS.
    Tls(Credentials),
}

impl Security {
    /// See [`Credentials::expiry_message`].
    pub fn expiry_message(&self) -> Option<String> {
        match self {
            Security::Plain => None,
            Security::Tls(credentials) => credentials.expiry_message(),
        }
    }

    /// Evidence from peer certificates that the local clock is behind, if any. See [`Credentials::clock_lag`].
    pub fn clock_lag(&self) -> Option<ClockLag> {
        match self {
            Security::Plain => None,
            Security::Tls(credentials) => credentials.clock_lag(),
        }
    }
}

/// Logs a warning if a handshake failed because the local clock is behind, at most once a minute.
pub(crate) fn log_clock_lag(credentials: &Credentials) {
    if let Some(clock_lag) = credentials.clock_lag_to_log() {
        tracing::warn!("{clock_lag}");
    }
}

/// A streaming request body.
pub type StreamedBody = UnsyncBoxBody<Bytes, io::Error>;

/// A buffered or streaming request body.
enum RequestBody {
    Buffered(Full<Bytes>),
    Streamed(StreamedBody),
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            RequestBody::Buffered(body) => Pin::new(body).poll_frame(context).map_err(|never| match never {}),
            RequestBody::Streamed(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Buffered(body) => body.is_end_stream(),
            RequestBody::Streamed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Buffered(body) => body.size_hint(),
            RequestBody::Streamed(body) => body.size_hint(),
        }
    }
}

type Sender = SendRequest<RequestBody>;

/// The connection state of one address. It is locked while connecting, so concurrent calls share one attempt.
type Slot = Arc<AsyncMutex<ConnectionState>>;

/// The latest connection to an address.
#[derive(Default)]
struct ConnectionState {
    sender: Option<Sender>,
    /// Incremented for each new connection.
    generation: u64,
    /// When the last connection attempt timed out.
    timed_out_at: Option<Instant>,
}

impl ConnectionState {
    /// The connection, unless it is known to be closed.
    fn live_sender(&self) -> Option<&Sender> {
        self.sender.as_ref().filter(|sender| !sender.is_closed())
    }
}

/// Connections to other agents. Clones share them.
#[derive(Clone)]
pub struct Channels {
    dialer: Dialer,
    slots: Arc<Mutex<HashMap<String, Slot>>>,
    /// Drives the connections. By default, that is the runtime of the call that opens one.
    runtime: Option<Handle>,
}

#[derive(Clone)]
enum Dialer {
    Security(Security),
    /// A fixed configuration, for an agent that has no credentials yet.
    Config(Arc<ClientConfig>),
    /// The servers of another region.
    Region(Arc<ClientConfig>, watch::Receiver<()>),
}

/// Spawns the tasks of a connection. With a receiver, they end when its sender is dropped, which closes the socket.
#[derive(Clone)]
struct Executor(Option<watch::Receiver<()>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        let Some(mut open) = self.0.clone() else { return drop(tokio::spawn(task)) };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = open.changed() => {}
                () = task => {}
            }
        });
    }
}

impl Channels {
    /// Creates a pool with the given transport security.
    pub fn new(security: Security) -> Self {
        Self { dialer: Dialer::Security(security), slots: Arc::default(), runtime: None }
    }

    /// Creates a pool that uses the caller's TLS configuration.
    pub fn with_config(config: Arc<ClientConfig>) -> Self {
        Self { dialer: Dialer::Config(config), slots: Arc::default(), runtime: None }
    }

    /// Creates a pool for the servers of another region. Dropping the sender of `open` cuts its connections, even those with open streams.
    pub fn for_region(config: Arc<ClientConfig>, open: watch::Receiver<()>) -> Self {
        Self { dialer: Dialer::Region(config, open), slots: Arc::default(), runtime: None }
    }

    /// Creates a pool with the same security that shares no connection with this one.
    #[must_use]
    pub fn separate(&self) -> Self {
        Self { dialer: self.dialer.clone(), slots: Arc::default(), runtime: self.runtime.clone() }
    }

    /// Drives all connections on `runtime`, whichever runtime calls.
    #[must_use]
    pub fn on_runtime(self, runtime: Handle) -> Self {
        Self { runtime: Some(runtime), ..self }
    }

    pub(crate) fn runtime(&self) -> Handle {
        self.runtime.clone().unwrap_or_else(Handle::current)
    }

    /// The URI scheme of requests.
    fn scheme(&self) -> &'static str {
        match self.dialer {
            Dialer::Security(Security::Plain) => "http",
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
        self.send(address, request.map(RequestBody::Buffered), deadline).await
    }

    /// As [`Channels::call`], with a request body that keeps streaming after the response has started.
    ///
    /// # Errors
    /// As [`Channels::call`].
    pub async fn stream(&self, address: &str, request: Request<StreamedBody>, deadline: Duration) -> Result<Response<Incoming>, CallError> {
        self.send(address, request.map(RequestBody::Streamed), deadline).await
    }

    async fn send(&self, address: &str, request: Request<RequestBody>, deadline: Duration) -> Result<Response<Incoming>, CallError> {
        let expires_at = Instant::now() + deadline;
        let timed_out = |unsent| CallError::Timeout { address: address.to_owned(), after: deadline, unsent };
        let mut request = request;
        let mut dead_generation = None;
        loop {
            let connected = timeout_at(expires_at, self.connection(address, dead_generation)).await.map_err(|_| timed_out(true))?;
            let (mut sender, generation) = connected.map_err(|source| CallError::Connect { address: address.to_owned(), source })?;
            match timeout_at(expires_at, sender.try_send_request(request)).await.map_err(|_| timed_out(false))? {
                Ok(response) => return Ok(response),
                Err(mut failed) => match failed.take_message() {
                    // The connection had died unnoticed. The request was not sent, so retry it on a new connection.
                    Some(unsent) if dead_generation.is_none() => (request, dead_generation) = (unsent, Some(generation)),
                    message => {
                        let mut reason = floe_errors::chain(failed.error());
                        if let Dialer::Security(security) = &self.dialer {
                            reason.extend(security.expiry_message().map(|message| format!("; {message}")));
                        }
                        return Err(CallError::Broken { address: address.to_owned(), reason, unsent: message.is_some() });
                    }
                },
            }
        }
    }

    /// Returns the live connection to `address` and its generation, or opens a new one. Never reuses the connection with generation
    /// `dead_generation`.
    async fn connection(&self, address: &str, dead_generation: Option<u64>) -> io::Result<(Sender, u64)> {
        let requested_at = Instant::now();
        let state = self.slot(address).lock_owned().await;
        if let Some(sender) = state.live_sender().filter(|_| dead_generation != Some(state.generation)) {
            return Ok((sender.clone(), state.generation));
        }
        // Another call's attempt timed out while this one waited. Fail now instead of queueing for the same timeout, so the caller can try
        // another server.
        if state.timed_out_at.is_some_and(|at| at > requested_at) {
            return Err(connect_timeout_error());
        }
        // Connect in a separate task, so that the attempt outlives a call with a short deadline and serves the next one. Otherwise no call
        // could reach a server whose connect time exceeds the deadline.
        self.runtime().spawn(self.clone().reconnect(state, address.to_owned())).await.map_err(io::Error::other)?
    }

    async fn reconnect(self, mut state: OwnedMutexGuard<ConnectionState>, address: String) -> io::Result<(Sender, u64)> {
        state.sender = None;
        let Ok(result) = timeout(CONNECT_TIMEOUT, self.connect(&address)).await else {
            state.timed_out_at = Some(Instant::now());
            return Err(connect_timeout_error());
        };
        let sender = result?;
        state.generation += 1;
        state.sender = Some(sender.clone());
        Ok((sender, state.generation))
    }

    /// Evidence from peer certificates that the local clock is behind, if any.
    pub fn clock_lag(&self) -> Option<ClockLag> {
        match &self.dialer {
            Dialer::Security(security) => security.clock_lag(),
            Dialer::Config(_) | Dialer::Region(..) => None,
        }
    }

    fn slot(&self, address: &str) -> Slot {
        let mut slots = self.slots.lock();
        if slots.len() >= MAX_CACHED_ADDRESSES && !slots.contains_key(address) {
            // Keep slots with a live connection, and slots that a call holds a reference to and is about to use.
            slots.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|state| state.live_sender().is_some()));
        }
        Arc::clone(slots.entry(address.to_owned()).or_default())
    }

    async fn connect(&self, address: &str) -> io::Result<Sender> {
        let stream = TcpStream::connect(address).await?;
        // Disable Nagle's algorithm, so that small messages are not delayed.
        stream.set_nodelay(true)?;
        let (config, credentials) = match &self.dialer {
            Dialer::Security(Security::Plain) => return start_http2(stream, &self.dialer).await,
            Dialer::Security(Security::Tls(credentials)) => (credentials.client_config(), Some(credentials)),
            Dialer::Config(config) | Dialer::Region(config, _) => (Arc::clone(config), None),
        };
        let connected = TlsConnector::from(config).connect(floe_pki::server_name(), stream).await;
        if let (Err(_), Some(credentials)) = (&connected, credentials) {
            log_clock_lag(credentials);
        }
        start_http2(connected.map_err(unwrap_peer_error)?, &self.dialer).await
    }
}

fn connect_timeout_error() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("not connected in {CONNECT_TIMEOUT:?}"))
}

/// Replaces a TLS error with the peer verification error inside it, whose message is clearer.
fn unwrap_peer_error(error: io::Error) -> io::Error {
    match PeerError::find_in(&error) {
        Some(peer_error) => io::Error::new(io::ErrorKind::InvalidData, peer_error.clone()),
        None => error,
    }
}

/// Performs the HTTP/2 handshake, and spawns a task that drives the connection until it ends.
async fn start_http2<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(stream: S, dialer: &Dialer) -> io::Result<Sender> {
    let mut builder = Builder::new(Executor(None));
    if let Dialer::Region(_, open) = dialer {
        builder = Builder::new(Executor(Some(open.clone())));
        builder.initial_stream_window_size(REGION_STREAM_WINDOW);
    }
    // Within a region too, because a client agent's heartbeats share a connection with the lists that it forwards to slow readers.
    builder.initial_connection_window_size(REGION_CONNECTION_WINDOW);
    builder.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT).keep_alive_while_idle(true);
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
/// If the body is larger, the connection breaks, or reading takes longer than `deadline`.
pub async fn read_body(body: Incoming, limit: usize, deadline: Duration) -> io::Result<Bytes> {
    let collected = timeout(deadline, Limited::new(body, limit).collect()).await;
    let collected = collected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
    collected.map(http_body_util::Collected::to_bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
