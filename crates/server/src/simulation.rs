//! What floe-sim calls in place of the endpoints.

pub use crate::core::variables::{read_items, store_items};

use crate::core::{Environment, Server, failure::Failure, host_volumes, keyring::create_root_key};
use floe_api::rpc::CsiAnswer;
use floe_model::{AllocId, HostVolume, NodeId, VolumeId};
use floe_state::keyring::Activation;

/// Each controller's name, successful passes and panics.
pub fn controllers(server: &Server) -> impl Iterator<Item = (&'static str, u64, u64)> {
    server.supervisor().statuses.all().into_iter().map(|(name, status)| (name, status.passes - status.errors, status.panics))
}

pub async fn create_volume(server: &Server, env: &dyn Environment, spec: HostVolume) -> Result<(), String> {
    host_volumes::make(server, env, spec).await.map(drop).map_err(Failure::into_message)
}

pub async fn delete_volume(server: &Server, env: &dyn Environment, id: &VolumeId) -> Result<(), String> {
    host_volumes::remove(server, env, id, false).await.map(drop).map_err(Failure::into_message)
}

pub async fn rotate_root_key(server: &Server) -> Result<(), String> {
    create_root_key(server, Activation::Full, None).await.map(drop).map_err(|error| error.to_string())
}

pub async fn claim_csi_volume(server: &Server, node: &NodeId, alloc: AllocId, label: &str) -> Result<CsiAnswer, String> {
    let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
    crate::rpc::csi::claim(server, &state, node, alloc, label.to_owned()).await.map_err(|(_, message)| message)
}
