//! Request forwarding: from a client agent to a server, and to another node's agent for data that only that node has. Both use the peer's
//! RPC port.

use super::{
    Agent, Ctx,
    access::{AS_NODE, Principal},
    reply::Failure,
};
use crate::core::federation::client::shorten_wait;
use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderMap, Method, StatusCode, header},
    response::Response,
};
use floe_api::Route;
use floe_model::{AllocId, Node, NodeId};
use floe_rpc::{CallError, Channels, Security, StreamedBody};
use http_body_util::{BodyExt, Full};
use std::time::Duration;
use tokio::time::Instant;

/// How long a peer may take to start its response. It exceeds the longest wait of a blocking query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6 * 60);
/// How long a revoked node may take to start its response.
const REVOKED_TIMEOUT: Duration = Duration::from_secs(2);

/// Hop-by-hop headers, which are not forwarded.
const HOP_BY_HOP: &[header::HeaderName] =
    &[header::CONNECTION, header::TRANSFER_ENCODING, header::UPGRADE, header::HOST, header::CONTENT_LENGTH];

/// Marks a forwarded request, which the receiver must not forward again.
pub(super) const FORWARDED: &str = "x-floe-passed-on";

const NO_SERVERS: &str = "this agent has no known servers";

/// A request to another agent.
struct ForwardedRequest {
    method: Method,
    path_and_query: String,
    headers: HeaderMap,
    body: Bytes,
}

/// Forwards a request to a server.
pub(super) async fn to_server(agent: &Agent, request: Request, principal: &Principal, route: &Route) -> Result<Response, Failure> {
    let (parts, body) = request.into_parts();
    let path_and_query = parts.uri.path_and_query().map_or("/", |p| p.as_str()).to_owned();
    let body = super::read_body(body, route.max_body()).await?;
    let mut headers = parts.headers;
    HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(name)));
    headers.remove(AS_NODE);
    if principal.is_operator() && !super::access::request_token(&headers).is_some_and(floe_model::identity::is_jwt) {
        // Replace root's token, which is valid only on this machine, with the header that makes this agent act for its own node.
        headers.remove(floe_api::TOKEN_HEADER);
        headers.remove(super::consul::TOKEN_HEADER);
        headers.remove(header::AUTHORIZATION);
        headers.extend(as_node_headers());
    }
    let forward = ForwardedRequest { method: parts.method, path_and_query, headers, body };
    if route.spec().options.blocking { read_from_servers(agent, forward).await } else { send_to_servers(agent, &forward).await }
}

/// Asks a server to validate a token.
pub(super) async fn authenticate(agent: &Agent, token: &str) -> Result<Response, Failure> {
    let mut value = header::HeaderValue::from_str(&format!("Bearer {token}")).map_err(Failure::bad)?;
    value.set_sensitive(true);
    let (headers, path_and_query) = (HeaderMap::from_iter([(header::AUTHORIZATION, value)]), floe_api::rpc::AUTHENTICATE.to_owned());
    send_to_servers(agent, &ForwardedRequest { method: Method::POST, path_and_query, headers, body: Bytes::new() }).await
}

/// Sends the current request's query and body to `path` on a server.
pub(super) async fn call_server(ctx: &Ctx, method: Method, path: &str) -> Result<Response, Failure> {
    send_to_servers(&ctx.agent, &from_ctx(ctx, method, path, as_node_headers())).await
}

/// Forwards the request to an allocation's node. Returns `None` if [`alloc_node`] does.
pub(super) async fn to_alloc_node(ctx: &Ctx, id: &AllocId, method: Method, path: &str) -> Result<Option<Response>, Failure> {
    let Some(node) = alloc_node(&ctx.agent, id)? else { return Ok(None) };
    if method == Method::GET && ctx.server()?.view().is_agent_revoked(node.id.as_str()) {
        return read_from_revoked(&node, ctx, path).await.map(Some);
    }
    to_node(&node, ctx, method, path).await.map(Some)
}

/// A revoked node that still runs serves its logs and files, which may be the only copies. Usually it is off for good, so the wait is short.
async fn read_from_revoked(node: &Node, ctx: &Ctx, path: &str) -> Result<Response, Failure> {
    let response = tokio::time::timeout(REVOKED_TIMEOUT, to_node(node, ctx, Method::GET, path)).await.ok().and_then(Result::ok);
    response.ok_or_else(|| Failure::text(StatusCode::GONE, format!("node {} is revoked, and does not respond", node.name)))
}

