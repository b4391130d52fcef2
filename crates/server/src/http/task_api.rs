//! The HTTP API on a task's Unix socket. Every request needs a valid token, also for public routes and with ACLs off.

use super::{
    Agent,
    access::{Principal, request_token},
    identity, proxy,
    reply::Failure,
};
use crate::serve::{HEADER_TIMEOUT, MAX_HEADER_BYTES};
use axum::{
    Extension,
    extract::{Request, State},
    http::{HeaderMap, StatusCode},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::UnixStream;
use tower::ServiceExt;

/// Serves one connection from a task until it closes.
pub async fn serve_task(agent: Agent, stream: UnixStream) {
    let router = super::router(agent.clone()).layer(from_fn_with_state(agent, require_token));
    let service = service_fn(move |request: Request<Incoming>| router.clone().oneshot(request));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(MAX_HEADER_BYTES * 4);
    if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).with_upgrades().await {
        tracing::debug!(%error, "a task API connection closed with an error");
    }
}

async fn require_token(State(agent): State<Agent>, request: Request, next: Next) -> Response {
    let response = authenticate(Extension(agent), request.headers().clone()).await;
    if response.status().is_success() { next.run(request).await } else { response }
}

/// Responds with success if the headers have a valid token. A client agent asks a server to check it.
pub(crate) async fn authenticate(Extension(agent): Extension<Agent>, headers: HeaderMap) -> Response {
    let Some(token) = request_token(&headers) else {
        let message =
            "Unauthorized: the task API needs a token: add identity { env = true } to the task, and send NOMAD_TOKEN as a bearer token";
        return (StatusCode::UNAUTHORIZED, message).into_response();
    };
    let checked = match &agent.server {
        None => return proxy::authenticate(&agent, token).await.unwrap_or_else(Failure::into_response),
        Some(_) if agent.access.is_enabled() => Principal::from_token(&agent, Some(token)).await.map(drop),
        Some(server) => identity::verify(server, token).await.map(drop),
    };
    checked.map_or_else(Failure::into_response, IntoResponse::into_response)
}
