//! Fetches an allocation's health check results from its node.

use super::{
    Ctx,
    files::failure,
    proxy,
    reply::{Failure, Reply},
};
use axum::http::{Method, StatusCode};
use floe_api::node::NodeError;
use floe_model::AllocId;

pub(super) async fn of_alloc(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = AllocId::from(id);
    let path = format!("/v1/client/allocation/{}/checks", floe_api::client::escape(id.as_str()));
    if let Some(response) = proxy::to_alloc_node(ctx, &id, Method::GET, &path).await? {
        return Ok(Reply::Raw(response));
    }
    let node = ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    match node.alloc_checks(id).await {
        Ok(checks) => Reply::plain(&checks),
        // The allocation is on another node: forward to a server, which knows where.
        Err(NodeError::UnknownAlloc(_)) if ctx.agent.server.is_none() && !ctx.forwarded => {
            proxy::call_server(ctx, Method::GET, &path).await.map(Reply::Raw)
        }
        Err(error) => Err(failure(&error)),
    }
}
