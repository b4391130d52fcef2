//! Calls the steps of volume operations on nodes.

use crate::core::Environment;
use floe_api::rpc::{
    AskVolume, BACKUP_PROBLEM_ATTRIBUTE, RESTIC_ATTRIBUTE, STEPS_ATTRIBUTE, StepRequest, StepResult, StepStatus, StepVolume,
    StepVolumeKind, VolumeAnswer, VolumeStep,
};
use floe_model::{
    Node,
    backup_policy::PROBES_ATTRIBUTE,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_state::State;
use std::time::Duration;

/// How long a node may take to respond to one poll.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The volume's node, if it can run steps now, and restic if `needs_restic`.
pub(crate) fn capable_node<'s>(state: &'s State, volume: &VolumeRef, needs_restic: bool) -> Result<&'s Node, String> {
    if volume.is_csi() && volume.node_id.is_empty() {
        return Err(format!("no node can mount {volume}: one needs a healthy node plugin, in the volume's topology"));
    }
    let node = state.node(&volume.node_id).ok_or_else(|| format!("the node of {volume} is no longer in the cluster"))?;
    let name = &node.name;
    if node.status.is_unreachable() {
        return Err(format!("node {name} is {}", node.status));
    }
    if !node.attributes.contains_key(STEPS_ATTRIBUTE) {
        return Err(format!("node {name} runs a version of floe that cannot back up, restore or move volumes: upgrade it"));
    }
    if volume.is_csi() && !node.attributes.contains_key(PROBES_ATTRIBUTE) {
        return Err(format!("node {name} runs a version of floe that cannot back up or restore CSI volumes: upgrade it"));
    }
    if needs_restic && !node.attributes.contains_key(RESTIC_ATTRIBUTE) {
        let reason = node.attributes.get(BACKUP_PROBLEM_ATTRIBUTE).map_or("it needs restic and a `backup` block", String::as_str);
        return Err(format!("node {name} cannot back up or restore: {reason}"));
    }
    Ok(node)
}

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