/// Looks up an allocation's node. Returns `None` if it is the local node, or if this agent is a client, which cannot look it up.
pub(super) fn alloc_node(agent: &Agent, id: &AllocId) -> Result<Option<std::sync::Arc<Node>>, Failure> {
    let Some(server) = &agent.server else { return Ok(None) };
    let view = server.view();
    let alloc = view.alloc(id).ok_or_else(|| Failure::not_found("alloc"))?;
    if agent.node.get().is_some_and(|n| n.node_id() == alloc.node_id) {
        return Ok(None);
    }
    view.node(&alloc.node_id).cloned().map(Some).ok_or_else(|| Failure::not_found("node"))
}

/// Sends a request with a streaming body to another node's agent. `timeout` covers only the start of the response.
pub(crate) async fn stream_to_node(
    agent: &Agent,
    node: &Node,
    (path, headers): (&str, &[(&str, &str)]),
    body: Body,
    timeout: Duration,
) -> Result<Response, Failure> {
    let (address, channels) = (address_of(node)?, channels_to(node, &agent.security)?);
    let mut request = Request::builder().method(Method::POST).uri(channels.uri(address, path)).header(FORWARDED, "true");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(StreamedBody::new(body.map_err(std::io::Error::other))).map_err(Failure::bad)?;
    let response = channels.stream(address, request, timeout).await;
    let response =
        response.map_err(|e| Failure::text(StatusCode::BAD_GATEWAY, format!("cannot reach node {} at {address}: {e}", node.name)))?;
    Ok(response.map(Body::new))
}

/// Forwards the request to the given node. Returns `None` if no node is given, or if it is the local one.
pub(super) async fn to_node_by_id(ctx: &Ctx, node_id: Option<&NodeId>, method: Method, path: &str) -> Result<Option<Response>, Failure> {
    let Some(id) = node_id.filter(|id| ctx.agent.node.get().is_none_or(|local| local.node_id() != **id)) else { return Ok(None) };
    let Some(server) = &ctx.agent.server else {
        if ctx.forwarded {
            return Err(Failure::not_found("node"));
        }
        return call_server(ctx, method, path).await.map(Some);
    };
    let view = server.view();
    to_node(view.node(id).ok_or_else(|| Failure::not_found("node"))?, ctx, method, path).await.map(Some)
}

/// Forwards the request to the leader, for data that only the leader has.
pub(super) async fn to_leader(ctx: &Ctx, method: Method, path: &str) -> Result<Response, Failure> {
    let leader = ctx.server()?.consensus().status().leader.map(|l| l.address.rpc);
    let Some(address) = leader.filter(|_| !ctx.forwarded) else {
        return Err(Failure::internal("No cluster leader"));
    };
    let response = send(ctx.agent.servers.channels(), &address, &from_ctx(ctx, method, path, forwarded_headers()), RESPONSE_TIMEOUT).await;
    response.map_err(|e| Failure::text(StatusCode::BAD_GATEWAY, format!("cannot reach the leader at {address}: {e}")))
}

/// Sends a GET to one specific server, which will not forward it.
pub(super) async fn read(channels: &Channels, address: &str, path: &str, timeout: Duration) -> Result<Response, CallError> {
    let forward =
        ForwardedRequest { method: Method::GET, path_and_query: path.to_owned(), headers: forwarded_headers(), body: Bytes::new() };
    send(channels, address, &forward, timeout).await
}

/// The header stating that this agent acts for its own node.
fn as_node_headers() -> HeaderMap {
    HeaderMap::from_iter([(header::HeaderName::from_static(AS_NODE), header::HeaderValue::from_static("true"))])
}

fn forwarded_headers() -> HeaderMap {
    HeaderMap::from_iter([(header::HeaderName::from_static(FORWARDED), header::HeaderValue::from_static("true"))])
}

/// Sends the current request's query and body to another node's agent.
async fn to_node(node: &Node, ctx: &Ctx, method: Method, path: &str) -> Result<Response, Failure> {
    let address = address_of(node)?;
    let response =
        send(&channels_to(node, &ctx.agent.security)?, address, &from_ctx(ctx, method, path, forwarded_headers()), RESPONSE_TIMEOUT).await;
    response.map_err(|e| Failure::text(StatusCode::BAD_GATEWAY, format!("cannot reach node {} at {address}: {e}", node.name)))
}

/// Calls a server-only endpoint on another node's agent: GET, or POST if there is a body.
pub(crate) async fn to_agent(agent: &Agent, node: &Node, path: &str, body: Option<Bytes>) -> Result<Response, Failure> {
    let address = address_of(node)?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let forward =
        ForwardedRequest { method, path_and_query: path.to_owned(), headers: forwarded_headers(), body: body.unwrap_or_default() };
    let response = send(&channels_to(node, &agent.security)?, address, &forward, RESPONSE_TIMEOUT).await;
    response.map_err(|e| Failure::text(StatusCode::BAD_GATEWAY, format!("cannot reach node {} at {address}: {e}", node.name)))
}

