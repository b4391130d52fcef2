//! Carries the calls of the core and the controllers to other agents.

use super::{Agent, builds, proxy, regions, reply::Failure};
use crate::core::{Environment, Server};
use axum::{Router, body::to_bytes};
use bytes::Bytes;
use floe_api::{
    NodeApi,
    node::MadeHostVolume,
    rpc::{self, AskVolume, ReadRecords, Records, VolumeAnswer},
};
use floe_consensus::{Peer, ServerId};
use floe_model::{Node, NodeId, StringMap, msgpack};
use futures::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, time::Duration};

/// Size limit of a node's response.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
const RECORDS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to read an image's configuration.
const REGISTRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

async fn call<T: DeserializeOwned>(agent: &Agent, node: &Node, path: &str, request: &(impl Serialize + Sync)) -> Result<T, String> {
    let body = msgpack::to_vec(request).map_err(|e| e.to_string())?;
    let response = proxy::to_agent(agent, node, path, Some(body.into())).await.map_err(Failure::into_message)?;
    let status = response.status();
    let bytes = to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await.map_err(|e| format!("node {}: {e}", node.name))?;
    if !status.is_success() {
        return Err(format!("node {} returned {status}: {}", node.name, String::from_utf8_lossy(&bytes)));
    }
    msgpack::from_slice(&bytes).map_err(|e| format!("node {} returned an invalid response: {e}", node.name))
}

impl Environment for Agent {
    fn call_node<'a>(&'a self, node: &'a Node, request: AskVolume) -> BoxFuture<'a, Result<VolumeAnswer, String>> {
        Box::pin(async move {
            if let Some(local) = self.local_node(&node.id) {
                return Ok(execute(local, request).await);
            }
            call(self, node, rpc::VOLUME, &request).await
        })
    }

    fn read_records<'a>(&'a self, node: &'a Node, request: ReadRecords) -> BoxFuture<'a, Result<Records, String>> {
        let timeout = if matches!(request, ReadRecords::Image(_)) { REGISTRY_TIMEOUT } else { RECORDS_TIMEOUT };
        let read = async move {
            let result = match self.local_node(&node.id) {
                Some(local) => local.read_records(request).await.map_err(|error| error.to_string()),
                None if node.status.is_unreachable() => return Err(format!("node {} is {}", node.name, node.status)),
                None if !node.attributes.contains_key(floe_model::history::KEEPS_HISTORY) => Err("it runs an older version".to_owned()),
                None => call(self, node, rpc::RECORDS, &request).await?,
            };
            result.map_err(|error| format!("node {}: {error}", node.name))
        };
        Box::pin(async move {
            tokio::time::timeout(timeout, read).await.unwrap_or_else(|_| Err(format!("node {} does not respond", node.name)))
        })
    }

    fn read_node<'a>(&'a self, node: &'a Node, path: &'a str, max_bytes: usize) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            let (head, body) = proxy::to_agent(self, node, path, None).await.map_err(Failure::into_message)?.into_parts();
            let body = to_bytes(body, max_bytes).await.map_err(|error| error.to_string())?;
            if head.status.is_success() { Ok(body) } else { Err(String::from_utf8_lossy(&body).trim().to_owned()) }
        })
    }

    fn local_node(&self, id: &NodeId) -> Option<&dyn NodeApi> {
        self.node.get().map(|local| &**local).filter(|local| local.node_id() == *id)
    }

    fn server_tags<'a>(&'a self, peers: &'a [Peer], own_id: &'a ServerId) -> BoxFuture<'a, BTreeMap<ServerId, StringMap>> {
        Box::pin(builds::tags_of(self, peers, own_id))
    }

    fn has_acls(&self) -> bool {
        self.access.is_enabled()
    }

    fn federation_router(&self, server: &Server) -> Router {
        regions::listener::router(server.clone(), self.clone())
    }
}

/// Runs a volume request on a node.
pub(crate) async fn execute(node: &dyn NodeApi, request: AskVolume) -> VolumeAnswer {
    let result = match request {
        AskVolume::Csi(call) => return VolumeAnswer::Csi(node.call_csi(*call).await),
        AskVolume::Step(request) => return VolumeAnswer::Step(node.run_volume_step(*request).await),
        AskVolume::FindImageFiles(allocs) => {
            return node
                .find_image_files(allocs)
                .await
                .map_or_else(|error| VolumeAnswer::Refused(error.to_string()), VolumeAnswer::ImageFiles);
        }
        AskVolume::KeepImageFiles(files) => node.keep_image_files(*files).await.map(|()| MadeHostVolume::default()),
        AskVolume::Make(volume) => node.make_volume(volume).await,
        AskVolume::Remove(volume) => node.remove_volume(volume).await.map(|()| MadeHostVolume::default()),
    };
    result.map_or_else(|error| VolumeAnswer::Refused(error.to_string()), VolumeAnswer::Done)
}
