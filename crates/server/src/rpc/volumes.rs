//! Volume operations that a server requests from this node.

use super::{Failure, decode, encode};
use crate::http::{Agent, execute};
use axum::{Extension, body::Bytes, http::StatusCode};

/// Handles a server's volume request on the local node.
pub(super) async fn serve_local(Extension(agent): Extension<Agent>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::NOT_FOUND, "this agent runs no tasks".to_owned()))?;
    encode(&execute(&**node, decode(&body)?).await)
}
