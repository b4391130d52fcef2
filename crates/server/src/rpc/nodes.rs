//! Node RPCs: registration, heartbeats, reports, and the stream of desired allocations.

use super::{Failure, REMOVED, RpcCtx, decode, encode, unavailable};
use crate::{
    nodes::{self, SentAllocs},
    server::Server,
};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State as Shared,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, AskTurn, Heartbeat, KEEPALIVE_MS, Lease, MAX_REPORTED, RegisterNode, Report, WatchDesired};
use floe_model::NodeId;
use floe_rpc::Caller;
use floe_state::{Command, Topic};
use futures::stream;
use std::time::Duration;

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

pub(super) async fn report(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let report: Report = decode(&body)?;
    authorize_node(&caller, &report.node_id)?;
    if report.allocs.len() > MAX_REPORTED {
        return Err((
            StatusCode::BAD_REQUEST,
            format!("report of {} allocations is longer than the limit of {MAX_REPORTED}", report.allocs.len()),
        ));
    }
    ctx.server.reports().write(report).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn desired(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let watch: WatchDesired = decode(&body)?;
    authorize_node(&caller, &watch.node_id)?;
    let server = ctx.server;
    if server.consensus().status().is_removed {
        return Err(unavailable(REMOVED));
    }
    if server.view().node(&watch.node_id).is_none() {
        return Err((StatusCode::NOT_FOUND, format!("node {:?} is not registered", watch.node_id)));
    }
    let changes = server.consensus().subscribe(vec![Topic::Index]);
    let watcher = Watcher { changes, server, node: watch.node_id, sent: SentAllocs::new(watch.known, watch.index) };
    let frames = stream::try_unfold(watcher, |mut w| async move { Ok::<_, std::io::Error>(w.next().await?.map(|frame| (frame, w))) });
    Ok(Body::from_stream(frames).into_response())
}

/// One node's stream of desired allocations.
struct Watcher {
    server: Server,
    changes: floe_consensus::Subscription,
    node: NodeId,
    sent: SentAllocs,
}

impl Watcher {
    /// Returns the next frame: an update or a keepalive. `None` ends the stream.
    async fn next(&mut self) -> std::io::Result<Option<Bytes>> {
        let keepalive = tokio::time::sleep(Duration::from_millis(KEEPALIVE_MS));
        tokio::pin!(keepalive);
        loop {
            let view = self.server.view();
            self.changes.set_topics(self.sent.topics(&view, &self.node));
            // End the stream: a removed server no longer learns of changes, and a revoked node must not receive them.
            if view.is_agent_revoked(self.node.as_str()) || self.server.consensus().status().is_removed {
                return Ok(None);
            }
            if let Some(desired) = self.sent.next_update(&view, &self.node, self.server.consensus().now()) {
                let message = rmp_serde::to_vec_named(&desired).map_err(std::io::Error::other)?;
                return rpc::frame(&message).map(Some).map_err(std::io::Error::other);
            }
            drop(view);
            tokio::select! {
                changed = self.changes.changed() => if changed.is_err() { return Ok(None) },
                () = &mut keepalive => return rpc::frame(&[]).map(Some).map_err(std::io::Error::other),
                () = self.server.stopping().cancelled() => return Ok(None),
            }
        }
    }
}
