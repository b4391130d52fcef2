//! Calls multiplexed over a pipe.

use crate::support::{TIMEOUT, ms, wait_for};
use bytes::Bytes;
use floe_rpc::{
    CallError, Channels, Pipes, Security,
    pipes::{MAX_PIPED_BYTES, Outcome, serve_pipe},
};
use futures::future::join_all;
use http_body_util::BodyExt;
use hyper::{Request, Response, body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};

type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, std::io::Error>;

/// A fake agent that serves pipes.
struct Host {
    address: String,
    /// Number of open pipes.
    open: Arc<AtomicUsize>,
    shutdown: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Host {
    async fn start(supports_pipes: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let open = Arc::<AtomicUsize>::default();
        let shutdown = watch::Sender::new(false);
        let (open_count, shutdown_signal) = (Arc::clone(&open), shutdown.subscribe());
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (open_count, shutdown_signal) = (Arc::clone(&open_count), shutdown_signal.clone());
                let service = service_fn(move |request| serve(request, supports_pipes, Arc::clone(&open_count), shutdown_signal.clone()));
                connections.spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { address, open, shutdown, task }
    }

    fn open(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(
    request: Request<Incoming>,
    supports_pipes: bool,
    open: Arc<AtomicUsize>,
    mut shutdown: watch::Receiver<bool>,
) -> Result<Response<Body>, Infallible> {
    if !supports_pipes {
        // Like an older build, which reads the pipe as one long request body.
        drop(request.collect().await);
        return Ok(Response::builder().status(404).body(Body::default()).unwrap());
    }
    let target = request.headers()["x-target"].to_str().unwrap().to_owned();
    open.fetch_add(1, Ordering::SeqCst);
    let shutdown_signal = async move { drop(shutdown.wait_for(|is_shutting_down| *is_shutting_down).await) };
    let responses = serve_pipe(request.into_body(), shutdown_signal, move |name, body| handle_call(target.clone(), name, body));
    Ok(Response::new(Body::new(CountedBody(responses, open))))
}

/// `echo` echoes the body, `wait` does so after a delay, and `never` hangs. Other calls are refused.
async fn handle_call(target: String, name: Bytes, body: Bytes) -> (Outcome, Vec<u8>) {
    match &name[..] {
        b"echo" => {}
        b"wait" => tokio::time::sleep(ms(100)).await,
        b"never" => std::future::pending().await,
        _ => return (Outcome::Refused, b"no".to_vec()),
    }
    (Outcome::Done, [target.as_bytes(), b" ", &body].concat())
}

/// A response body that decrements the count of open pipes on drop.
struct CountedBody(floe_rpc::pipes::Outgoing, Arc<AtomicUsize>);

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = std::io::Error;
    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<std::io::Result<hyper::body::Frame<Bytes>>>> {
        std::pin::Pin::new(&mut self.0).poll_frame(context)
    }
}

impl Drop for CountedBody {
    fn drop(&mut self) {
        self.1.fetch_sub(1, Ordering::SeqCst);
    }
}

fn pipes() -> Pipes {
    Pipes::new(Channels::new(Security::Plain), "/pipe", "x-target")
}

async fn call(pipes: &Pipes, host: &Host, name: &str, body: &str, deadline: Duration) -> Option<Result<(Outcome, String), CallError>> {
    let response = pipes.call(&host.address, "a", name, body.as_bytes(), deadline).await?;
    Some(response.map(|response| (response.outcome, String::from_utf8(response.body.to_vec()).unwrap())))
}

/// Calls until the pipe is open.
async fn wait_until_open(pipes: &Pipes, host: &Host) {
    let open = async {
        while call(pipes, host, "echo", "", TIMEOUT).await.is_none() {
            tokio::time::sleep(ms(1)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, open).await.unwrap();
}

#[tokio::test]
async fn concurrent_calls_get_their_own_responses() {
    let (host, pipes) = (Host::start(true).await, pipes());
    assert!(call(&pipes, &host, "echo", "too early", TIMEOUT).await.is_none(), "a call must not wait for the pipe to open");
    wait_until_open(&pipes, &host).await;
    let calls = (0..3000).map(|n| {
        let (pipes, host) = (&pipes, &host);
        async move {
            let name = if n % 7 == 0 { "wait" } else { "echo" };
            assert_eq!(call(pipes, host, name, &n.to_string(), TIMEOUT).await.unwrap().unwrap(), (Outcome::Done, format!("a {n}")));
        }
    });
    join_all(calls).await;
    assert_eq!(call(&pipes, &host, "other", "", TIMEOUT).await.unwrap().unwrap(), (Outcome::Refused, "no".to_owned()));
    assert_eq!(host.open(), 1);
}

#[tokio::test]
async fn oversized_call_is_not_piped() {
    let (host, pipes) = (Host::start(true).await, pipes());
    wait_until_open(&pipes, &host).await;
    let largest = "x".repeat(MAX_PIPED_BYTES);
    assert_eq!(call(&pipes, &host, "echo", &largest, TIMEOUT).await.unwrap().unwrap().1.len(), MAX_PIPED_BYTES + 2);
    assert!(call(&pipes, &host, "echo", &format!("{largest}x"), TIMEOUT).await.is_none());
}

#[tokio::test]
async fn timed_out_call_keeps_pipe_open() {
    let (host, pipes) = (Host::start(true).await, pipes());
    wait_until_open(&pipes, &host).await;
    let error = call(&pipes, &host, "never", "", ms(50)).await.unwrap().unwrap_err();
    assert!(matches!(&error, CallError::Timeout { .. }) && !error.is_certainly_unsent(), "{error:?}");
    assert_eq!(call(&pipes, &host, "echo", "b", TIMEOUT).await.unwrap().unwrap().1, "a b");
    assert_eq!(host.open(), 1);
}

#[tokio::test]
async fn shutdown_finishes_calls_in_flight_and_closes_pipe() {
    let (host, pipes) = (Host::start(true).await, pipes());
    wait_until_open(&pipes, &host).await;
    let late = tokio::spawn({
        let (pipes, address) = (pipes.clone(), host.address.clone());
        async move { pipes.call(&address, "a", "wait", b"late", TIMEOUT).await.unwrap().unwrap().body }
    });
    tokio::task::yield_now().await;
    host.shutdown.send_replace(true);
    assert_eq!(late.await.unwrap(), "a late");
    wait_for("the end of the pipe", || host.open() == 0).await;
}

#[tokio::test]
async fn broken_pipe_fails_pending_calls_and_reopens() {
    let (host, pipes) = (Host::start(true).await, pipes());
    wait_until_open(&pipes, &host).await;
    let waiting = tokio::spawn({
        let (pipes, address) = (pipes.clone(), host.address.clone());
        async move { pipes.call(&address, "a", "never", b"", TIMEOUT).await.unwrap().unwrap_err() }
    });
    tokio::time::sleep(ms(20)).await;
    drop(host);
    let error = waiting.await.unwrap();
    assert!(matches!(&error, CallError::Broken { .. }) && !error.is_certainly_unsent(), "{error:?}");
    let next = Host::start(true).await;
    wait_until_open(&pipes, &next).await;
}

#[tokio::test]
async fn older_agent_has_no_pipes() {
    let (host, pipes) = (Host::start(false).await, pipes());
    for _ in 0..20 {
        assert!(call(&pipes, &host, "echo", "", TIMEOUT).await.is_none());
        tokio::time::sleep(ms(5)).await;
    }
}
