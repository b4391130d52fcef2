//! The HTTP API of an agent that is in no cluster yet: it says what it waits for. What it waits for may be that its configuration is put right, so
//! that can be read again.

use crate::reload::Reloads;
use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::put,
};
use tokio::sync::watch;

/// Answers everything with `why`, as it is at the moment, but what `reloads` is for.
pub fn waiting_router(why: watch::Receiver<String>, reloads: Reloads) -> Router {
    let answer = |State(why): State<watch::Receiver<String>>| async move { (StatusCode::SERVICE_UNAVAILABLE, why.borrow().clone()) };
    let reload = || async move { reload(&reloads).await };
    let routes = Router::new().route("/v1/agent/reload", put(reload.clone()).post(reload));
    super::refuse_browsers(routes).fallback(answer).with_state(why)
}

async fn reload(reloads: &Reloads) -> Response {
    match reloads.ask().await {
        Ok(reloaded) => Json(reloaded).into_response(),
        Err(why) => (StatusCode::BAD_REQUEST, why).into_response(),
    }
}
