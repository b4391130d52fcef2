//! The part of Consul's HTTP API that Patroni uses, on the loopback of one task. Anything else is refused.

use super::member::Servers;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_api::rpc::{DatabaseReply, DatabaseRequest, MAX_DATABASE_WAIT_MS};
use floe_model::{
    Nanos, StringMap,
    managed_database::{StoreEntry, StoreOutcome, StoreWrite},
};
use futures::{StreamExt, stream::FuturesUnordered};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, Response, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use tokio::net::TcpListener;

const MAX_CONNECTIONS: usize = 64;
const MAX_BODY_BYTES: usize = 512 << 10;
/// Patroni gives a request a third of its `retry_timeout`. Giving up just before that lets its next attempt go to another server.
const TIMEOUT: Duration = Duration::from_millis(2_500);
const TTLS: std::ops::RangeInclusive<Nanos> = Nanos::from_secs(10)..=Nanos::from_hours(24);
const ACCEPT_RETRY: Duration = Duration::from_millis(500);

type Refusal = (StatusCode, String);

pub(super) async fn listen(netns: Option<PathBuf>, port: u16) -> Result<TcpListener, String> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let Some(netns) = netns else { return TcpListener::bind(address).await.map_err(|error| format!("listen on {address}: {error}")) };
    let bound =
        floe_node::spawn_blocking(move || floe_network::alloc_netns::listen(&netns, address)).await.map_err(|error| error.to_string())?;
    TcpListener::from_std(bound.map_err(|error| floe_errors::chain(&error))?).map_err(|error| error.to_string())
}

/// Serves until the future is dropped, which also closes the connections.
pub(super) async fn serve(listener: TcpListener, servers: Servers, token: &str) {
    let (mut connections, servers) = (FuturesUnordered::new(), &servers);
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    let service = service_fn(move |request| async move { Ok::<_, Infallible>(respond(servers, token, request).await) });
                    connections.push(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection from Patroni");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            },
            Some(ended) = connections.next() => ended.unwrap_or_else(|error| tracing::debug!(%error, "a connection from Patroni broke")),
        }
    }
}

async fn respond(servers: &Servers, token: &str, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (status, body, index) = handle(servers, token, request).await.unwrap_or_else(|(status, text)| (status, text, None));
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().extend(index.map(|index| (hyper::header::HeaderName::from_static("x-consul-index"), index.into())));
    response
}

async fn handle(servers: &Servers, token: &str, request: Request<Incoming>) -> Result<(StatusCode, String, Option<u64>), Refusal> {
    let (head, body) = request.into_parts();
    // Comparing hashes takes the same time wherever the tokens differ.
    if head.headers.get("x-consul-token").is_none_or(|given| Sha256::digest(given.as_bytes()) != Sha256::digest(token)) {
        return Err((StatusCode::FORBIDDEN, "ACL not found".to_owned()));
    }
    let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(|error| (StatusCode::PAYLOAD_TOO_LARGE, error.to_string()))?;
    let body = String::from_utf8(body.to_bytes().into()).map_err(|_| bad("a value must be UTF-8"))?;
    let query = url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
    let request = parse(&head.method, head.uri.path(), query, body)?;
    let wait = if let DatabaseRequest::Read { wait_ms, .. } = &request { Duration::from_millis(*wait_ms) } else { Duration::ZERO };
    let reply = servers.call(request.clone(), TIMEOUT + wait).await.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error))?;
    render(&request, reply)
}

fn bad(text: impl Into<String>) -> Refusal {
    (StatusCode::BAD_REQUEST, text.into())
}

