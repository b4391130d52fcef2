//! Serves the Nix stores of all nodes as one binary cache. A node's Nix queries its own agent for paths that no other cache has:
//!
//! ```text
//! nix ── HASH.narinfo ──▶ its agent ──▶ a server ──▶ all nodes with Nix, concurrently; the first that has the path responds
//! nix ── nar/NODE/HASH.nar ──▶ its agent ──▶ a server ──▶ that node
//! ```

use super::{
    Ctx,
    answer::{Failure, Reply},
    files::failure,
    proxy,
};
use axum::{
    body::Body,
    http::{HeaderValue, Method, StatusCode, header},
    response::Response,
};
use floe_api::node::{NodeError, PackageFile};
use floe_model::{Node, NodeId, NodeStatus};
use futures::{StreamExt, stream};
use std::{sync::Arc, time::Duration};

/// How long a node may take to report whether it has a path.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
/// Maximum number of nodes queried concurrently.
const ASKED_AT_ONCE: usize = 32;
/// The `nix-cache-info` content: allows mass queries, and makes Nix try this cache last.
const ABOUT_CACHE: &str = "WantMassQuery: 1\nPriority: 100\n";

pub(super) async fn read(ctx: &Ctx, file: String) -> Result<Reply, Failure> {
    let path = format!("/v1/client/nix/{file}");
    let parts: Vec<&str> = file.split('/').collect();
    match *parts.as_slice() {
        ["nix-cache-info"] => Ok(Reply::Raw(Response::new(Body::from(ABOUT_CACHE)))),
        [file] if let Some(hash) = file.strip_suffix(".narinfo") => match here(ctx, PackageFile::About(hash.to_owned())).await {
            Err(missing @ NodeError::NotFound(_)) if !ctx.passed_on => elsewhere(ctx, &path, &missing).await,
            answered => answered.map_err(|e| failure(&e)),
        },
        ["nar", node, file] if let Some(hash) = file.strip_suffix(".nar") => {
            match proxy::to_node_named(ctx, Some(&NodeId::from(node)), Method::GET, &path).await? {
                Some(answer) => Ok(Reply::Raw(answer)),
                None => here(ctx, PackageFile::Archive(hash.to_owned())).await.map_err(|e| failure(&e)),
            }
        }
        _ => Err(Failure::not_found("binary cache file")),
    }
}

/// Serves a file from the local node's store.
async fn here(ctx: &Ctx, wanted: PackageFile) -> Result<Reply, NodeError> {
    let node = ctx.agent.node.get().ok_or_else(|| NodeError::NotFound("this agent runs no tasks".to_owned()))?;
    let mut response = Response::new(Body::from_stream(node.package(wanted).await?));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(Reply::Raw(response))
}

/// Serves a file from the first other node that has it. A client agent delegates the search to a server.
async fn elsewhere(ctx: &Ctx, path: &str, missing: &NodeError) -> Result<Reply, Failure> {
    let Some(server) = &ctx.agent.server else { return proxy::ask_server(ctx, Method::GET, path).await.map(Reply::Raw) };
    let own = ctx.agent.node.get().map(|node| node.node_id());
    let has_nix = |node: &&Arc<Node>| node.status == NodeStatus::Ready && node.attributes.contains_key("driver.nix");
    let nodes: Vec<Arc<Node>> = server.view().nodes().filter(has_nix).filter(|node| Some(&node.id) != own.as_ref()).cloned().collect();
    let ask = async |node: Arc<Node>| {
        let answer = tokio::time::timeout(ANSWERS_WITHIN, proxy::to_agent(&ctx.agent, &node, path, None)).await;
        answer.ok()?.ok().filter(|answer| answer.status() == StatusCode::OK)
    };
    let mut answers = std::pin::pin!(stream::iter(nodes).map(ask).buffer_unordered(ASKED_AT_ONCE).filter_map(std::future::ready));
    answers.next().await.map(Reply::Raw).ok_or_else(|| failure(missing))
}
