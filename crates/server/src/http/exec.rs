//! `alloc exec`: relays an interactive command between the user and the node that runs the task.
//!
//! ```text
//! user --WebSocket, one JSON frame per message--> any server --HTTP/2 on the RPC port, one JSON frame per line, full duplex--> the node's agent
//! ```
//!
//! docs/decisions/0039 explains why the second hop is not a WebSocket. An agent that runs the allocation itself skips that hop. A client
//! agent serves only its own allocations, because servers would refuse what it forwards.

use super::{
    Agent,
    access::{Principal, check_exec},
    browser::TokenRequired,
    files::failure,
    grant::Grant,
    proxy,
    regions::RegionCaller,
    reply::Failure,
    socket::{Socket, Upgrade, close},
};
use crate::serve::Peer;
use axum::{
    body::{Body, Bytes},
    extract::{
        Request,
        ws::{CloseFrame, Message, close_code},
    },
    http::{HeaderValue, Method, StatusCode, header},
    response::Response,
};
use floe_api::{
    Query,
    node::{ExecInput, ExecOutput, ExecRequest, MAX_EXEC_FRAME_BYTES, NodeError},
};
use floe_model::{AllocId, Allocation, Namespace, acl::Capability, scratch::ScratchSetup};
use futures::{
    Sink, SinkExt, Stream, StreamExt,
    stream::{self, BoxStream},
};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::io::StreamReader;

/// How often the user's connection is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// How long a user may be silent. A live connection responds to every ping.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many input frames are buffered for the process.
const INPUT_BUFFER: usize = 16;
/// How long a user may take to send the handshake frame, if one is expected.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node may take to start the process.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Header that identifies the caller to the node.
const CALLER_HEADER: &str = "x-floe-asked-by";

type Output = BoxStream<'static, Result<ExecOutput, String>>;

/// What a caller needs to run a command in the allocation, and in which namespace.
pub(super) fn required_capabilities(alloc: &Allocation) -> Vec<(Namespace, Capability)> {
    // A command that runs next to an unisolated task has root privileges on the node.
    let has_raw_exec = alloc.job.as_ref().is_some_and(|job| job.has_task(|task| task.driver == "raw_exec"));
    let on_node = has_raw_exec.then(|| (alloc.namespace.clone(), Capability::AllocNodeExec));
    // The task that fills a stage from an archive has the key of production's store, which a preview's token must not get.
    let in_source = ScratchSetup::of(alloc).and_then(|setup| setup.archive).map(|point| (point.namespace, Capability::AllocExec));
    [Some((alloc.namespace.clone(), Capability::AllocExec)), on_node, in_source].into_iter().flatten().collect()
}

/// Handles an exec request for `alloc`: either a WebSocket upgrade, or a stream forwarded by a server.
pub(super) async fn handle(
    agent: Agent,
    request: Request,
    alloc: String,
    grant: Grant,
    record: super::audit::Record,
) -> Result<Response, Failure> {
    let query = Query::parse(request.uri().query().unwrap_or("")).map_err(Failure::bad)?;
    let handshake = query.flag("ws_handshake").map_err(Failure::bad)?;
    let alloc = AllocId::from(alloc);
    let mut grant = grant.for_exec(&alloc);
    if request.extensions().get::<TokenRequired>().is_some() {
        grant.principal = Principal::Unknown;
    }
    if !handshake {
        check_exec(&agent, &grant.principal, &alloc)?;
    }
    let forwarded = request.headers().contains_key(proxy::FORWARDED);
    let exec = parse(&query, alloc, caller(&request, forwarded))?;
    if request.method() == Method::POST && forwarded {
        let input = decode_frames(request.into_body()).filter_map(|frame| std::future::ready(frame.ok())).boxed();
        return Ok(frames_response(exec_local(&agent, exec, input).await?));
    }
    let upgrade = Upgrade::from_request(request, "floe alloc exec").await?;
    let (input_tx, input) = mpsc::channel(INPUT_BUFFER);
    let input = stream::unfold(input, |mut input| async move { Some((input.recv().await?, input)) }).boxed();
    if handshake {
        return Ok(upgrade.accept(move |socket| run_handshake(socket, agent, (exec, grant, record), (input_tx, input))));
    }
    if agent.server.as_ref().is_some_and(|server| server.view().alloc(&exec.alloc).is_none()) {
        // Upgrade anyway, because Nomad's clients expect this error in a close frame.
        let message = format!("Unknown allocation {:?}", exec.alloc.as_str());
        return Ok(upgrade.accept(async move |socket| close(socket, &message).await));
    }
    // Start before the upgrade, so that a failure is an ordinary HTTP error.
    let output = start(&agent, exec, input).await?;
    Ok(upgrade.accept(move |socket| relay(socket, input_tx, output, grant)))
}

