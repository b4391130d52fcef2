//! Ephemeral disk migration. The successor's node asks a server, which fetches the data from the previous allocation's node.

use super::{Failure, Members, decode, nodes::speaks_for};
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

/// Streams the previous allocation's disk to the node that runs its successor.
pub(super) async fn of_previous(
    Shared(members): Shared<Members>,
    Extension(agent): Extension<Agent>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked: FetchDisk = decode(&body)?;
    speaks_for(&caller, &asked.node_id)?;
    let view = members.server.view();
    // The node may have learned of the allocation from a server that is further ahead.
    let alloc = view.alloc(&asked.alloc).ok_or_else(|| not_yet(format!("allocation {} is not known here", asked.alloc)))?;
    if alloc.node_id != asked.node_id {
        return Err((StatusCode::FORBIDDEN, format!("allocation {} is not on node {}", asked.alloc, asked.node_id)));
    }
    let gone = || (StatusCode::NOT_FOUND, format!("allocation {:?} no longer exists", alloc.previous_allocation.as_str()));
    let previous = view.data_giver(alloc).ok_or_else(gone)?;
    if previous.client_status == floe_model::AllocClientStatus::Unknown && view.is_unreachable(&previous.node_id) {
        return Err((StatusCode::GONE, format!("cannot reach node {}, which is disconnected", previous.node_name)));
    }
    if !previous.client_status.is_terminal() {
        return Err(not_yet(format!("allocation {} has not ended", previous.id)));
    }
    if agent.node.get().is_some_and(|node| node.node_id() == previous.node_id) {
        return here(Extension(agent), Path(previous.id.to_string())).await;
    }
    let node =
        view.node(&previous.node_id).ok_or_else(|| (StatusCode::NOT_FOUND, format!("node {} no longer exists", previous.node_id)))?;
    let path = format!("{}{}", rpc::DISK_HERE, previous.id);
    match proxy::to_agent(&agent, node, &path, None).await {
        // Tell the caller not to keep waiting for an unreachable node.
        Err(_) if matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected) => {
            Err((StatusCode::GONE, format!("cannot reach node {}, which is {}", node.name, node.status)))
        }
        answer => Ok(answer.unwrap_or_else(IntoResponse::into_response)),
    }
}

/// Streams the disk of an allocation on the local node. Only servers may call it.
pub(super) async fn here(Extension(agent): Extension<Agent>, Path(id): Path<String>) -> Result<Response, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::SERVICE_UNAVAILABLE, "this agent runs no tasks yet".to_owned()))?;
    match node.disk(AllocId::from(id)).await {
        Ok(pieces) => Ok(Body::from_stream(pieces).into_response()),
        Err(error @ DiskError::UnknownAlloc(_)) => Err((StatusCode::NOT_FOUND, error.to_string())),
        Err(error @ DiskError::StillRuns(_)) => Err(not_yet(error.to_string())),
    }
}

/// An error after which the caller should retry.
fn not_yet(why: String) -> Failure {
    (StatusCode::CONFLICT, why)
}
