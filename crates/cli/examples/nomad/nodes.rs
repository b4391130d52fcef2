//! Simulated floe clients. Each joins, registers, sends heartbeats and watches its allocations over its own TLS connection.

use crate::subject::Api;
use floe_api::rpc::{self, Heartbeat, Join, Joined, Lease, RegisterNode, WatchDesired};
use floe_model::{Node, NodeId, NodeStatus, Timestamp, msgpack};
use floe_pki::{Clock, Credentials, JoinToken, Keypair, Trust, pinned_client_config};
use floe_rpc::Channels;
use floe_state::command::CLUSTER_VERSION;
use http_body_util::{BodyExt, Full};
use hyper::{Request, body::Incoming};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use std::time::{Duration, UNIX_EPOCH};
use tokio::task::JoinSet;

const RPC: &str = "127.0.0.1:4647";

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

async fn join(api: &mut Api, name: &str) -> (NodeId, Channels) {
    let created = api.json("PUT", "/v1/operator/join-token", json!({ "Role": "client" })).await;
    let token = created["Token"].as_str().unwrap().to_owned();
    let clock = Clock::new(|| Timestamp(UNIX_EPOCH.elapsed().unwrap().as_nanos().try_into().unwrap()));
    let pinned = Channels::with_config(pinned_client_config(token.parse::<JoinToken>().unwrap().fingerprint(), &clock));
    let key = Keypair::generate();
    let request = Join { token, server: false, request: key.request(&name.parse().unwrap()), version: CLUSTER_VERSION };
    let joined: Joined = read(call(&pinned, rpc::JOIN, &request).await).await;
    let (id, trust) = (key.id().to_string().into(), Trust::new(joined.authorities.into_iter().map(Into::into).collect()).unwrap());
    (id, Channels::with_config(Credentials::new(key, joined.certificate.into(), trust, clock).unwrap().client_config()))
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
