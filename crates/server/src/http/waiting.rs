//! The HTTP API of an agent that has not joined a cluster yet. It reports what the agent is waiting for, and allows a reload, because the
//! cause may be a configuration error.

use crate::reload::Reloads;
use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::put,
};
use tokio::sync::watch;

/// Responds to every request except a reload with 503 and the current value of `reason`.
pub fn waiting_router(reason: watch::Receiver<String>, reloads: Reloads) -> Router {
    let unavailable =
        |State(reason): State<watch::Receiver<String>>| async move { (StatusCode::SERVICE_UNAVAILABLE, reason.borrow().clone()) };
    let reload = || async move { reload(&reloads).await };
    let routes = Router::new().route("/v1/agent/reload", put(reload.clone()).post(reload));
    super::refuse_browsers(routes).fallback(unavailable).with_state(reason)
}

async fn reload(reloads: &Reloads) -> Response {
    match reloads.request().await {
        Ok(reloaded) => Json(reloaded).into_response(),
        Err(error) => (StatusCode::BAD_REQUEST, error).into_response(),
    }
}
