//! Calls the steps of volume operations on nodes.

pub(crate) use floe_control::volumes::select::capable_node;

use crate::core::Environment;
use floe_api::rpc::{AskVolume, StepRequest, StepResult, StepStatus, StepVolume, StepVolumeKind, VolumeAnswer, VolumeStep};
use floe_model::{
    Node,
    volume_operation::{VolumeKind, VolumeRef},
};
use std::time::Duration;

/// How long a node may take to respond to one poll.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts or polls a step. An error means that the node did not respond.
pub(crate) async fn poll(
    env: &dyn Environment,
    node: &Node,
    operation: &str,
    volume: &VolumeRef,
    step: VolumeStep,
) -> Result<StepStatus, String> {
    let kind = match volume.kind {
        VolumeKind::Static => StepVolumeKind::Static,
        VolumeKind::Dynamic => StepVolumeKind::Dynamic(volume.id.clone()),
        VolumeKind::Named => StepVolumeKind::Named,
        VolumeKind::Csi => StepVolumeKind::Csi,
    };
    let volume = StepVolume { namespace: volume.namespace.clone(), name: volume.name.clone(), kind };
    let request = AskVolume::Step(Box::new(StepRequest { operation: operation.to_owned(), volume, step }));
    match tokio::time::timeout(CALL_TIMEOUT, env.call_node(node, request)).await {
        Ok(Ok(VolumeAnswer::Step(status))) => Ok(status),
        Ok(Ok(VolumeAnswer::Refused(reason)) | Err(reason)) => Err(reason),
        Ok(Ok(_)) => Err("invalid response".to_owned()),
        Err(_) => Err(format!("no response within {} s", CALL_TIMEOUT.as_secs())),
    }
}

/// Runs a step that belongs to no operation. Returns `None` if it is still running after `timeout`.
pub(crate) async fn run_once(
    env: &dyn Environment,
    node: &Node,
    volume: &VolumeRef,
    step: VolumeStep,
    timeout: Duration,
) -> Result<Option<StepResult>, String> {
    let (id, started) = (uuid::Uuid::new_v4().to_string(), tokio::time::Instant::now());
    while started.elapsed() < timeout {
        match poll(env, node, &id, volume, step.clone()).await? {
            StepStatus::Running(_) => {}
            StepStatus::Done(result) => return Ok(Some(result)),
            StepStatus::Failed(error) => return Err(format!("node {}: {error}", node.name)),
        }
    }
    Ok(None)
}