fn address_of(node: &Node) -> Result<&str, Failure> {
    let address = node.attributes.get(floe_api::RPC_ADDRESS_ATTRIBUTE).filter(|a| !a.is_empty());
    let unknown = || Failure::text(StatusCode::BAD_GATEWAY, format!("node {} has no advertised address", node.name));
    address.map(String::as_str).ok_or_else(unknown)
}

/// Creates channels that accept only this node's certificate. Requests to nodes are rare, so the connection is not kept.
fn channels_to(node: &Node, security: &Security) -> Result<Channels, Failure> {
    match security {
        Security::Plain => Ok(Channels::new(Security::Plain)),
        Security::Tls(credentials) => {
            let unusable = |e| Failure::text(StatusCode::BAD_GATEWAY, format!("node {} joined without a certificate: {e}", node.name));
            Ok(Channels::with_config(credentials.agent_config(node.id.as_str().parse().map_err(unusable)?)))
        }
    }
}

fn from_ctx(ctx: &Ctx, method: Method, path: &str, headers: HeaderMap) -> ForwardedRequest {
    ForwardedRequest { method, path_and_query: format!("{path}{}", ctx.query.to_uri()), headers, body: ctx.body.clone() }
}

/// Tries the servers in order until one is reachable.
async fn send_to_servers(agent: &Agent, forward: &ForwardedRequest) -> Result<Response, Failure> {
    let (mut last_error, mut reason) = (NO_SERVERS.to_owned(), None);
    for server in agent.servers.all() {
        match send(agent.servers.channels(), &server, forward, RESPONSE_TIMEOUT).await {
            Ok(response) => return Ok(response),
            Err(error) => {
                agent.servers.mark_failed(&server);
                last_error = format!("cannot reach server {server}: {error}");
                if !error.is_certainly_unsent() {
                    // Do not try another server, because this one may already have accepted the write.
                    reason = Some(floe_api::Reason::InDoubt);
                    break;
                }
            }
        }
    }
    Err(Failure::text(StatusCode::BAD_GATEWAY, last_error).with_reason(reason))
}

/// Tries the servers in order until one serves a read of the state. Unlike a write, it is repeated if a server stops or dies during it.
async fn read_from_servers(agent: &Agent, mut forward: ForwardedRequest) -> Result<Response, Failure> {
    let mut last = Err(Failure::text(StatusCode::BAD_GATEWAY, NO_SERVERS));
    for server in agent.servers.all() {
        let started = Instant::now();
        last = match send(agent.servers.channels(), &server, &forward, RESPONSE_TIMEOUT).await {
            Ok(response) if response.status() != StatusCode::SERVICE_UNAVAILABLE => return Ok(response),
            // This does not mark the server as failed, because it may have relayed the response of another region.
            Ok(response) => Ok(response),
            Err(error) => {
                agent.servers.mark_failed(&server);
                last.map_err(|_| Failure::text(StatusCode::BAD_GATEWAY, format!("cannot reach server {server}: {error}")))
            }
        };
        forward.path_and_query = shorten_wait(&forward.path_and_query, started.elapsed()).unwrap_or(forward.path_and_query);
    }
    last
}

async fn send(channels: &Channels, address: &str, forward: &ForwardedRequest, timeout: Duration) -> Result<Response, CallError> {
    let mut request = Request::builder().method(forward.method.clone()).uri(channels.uri(address, &forward.path_and_query));
    if let Some(headers) = request.headers_mut() {
        headers.clone_from(&forward.headers);
    }
    let unusable = |e: axum::http::Error| CallError::Connect { address: address.to_owned(), source: std::io::Error::other(e) };
    let mut response = channels.call(address, request.body(Full::new(forward.body.clone())).map_err(unusable)?, timeout).await?;
    HOP_BY_HOP.iter().for_each(|name| drop(response.headers_mut().remove(name)));
    Ok(response.map(Body::new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_query_waits_only_for_the_rest_of_its_time() {
        for (query, expected) in [
            ("/p?index=7&wait=1m&stale", Some("/p?wait=50000ms&index=7&stale")),
            ("/p?index=7", Some("/p?wait=290000ms&index=7")),
            ("/p?index=7&wait=3s", Some("/p?wait=1ms&index=7")),
            ("/p?stale", None),
        ] {
            assert_eq!(shorten_wait(query, Duration::from_secs(10)).as_deref(), expected);
        }
    }
}
