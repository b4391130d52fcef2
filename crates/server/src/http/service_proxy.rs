//! `floe proxy`: relays one TCP connection between the user and a healthy instance of a service.
//!
//! ```text
//! user --WebSocket, binary messages--> any server --HTTP/2 on the RPC port, full duplex--> the node's agent --TCP--> the task
//! ```
//!
//! Each hop has its own connection, so a slow reader holds back only its own sender. An empty message ends one direction.

use super::{
    Agent,
    audit::Record,
    blocking::linearizable,
    grant::Grant,
    proxy,
    reply::Failure,
    socket::{Socket, Upgrade, close},
};
use axum::{
    body::{Body, Bytes},
    extract::{
        Request,
        ws::{CloseFrame, Message, close_code},
    },
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::{
    Query,
    client::escape,
    node::{ByteStream, PROXY_PING_INTERVAL},
    rpc,
};
use floe_model::{
    AllocId, Namespace, Node, ServiceRegistration,
    service::{CheckStatus, proxy::ProxyTarget},
};
use floe_state::State;
use futures::{Sink, SinkExt, Stream, StreamExt, TryStreamExt, stream};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// How long one instance may take to accept the connection.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// No further instance is tried after this time.
const CONNECT_DEADLINE: Duration = Duration::from_secs(20);
/// How many of the user's messages are buffered. The WebSocket is not read while the buffer is full.
const INPUT_BUFFER: usize = 4;
/// How many chunks that are ready are sent with one flush.
const OUTPUT_BATCH: usize = 8;
/// How long the user may take to read the last data. Closing earlier could reset the connection and lose it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);

/// An instance to try.
struct Candidate {
    alloc: AllocId,
    node: Arc<Node>,
    target: ProxyTarget,
}

/// A connection that an instance has accepted. An empty chunk ends `input`; dropping `input` before that aborts the connection.
struct Connection {
    input: mpsc::Sender<Bytes>,
    output: ByteStream,
}

/// Handles a request that `grant` has authorized.
pub(super) async fn handle(
    agent: &Agent,
    request: Request,
    (service, query): (&str, &Query),
    grant: Grant,
    record: &mut Record,
) -> Result<Response, Failure> {
    let server = agent.server.as_ref().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent is not a server"))?;
    let (namespace, port) = (query.namespace(), query.get("port").filter(|port| !port.is_empty()));
    if namespace == "*" {
        return Err(Failure::bad("a proxy needs one namespace: name it with -namespace"));
    }
    let mut found = candidates(&server.view(), &namespace, service, port);
    if found.is_err() && !query.flag("stale").map_err(Failure::bad)? {
        // This server may not have applied the registration yet.
        found = candidates(&linearizable(server).await?, &namespace, service, port);
    }
    let found = found?;
    if query.flag("check").map_err(Failure::bad)? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let upgrade = Upgrade::from_request(request, "floe proxy").await?;
    // Connect before the upgrade, so that a failure is an ordinary HTTP error.
    let (chosen, connection) = connect_to_any(agent, service, &found).await?;
    record.destination(&chosen.alloc, chosen.target.address.port());
    Ok(upgrade.accept(move |socket| relay(socket, connection, grant)))
}

/// The healthy instances that have the port, in random order. As in DNS, a warning status does not exclude an instance.
fn candidates(state: &State, namespace: &Namespace, service: &str, port: Option<&str>) -> Result<Vec<Candidate>, Failure> {
    let instances = state.resolve_service(namespace, service);
    if instances.is_empty() {
        let message = format!("no service {service:?} is registered in namespace {:?}; see floe service list", namespace.as_str());
        return Err(Failure::text(StatusCode::NOT_FOUND, message));
    }
    let candidate = |instance: &ServiceRegistration| -> Result<Candidate, String> {
        let alloc = state.alloc(&instance.alloc_id).ok_or("it is unknown")?;
        let node = state.node(&alloc.node_id).ok_or("its node is unknown")?;
        Ok(Candidate { alloc: alloc.id.clone(), node: node.clone(), target: ProxyTarget::of(instance, alloc, node, port)? })
    };
    let unhealthy = format!("service {service:?} has no healthy instance ({} registered); see floe service info", instances.len());
    let (mut found, mut refusal) = (Vec::new(), Failure::text(StatusCode::SERVICE_UNAVAILABLE, unhealthy));
    for instance in instances.iter().filter(|instance| instance.health() >= CheckStatus::Warning) {
        match candidate(instance) {
            Ok(candidate) => found.push(candidate),
            Err(why) => refusal = Failure::bad(format!("cannot forward to allocation {} of service {service:?}: {why}", instance.alloc_id)),
        }
    }
    found.sort_by_cached_key(|_| uuid::Uuid::new_v4());
    if found.is_empty() { Err(refusal) } else { Ok(found) }
}

/// Tries each instance in turn. This is safe because no data is sent to an instance before it accepts.
async fn connect_to_any<'c>(agent: &Agent, service: &str, all: &'c [Candidate]) -> Result<(&'c Candidate, Connection), Failure> {
    let (deadline, mut last_error) = (Instant::now() + CONNECT_DEADLINE, String::new());
    for candidate in all {
        match timeout(ATTEMPT_TIMEOUT, connect(agent, candidate)).await.unwrap_or_else(|_| Err("no response".to_owned())) {
            Ok(connection) => return Ok((candidate, connection)),
            Err(error) => last_error = format!("allocation {} on node {}: {error}", candidate.alloc, candidate.node.name),
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    Err(Failure::text(StatusCode::BAD_GATEWAY, format!("no instance of service {service:?} accepted the connection; {last_error}")))
}

async fn connect(agent: &Agent, Candidate { alloc, node, target }: &Candidate) -> Result<Connection, String> {
    let (input, chunks) = mpsc::channel::<Bytes>(INPUT_BUFFER);
    let chunks = stream::unfold(chunks, |mut chunks| async move {
        match chunks.recv().await {
            Some(chunk) if chunk.is_empty() => None,
            chunk => Some((chunk.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionAborted)), chunks)),
        }
    });
    let chunks = chunks.fuse().boxed();
    if let Some(local) = agent.node.get().filter(|local| local.node_id() == node.id) {
        let output = local.proxy(alloc.clone(), *target, chunks).await.map_err(|error| error.to_string())?;
        return Ok(Connection { input, output });
    }
    let path = format!("{}{}/{:?}/{}", rpc::PROXY, escape(alloc.as_str()), target.network, escape(&target.address.to_string()));
    let response = proxy::stream_to_node(agent, node, (&path, &[]), Body::from_stream(chunks), ATTEMPT_TIMEOUT).await;
    let response = response.map_err(Failure::into_message)?;
    match response.status() {
        StatusCode::OK => Ok(Connection { input, output: response.into_body().into_data_stream().map_err(io::Error::other).boxed() }),
        StatusCode::NOT_FOUND => Err("the node's agent is too old for floe proxy: upgrade it".to_owned()),
        status => {
            let message = axum::body::to_bytes(response.into_body(), floe_api::MAX_BODY_BYTES).await;
            Err(message.map_or_else(|_| status.to_string(), |message| String::from_utf8_lossy(&message).into_owned()))
        }
    }
}

