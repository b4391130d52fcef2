//! Serves the Nix stores of all nodes as one binary cache. A node's Nix queries its own agent for paths that no other cache has:
//!
//! ```text
//! nix ── HASH.narinfo ──▶ its agent ──▶ a server ──▶ all nodes with Nix, concurrently; the first that has the path responds
//! nix ── nar/NODE/HASH.nar ──▶ its agent ──▶ a server ──▶ that node
//! ```

use super::{
    Ctx,
    files::failure,
    proxy,
    reply::{Failure, Reply},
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
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of nodes queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 32;
/// The `nix-cache-info` content: allows mass queries, and makes Nix try this cache last.
const CACHE_INFO: &str = "WantMassQuery: 1\nPriority: 100\n";

pub(super) async fn read(ctx: &Ctx, file: String) -> Result<Reply, Failure> {
    let path = format!("/v1/client/nix/{file}");
    let parts: Vec<&str> = file.split('/').collect();
    match *parts.as_slice() {
        ["nix-cache-info"] => Ok(Reply::Raw(Response::new(Body::from(CACHE_INFO)))),
        [file] if let Some(hash) = file.strip_suffix(".narinfo") => match read_local(ctx, PackageFile::About(hash.to_owned())).await {
            Err(missing @ NodeError::NotFound(_)) if !ctx.forwarded => read_remote(ctx, &path, &missing).await,
            result => result.map_err(|e| failure(&e)),
        },
        ["available", name] if let Some(node) = ctx.agent.node.get() => {
            Reply::plain(&node.can_fetch_package(name.to_owned()).await.map_err(|e| failure(&e))?)
        }
        ["nar", node, file] if let Some(hash) = file.strip_suffix(".nar") => {
            match proxy::to_node_by_id(ctx, Some(&NodeId::from(node)), Method::GET, &path).await? {
                Some(response) => Ok(Reply::Raw(response)),
                None => read_local(ctx, PackageFile::Archive(hash.to_owned())).await.map_err(|e| failure(&e)),
            }
        }
        _ => Err(Failure::not_found("binary cache file")),
    }
}

/// Serves a file from the local node's store.
async fn read_local(ctx: &Ctx, file: PackageFile) -> Result<Reply, NodeError> {
    let node = ctx.agent.node.get().ok_or_else(|| NodeError::NotFound("this agent runs no tasks".to_owned()))?;
    let mut response = Response::new(Body::from_stream(node.package(file).await?));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(Reply::Raw(response))
}

/// Serves a file from the first other node that has it. A client agent delegates the search to a server.
async fn read_remote(ctx: &Ctx, path: &str, missing: &NodeError) -> Result<Reply, Failure> {
    let Some(server) = &ctx.agent.server else { return proxy::call_server(ctx, Method::GET, path).await.map(Reply::Raw) };
    let local_id = ctx.agent.node.get().map(|node| node.node_id());
    let has_nix = |node: &&Arc<Node>| node.status == NodeStatus::Ready && node.attributes.contains_key("driver.nix");
    let nodes: Vec<Arc<Node>> = server.view().nodes().filter(has_nix).filter(|node| Some(&node.id) != local_id.as_ref()).cloned().collect();
    let query = async |node: Arc<Node>| {
        let response = tokio::time::timeout(QUERY_TIMEOUT, proxy::to_agent(&ctx.agent, &node, path, None)).await;
        response.ok()?.ok().filter(|response| response.status() == StatusCode::OK)
    };
    let mut responses =
        std::pin::pin!(stream::iter(nodes).map(query).buffer_unordered(MAX_CONCURRENT_QUERIES).filter_map(std::future::ready));
    responses.next().await.map(Reply::Raw).ok_or_else(|| failure(missing))
}
