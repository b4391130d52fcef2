//! Ephemeral disk migration. The replacement allocation's node asks a server, which fetches the data from the previous allocation's node.

use super::{Failure, RpcCtx, decode, nodes::authorize_node};
use crate::http::{Agent, proxy};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{Path, State as Shared},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::{
    node::DiskError,
    rpc::{self, FetchDisk},
};
use floe_model::{AllocId, NodeStatus};
use floe_rpc::Caller;

/// Streams the previous allocation's disk to the node that runs its replacement.
pub(super) async fn fetch_previous(
    Shared(ctx): Shared<RpcCtx>,
    Extension(agent): Extension<Agent>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<Response, Failure> {
    let request: FetchDisk = decode(&body)?;
    authorize_node(&caller, &request.node_id)?;
    let view = ctx.server.view();
    // An unknown allocation is a retryable error: the node may have learned of it from a server that is further ahead.
    let alloc = view.alloc(&request.alloc).ok_or_else(|| retry_later(format!("allocation {} is not known here", request.alloc)))?;
    if alloc.node_id != request.node_id {
        return Err((StatusCode::FORBIDDEN, format!("allocation {} is not on node {}", request.alloc, request.node_id)));
    }
    let gone = || (StatusCode::NOT_FOUND, format!("allocation {:?} no longer exists", alloc.previous_allocation.as_str()));
    let previous = view.data_source(alloc).ok_or_else(gone)?;
    if previous.client_status == floe_model::AllocClientStatus::Unknown && view.is_unreachable(&previous.node_id) {
        return Err((StatusCode::GONE, format!("cannot reach node {}, which is disconnected", previous.node_name)));
    }
    if !previous.client_status.is_terminal() {
        return Err(retry_later(format!("allocation {} has not ended", previous.id)));
    }
    if agent.node.get().is_some_and(|node| node.node_id() == previous.node_id) {
        return serve_local(Extension(agent), Path(previous.id.to_string())).await;
    }
    let node =
        view.node(&previous.node_id).ok_or_else(|| (StatusCode::NOT_FOUND, format!("node {} no longer exists", previous.node_id)))?;
    let path = format!("{}{}", rpc::DISK_HERE, previous.id);
    match proxy::to_agent(&agent, node, &path, None).await {
        // Tell the caller not to keep waiting for an unreachable node.
        Err(_) if matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected) => {
            Err((StatusCode::GONE, format!("cannot reach node {}, which is {}", node.name, node.status)))
        }
        response => Ok(response.unwrap_or_else(IntoResponse::into_response)),
    }
}

/// Streams the disk of an allocation on the local node. Only servers may call it.
pub(super) async fn serve_local(Extension(agent): Extension<Agent>, Path(id): Path<String>) -> Result<Response, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::SERVICE_UNAVAILABLE, "this agent runs no tasks yet".to_owned()))?;
    match node.disk(AllocId::from(id)).await {
        Ok(chunks) => Ok(Body::from_stream(chunks).into_response()),
        Err(error @ DiskError::UnknownAlloc(_)) => Err((StatusCode::NOT_FOUND, error.to_string())),
        Err(error @ DiskError::StillRuns(_)) => Err(retry_later(error.to_string())),
    }
}

/// An error after which the caller should retry.
fn retry_later(message: String) -> Failure {
    (StatusCode::CONFLICT, message)
}