fn parse(query: &Query, alloc: AllocId, caller: String) -> Result<ExecRequest, Failure> {
    let text =
        query.get("command").filter(|c| !c.is_empty()).ok_or_else(|| Failure::bad("must provide a command: a JSON list of strings"))?;
    let command: Vec<String> =
        serde_json::from_str(text).map_err(|e| Failure::bad(format!("query parameter command is not a JSON list of strings: {e}")))?;
    let task = query.get("task").filter(|t| !t.is_empty()).map(str::to_owned);
    Ok(ExecRequest { alloc, task, command, terminal: query.flag("tty").map_err(Failure::bad)?, asked_by: caller })
}

fn caller(request: &Request, forwarded: bool) -> String {
    if let Some(caller) = request.extensions().get::<RegionCaller>() {
        return format!("a user in region {}", caller.region);
    }
    let from_header = request.headers().get(CALLER_HEADER).filter(|_| forwarded).and_then(|value| value.to_str().ok()).map(str::to_owned);
    from_header.unwrap_or_else(|| request.extensions().get::<Peer>().map_or_else(|| "unknown".to_owned(), |peer| peer.0.to_string()))
}

/// Starts the command on the allocation's node.
async fn start(agent: &Agent, exec: ExecRequest, input: BoxStream<'static, ExecInput>) -> Result<Output, Failure> {
    match proxy::alloc_node(agent, &exec.alloc)? {
        Some(node) => exec_remote(agent, &node, exec, input).await,
        None => exec_local(agent, exec, input).await,
    }
}

/// Starts the command on the local node.
async fn exec_local(agent: &Agent, exec: ExecRequest, input: BoxStream<'static, ExecInput>) -> Result<Output, Failure> {
    let node = agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    let output = node.exec(exec, input).await.map_err(|error| match &error {
        NodeError::UnknownAlloc(_) if agent.server.is_none() => {
            let message = format!("{error}, and a client-only agent does not forward exec requests: use a server agent");
            Failure::text(StatusCode::NOT_FOUND, message)
        }
        _ => failure(&error),
    })?;
    Ok(output.map(Ok).boxed())
}

/// Starts the command through another node's agent.
async fn exec_remote(
    agent: &Agent,
    node: &floe_model::Node,
    exec: ExecRequest,
    input: BoxStream<'static, ExecInput>,
) -> Result<Output, Failure> {
    let command = serde_json::to_string(&exec.command).map_err(Failure::bad)?;
    let escape = floe_api::client::escape;
    let task = exec.task.as_deref().map(|task| format!("&task={}", escape(task))).unwrap_or_default();
    let alloc = escape(exec.alloc.as_str());
    let path = format!("/v1/client/allocation/{alloc}/exec?command={}&tty={}{task}", escape(&command), exec.terminal);
    let frames = input.map(|frame| Ok::<_, std::io::Error>(axum::body::Bytes::from(encode_frame(&frame))));
    let caller = format!("{} via a server", exec.asked_by);
    let headers = [(CALLER_HEADER, caller.as_str())];
    let response = proxy::stream_to_node(agent, node, (&path, &headers), Body::from_stream(frames), START_TIMEOUT).await?;
    if !response.status().is_success() {
        let status = response.status();
        let message = axum::body::to_bytes(response.into_body(), floe_api::MAX_BODY_BYTES).await.unwrap_or_default();
        return Err(Failure::text(status, String::from_utf8_lossy(&message).into_owned()));
    }
    Ok(decode_frames(response.into_body()).boxed())
}

