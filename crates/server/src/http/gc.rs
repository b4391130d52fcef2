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
use floe_model::{AllocId, Nanos, NodeId, NodeStatus};
use floe_state::{
    Command,
    uploads::{Retention, UploadChange},
};
use futures::StreamExt;
use std::time::Duration;

const MAX_CONCURRENT_NODES: usize = 64;
/// How long the response waits for the nodes to remove their images.
const IMAGE_WAIT: Duration = Duration::from_secs(5);

/// Garbage-collects all terminal objects and unused images, regardless of age. Nodes then remove the allocation directories.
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
    let nodes: Vec<_> = server.view().nodes().filter(|node| node.status == NodeStatus::Ready).map(|node| node.id.clone()).collect();
    let requests = futures::stream::iter(nodes).for_each_concurrent(MAX_CONCURRENT_NODES, |node| async move {
        match images_of(ctx, Some(&node)).await {
            Ok(Reply::Raw(response)) if !response.status().is_success() => {
                tracing::info!(%node, status = %response.status(), "a node did not remove its unused images");
            }
            Ok(_) => {}
            Err(error) => tracing::info!(%node, ?error, "a node did not remove its unused images"),
        }
    });
    if tokio::time::timeout(IMAGE_WAIT, requests).await.is_err() {
        tracing::info!("not all nodes have confirmed the removal of their unused images");
    }
    Reply::plain(&serde_json::json!({}))
}

pub(super) async fn images(ctx: &Ctx) -> Result<Reply, Failure> {
    images_of(ctx, ctx.query.get("node_id").filter(|id| !id.is_empty()).map(NodeId::from).as_ref()).await
}

async fn images_of(ctx: &Ctx, node: Option<&NodeId>) -> Result<Reply, Failure> {
    if let Some(response) = proxy::to_node_by_id(ctx, node, Method::PUT, "/v1/client/images/gc").await? {
        return Ok(Reply::Raw(response));
    }
    ctx.agent.node.get().ok_or_else(no_node)?.collect_images().await.map_err(|e| failure(&e))?;
    Reply::plain(&serde_json::json!({}))
}

fn no_node() -> Failure {
    Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks; name a node: node_id")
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
    ctx.agent.node.get().ok_or_else(no_node)?.collect_folders(only).await.map_err(|e| failure(&e))?;
    Reply::plain(&serde_json::json!({}))
}
