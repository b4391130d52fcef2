//! Test CAs, agent credentials, and test servers ([`Host`]) on loopback. Each host has its own thread and runtime, so a test can block
//! until the host stops without its own connection tasks running and noticing the close.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "each test file uses its part")]

use bytes::Bytes;
use floe_model::{Nanos, Timestamp};
use floe_pki::{Ca, Clock, ClusterId, Credentials, Keypair, Role, Trust};
use floe_rpc::{Acceptor, CallError, Caller, Channels, Security, read_body};
use http_body_util::Full;
use hyper::{
    Request, Response,
    body::{Body, Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    convert::Infallible,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    thread::JoinHandle,
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::oneshot,
    task::JoinSet,
};

/// The current time in tests: 2026-01-01 00:00:00.
const NOW: Timestamp = Timestamp(1_767_225_600_000_000_000);

/// A timeout that no successful operation reaches.
pub const TIMEOUT: Duration = Duration::from_secs(20);

pub fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A new CA for this cluster.
pub fn new_ca(cluster: ClusterId) -> Ca {
    Ca::create(cluster, NOW, Nanos::from_hours(1)).unwrap()
}

/// The CA of a new cluster.
pub fn new_cluster() -> Ca {
    new_ca(ClusterId::generate())
}

pub fn clock() -> Clock {
    Clock::new(|| NOW)
}

/// Credentials for an agent that is certified by `issuer` and trusts the CAs in `trusted`.
pub fn agent_trusting(issuer: &Ca, trusted: &[&Ca], role: Role) -> Credentials {
    agent_with_clock(clock(), issuer, trusted, role)
}

/// Credentials for an agent whose clock is behind by `lag`.
pub fn lagging_agent(cluster: &Ca, lag: Nanos, role: Role) -> Credentials {
    agent_with_clock(Clock::new(move || NOW.plus(Nanos(-lag.0))), cluster, &[cluster], role)
}

fn agent_with_clock(clock: Clock, issuer: &Ca, trusted: &[&Ca], role: Role) -> Credentials {
    let key = Keypair::generate();
    let request = floe_pki::Request::verify(&key.request(&"agent".parse().unwrap())).unwrap();
    let certificate = issuer.issue(&request, role, NOW, Nanos::from_hours(1)).unwrap();
    let trust = Trust::new(trusted.iter().map(|ca| ca.certificate().clone()).collect()).unwrap();
    Credentials::new(key, certificate, trust, clock).unwrap()
}

pub fn agent(cluster: &Ca, role: Role) -> Credentials {
    agent_trusting(cluster, &[cluster], role)
}

/// A host's counters.
#[derive(Default)]
pub struct Counts {
    connections: AtomicUsize,
    requests: AtomicUsize,
    failed_handshakes: AtomicUsize,
}

/// A test server. [`respond`] lists its endpoints.
pub struct Host {
    pub address: String,
    counts: Arc<Counts>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Host {
    /// Starts a host on an ephemeral port.
    pub fn start(security: Security) -> Self {
        Self::start_on(security, std::net::TcpListener::bind("127.0.0.1:0").unwrap())
    }

    /// Starts a host at `address`, which a killed host has freed.
    pub fn start_at(security: Security, address: &str) -> Self {
        Self::start_on(security, std::net::TcpListener::bind(address).unwrap())
    }

    /// Starts a host on an existing listener.
    pub fn start_on(security: Security, listener: std::net::TcpListener) -> Self {
        let address = listener.local_addr().unwrap().to_string();
        let counts = Arc::<Counts>::default();
        let (stop, stopped) = oneshot::channel();
        let shared = Arc::clone(&counts);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(serve(listener, Acceptor::new(security), shared, stopped));
        });
        Self { address, counts, stop: Some(stop), thread: Some(thread) }
    }

    /// Number of accepted connections, including failed handshakes.
    pub fn connections(&self) -> usize {
        self.counts.connections.load(Ordering::SeqCst)
    }

    /// Number of requests received.
    pub fn requests(&self) -> usize {
        self.counts.requests.load(Ordering::SeqCst)
    }

    /// Number of failed handshakes.
    pub fn failed_handshakes(&self) -> usize {
        self.counts.failed_handshakes.load(Ordering::SeqCst)
    }

    /// Stops the host and returns its address, which is now free. All its connections are closed when this returns.
    pub fn kill(mut self) -> String {
        self.shut_down();
        self.address.clone()
    }

    fn shut_down(&mut self) {
        self.stop.take();
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.shut_down();
    }
}

async fn serve(listener: std::net::TcpListener, acceptor: Acceptor, counts: Arc<Counts>, stopped: oneshot::Receiver<()>) {
    listener.set_nonblocking(true).unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    let mut connections = JoinSet::new();
    let accept = async {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            counts.connections.fetch_add(1, Ordering::SeqCst);
            connections.spawn(connection(stream, acceptor.clone(), Arc::clone(&counts)));
        }
    };
    tokio::select! {
        () = accept => {}
        _ = stopped => {}
    }
    connections.shutdown().await;
}

async fn connection(stream: TcpStream, acceptor: Acceptor, counts: Arc<Counts>) {
    let Ok((stream, caller)) = acceptor.accept(stream).await else {
        counts.failed_handshakes.fetch_add(1, Ordering::SeqCst);
        return;
    };
    let service = service_fn(move |request: Request<Incoming>| {
        counts.requests.fetch_add(1, Ordering::SeqCst);
        respond(request, caller.clone())
    });
    // Tests check the outcome on the caller's side.
    let _ = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
}

/// `/who` returns the caller's identity, `/bytes/N` returns N bytes, `/begin` starts a response that never ends, and `/never` hangs.
async fn respond(request: Request<Incoming>, caller: Caller) -> Result<Response<TestBody>, Infallible> {
    let path = request.uri().path();
    let body = match path.strip_prefix("/bytes/") {
        Some(count) => TestBody { first: vec![7; count.parse().unwrap()].into(), ends: true },
        None if path == "/never" => std::future::pending().await,
        None => TestBody { first: describe(&caller).into(), ends: path != "/begin" },
    };
    Ok(Response::new(body))
}

/// The caller's identity as text.
pub fn describe(caller: &Caller) -> String {
    match caller {
        Caller::Trusted => "trusted".to_owned(),
        Caller::Member(peer) => format!("{} {}", peer.role, peer.id),
        Caller::Anonymous => "stranger".to_owned(),
    }
}

/// A body with one data frame, which then ends or hangs.
struct TestBody {
    first: Bytes,
    ends: bool,
}

impl Body for TestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match (std::mem::take(&mut self.first), self.ends) {
            (first, _) if !first.is_empty() => Poll::Ready(Some(Ok(Frame::data(first)))),
            (_, true) => Poll::Ready(None),
            (_, false) => Poll::Pending,
        }
    }
}

/// Sends a GET request for `path` to `address`.
pub async fn call(channels: &Channels, address: &str, path: &str, deadline: Duration) -> Result<Response<Incoming>, CallError> {
    let request = Request::get(channels.uri(address, path)).body(Full::default()).unwrap();
    channels.call(address, request, deadline).await
}

/// The response body for `path`. Panics if the call fails.
pub async fn get_text(channels: &Channels, host: &Host, path: &str) -> String {
    let response = call(channels, &host.address, path, TIMEOUT).await.unwrap();
    let body = read_body(response.into_body(), 1000, TIMEOUT).await.unwrap();
    String::from_utf8(body.to_vec()).unwrap()
}

/// Polls until `condition` holds.
pub async fn wait_for(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(ms(1)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.unwrap_or_else(|_| unreachable!("{what} did not happen"));
}
