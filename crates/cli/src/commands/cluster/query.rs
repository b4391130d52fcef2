//! Queries the servers and nodes of a running cluster.

use crate::commands::operator;
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError, RPC_ADDRESS_ATTRIBUTE, Rows,
    types::{NodeListStub, ServerHealth},
};
use floe_inventory::{Node, RunningCluster, Server};
use floe_model::{StringMap, scaling::PoolScaling};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;

/// Number of nodes fetched concurrently.
const CONCURRENCY: usize = 16;
/// API path that lists the autoscaled pools. Query it after the node list, so that the response covers every autoscaled node in that list.
pub(super) const SCALING_POOLS: &str = "/v1/scaling/pools";
/// HTTP statuses with which a server without node autoscaling responds to [`SCALING_POOLS`].
pub(super) const UNKNOWN_ROUTE: [u16; 2] = [404, 501];

/// Queries the cluster through a server agent. Also returns the attributes of each live node, by name.
pub(super) async fn running_cluster(client: &ApiClient) -> anyhow::Result<(RunningCluster, BTreeMap<String, StringMap>)> {
    let health = operator::fetch_health(client).await.context("query server health (requires a server agent and a cluster leader)")?;
    let servers = health.servers.into_iter().map(to_server).collect();
    let regions: Vec<String> = client.get("/v1/regions", &[]).await?.value;
    let stubs = client.nodes(Rows::default()).await?;
    let pools = match client.get(SCALING_POOLS, &[]).await {
        Err(ApiError::Refused { status, .. }) if UNKNOWN_ROUTE.contains(&status) => Vec::new(),
        other => other?.value,
    };
    let stubs = without_autoscaled(stubs, &pools);
    let requests = futures::stream::iter(stubs).map(|stub| node(client, stub)).buffered(CONCURRENCY);
    let found: Vec<Option<(Node, StringMap)>> = requests.try_collect().await?;
    let (nodes, attributes): (Vec<Node>, Vec<StringMap>) = found.into_iter().flatten().unzip();
    let attributes = nodes.iter().zip(attributes).filter(|(node, _)| node.is_live()).map(|(node, all)| (node.name.clone(), all)).collect();
    Ok((RunningCluster { region: regions.into_iter().next(), servers, nodes }, attributes))
}

/// Drops autoscaled nodes: they are in no inventory, and only the autoscaler may remove them.
pub(super) fn without_autoscaled(mut nodes: Vec<NodeListStub>, pools: &[PoolScaling]) -> Vec<NodeListStub> {
    nodes.retain(|node| pools.iter().flat_map(|pool| pool.machines.values()).all(|machine| machine.node_id != node.id));
    nodes
}

pub(super) fn to_server(s: ServerHealth) -> Server {
    Server {
        version: Some(s.version).filter(|version| !version.is_empty()),
        id: s.id,
        name: s.name,
        address: s.address,
        is_voter: s.voter,
        is_leader: s.leader,
        is_healthy: s.healthy,
    }
}

/// Fetches a node's details. Returns `None` if the node has since been purged.
async fn node(client: &ApiClient, stub: NodeListStub) -> Result<Option<(Node, StringMap)>, ApiError> {
    match client.node(stub.id.as_str()).await {
        Ok(node) => Ok(Some((to_node(stub, &node), node.attributes))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn to_node(stub: NodeListStub, node: &floe_model::Node) -> Node {
    Node {
        id: stub.id.to_string(),
        name: stub.name,
        address: node.attributes.get(RPC_ADDRESS_ATTRIBUTE).filter(|a| !a.is_empty()).cloned(),
        datacenter: stub.datacenter,
        pool: stub.node_pool,
        class: stub.node_class,
        meta: node.meta.clone(),
        version: stub.version,
        status: stub.status,
    }
}
