//! Sends one request to another region, and makes its response safe to serve from this origin.

use super::HOME_HEADER;
use crate::{
    core::{Server, federation::LinkError},
    http::{reply::Failure, socket::TUNNEL_HEADER},
};
use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header},
    response::Response,
};
use floe_api::{Reason, node::LOG_TIMES_HEADER};
use floe_rpc::StreamedBody;
use http_body_util::BodyExt;
use std::time::Duration;

/// How long a region may take to start its response. It exceeds the longest wait of a blocking query. The link's keepalive detects a dead
/// region much sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// The request headers that handlers read, except for credentials.
const REQUEST_HEADERS: &[&str] = &["accept", "accept-encoding", "content-type", "idempotency-key", "user-agent"];

/// The response headers that API clients read. Others could set cookies, redirect, or change the origin's security policy.
const RESPONSE_HEADERS: &[&str] = &[
    floe_api::DIGEST_HEADER,
    floe_api::INDEX_HEADER,
    floe_api::KNOWN_LEADER_HEADER,
    floe_api::LAST_CONTACT_HEADER,
    floe_api::NEXT_TOKEN_HEADER,
    floe_api::REASON_HEADER,
    HOME_HEADER,
    LOG_TIMES_HEADER,
    TUNNEL_HEADER,
    "content-encoding",
    "vary",
    "x-consul-index",
    "x-consul-knownleader",
    "x-consul-lastcontact",
];

/// Content types that a browser does not execute. Any other is served as [`OPAQUE_TYPE`].
const PASSIVE_TYPES: &[&str] = &["application/json", "text/plain; charset=utf-8"];
const OPAQUE_TYPE: &str = "application/octet-stream";

pub(super) enum Payload {
    Buffered(Bytes),
    Streamed(Body),
    /// The user's side of a WebSocket.
    Tunnel(Body),
}

/// A request to another region.
pub(super) struct Outbound {
    pub(super) method: Method,
    pub(super) path_and_query: String,
    pub(super) headers: HeaderMap,
    pub(super) payload: Payload,
}

fn select(headers: &HeaderMap, names: &[&str]) -> HeaderMap {
    headers.iter().filter(|(name, _)| names.contains(&name.as_str())).map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// The headers of a user's request that cross a link.
pub(super) fn request_headers(headers: &HeaderMap) -> HeaderMap {
    select(headers, REQUEST_HEADERS)
}

pub(super) fn unknown_region(server: &Server, region: &str) -> Failure {
    let (state, own) = (server.view(), &server.config().region);
    let linked: Vec<&str> = state.region_links().map(|link| link.name.as_str()).collect();
    let message = if linked.is_empty() {
        format!("No path to region: this server only serves {own:?}, but {region:?} was requested")
    } else {
        format!("No path to region: region {own:?} is linked with {linked:?}, but {region:?} was requested")
    };
    Failure::text(StatusCode::GATEWAY_TIMEOUT, message)
}

impl Outbound {
    /// Sends the request. It is never repeated once it may have reached the region.
    pub(super) async fn send(self, server: &Server, region: &str) -> Result<Response, Failure> {
        let Self { method, path_and_query, mut headers, payload } = self;
        let is_tunnel = matches!(payload, Payload::Tunnel(_));
        if is_tunnel {
            headers.insert(TUNNEL_HEADER, HeaderValue::from_static("true"));
        }
        let is_write = method != Method::GET || is_tunnel;
        let mut request = Request::builder().method(method).uri(path_and_query).body(()).map_err(Failure::bad)?;
        *request.headers_mut() = headers;
        let federation = server.federation();
        let sent = match payload {
            Payload::Buffered(body) => federation.send(region, request.map(|()| body), RESPONSE_TIMEOUT).await,
            Payload::Streamed(body) | Payload::Tunnel(body) => {
                let body = StreamedBody::new(body.map_err(std::io::Error::other));
                federation.stream(region, request.map(|()| body), RESPONSE_TIMEOUT).await
            }
        };
        match sent {
            Ok(response) => sanitize(response.map(Body::new), region),
            Err(LinkError::Unknown { .. }) => Err(unknown_region(server, region)),
            Err(error @ LinkError::Unanswered { .. }) if is_write => {
                let message = format!("{error}; the outcome is unknown: check in region {region:?} before repeating the request");
                Err(Failure::text(StatusCode::BAD_GATEWAY, message).with_reason(Some(Reason::InDoubt)))
            }
            Err(error) => Err(Failure::text(StatusCode::BAD_GATEWAY, error.to_string())),
        }
    }
}

fn sanitize(response: Response, region: &str) -> Result<Response, Failure> {
    let (parts, body) = response.into_parts();
    if parts.status.is_informational() || parts.status.is_redirection() {
        return Err(Failure::text(
            StatusCode::BAD_GATEWAY,
            format!("region {region:?} responded with the unexpected status {}", parts.status),
        ));
    }
    let mut headers = select(&parts.headers, RESPONSE_HEADERS);
    let declared = parts.headers.get(header::CONTENT_TYPE);
    let content_type = PASSIVE_TYPES.iter().find(|known| declared.is_some_and(|declared| declared == **known));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type.unwrap_or(&OPAQUE_TYPE)));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let mut response = Response::new(body);
    (*response.status_mut(), *response.headers_mut()) = (parts.status, headers);
    Ok(response)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use axum::response::IntoResponse;

    #[test]
    fn a_peer_cannot_set_cookies_redirect_or_serve_active_content() {
        let headers = [
            ("set-cookie", "a=b"),
            ("content-type", "text/html"),
            ("refresh", "0; url=/ui/"),
            ("access-control-allow-origin", "*"),
            ("x-nomad-index", "7"),
        ];
        let response = sanitize((headers, "<script>").into_response(), "hel").unwrap();
        let mut kept: Vec<_> = response.headers().iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        kept.sort_unstable();
        assert_eq!(kept, [("content-type", OPAQUE_TYPE), ("x-content-type-options", "nosniff"), ("x-nomad-index", "7")]);
        let redirect = sanitize(StatusCode::FOUND.into_response(), "hel").unwrap_err();
        assert!(redirect.status() == StatusCode::BAD_GATEWAY && redirect.to_string().contains("\"hel\""));
    }
}
