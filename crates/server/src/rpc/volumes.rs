//! Volume operations that a server requests from this node.

use super::{Failure, decode, encode, unavailable};
use crate::http::{Agent, execute};
use axum::{Extension, body::Bytes};

/// Handles a server's volume request on the local node.
pub(super) async fn serve_local(Extension(agent): Extension<Agent>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let node = agent.node.get().ok_or_else(|| unavailable("this agent runs no tasks yet"))?;
    encode(&execute(&**node, decode(&body)?).await)
}
