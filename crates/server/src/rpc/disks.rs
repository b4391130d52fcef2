//! What an allocation kept goes to the node of its successor: that node asks a server, and the server the node that has it.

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

/// For a node that has the successor: what the allocation before it kept.
pub(super) async fn of_previous(
    Shared(members): Shared<Members>,
    Extension(agent): Extension<Agent>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked: FetchDisk = decode(&body)?;
    speaks_for(&caller, &asked.node_id)?;
    let view = members.server.view();
    // Another server may have told the node of it already.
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
        // Nobody is to wait for it.
        Err(_) if matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected) => {
            Err((StatusCode::GONE, format!("cannot reach node {}, which is {}", node.name, node.status)))
        }
        answer => Ok(answer.unwrap_or_else(IntoResponse::into_response)),
    }
}

/// For servers: what an allocation of the node in this process kept.
pub(super) async fn here(Extension(agent): Extension<Agent>, Path(id): Path<String>) -> Result<Response, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::SERVICE_UNAVAILABLE, "this agent runs no tasks yet".to_owned()))?;
    match node.disk(AllocId::from(id)).await {
        Ok(pieces) => Ok(Body::from_stream(pieces).into_response()),
        Err(error @ DiskError::UnknownAlloc(_)) => Err((StatusCode::NOT_FOUND, error.to_string())),
        Err(error @ DiskError::StillRuns(_)) => Err(not_yet(error.to_string())),
    }
}

/// It is worth while to ask again.
fn not_yet(why: String) -> Failure {
    (StatusCode::CONFLICT, why)
}
