//! Keeps other sites from using the API through an operator's browser.
//!
//! Only requests from browsers are restricted. They are recognized by headers that a page cannot remove.
//!
//! | Request | Result |
//! |---|---|
//! | `Sec-Fetch-Site` is `same-origin` or `none` | Allowed. Browsers send it only over HTTPS and to loopback, where DNS rebinding cannot work. |
//! | Any other `Sec-Fetch-Site`, or an `Origin` that differs from `Host` | Refused |
//! | `Host` is loopback, or a WebSocket from an HTTPS page | Allowed |
//! | Plain HTTP to any other name or address | Needs a valid token, because the name may be another site's that now resolves to this agent. |

use super::{
    Agent,
    access::{Principal, request_token},
    handle_request,
    reply::Failure,
};
use axum::{
    Router,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header, uri::Authority},
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
};
use floe_api::Route;
use std::{net::IpAddr, sync::Arc};

const CROSS_ORIGIN: &str = "cross-origin requests from browsers are not allowed: use the web UI at /ui/";
const UNVERIFIED_HOST: &str = "Permission denied: over plain HTTP, a browser needs an ACL token unless the host is localhost or a \
    loopback address; sign in, use HTTPS, or forward the port with ssh -L";
/// The one-time token exchange. It needs no token header, because its body is the credential.
const EXCHANGE_PATH: &str = "/v1/acl/token/onetime/exchange";

/// Marks a WebSocket request that has no permissions until its first frame presents a token.
#[derive(Clone, Copy)]
pub(super) struct TokenRequired;

#[derive(Debug, PartialEq, Eq)]
enum Source {
    NotBrowser,
    SameOrigin,
    CrossOrigin,
    UnverifiedHost,
}

fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // Check Accept-Language, because a page can change the user agent but cannot drop that header. Node.js sends it too, but is recognized
    // by Sec-Fetch-Mode, which a browser never sends without Sec-Fetch-Site.
    headers.contains_key("sec-fetch-site")
        || headers.contains_key(header::ORIGIN)
        || headers.contains_key(header::ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode")
        || agent.starts_with("Mozilla/") && agent.contains("Gecko")
}

fn is_loopback(authority: &str) -> bool {
    let Ok(authority) = authority.parse::<Authority>() else { return false };
    let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn source(request: &Request) -> Source {
    let headers = request.headers();
    if !is_browser(headers) {
        return Source::NotBrowser;
    }
    if let Some(site) = headers.get("sec-fetch-site") {
        return if site == "same-origin" || site == "none" { Source::SameOrigin } else { Source::CrossOrigin };
    }
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(Authority::as_str)).unwrap_or_default();
    let scheme = match headers.get(header::ORIGIN).map(|origin| origin.to_str().ok().and_then(|origin| origin.split_once("://"))) {
        None => "",
        Some(Some((scheme, authority))) if authority.eq_ignore_ascii_case(host) => scheme,
        Some(_) => return Source::CrossOrigin,
    };
    // Trust an `https` origin only for WebSockets: an HTTPS page can submit a form over plain HTTP, but cannot open a WebSocket without
    // TLS.
    let is_secure_websocket = scheme == "https" && headers.contains_key(header::SEC_WEBSOCKET_KEY);
    if is_secure_websocket || is_loopback(host) { Source::SameOrigin } else { Source::UnverifiedHost }
}

/// Whether the request reads a health probe or public keys. These stay open to monitoring tools that imitate a browser.
fn is_unrestricted(request: &Request) -> bool {
    let path = request.uri().path();
    matches!(*request.method(), Method::GET | Method::HEAD)
        && (matches!(path, "/livez" | "/healthz" | "/readyz") || path.starts_with("/.well-known/"))
}

async fn require_token(agent: &Agent, request: &mut Request) -> Result<(), Failure> {
    let refusal = || Failure::text(StatusCode::FORBIDDEN, UNVERIFIED_HOST);
    if !agent.access.is_enabled() {
        return Err(refusal());
    }
    if request.uri().path() == EXCHANGE_PATH {
        return Ok(());
    }
    match request_token(request.headers()).map(str::to_owned) {
        // Refuse on a client agent, which cannot check tokens.
        Some(token) if matches!(Principal::from_token(agent, Some(&token)).await?, Principal::Unknown) => Err(refusal()),
        Some(_) => Ok(()),
        None if request.method() == Method::GET
            && matches!(Route::parse(floe_api::Method::Get, request.uri().path()), Ok(Route::ExecAllocation(_))) =>
        {
            request.extensions_mut().insert(TokenRequired);
            Ok(())
        }
        None => Err(refusal()),
    }
}

/// Handles an API request on the HTTP port, unless it comes from another site.
pub(super) async fn guard(agent: Arc<Agent>, mut request: Request) -> Response {
    let checked = match source(&request) {
        Source::NotBrowser => return handle_request(agent, request).await,
        Source::SameOrigin => Ok(()),
        _ if is_unrestricted(&request) => Ok(()),
        Source::CrossOrigin => Err(Failure::text(StatusCode::FORBIDDEN, CROSS_ORIGIN)),
        Source::UnverifiedHost => Box::pin(require_token(&agent, &mut request)).await,
    };
    let mut response = match checked {
        Ok(()) => handle_request(agent, request).await,
        Err(failure) => failure.into_response(),
    };
    // Keep responses from running as a page or a script, because task files and logs share the UI's origin.
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Refuses browsers on routes that the UI does not use, such as a plaintext RPC port.
pub fn refuse_browsers<S: Clone + Send + Sync + 'static>(router: Router<S>) -> Router<S> {
    router.layer(from_fn(|request: Request, next: Next| async move {
        // Allow HTTP/2: agents use it to forward a browser's headers, and browsers do not speak it in plaintext.
        if request.version() != Version::HTTP_2 && is_browser(request.headers()) {
            return (StatusCode::FORBIDDEN, "requests from browsers are not allowed here").into_response();
        }
        next.run(request).await
    }))
}
