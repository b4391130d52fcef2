//! Garbage collection endpoints: allocation directories on a node (local or remote), and terminal objects on the servers.

use super::{
    Ctx,
    files::failure,
    page::run_blocking,
    proxy,
    reply::{Failure, Reply},
};
use axum::http::{Method, StatusCode};
use floe_control::garbage::{Thresholds, collect};
use floe_model::{AllocId, Nanos, NodeId};
use floe_state::{
    Command,
    uploads::{Retention, UploadChange},
};

/// Garbage-collects all terminal objects, regardless of age. Nodes then remove the allocation directories.
pub(super) async fn everywhere(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let mut last = Vec::new();
    loop {
        let commands = run_blocking(|| collect(&server.view(), server.now(), Thresholds::ZERO));
        // Stop if the previous round made no progress.
        if commands.is_empty() || commands == last {
            break;
        }
        for command in &commands {
            ctx.write(command.clone()).await?;
        }
        last = commands;
    }
    // A tagged image may be waiting for its first job, and may be the only copy.
    let retention = Retention { tagged: Nanos(i64::MAX), untagged: Nanos::ZERO };
    if !run_blocking(|| server.view().upload_collection(server.now(), retention)).is_empty() {
        ctx.write(Command::Uploads(Box::new(UploadChange::Collect(retention)))).await?;
    }
    Reply::plain(&serde_json::json!({}))
}

pub(super) async fn alloc(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = AllocId::from(id);
    let path = format!("/v1/client/allocation/{}/gc", floe_api::client::escape(id.as_str()));
    if let Some(response) = proxy::to_alloc_node(ctx, &id, Method::PUT, &path).await? {
        return Ok(Reply::Raw(response));
    }
    collect_local(ctx, Some(id)).await
}

pub(super) async fn all(ctx: &Ctx) -> Result<Reply, Failure> {
    let node_id = ctx.query.get("node_id").filter(|id| !id.is_empty()).map(NodeId::from);
    if let Some(response) = proxy::to_node_by_id(ctx, node_id.as_ref(), Method::PUT, "/v1/client/gc").await? {
        return Ok(Reply::Raw(response));
    }
    collect_local(ctx, None).await
}

async fn collect_local(ctx: &Ctx, only: Option<AllocId>) -> Result<Reply, Failure> {
    let node =
        ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks; name a node: node_id"))?;
    node.collect_folders(only).await.map_err(|e| failure(&e))?;
    Reply::plain(&serde_json::json!({}))
}
