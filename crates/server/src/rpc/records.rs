//! A server's reads of what this node has recorded.

use super::{Failure, decode, encode};
use crate::http::Agent;
use axum::{Extension, body::Bytes, http::StatusCode};

pub(super) async fn serve_local(Extension(agent): Extension<Agent>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::NOT_FOUND, "this agent runs no tasks".to_owned()))?;
    encode(&node.read_records(decode(&body)?).await.map_err(|error| error.to_string()))
}