fn parse(method: &Method, path: &str, mut query: StringMap, body: String) -> Result<DatabaseRequest, Refusal> {
    let number =
        |text: Option<String>| text.map(|text| text.parse::<u64>().map_err(|_| bad(format!("{text:?} is not an index")))).transpose();
    let write = DatabaseRequest::Write;
    let request = match (method.as_str(), path.strip_prefix("/v1/").and_then(|rest| rest.split_once('/')).unwrap_or_default()) {
        ("PUT", ("session", "create")) => write(create_session(&body)?),
        ("PUT", ("session", rest)) if let Some(id) = rest.strip_prefix("renew/") => write(StoreWrite::RenewSession(id.to_owned())),
        ("PUT", ("session", rest)) if let Some(id) = rest.strip_prefix("destroy/") => write(StoreWrite::DestroySession(id.to_owned())),
        ("GET", ("kv", key)) => {
            // Every read is linearizable.
            query.retain(|name, _| !["consistent", "stale"].contains(&name.as_str()));
            let index = number(query.remove("index"))?.unwrap_or(0);
            let wait = query.remove("wait").map(|text| Nanos::parse(&text).map_err(|_| bad("Invalid wait time"))).transpose()?;
            let wait_ms = wait.map_or(u64::MAX, |wait| u64::try_from(wait.to_std().as_millis()).unwrap_or(u64::MAX));
            let wait_ms = if index == 0 { 0 } else { wait_ms.min(MAX_DATABASE_WAIT_MS) };
            DatabaseRequest::Read { key: key.to_owned(), is_prefix: query.remove("recurse").is_some(), index, wait_ms }
        }
        ("PUT", ("kv", key)) if query.len() < 2 && !key.is_empty() => {
            write(StoreWrite::Put { key: key.to_owned(), value: body, cas: number(query.remove("cas"))?, acquire: query.remove("acquire") })
        }
        ("DELETE", ("kv", key)) if query.remove("recurse").is_some() => write(StoreWrite::DeleteTree(key.to_owned())),
        ("DELETE", ("kv", key)) => write(StoreWrite::Delete { key: key.to_owned(), cas: number(query.remove("cas"))? }),
        _ => return Err((StatusCode::NOT_IMPLEMENTED, "floe serves only the sessions and keys that Patroni uses".to_owned())),
    };
    query.keys().next().map_or(Ok(request), |name| Err(bad(format!("not supported yet: the parameter {name:?}"))))
}

/// Consul's field names are case-insensitive.
fn create_session(body: &str) -> Result<StoreWrite, Refusal> {
    let fields: serde_json::Map<String, Value> =
        serde_json::from_str(body).map_err(|error| bad(format!("Request decode failed: {error}")))?;
    let text = |name: &str| fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).and_then(|(_, value)| value.as_str());
    let duration = |name: &str| Nanos::parse(text(name)?).ok();
    if text("behavior") != Some("delete") || duration("lockdelay").is_none_or(|delay| delay.to_std() > Duration::from_millis(1)) {
        return Err(bad("not supported yet: a session without the behavior delete, or with a lock delay above 1ms"));
    }
    let invalid = || (StatusCode::INTERNAL_SERVER_ERROR, "Invalid Session TTL, must be between [10s=24h0m0s]".to_owned());
    Ok(StoreWrite::CreateSession {
        id: uuid::Uuid::new_v4().to_string(),
        ttl: duration("ttl").filter(|ttl| TTLS.contains(ttl)).ok_or_else(invalid)?,
    })
}

fn entry(key: &str, entry: &StoreEntry) -> Value {
    let value = (!entry.value.is_empty()).then(|| STANDARD.encode(&entry.value));
    let mut row = json!({
        "Key": key, "Value": value, "Flags": 0,
        "LockIndex": entry.lock_index, "CreateIndex": entry.create_index, "ModifyIndex": entry.modify_index,
    });
    if let Some((row, session)) = row.as_object_mut().zip(entry.session.as_ref()) {
        row.insert("Session".to_owned(), session.as_str().into());
    }
    row
}

/// Patroni tells the errors apart by their status, and by the words `invalid session`.
fn render(request: &DatabaseRequest, reply: DatabaseReply) -> Result<(StatusCode, String, Option<u64>), Refusal> {
    let failed = |text: &str| Err((StatusCode::INTERNAL_SERVER_ERROR, text.to_owned()));
    let outcome = match reply {
        DatabaseReply::Keys(entries, index) if entries.is_empty() => return Ok((StatusCode::NOT_FOUND, String::new(), Some(index))),
        DatabaseReply::Keys(entries, index) => {
            return Ok((StatusCode::OK, entries.iter().map(|(key, own)| entry(key, own)).collect::<Value>().to_string(), Some(index)));
        }
        DatabaseReply::Outcome(outcome) => outcome,
        _ => return failed("the server's response does not fit the request"),
    };
    let body = match (request, outcome) {
        (DatabaseRequest::Write(StoreWrite::CreateSession { id, .. }), StoreOutcome::Done) => json!({ "ID": id }),
        (DatabaseRequest::Write(StoreWrite::RenewSession(id)), StoreOutcome::Done) => json!([{ "ID": id }]),
        (DatabaseRequest::Write(StoreWrite::RenewSession(id)), StoreOutcome::NoSession) => {
            return Err((StatusCode::NOT_FOUND, format!("Session id '{id}' not found")));
        }
        (_, StoreOutcome::Done) => json!(true),
        (_, StoreOutcome::Conflict) => json!(false),
        (_, StoreOutcome::NoSession) => return failed("invalid session"),
        (_, StoreOutcome::TooLarge) => {
            return Err((StatusCode::PAYLOAD_TOO_LARGE, "the database has too many keys or sessions".to_owned()));
        }
        _ => return failed("this member's database has been replaced"),
    };
    Ok((StatusCode::OK, body.to_string(), None))
}
