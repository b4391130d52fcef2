//! Volume operations that a server requests from this node.

use super::{Failure, decode, encode};
use crate::http::Agent;
use axum::{Extension, body::Bytes, http::StatusCode};
use floe_api::{
    NodeApi,
    node::MadeHostVolume,
    rpc::{AskVolume, VolumeAnswer},
};

/// Handles a server's volume request on the local node.
pub(super) async fn serve_local(Extension(agent): Extension<Agent>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::NOT_FOUND, "this agent runs no tasks".to_owned()))?;
    encode(&execute(&**node, decode(&body)?).await)
}

/// Runs a volume request on a node.
pub(crate) async fn execute(node: &dyn NodeApi, request: AskVolume) -> VolumeAnswer {
    let result = match request {
        AskVolume::Csi(call) => return VolumeAnswer::Csi(node.call_csi(*call).await),
        AskVolume::Step(request) => return VolumeAnswer::Step(node.run_volume_step(*request).await),
        AskVolume::Make(volume) => node.make_volume(volume).await,
        AskVolume::Remove(volume) => node.remove_volume(volume).await.map(|()| MadeHostVolume::default()),
    };
    result.map_or_else(|error| VolumeAnswer::Refused(error.to_string()), VolumeAnswer::Done)
}
