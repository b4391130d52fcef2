//! The data of a volume move. The target's node asks a server, which relays a session with the source's node for as long as the move runs.

use super::{Failure, RpcCtx, nodes::authorize_node, unavailable};
use crate::http::{Agent, proxy};
use axum::{
    Extension,
    body::Body,
    extract::{Path, State as Shared},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, ReadVolume, StepVolume, StepVolumeKind, VolumeRead};
use floe_model::{
    NodeId,
    volume_operation::{DataOperation, OperationKind, VolumeKind, VolumeRef},
};
use floe_rpc::Caller;
use futures::{StreamExt, TryStreamExt};
use std::{io, time::Duration};

/// The timeout for the source to start its program.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a session's permission is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How much of the source's error message is read, in bytes.
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// The volume that `node` may read for this operation.
fn readable_source<'a>(operation: &'a DataOperation, node: &NodeId) -> Option<&'a VolumeRef> {
    let is_copying = operation.kind == OperationKind::Move && operation.is_running() && !operation.is_committed;
    let is_target = operation.target.as_ref().is_some_and(|target| target.node_id == *node);
    (is_copying && is_target && operation.error.is_empty()).then_some(&operation.volume)
}

/// Connects the target of a move to its source.
pub(super) async fn relay(
    Shared(ctx): Shared<RpcCtx>,
    Extension(agent): Extension<Agent>,
    Extension(caller): Extension<Caller>,
    Path((node, id, read)): Path<(String, String, VolumeRead)>,
    body: Body,
) -> Result<Response, Failure> {
    let node = NodeId::from(node);
    authorize_node(&caller, &node)?;
    let view = ctx.server.consensus().linearizable().await.map_err(unavailable)?;
    let source = view.data_operation(&id).and_then(|operation| readable_source(operation, &node));
    let source = source.ok_or_else(|| (StatusCode::FORBIDDEN, format!("node {node} is not the target of a running move {id:?}")))?;
    let kind = match source.kind {
        VolumeKind::Static => StepVolumeKind::Static,
        VolumeKind::Dynamic => StepVolumeKind::Dynamic(source.id.clone()),
        VolumeKind::Named => StepVolumeKind::Named,
        VolumeKind::Csi => StepVolumeKind::Csi,
    };
    let request = ReadVolume { volume: StepVolume { namespace: source.namespace.clone(), name: source.name.clone(), kind }, read };
    let output = open(&agent, &view, source, request, body).await?;
    let ended = async move {
        while ctx.server.view().data_operation(&id).is_some_and(|operation| readable_source(operation, &node).is_some()) {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    };
    Ok(Body::from_stream(output.into_data_stream().take_until(ended)).into_response())
}

async fn open(agent: &Agent, view: &floe_state::State, source: &VolumeRef, request: ReadVolume, body: Body) -> Result<Body, Failure> {
    let refused = |message: &str| (StatusCode::UNPROCESSABLE_ENTITY, format!("{source}: {message}"));
    if agent.node.get().is_some_and(|local| local.node_id() == source.node_id) {
        return read_local(agent, request, body).await.map_err(|(_, message)| refused(&message));
    }
    let node = view.node(&source.node_id).ok_or_else(|| refused("the node no longer exists"))?;
    let request = serde_json::to_string(&request).map_err(|error| refused(&error.to_string()))?;
    let path = format!("{}{}", rpc::VOLUME_COPY_HERE, floe_api::client::escape(&request));
    let response = proxy::stream_to_node(agent, node, (&path, &[]), body, OPEN_TIMEOUT).await;
    let response = response.map_err(|failure| (StatusCode::CONFLICT, failure.into_message()))?;
    let status = response.status();
    if status.is_success() {
        return Ok(response.into_body());
    }
    let message = axum::body::to_bytes(response.into_body(), MAX_MESSAGE_BYTES).await;
    let message = message.map_or_else(|_| status.to_string(), |message| String::from_utf8_lossy(&message).into_owned());
    Err(if status == StatusCode::SERVICE_UNAVAILABLE { (StatusCode::CONFLICT, message) } else { refused(&message) })
}

/// Starts a session on a volume of the local node. Only servers may call this, because they check the move and choose the volume.
pub(super) async fn serve_local(Extension(agent): Extension<Agent>, Path(request): Path<String>, body: Body) -> Result<Body, Failure> {
    let request = serde_json::from_str(&request).map_err(|error| (StatusCode::BAD_REQUEST, format!("decode request: {error}")))?;
    read_local(&agent, request, body).await
}

async fn read_local(agent: &Agent, request: ReadVolume, body: Body) -> Result<Body, Failure> {
    let node = agent.node.get().ok_or_else(|| unavailable("this agent runs no tasks yet"))?;
    let output = node.read_volume(request, body.into_data_stream().map_err(io::Error::other).boxed()).await;
    output.map(Body::from_stream).map_err(|error| (StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::volume_operation::OperationStatus;

    #[test]
    fn only_the_target_of_a_running_move_reads_its_source() {
        let on = |node: &str| VolumeRef { node_id: node.into(), name: "data".to_owned(), ..VolumeRef::default() };
        let running = DataOperation {
            kind: OperationKind::Move,
            status: OperationStatus::Running,
            volume: on("source"),
            target: Some(on("target")),
            ..DataOperation::default()
        };
        assert_eq!(readable_source(&running, &"target".into()), Some(&on("source")));
        assert_eq!(readable_source(&running, &"other".into()), None);
        for operation in [
            DataOperation { kind: OperationKind::Restore, ..running.clone() },
            DataOperation { status: OperationStatus::Canceled, ..running.clone() },
            DataOperation { is_committed: true, ..running.clone() },
            DataOperation { error: "failed".to_owned(), ..running.clone() },
        ] {
            assert_eq!(readable_source(&operation, &"target".into()), None);
        }
    }
}
