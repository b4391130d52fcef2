//! Host volumes that a server has this node make or remove.

use super::{Failure, decode, encode};
use crate::http::Agent;
use axum::{Extension, body::Bytes, http::StatusCode};
use floe_api::{
    NodeApi,
    node::MadeHostVolume,
    rpc::{AskVolume, VolumeAnswer},
};

/// For servers: by the node in this process.
pub(super) async fn here(Extension(agent): Extension<Agent>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let node = agent.node.get().ok_or_else(|| (StatusCode::NOT_FOUND, "this agent runs no tasks".to_owned()))?;
    encode(&ask(&**node, decode(&body)?).await)
}

/// Has a node do it.
pub(crate) async fn ask(node: &dyn NodeApi, asked: AskVolume) -> VolumeAnswer {
    let done = match asked {
        AskVolume::Csi(call) => return VolumeAnswer::Csi(node.call_csi(*call).await),
        AskVolume::Make(volume) => node.make_volume(volume).await,
        AskVolume::Remove(volume) => node.remove_volume(volume).await.map(|()| MadeHostVolume::default()),
    };
    done.map_or_else(|error| VolumeAnswer::Refused(error.to_string()), VolumeAnswer::Done)
}
