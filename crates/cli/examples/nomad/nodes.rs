//! Simulated floe clients. Each joins, registers, sends heartbeats and watches its allocations over its own TLS connection.

use crate::{
    fingerprint,
    subject::{Api, RPC},
};
use floe_api::rpc::{self, Heartbeat, Lease, RegisterNode, WatchDesired};
use floe_model::{Node, NodeId, NodeStatus, msgpack};
use floe_rpc::Channels;
use http_body_util::{BodyExt, Full};
use hyper::{Request, body::Incoming};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::task::JoinSet;

/// Joins and registers a simulated node, and adds its heartbeat task to `nodes`. The task ends if the node loses its connection.
pub(crate) async fn connect(api: &mut Api, nodes: &mut JoinSet<()>) {
    let name = format!("simulated-{}", nodes.len());
    let (node_id, channels) = join(api, &name).await;
    let node = Node { id: node_id.clone(), name, datacenter: "simulated".to_owned(), status: NodeStatus::Ready, ..Node::default() };
    let mut lease: Lease = read(call(&channels, rpc::REGISTER, &RegisterNode { node }).await).await;
    let mut desired = call(&channels, rpc::DESIRED, &WatchDesired { node_id: node_id.clone(), ..WatchDesired::default() }).await;
    nodes.spawn(async move {
        let mut watch = std::pin::pin!(async { while let Some(Ok(_)) = desired.frame().await {} });
        while tokio::time::timeout(Duration::from_millis(lease.ttl_ms / 2), &mut watch).await.is_err() && !lease.unknown {
            lease = read(call(&channels, rpc::HEARTBEAT, &Heartbeat { node_id: node_id.clone() }).await).await;
        }
    });
}

/// Registers a node with room for `slots` allocations, which is never heard from again.
pub(crate) async fn register_silent(api: &mut Api, number: usize, slots: i64) {
    let (node_id, channels) = join(api, &fingerprint::name(number)).await;
    let _: Lease = read(call(&channels, rpc::REGISTER, &RegisterNode { node: fingerprint::node(node_id, number, slots) }).await).await;
}

async fn join(api: &mut Api, name: &str) -> (NodeId, Channels) {
    let (id, credentials) = crate::join::join(RPC, &api.join_token().await, name).await.unwrap();
    (id, Channels::with_config(credentials.client_config()))
}

async fn call(channels: &Channels, path: &str, body: &impl Serialize) -> Incoming {
    let request = Request::post(channels.uri(RPC, path)).body(Full::from(rmp_serde::to_vec_named(body).unwrap())).unwrap();
    let response = channels.call(RPC, request, Duration::from_secs(30)).await.unwrap();
    assert!(response.status().is_success(), "{path}: {}", response.status());
    response.into_body()
}

async fn read<T: DeserializeOwned>(body: Incoming) -> T {
    msgpack::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap()
}
