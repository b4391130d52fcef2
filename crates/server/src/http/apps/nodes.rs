//! The nodes that a Compose project could run on. It shows little more than a job on those nodes can read through `${attr.*}`.

use crate::http::{
    Ctx,
    reply::{Failure, Reply},
};
use axum::http::StatusCode;
use floe_api::apps::ComposeNodes;
use floe_control::releases::placement;
use floe_model::{Namespace, Node, acl::Capability, app::STAGE_SEPARATOR, service::ingress::INGRESS_PORT};
use floe_state::State;

pub(in crate::http) async fn compose_nodes(ctx: &Ctx) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    let name = governing_namespace(&state, ctx.query.namespace());
    // A token for previews has no access to the app's own namespace.
    ctx.check_capability(&ctx.query.namespace(), Capability::RegisterJob)
        .or_else(|_| ctx.check_capability(&name, Capability::RegisterJob))?;
    let namespace = state.namespace(&name).ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, format!("namespace {name:?} not found")))?;
    let mut response = ComposeNodes::default();
    response.cluster_version = state.cluster_version();
    response.ingress_nodes =
        state.nodes().filter(|node| node.attributes.contains_key(INGRESS_PORT)).map(|node| node.name.clone()).collect();
    response.nodes = state.nodes().filter(|node| namespace.allows_pool(&node.node_pool)).map(|node| reduced(node)).collect();
    let (own, app) = (ctx.query.namespace(), ctx.query.get("app").unwrap_or_default());
    let preferred = placement::preferred_nodes(&state, &own, app);
    let now = ctx.server()?.now();
    let ahead = crate::http::page::run_blocking(|| placement::with_awaited_jobs(&state, &own, app, now));
    for node in preferred.into_iter().filter(|node| namespace.allows_pool(&node.node_pool)) {
        let used = ahead.usage_of_node(&node.id).map_or(0, |usage| usage.amounts().memory_mb);
        response.free_memory_mb.insert(node.name.clone(), node.capacity().memory_mb - used);
        response.preferred.push(node.name.clone());
    }
    let running = state.latest_release(&own, app).filter(|latest| latest.is_running());
    response.planned = running.and_then(|release| release.new_volumes.first()).map(|volume| volume.node_name.clone()).unwrap_or_default();
    Reply::plain(&response)
}

/// A stage that has yet to be created will start with the restrictions of its app's namespace.
fn governing_namespace(state: &State, requested: Namespace) -> Namespace {
    match requested.as_str().split_once(STAGE_SEPARATOR) {
        Some((app, _)) if state.namespace(&requested).is_none() && state.named_app(&app.into()).is_some() => app.into(),
        _ => requested,
    }
}

fn reduced(node: &Node) -> Node {
    let mut shown = Node {
        name: node.name.clone(),
        node_pool: node.node_pool.clone(),
        status: node.status,
        scheduling_eligibility: node.scheduling_eligibility,
        attributes: node.attributes.clone(),
        host_networks: node.host_networks.clone(),
        reserved_resources: node.reserved_resources.clone(),
        ..Node::default()
    };
    shown.node_resources.networks.clone_from(&node.node_resources.networks);
    shown
}
