//! Calls multiplexed over a pipe.

use crate::support::{ENOUGH, ms, wait_for};
use bytes::Bytes;
use floe_rpc::{
    CallError, Channels, Pipes, Security,
    pipes::{MAX_PIPED_BYTES, Verdict, answer_calls},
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
    leaving: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Host {
    async fn start(knows_pipes: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let open = Arc::<AtomicUsize>::default();
        let leaving = watch::Sender::new(false);
        let (counted, left) = (Arc::clone(&open), leaving.subscribe());
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (counted, left) = (Arc::clone(&counted), left.clone());
                let service = service_fn(move |request| answer(request, knows_pipes, Arc::clone(&counted), left.clone()));
                connections.spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { address, open, leaving, task }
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

async fn answer(
    request: Request<Incoming>,
    knows_pipes: bool,
    open: Arc<AtomicUsize>,
    mut leaving: watch::Receiver<bool>,
) -> Result<Response<Body>, Infallible> {
    if !knows_pipes {
        // Like an older build, which reads the pipe as one long request body.
        drop(request.collect().await);
        return Ok(Response::builder().status(404).body(Body::default()).unwrap());
    }
    let target = request.headers()["x-target"].to_str().unwrap().to_owned();
    open.fetch_add(1, Ordering::SeqCst);
    let left = async move { drop(leaving.wait_for(|is_leaving| *is_leaving).await) };
    let answers = answer_calls(request.into_body(), left, move |name, body| said(target.clone(), name, body));
    Ok(Response::new(Body::new(Counted(answers, open))))
}

/// `echo` echoes the body, `wait` does so after a delay, and `never` hangs. Other calls are refused.
async fn said(target: String, name: Bytes, body: Bytes) -> (Verdict, Vec<u8>) {
    match &name[..] {
        b"echo" => {}
        b"wait" => tokio::time::sleep(ms(100)).await,
        b"never" => std::future::pending().await,
        _ => return (Verdict::Refused, b"no".to_vec()),
    }
    (Verdict::Done, [target.as_bytes(), b" ", &body].concat())
}

/// A response body that decrements the count of open pipes on drop.
struct Counted(floe_rpc::pipes::Outgoing, Arc<AtomicUsize>);

impl hyper::body::Body for Counted {
    type Data = Bytes;
    type Error = std::io::Error;
    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<std::io::Result<hyper::body::Frame<Bytes>>>> {
        std::pin::Pin::new(&mut self.0).poll_frame(context)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.fetch_sub(1, Ordering::SeqCst);
    }
}

fn pipes() -> Pipes {
    Pipes::new(Channels::new(Security::Plain), "/pipe", "x-target")
}

async fn ask(pipes: &Pipes, host: &Host, name: &str, body: &str, deadline: Duration) -> Option<Result<(Verdict, String), CallError>> {
    let answer = pipes.call(&host.address, "a", name, body.as_bytes(), deadline).await?;
    Some(answer.map(|answer| (answer.verdict, String::from_utf8(answer.body.to_vec()).unwrap())))
}

/// Calls until the pipe is open.
async fn opened(pipes: &Pipes, host: &Host) {
    let open = async {
        while ask(pipes, host, "echo", "", ENOUGH).await.is_none() {
            tokio::time::sleep(ms(1)).await;
        }
    };
    tokio::time::timeout(ENOUGH, open).await.unwrap();
}

#[tokio::test]
async fn many_calls_share_a_pipe_and_each_gets_its_own_answer() {
    let (host, pipes) = (Host::start(true).await, pipes());
    assert!(ask(&pipes, &host, "echo", "too early", ENOUGH).await.is_none(), "a pipe is not waited for");
    opened(&pipes, &host).await;
    let calls = (0..3000).map(|n| {
        let (pipes, host) = (&pipes, &host);
        async move {
            let name = if n % 7 == 0 { "wait" } else { "echo" };
            assert_eq!(ask(pipes, host, name, &n.to_string(), ENOUGH).await.unwrap().unwrap(), (Verdict::Done, format!("a {n}")));
        }
    });
    join_all(calls).await;
    assert_eq!(ask(&pipes, &host, "other", "", ENOUGH).await.unwrap().unwrap(), (Verdict::Refused, "no".to_owned()));
    assert_eq!(host.open(), 1);
}

#[tokio::test]
async fn what_is_too_large_goes_another_way() {
    let (host, pipes) = (Host::start(true).await, pipes());
    opened(&pipes, &host).await;
    let largest = "x".repeat(MAX_PIPED_BYTES);
    assert_eq!(ask(&pipes, &host, "echo", &largest, ENOUGH).await.unwrap().unwrap().1.len(), MAX_PIPED_BYTES + 2);
    assert!(ask(&pipes, &host, "echo", &format!("{largest}x"), ENOUGH).await.is_none());
}

#[tokio::test]
async fn a_call_that_is_given_up_leaves_the_pipe_to_the_others() {
    let (host, pipes) = (Host::start(true).await, pipes());
    opened(&pipes, &host).await;
    let error = ask(&pipes, &host, "never", "", ms(50)).await.unwrap().unwrap_err();
    assert!(matches!(&error, CallError::Timeout { .. }) && !error.is_certainly_unsent(), "{error:?}");
    assert_eq!(ask(&pipes, &host, "echo", "b", ENOUGH).await.unwrap().unwrap().1, "a b");
    assert_eq!(host.open(), 1);
}

#[tokio::test]
async fn an_agent_that_leaves_answers_what_it_has_and_gets_no_more() {
    let (host, pipes) = (Host::start(true).await, pipes());
    opened(&pipes, &host).await;
    let late = tokio::spawn({
        let (pipes, address) = (pipes.clone(), host.address.clone());
        async move { pipes.call(&address, "a", "wait", b"late", ENOUGH).await.unwrap().unwrap().body }
    });
    tokio::task::yield_now().await;
    host.leaving.send_replace(true);
    assert_eq!(late.await.unwrap(), "a late");
    wait_for("the end of the pipe", || host.open() == 0).await;
}

#[tokio::test]
async fn a_pipe_that_breaks_tells_who_waits_and_is_made_anew() {
    let (host, pipes) = (Host::start(true).await, pipes());
    opened(&pipes, &host).await;
    let waiting = tokio::spawn({
        let (pipes, address) = (pipes.clone(), host.address.clone());
        async move { pipes.call(&address, "a", "never", b"", ENOUGH).await.unwrap().unwrap_err() }
    });
    tokio::time::sleep(ms(20)).await;
    drop(host);
    let error = waiting.await.unwrap();
    assert!(matches!(&error, CallError::Broken { .. }) && !error.is_certainly_unsent(), "{error:?}");
    let next = Host::start(true).await;
    opened(&pipes, &next).await;
}

#[tokio::test]
async fn an_older_agent_has_no_pipes() {
    let (host, pipes) = (Host::start(false).await, pipes());
    for _ in 0..20 {
        assert!(ask(&pipes, &host, "echo", "", ENOUGH).await.is_none());
        tokio::time::sleep(ms(5)).await;
    }
}