/// Relays data until the user disconnects or loses permission, or the service's connection breaks.
async fn relay(socket: Socket, Connection { input, output }: Connection, grant: Grant) {
    let (mut to_user, mut from_user) = socket.split();
    let input_ended = CancellationToken::new();
    let reason = tokio::select! {
        () = forward_input(&mut from_user, input, &input_ended) => return,
        sent = forward_output(&mut to_user, output, &input_ended) => match sent {
            Ok(()) => return,
            Err(error) => format!("the connection broke: {error}"),
        },
        failure = grant.revoked() => format!("the connection was ended: {failure}"),
    };
    if let Ok(socket) = to_user.reunite(from_user) {
        close(socket, &reason).await;
    }
}

/// Forwards the user's data until the user disconnects. Data that the service no longer accepts is discarded, so that its response still
/// reaches a user who writes before reading.
async fn forward_input(
    mut from_user: impl Stream<Item = Result<Message, axum::Error>> + Unpin,
    input: mpsc::Sender<Bytes>,
    ended: &CancellationToken,
) {
    while let Some(Ok(message)) = from_user.next().await {
        match message {
            Message::Binary(data) => {
                let is_last = data.is_empty();
                if input.send(data).await.is_err() || is_last {
                    ended.cancel();
                }
            }
            Message::Ping(_) | Message::Pong(_) => {}
            Message::Text(_) | Message::Close(_) => return,
        }
    }
}

/// Sends the service's data to the user, and closes the WebSocket when both directions have ended. Pings keep an idle connection open, and
/// make TCP detect a user who has vanished.
async fn forward_output(
    mut to_user: impl Sink<Message, Error = axum::Error> + Unpin,
    output: ByteStream,
    input_ended: &CancellationToken,
) -> Result<(), axum::Error> {
    let (mut batches, mut is_open) = (output.ready_chunks(OUTPUT_BATCH), true);
    loop {
        tokio::select! {
            batch = batches.next(), if is_open => {
                is_open = batch.is_some();
                for chunk in batch.into_iter().flatten() {
                    let chunk = chunk.map_err(axum::Error::new)?;
                    if !chunk.is_empty() {
                        to_user.feed(Message::Binary(chunk)).await?;
                    }
                }
                if !is_open {
                    to_user.feed(Message::Binary(Bytes::new())).await?;
                }
            }
            () = input_ended.cancelled(), if !is_open => break,
            () = sleep(PROXY_PING_INTERVAL) => to_user.feed(Message::Ping(Bytes::new())).await?,
        }
        to_user.flush().await?;
    }
    to_user.send(Message::Close(Some(CloseFrame { code: close_code::NORMAL, reason: "".into() }))).await?;
    sleep(DRAIN_TIMEOUT).await;
    Ok(())
}
