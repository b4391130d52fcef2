//! Resource usage of allocations and hosts, from the local node or through another node's agent.

use super::{
    Ctx,
    files::failure,
    proxy,
    reply::{Failure, Reply},
};
use axum::http::{Method, StatusCode};
use floe_api::node::NodeError;
use floe_model::{AllocId, NodeId};

pub(super) async fn of_alloc(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = AllocId::from(id);
    let path = format!("/v1/client/allocation/{}/stats", floe_api::client::escape(id.as_str()));
    if let Some(response) = proxy::to_alloc_node(ctx, &id, Method::GET, &path).await? {
        return Ok(Reply::Raw(response));
    }
    let node = ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    match node.alloc_usage(id).await {
        Ok(usage) => Reply::plain(&usage),
        // The allocation is on another node: forward to a server, which knows where.
        Err(NodeError::UnknownAlloc(_)) if ctx.agent.server.is_none() && !ctx.forwarded => {
            proxy::call_server(ctx, Method::GET, &path).await.map(Reply::Raw)
        }
        Err(error) => Err(failure(&error)),
    }
}

pub(super) async fn of_host(ctx: &Ctx) -> Result<Reply, Failure> {
    let node_id = ctx.query.get("node_id").filter(|id| !id.is_empty()).map(NodeId::from);
    if let Some(response) = proxy::to_node_by_id(ctx, node_id.as_ref(), Method::GET, "/v1/client/stats").await? {
        return Ok(Reply::Raw(response));
    }
    let node =
        ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks; name a node: node_id"))?;
    Reply::plain(&node.host_usage().await.map_err(|e| failure(&e))?)
}
