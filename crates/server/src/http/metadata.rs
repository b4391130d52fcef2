//! Reads and updates node metadata, on the local node or on the node that the request names.

use super::{
    Ctx,
    files::failure,
    proxy,
    reply::{Failure, Reply},
};
use axum::http::{Method, StatusCode};
use floe_api::node::NodeMetadataRequest;
use floe_model::NodeId;
use std::collections::BTreeMap;

const PATH: &str = "/v1/client/metadata";

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    serve(ctx, Method::GET, NodeId::default(), BTreeMap::new()).await
}

pub(super) async fn change(ctx: &Ctx) -> Result<Reply, Failure> {
    let NodeMetadataRequest { node_id, meta } = ctx.decode::<NodeMetadataRequest>()?.value;
    serve(ctx, Method::PUT, node_id, meta).await
}

async fn serve(ctx: &Ctx, method: Method, body_node_id: NodeId, changes: BTreeMap<String, Option<String>>) -> Result<Reply, Failure> {
    let node_id =
        Some(body_node_id).filter(|id| !id.is_empty()).or_else(|| ctx.query.get("node_id").map(NodeId::from)).filter(|id| !id.is_empty());
    if let Some(response) = proxy::to_node_by_id(ctx, node_id.as_ref(), method, PATH).await? {
        return Ok(Reply::Raw(response));
    }
    let no_node = || Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks; name a node: node_id");
    let node = ctx.agent.node.get().ok_or_else(no_node)?;
    Reply::plain(&node.metadata(changes).await.map_err(|e| failure(&e))?)
}
