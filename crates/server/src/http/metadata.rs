//! Reads and updates node metadata, on the local node or on the node that the request names.

use super::{
    Ctx,
    answer::{Failure, Reply},
    files::failure,
    proxy,
};
use axum::http::{Method, StatusCode};
use floe_api::node::NodeMetadataRequest;
use floe_model::NodeId;
use std::collections::BTreeMap;

const PATH: &str = "/v1/client/metadata";

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    answer(ctx, Method::GET, NodeId::default(), BTreeMap::new()).await
}

pub(super) async fn change(ctx: &Ctx) -> Result<Reply, Failure> {
    let NodeMetadataRequest { node_id, meta } = ctx.decode::<NodeMetadataRequest>()?.value;
    answer(ctx, Method::PUT, node_id, meta).await
}

async fn answer(ctx: &Ctx, method: Method, named: NodeId, more: BTreeMap<String, Option<String>>) -> Result<Reply, Failure> {
    let wanted = Some(named).filter(|id| !id.is_empty()).or_else(|| ctx.query.get("node_id").map(NodeId::from)).filter(|id| !id.is_empty());
    if let Some(answer) = proxy::to_node_named(ctx, wanted.as_ref(), method, PATH).await? {
        return Ok(Reply::Raw(answer));
    }
    let none = || Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks; name a node: node_id");
    let node = ctx.agent.node.get().ok_or_else(none)?;
    Reply::plain(&node.metadata(more).await.map_err(|e| failure(&e))?)
}
