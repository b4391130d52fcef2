//! Node RPCs: registration, heartbeats and reports.

use super::{Failure, RpcCtx, decode, encode, unavailable};
use crate::core::nodes;
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, AskTurn, Heartbeat, Lease, MAX_REPORTED, RegisterNode, Report};
use floe_model::NodeId;
use floe_rpc::Caller;
use floe_state::Command;

pub(super) async fn register(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let node = decode::<RegisterNode>(&body)?.node;
    authorize_node(&caller, &node.id)?;
    let mut node = nodes::validate(node).map_err(|reason| (StatusCode::BAD_REQUEST, reason))?;
    let is_renamed = ctx.server.enforce_client_name(&caller, &mut node);
    if !ctx.server.is_leader() {
        // Forward the corrected name. The leader cannot enforce it, because it sees only this server's certificate.
        let body = if is_renamed { encode(&RegisterNode { node })?.into() } else { body };
        return ctx.to_leader(rpc::REGISTER, &headers, body).await;
    }
    lease_response(ctx.server.register(node).await.map_err(unavailable)?)
}

/// Checks that a client acts only for its own node. A server may forward any node's request.
pub(super) fn authorize_node(caller: &Caller, node: &NodeId) -> Result<(), Failure> {
    match caller {
        Caller::Member(peer) if peer.role == floe_pki::Role::Client && peer.id.to_string() != node.as_str() => {
            Err((StatusCode::FORBIDDEN, format!("node {} cannot act on behalf of node {node}", peer.id)))
        }
        _ => Ok(()),
    }
}

pub(super) async fn heartbeat(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let id = decode::<Heartbeat>(&body)?.node_id;
    authorize_node(&caller, &id)?;
    let server = &ctx.server;
    if !server.is_leader() {
        return ctx.to_leader(rpc::HEARTBEAT, &headers, body).await;
    }
    lease_response(server.heartbeat(id).await)
}

pub(super) async fn restarting(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<Response, Failure> {
    let node = decode::<Heartbeat>(&body)?.node_id;
    authorize_node(&caller, &node)?;
    ctx.server.propose(Command::MarkRestarting { node }).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn lease_response(lease: Option<Lease>) -> Result<Response, Failure> {
    Ok(encode(&lease.ok_or_else(|| unavailable("this server is not the leader"))?)?.into_response())
}

/// Handles an allocation's request for a rolling-update slot, which it needs to apply a change that affects its whole group.
pub(super) async fn rolling_permit(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let request: AskTurn = decode(&body)?;
    authorize_node(&caller, &request.node_id)?;
    let server = &ctx.server;
    if !server.is_leader() {
        return ctx.to_leader(rpc::TURN, &headers, body).await;
    }
    let view = server.view();
    if view.alloc(&request.alloc).is_none_or(|alloc| alloc.node_id != request.node_id) {
        return Err((StatusCode::FORBIDDEN, format!("allocation {:?} is not on node {}", request.alloc.as_str(), request.node_id)));
    }
    let permit = server.leader().rolling_permit(view, request).await.ok_or_else(|| unavailable("this server is not the leader"))?;
    Ok(encode(&permit)?.into_response())
}

/// Half of a node's timeout. With a longer queue, every report would be committed after its node has given up, and be sent again.
const MAX_REPORT_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

pub(super) async fn report(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let reserved = tokio::time::timeout(MAX_REPORT_WAIT, ctx.server.reports().reserve(body.len())).await;
    let reserved = reserved.map_err(|_| unavailable("too many reports are waiting"))?;
    let report: Report = decode(&body)?;
    drop(body);
    authorize_node(&caller, &report.node_id)?;
    if report.allocs.len() > MAX_REPORTED {
        return Err((
            StatusCode::BAD_REQUEST,
            format!("report of {} allocations is longer than the limit of {MAX_REPORTED}", report.allocs.len()),
        ));
    }
    ctx.server.reports().write(report, reserved).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
