//! Queries the servers, nodes and links of a running cluster.

use crate::commands::operator;
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError, RPC_ADDRESS_ATTRIBUTE, Rows,
    regions::RegionStatus,
    types::{NodeListStub, ServerHealth},
};
use floe_inventory::{Node, RunningCluster, Server, running::RunningFederation};
use floe_model::{StringMap, scaling::PoolScaling};
use futures::{StreamExt, TryStreamExt};
use serde_json::Value;
use std::collections::BTreeMap;

/// Number of nodes fetched concurrently.
const CONCURRENCY: usize = 16;
/// API path that lists the autoscaled pools. Query it after the node list, so that the response covers every autoscaled node in that list.
pub(super) const SCALING_POOLS: &str = "/v1/scaling/pools";
/// HTTP statuses with which a server without node autoscaling responds to [`SCALING_POOLS`].
pub(super) const UNKNOWN_ROUTE: [u16; 2] = [404, 501];

/// Queries the cluster in `region` through a server agent. Also returns the attributes of each live node, by name.
pub(super) async fn running_cluster(client: &ApiClient, region: String) -> anyhow::Result<(RunningCluster, BTreeMap<String, StringMap>)> {
    let health = operator::fetch_health(client).await.context("query server health (requires a server agent and a cluster leader)")?;
    let servers = health.servers.into_iter().map(to_server).collect();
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
    Ok((RunningCluster { primaries: std::collections::BTreeSet::new(), region: Some(region), servers, nodes }, attributes))
}

/// The region of the agent itself, whichever region the client selects.
pub(super) async fn agent_region(client: &ApiClient) -> anyhow::Result<String> {
    let config = client.agent_self().await?.config;
    Ok(config.get("Region").and_then(Value::as_str).context("the agent does not report its region")?.to_owned())
}

/// Queries the links and the authoritative region of `region`, which `client` selects.
pub(super) async fn running_federation(client: &ApiClient, region: &str) -> anyhow::Result<RunningFederation> {
    let linked = links(client).await?.into_iter().map(|link| link.name).collect();
    let config = client.agent_self().await?.config;
    let authoritative = if config.get("Region").is_some_and(|own| own == region) {
        let server = config.get("Server").filter(|server| server.get("Enabled") == Some(&Value::Bool(true)));
        let setting = server.and_then(|server| server.get("AuthoritativeRegion")?.as_str());
        setting.context("this agent does not report the authoritative region: query a server (-address URL)")?.to_owned()
    } else {
        // An agent describes only itself, but its region learns the setting over the link.
        let link = links(&client.clone().in_region(None)).await?.into_iter().find(|link| link.name == region);
        link.with_context(|| format!("the agent has no link to region {region}"))?.authoritative_region
    };
    Ok(RunningFederation { linked, authoritative_region: Some(authoritative).filter(|name| !name.is_empty()) })
}

/// Lists the links, without declared peers that have not joined.
async fn links(client: &ApiClient) -> anyhow::Result<Vec<RegionStatus>> {
    let regions = client.get::<Vec<RegionStatus>>("/v1/operator/regions", &[]).await;
    let regions = regions.context("list the links (requires a management token, and servers that support regions)")?.value;
    Ok(regions.into_iter().filter(|region| region.linked).collect())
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

/// The IDs of the nodes on which the primary of a replicated service runs.
pub(super) fn nodes_of_primaries(allocs: &[floe_api::types::AllocationListStub]) -> std::collections::BTreeSet<String> {
    use floe_model::role::MemberRole;
    let primaries =
        allocs.iter().filter(|alloc| !alloc.client_status.is_terminal() && MemberRole::of(&alloc.checks) == Some(MemberRole::Primary));
    primaries.map(|alloc| alloc.node_id.to_string()).collect()
}