fn encode_frame(frame: &impl Serialize) -> Vec<u8> {
    // Frames hold only strings and numbers, so serialization cannot fail.
    let mut line = serde_json::to_vec(frame).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Streams frames as a response body.
fn frames_response(output: Output) -> Response {
    let lines = output.map(|frame| frame.map(|frame| Bytes::from(encode_frame(&frame))).map_err(std::io::Error::other));
    let mut response = Response::new(Body::from_stream(lines));
    // The router exempts this content type from compression, which would buffer the stream.
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

/// Decodes frames from a body. Ends with the body, or after the first invalid frame.
fn decode_frames<T: DeserializeOwned + Send + 'static>(body: Body) -> impl futures::Stream<Item = Result<T, String>> + Send + 'static {
    use tokio_util::codec::{FramedRead, LinesCodec};
    let bytes = StreamReader::new(body.into_data_stream().map(|chunk| chunk.map_err(std::io::Error::other)));
    let lines = FramedRead::new(bytes, LinesCodec::new_with_max_length(2 * MAX_EXEC_FRAME_BYTES));
    let frames = lines.map(|line| {
        let line = line.map_err(|e| format!("read a frame: {e}"))?;
        serde_json::from_str(&line).map_err(|e| format!("read a frame: {e}"))
    });
    // Stop after the first invalid frame, because nothing that follows it can be trusted.
    frames.scan(false, |broken, frame| {
        let was_broken = std::mem::replace(broken, frame.is_err());
        std::future::ready((!was_broken).then_some(frame))
    })
}

/// Reads the token, if any, from the first frame: `{"version":1,"auth_token":"..."}`.
pub(super) async fn read_handshake(socket: &mut Socket) -> Result<Option<String>, Failure> {
    let hello = match tokio::time::timeout(HANDSHAKE_TIMEOUT, socket.next()).await {
        Ok(Some(Ok(Message::Text(text)))) => serde_json::from_str::<serde_json::Value>(&text).ok(),
        _ => None,
    };
    let hello = hello.filter(|hello| hello.get("version").and_then(serde_json::Value::as_i64) == Some(1));
    let hello = hello.ok_or_else(|| Failure::bad("the first frame must be {\"version\":1,\"auth_token\":\"...\"}"))?;
    Ok(hello.get("auth_token").and_then(serde_json::Value::as_str).filter(|token| !token.is_empty()).map(str::to_owned))
}

/// Authenticates the user from the first frame, because browsers cannot set headers. Without a token in the frame, the request headers apply.
async fn run_handshake(
    mut socket: Socket,
    agent: Agent,
    (exec, grant, mut record): (ExecRequest, Grant, super::audit::Record),
    (input_tx, input): (mpsc::Sender<ExecInput>, BoxStream<'static, ExecInput>),
) {
    let presented = match read_handshake(&mut socket).await {
        Ok(token) => token,
        Err(failure) => return close(socket, &failure.to_string()).await,
    };
    let allowed = async {
        let mut grant = match presented {
            Some(token) => grant.with_token(&token).await?,
            None => grant,
        };
        record.caller(&agent, &grant.principal);
        grant.refresh().await?;
        check_exec(&agent, &grant.principal, &exec.alloc).map(|()| grant)
    };
    let allowed = allowed.await;
    record.finish(allowed.as_ref().map_or_else(Failure::status, |_| StatusCode::SWITCHING_PROTOCOLS));
    let grant = match allowed {
        Ok(grant) => grant,
        Err(failure) => return close(socket, &failure.to_string()).await,
    };
    match start(&agent, exec, input).await {
        Ok(output) => relay(socket, input_tx, output, grant).await,
        Err(failure) => close(socket, &failure.to_string()).await,
    }
}

/// Relays frames until the process exits, or the user disconnects or loses permission. Dropping the streams ends the process.
async fn relay(socket: Socket, input_tx: mpsc::Sender<ExecInput>, output: Output, grant: Grant) {
    let (mut to_user, mut from_user) = socket.split();
    let idle = IdleTimer::default();
    let failure = {
        let send_output = async {
            forward_output(&mut to_user, output).await;
            // Wait for the user, who may still be reading, to disconnect. Closing while the user is sending would reset the connection and
            // lose the data in flight.
            std::future::pending().await
        };
        tokio::select! {
            () = forward_input(&mut from_user, input_tx, &idle) => return,
            () = idle.expired() => return,
            () = send_output => return,
            failure = grant.revoked() => failure,
        }
    };
    if let Ok(socket) = to_user.reunite(from_user) {
        close(socket, &format!("the session was ended: {failure}")).await;
    }
}

/// The time since which the user has been silent. `None` while input waits for the process: that may take arbitrarily long, and the socket
/// is not read meanwhile.
#[derive(Default)]
struct IdleTimer(parking_lot::Mutex<Option<Instant>>);

impl IdleTimer {
    fn set(&self, since: Option<Instant>) {
        *self.0.lock() = since;
    }
    /// Resolves when the user has been silent for too long.
    async fn expired(&self) {
        while self.0.lock().is_none_or(|since| since.elapsed() <= IDLE_TIMEOUT) {
            tokio::time::sleep(PING_INTERVAL).await;
        }
    }
}

/// Forwards the user's input until the user disconnects.
async fn forward_input(
    mut from_user: impl Stream<Item = Result<Message, axum::Error>> + Unpin,
    input_tx: mpsc::Sender<ExecInput>,
    idle: &IdleTimer,
) {
    loop {
        idle.set(Some(Instant::now()));
        let Some(Ok(message)) = from_user.next().await else { return };
        idle.set(None);
        let frame = match &message {
            Message::Text(text) => serde_json::from_str::<ExecInput>(text),
            Message::Binary(bytes) => serde_json::from_slice(bytes),
            Message::Close(_) => return,
            Message::Ping(_) | Message::Pong(_) => continue,
        };
        // An invalid frame ends the session, and the process must not outlive it.
        let Ok(frame) = frame else { return };
        if frame != ExecInput::default() {
            // Ignore send errors: a process that no longer reads input may still produce output.
            let _ = input_tx.send(frame).await;
        }
    }
}

/// Sends the process's output to the user, until either side ends.
async fn forward_output(mut to_user: impl Sink<Message> + Unpin, mut output: Output) {
    let mut ping = tokio::time::interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
    loop {
        let message = tokio::select! {
            frame = output.next() => match frame {
                Some(Ok(frame)) => Message::Text(String::from_utf8_lossy(&encode_frame(&frame)).trim_end().into()),
                Some(Err(error)) => Message::Close(Some(CloseFrame { code: close_code::ERROR, reason: error.chars().take(30).collect::<String>().into() })),
                None => Message::Close(Some(CloseFrame { code: close_code::NORMAL, reason: "".into() })),
            },
            _ = ping.tick() => Message::Ping(Bytes::new()),
        };
        let is_last = matches!(message, Message::Close(_));
        if to_user.send(message).await.is_err() || is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_task_that_reads_an_archive_needs_the_rights_of_its_source() {
        let needs = |setup: &str| {
            let job = serde_json::json!({ "ID": "db/console-scratch-1", "ParentID": "db", "Meta": { "floe_scratch": setup } });
            required_capabilities(&serde_json::from_value(serde_json::json!({ "Namespace": "shop--pr-1", "Job": job })).unwrap())
        };
        let exec_in = |namespace: &str| (Namespace::from(namespace), Capability::AllocExec);
        assert_eq!(needs("{}"), [exec_in("shop--pr-1")]);
        assert_eq!(needs(r#"{"Archive": {"Namespace": "shop"}}"#), [exec_in("shop--pr-1"), exec_in("shop")]);
    }

    #[tokio::test]
    async fn slow_process_does_not_time_out_the_user() {
        let input = || Ok(Message::text(serde_json::to_string(&ExecInput::stdin("x")).unwrap()));
        let (input_tx, mut input_rx) = mpsc::channel(1);
        let idle = IdleTimer::default();
        let mut forwarding = std::pin::pin!(forward_input(stream::iter([input(), input()]).chain(stream::pending()), input_tx, &idle));
        assert!(futures::poll!(forwarding.as_mut()).is_pending());
        assert_eq!(*idle.0.lock(), None, "the idle timer pauses while the socket is not read");
        assert!(input_rx.recv().await.is_some());
        assert!(futures::poll!(forwarding.as_mut()).is_pending());
        assert!(idle.0.lock().is_some(), "the idle timer resumes once all input is forwarded");
    }

    #[tokio::test]
    async fn nothing_is_read_after_a_broken_frame() {
        let body = Body::from("{\"stdin\":{\"close\":true}}\n{}\nnonsense\n{}\n");
        let frames: Vec<Result<ExecInput, String>> = decode_frames(body).collect().await;
        assert_eq!(frames.len(), 3);
        assert_eq!(frames.first(), Some(&Ok(ExecInput::end())));
        assert!(frames.last().unwrap().is_err());
        let long = Body::from(vec![b'x'; 2 * MAX_EXEC_FRAME_BYTES + 2]);
        assert!(decode_frames::<ExecInput>(long).collect::<Vec<_>>().await.last().unwrap().is_err());
    }
}
