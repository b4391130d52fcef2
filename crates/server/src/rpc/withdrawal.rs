//! Tells a node when a service instance that it has deregistered is no longer routed to by any other node. Nodes acknowledge each service
//! catalog update. Only the leader receives the acknowledgements, and it does not persist them.

use super::{Failure, RpcCtx, decode, encode, nodes::authorize_node};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, AwaitWithdrawal, CatalogApplied, WITHDRAWAL_WAIT_MS};
use floe_model::{
    NodeId, NodeStatus,
    service::{feed::CatalogVersion, requirements::ACKNOWLEDGES_CATALOG},
};
use floe_rpc::Caller;
use floe_state::{State, Table, Topic};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::watch;

/// The pause between two checks of the acknowledgements, for each node that is still awaited. Without it, every acknowledgement would wake
/// every waiting request.
const PAUSE_PER_NODE: Duration = Duration::from_micros(50);

/// The index and version of the last catalog update that each node acknowledged.
pub(super) type CatalogAcks = watch::Sender<BTreeMap<NodeId, (u64, CatalogVersion)>>;

pub(super) async fn applied(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let CatalogApplied { node_id, index, version } = decode(&body)?;
    authorize_node(&caller, &node_id)?;
    if !ctx.server.is_leader() {
        return ctx.to_leader(rpc::CATALOG_APPLIED, &headers, body).await;
    }
    ctx.catalog_acks.send_modify(|all| {
        // Drop purged nodes whenever the map has doubled.
        if all.insert(node_id, (index, version)).is_none() && all.len().is_power_of_two() {
            let view = ctx.server.view();
            all.retain(|id, _| view.node(id).is_some());
        }
    });
    Ok(().into_response())
}

pub(super) async fn wait(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let request: AwaitWithdrawal = decode(&body)?;
    authorize_node(&caller, &request.node_id)?;
    if !ctx.server.is_leader() {
        return ctx.to_leader(rpc::WITHDRAWN, &headers, body).await;
    }
    let wait = tokio::time::timeout(Duration::from_millis(WITHDRAWAL_WAIT_MS), wait_until_withdrawn(&ctx, &request));
    let outcome = ctx.server.stopping().run_until_cancelled(wait).await;
    Ok(encode(&matches!(outcome, Some(Ok(Some(())))))?.into_response())
}

async fn wait_until_withdrawn(ctx: &RpcCtx, request: &AwaitWithdrawal) -> Option<()> {
    let prefixes: Vec<_> = request.owners.iter().map(|owner| format!("_nomad-task-{}-{owner}-", request.alloc)).collect();
    let is_listed = |view: &State| view.services_of_alloc(&request.alloc).any(|s| prefixes.iter().any(|prefix| s.id.starts_with(prefix)));
    let mut changes = ctx.server.consensus().subscribe(vec![Topic::Table(Table::Services)]);
    let mut view = ctx.server.view();
    // Wait for the instances to leave the catalog. For a restart, the node's report may still be on its way.
    while is_listed(&view) {
        changes.changed().await.ok()?;
        view = ctx.server.view();
    }
    let routers = view.nodes().filter(|node| node.status == NodeStatus::Ready && node.attributes.contains_key(ACKNOWLEDGES_CATALOG));
    let mut waiting: Vec<NodeId> = routers.map(|node| node.id.clone()).collect();
    let (index, version) = (view.table_index(Table::Services), view.catalog_version());
    drop((view, changes));
    let mut applied = ctx.catalog_acks.subscribe();
    // Also accept an older index with the same catalog version, because a node is sent no update when changes cancel out.
    let is_current = |(acked_index, acked_version): &(u64, CatalogVersion)| *acked_index >= index || *acked_version == version;
    loop {
        {
            let all = applied.borrow_and_update();
            while waiting.pop_if(|node| all.get(node).is_some_and(is_current)).is_some() {}
        }
        if waiting.is_empty() {
            return Some(());
        }
        tokio::time::sleep(PAUSE_PER_NODE * u32::try_from(waiting.len()).ok()?).await;
        applied.changed().await.ok()?;
    }
}
